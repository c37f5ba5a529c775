"""Written sequences in the versions of Kafka 3.9. Each begins without topics, groups or producers."""

from .records import CODECS
from .seeded import CONFIGS, EXTREMES

SEQUENCES = {}


def sequence(function):
    SEQUENCES[function.__name__] = function
    return function


def begin(both):
    """Opens a transaction with a partition and the group."""
    both.create()
    both.init()
    both.add_to_txn()
    both.add_group_to_txn()


@sequence
def topics(both):
    both.create("u", validate_only=True)
    both.metadata("u")
    for step in [both.metadata, both.delete, both.describe_configs, both.produce, both.fetch]:
        step()
    both.create()
    both.create()
    for count in [-1, 1, 2, 3]:
        both.add_partitions(count=count)
    both.produce()
    both.commit()
    both.delete()
    both.create()
    for step in [both.metadata, both.fetch, both.committed]:
        step()


@sequence
def unusual_topics(both):
    for name in ["", ".", "..", "a b", "a:1", "é", "n" * 250]:
        both.create(name=name)
        both.metadata(name=name)
    for count in [-2, -1, 0, 128]:
        both.create(f"p{count}", num_partitions=count)
    for factor in [-2, 0, 1, 2**15 - 1]:
        both.create(f"r{factor}", replication_factor=factor)
    both.create(topics=[{}, {}])
    both.create("a.b")
    both.create("a_b")


@sequence
def configs(both):
    both.create()
    both.describe_configs()
    for name, values in CONFIGS.items():
        for value in values:
            both.alter_config("t", name, value)
            both.describe_configs("t", [name])
    both.alter_config("t", "unknown", "1")
    both.alter_config("t", "segment.ms", "3600000", "AlterConfigs")
    both.describe_configs("t", [*CONFIGS, "segment.ms", "unknown"])
    for operation in [2, 2, 3, 1]:
        both.alter_config("t", "cleanup.policy", None, config_operation=operation)
        both.alter_config("t", "cleanup.policy", "compact", config_operation=operation)
        both.describe_configs("t", ["cleanup.policy"])
    for value in ["", None]:
        both.alter_config("t", "cleanup.policy", value)
    both.create("large", {"max.message.bytes": str(2**21)})


@sequence
def codecs(both):
    both.create()
    for codec in CODECS:
        both.produce(keys="a-Bc", batch={"codec": codec})
    both.produce(batch={"size": 0})
    for offset in [0, 5, 22, 23, *EXTREMES]:
        both.fetch(offset=offset)
    both.fetch(offset=4, partition_max_bytes=1)
    both.fetch(version=9)
    both.produce(batch={"codec": "zstd"}, version=6)


@sequence
def invalid_batches(both):
    both.create()
    for damage in ["checksum", "count", "cut", "twice"]:
        both.produce(batch={"damage": damage})
    both.produce(keys="")
    both.produce(records=b"")
    both.produce(acks=2)
    both.produce(keys="a", batch={"size": 2**21})
    both.fetch()


@sequence
def wrong_inner_offsets(both):
    both.create()
    for partition, codec in enumerate(["gzip", "none"]):
        both.produce("t", partition, batch={"codec": codec, "deltas": [0, 0]})
    both.fetch("t", 1)


@sequence
def unknown_partitions(both):
    begin(both)
    both.commit()
    steps = [both.produce, both.fetch, both.list_offsets, both.delete_records, both.commit]
    for step in [*steps, both.delete_offset, both.add_to_txn, both.txn_commit]:
        for place in [("u", 0), ("t", 2), ("t", -1), ("t", 2**31 - 1)]:
            step(*place)


@sequence
def timestamps(both):
    both.create()
    both.list_offsets(timestamp=-3)
    for time in [1000, 3000, 0, 2000]:
        both.produce(keys="abc", batch={"time": time})
    for time in [-5, -4, -3, 0, 1001, 2000, 3001, 3002, *EXTREMES]:
        both.list_offsets(timestamp=time)
    both.create("u", {"message.timestamp.type": "LogAppendTime"})
    both.produce("u")
    both.fetch("u")


@sequence
def extreme_timestamps(both):
    both.create()
    both.produce(keys="a", batch={"time": -1})
    both.fetch()
    both.produce(keys="a", batch={"time": 2**63 - 1})


@sequence
def bounded_timestamps(both):
    both.create("t", {"message.timestamp.after.max.ms": "3600000"})
    for time in [2**50, 1000]:
        both.produce(keys="a", batch={"time": time})
    both.alter_config("t", "message.timestamp.before.max.ms", "3600000")
    both.produce(keys="a", batch={"time": 1000})
    both.fetch()


@sequence
def timestamp_before_1970(both):
    both.create()
    both.produce(keys="a", batch={"time": -2})


@sequence
def delete_records(both):
    both.create()
    both.produce(keys="abcd", batch={"codec": "lz4"})
    for offset in [0, 2, 1, 5, *EXTREMES]:
        both.delete_records(offset=offset)
        both.fetch(offset=1)
        both.fetch(offset=None)
    both.produce()


@sequence
def delete_records_of_compacted_topic(both):
    for topic, policy in [("t", "compact"), ("u", "compact,delete")]:
        both.create(topic, {"cleanup.policy": policy})
        both.produce(topic)
        both.produce(topic, keys="a-")
        both.delete_records(topic)
        both.fetch(topic)


@sequence
def idempotence(both):
    both.create()
    both.init("i", None)
    for _ in range(6):
        both.produce(by="i")
    for back in [1, 5, 6]:
        both.retry(back)
    for skip in [-2, -1, 1]:
        both.produce(by="i", skip=skip)
    both.shift_epoch("i", 1)
    both.produce(by="i", skip=1)
    both.produce(by="i")
    both.shift_epoch("i", -1)
    both.produce(by="i")
    both.fetch()
    both.init("j", None)
    both.produce(by="j", skip=2**31 - 1)


@sequence
def two_faults_at_once(both):
    both.create("t", {"cleanup.policy": "compact"})
    both.init("i", None)
    both.produce(by="i")
    both.produce(keys="-", by="i", skip=1)
    both.alter_config("u", "retention.ms", "soon")
    both.delete_records("u", 0, -2)
    both.init("p")
    both.init("q")
    both.add_to_txn("u", by="p")


@sequence
def offsets(both):
    both.create()
    for step in [both.committed, both.delete_offset, both.delete_group, both.describe_group]:
        step()
    for metadata in [None, "é\0", "m" * 4096, "m" * 4097]:
        both.commit(committed_metadata=metadata, committed_leader_epoch=7)
        both.committed()
    both.commit(
        partitions=[{"committed_offset": 3}, {"committed_offset": 2}, {"partition_index": 1}]
    )
    both.commit(generation_id_or_member_epoch=5)
    for step in [both.describe_group, both.list_groups, both.delete_offset, both.delete_group]:
        step()
        both.committed(None)


@sequence
def extreme_offsets(both):
    """kafkajs stores -2 for "earliest"."""
    begin(both)
    for offset in EXTREMES:
        both.commit(offset=offset, committed_metadata="note")
        both.add_group_to_txn()
        both.txn_commit("t", 1, offset, committed_metadata="note")
        both.end_txn()
        both.committed()
    both.commit(offset=-(2**63))
    both.add_group_to_txn()
    both.txn_commit(offset=-(2**63))


@sequence
def group(both):
    both.create()
    for timeout in [-1, 0, 2**31 - 1]:
        both.join(session_timeout_ms=timeout)
    both.join(group_id="")
    both.join()
    both.commit(member="a")
    both.sync()
    both.join("b", name="other")
    both.join("b", protocol_type="other")
    both.join("b")
    both.sync(generation_id=1)
    both.sync()
    both.heartbeat(generation_id=1)
    both.commit(member="a")
    for step in [both.commit, both.delete_offset, both.delete_group, both.list_groups]:
        step()
    for member in "ab":
        both.describe_group()
        both.leave(member)
        both.heartbeat("b")
    both.describe_group()


@sequence
def member_outlives_its_topic(both):
    both.create()
    both.join()
    both.sync()
    both.delete("t")
    both.create()
    both.commit(member="a")


@sequence
def static_zombie(both):
    """A static member that has lost its member id sends offsets in a transaction."""
    begin(both)
    for member in "zs":
        both.join(member, "static")
        both.sync()
    both.txn_commit(member="z")
    both.txn_commit(group_instance_id="static")
    both.txn_commit(group_instance_id="gone")
    # To an empty group it looks like a consumer that assigns its partitions itself.
    both.leave("s")
    both.txn_commit(group_instance_id="static")
    both.txn_commit(member="z")
    both.end_txn()
    both.committed()


@sequence
def transactions(both):
    both.create()
    both.init()
    both.end_txn()
    both.produce(by="p")
    both.txn_commit()
    for offset, commits in enumerate([True, False, True]):
        both.add_to_txn()
        both.produce(by="p")
        both.produce()
        both.add_group_to_txn()
        both.txn_commit(offset=offset)
        for outcome in [commits, commits, not commits]:
            for level in [0, 1]:
                both.fetch(isolation_level=level)
                both.list_offsets(isolation_level=level)
                both.committed(require_stable=bool(level))
            both.describe_txn()
            both.list_txns()
            both.end_txn(committed=outcome)
    both.raw_offset()


@sequence
def transaction_loses_its_records(both):
    begin(both)
    both.produce(by="p")
    both.produce(by="p")
    both.txn_commit()
    both.delete_records(offset=3)
    both.fetch(offset=3)
    both.delete()
    both.create()
    both.produce(by="p")
    both.end_txn()
    both.committed()


@sequence
def search_among_aborted_records(both):
    begin(both)
    both.produce(by="p")
    both.end_txn(committed=False)
    both.produce(batch={"time": 1002})
    for level in [0, 1]:
        for time in [0, 1002, -3]:
            both.list_offsets(timestamp=time, isolation_level=level)


@sequence
def producers_of_a_partition(both):
    begin(both)
    both.describe_producers()
    both.describe_producers(partition=9)
    both.describe_producers("u")
    for commits in [True, False]:
        both.add_to_txn()
        both.produce(by="p")
        both.produce(by="p")
        both.describe_producers()
        both.end_txn(committed=commits)
        both.describe_producers()


@sequence
def fencing(both):
    begin(both)
    both.produce(by="p")
    both.txn_commit()
    both.init("q")
    for step in [
        both.produce,
        both.add_to_txn,
        both.add_group_to_txn,
        both.txn_commit,
        both.end_txn,
    ]:
        step(by="p")
    both.init("p", resume=True)
    both.init("q", resume=True)
    both.end_txn("q", producer_id=2**63 - 1)
    both.fetch(isolation_level=1)
    both.committed(require_stable=True)


@sequence
def fenced_producer_resumes(both):
    both.init("q")
    begin(both)
    both.init("q", resume=True)
    both.end_txn()


@sequence
def sequence_reused_after_abort(both):
    """kafkajs does this after a send whose answer it has missed."""
    begin(both)
    both.produce(by="p")
    both.end_txn(committed=False)
    both.add_to_txn()
    both.produce(by="p", skip=-2)
    both.retry(2)
    both.end_txn(committed=False)
    both.fetch(isolation_level=1)


@sequence
def pending_offset_is_overtaken(both):
    def other_transaction():
        both.init("q", "y")
        both.add_group_to_txn("q")
        both.txn_commit(offset=20, by="q")
        both.end_txn("q")

    begin(both)
    for overtake in [
        lambda: both.commit(offset=10),
        other_transaction,
        both.delete_offset,
        both.delete_group,
    ]:
        both.commit()
        both.add_group_to_txn()
        both.txn_commit(offset=5)
        overtake()
        both.committed(require_stable=True)
        both.end_txn()
        both.committed()


@sequence
def extreme_producers(both):
    both.create()
    for timeout in [-1, 0, 900_000, 900_001, 2**31 - 1]:
        both.init(transaction_timeout_ms=timeout)
    for number in EXTREMES:
        for epoch in [-1] if number == -1 else [0, 2**15 - 1]:
            both.init("p", f"{number}:{epoch}", producer_id=number, producer_epoch=epoch)
    both.add_to_txn()
    both.produce(by="p")
    both.end_txn()
    both.fetch(isolation_level=1)
    both.init(producer_id=7)
    both.init(producer_epoch=7)
    both.init(transactional="")
