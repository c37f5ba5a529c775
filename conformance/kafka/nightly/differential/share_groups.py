"""Sequences for share groups (KIP-932). The topic has one partition, because a response here has jobs of only one."""

import time

from .records import CODECS
from .share_client import ACCEPT, CLOSES, OPENS, REJECT, RELEASE, RENEW
from .wire import GROUP_RESOURCE
from .written import sequence

LEAVES = -1


def configure(both, name, value):
    both.alter_config("g", name, value, resource_type=GROUP_RESOURCE)


def begin(both, keys="abcdef", members="a", start="earliest"):
    both.create(num_partitions=1)
    both.produce(keys=keys)
    configure(both, "share.auto.offset.reset", start)
    for member in members:
        both.share_beat(member, "t")
        both.await_share(member)


@sequence
def shares_accept_release_and_reject(both):
    begin(both, members="ab")
    both.acquire(max_records=4)
    both.acquire(member="b", version=1)
    both.acknowledge((0, 3, ACCEPT, RELEASE, REJECT, RELEASE))
    both.acquire((4, 5, ACCEPT), member="b")
    both.share_offsets(lag=2)
    both.acknowledge((1, 1, ACCEPT), (3, 3, ACCEPT), member="b", version=1)
    both.acquire(expects=False)
    both.share_offsets(lag=0)


@sequence
def shares_refuse_foreign_and_late_acknowledgements(both):
    begin(both, members="ab")
    both.acquire(max_records=3)
    both.acquire(member="b")
    both.acknowledge((3, 3, ACCEPT))
    # A refusal changes none of the partition's jobs.
    both.acknowledge((2, 3, ACCEPT))
    for _ in range(2):
        both.acknowledge((2, 2, ACCEPT))
    both.acquire((4, 4, RELEASE), expects=False)
    both.acknowledge((100, 100, ACCEPT))
    for _ in range(2):
        both.acknowledge((0, 0, ACCEPT))


@sequence
def shares_refuse_malformed_acknowledgements(both):
    begin(both)
    both.acquire()
    for acks in [
        [(1, 0, 1)],
        [(0, 0)],
        [(0, 2, 1, 1)],
        [(0, 0, 9)],
        [(0, 0, RENEW)],
        [(2, 3, 1), (0, 1, 1)],
    ]:
        both.acknowledge(*acks)
    both.acknowledge((0, 0, ACCEPT), partition=1)
    both.acknowledge((0, 0, ACCEPT), topic="unknown")
    both.acknowledge((0, 5, ACCEPT))


@sequence
def shares_have_sessions(both):
    begin(both, members="ab")
    both.acknowledge((0, 0, ACCEPT))
    for epoch in [1, CLOSES]:
        both.acknowledge(share_session_epoch=epoch)
        both.acquire(share_session_epoch=epoch, expects=False)
    both.acquire((0, 0, ACCEPT))
    both.acquire(member_id="")
    both.acquire()
    both.acquire(share_session_epoch=1000)
    both.acquire(share_session_epoch=OPENS, expects=False)
    both.acknowledge((0, 1, ACCEPT), share_session_epoch=CLOSES)
    both.acquire(member="b")


@sequence
def shares_renew_and_run_out(both):
    configure(both, "share.record.lock.duration.ms", "2000")
    begin(both, keys="a", members="ab")
    both.acquire()
    both.acknowledge((0, 0, RENEW), is_renew_ack=True)
    nothing = dict.fromkeys(["max_wait_ms", "min_bytes", "max_bytes", "max_records"], 0)
    both.acquire((0, 0, RENEW), is_renew_ack=True, expects=False, **nothing)
    both.acquire(member="b")
    both.acknowledge((0, 0, ACCEPT))
    configure(both, "share.renew.acknowledge.enable", "false")
    both.acknowledge((0, 0, RENEW), member="b", is_renew_ack=True)


@sequence
def shares_write_dead_letters(both):
    both.create("dlq", {"errors.deadletterqueue.group.enable": "true"}, num_partitions=1)
    both.name_dead_letters("dlq")
    configure(both, "errors.deadletterqueue.copy.record.enable", "true")
    configure(both, "share.delivery.count.limit", "2")
    begin(both, keys="a")
    both.acquire()
    both.acquire((0, 0, RELEASE))
    both.acquire((0, 0, RELEASE), expects=False)
    both.await_records("dlq")
    both.share_offsets(lag=0)


@sequence
def shares_begin_at_the_end(both):
    begin(both, start="latest")
    both.share_offsets()
    both.acquire(expects=False)
    both.produce()
    both.acquire()


@sequence
def shares_begin_at_an_age(both):
    begin(both, start="by_duration:P1D")
    both.produce(batch={"time": int(time.time() * 1000)})
    both.acquire()


@sequence
def shares_follow_trims_and_deletions(both):
    begin(both)
    both.acquire(max_records=2)
    both.delete_records(offset=4)
    both.acquire((0, 0, ACCEPT))
    both.delete()
    both.acknowledge((4, 4, ACCEPT), topic="former t")
    both.await_share(partitions=0)


@sequence
def shares_read_compressed_batches(both):
    begin(both)
    for codec in CODECS:
        both.produce(keys="a-B", batch={"codec": codec})
    both.acquire(max_records=20)
    both.acquire()


def with_transactions(both):
    begin(both, keys="a")
    both.init()
    for keys, committed in [("b", False), ("c", True)]:
        both.produce(keys=keys, by="p")
        both.end_txn(committed=committed)
    both.acquire()


@sequence
def shares_read_aborted_records(both):
    with_transactions(both)


@sequence
def shares_read_committed_records(both):
    configure(both, "share.isolation.level", "read_committed")
    with_transactions(both)


@sequence
def shares_with_invalid_heartbeats(both):
    begin(both)
    for fields in [{"group_id": ""}, {"member_id": ""}, {"rack_id": ""}, {"member_epoch": -2}]:
        both.share_beat("b", "t", **fields)
    both.share_beat("b", "")
    both.share_beat("b", member_epoch=0)
    for epoch in [1, LEAVES]:
        both.share_beat("b", member_epoch=epoch)
    both.share_beat("a", member_epoch=1000)


@sequence
def shares_are_administered(both):
    for step in [both.describe_share, both.share_offsets, both.delete_share_offsets]:
        step()
    begin(both)
    both.describe_share(include_authorized_operations=True)
    both.list_groups(types_filter=["share"])
    both.acquire()
    for step in [both.alter_share_offset, both.delete_share_offsets, both.delete_group]:
        step()
    both.acknowledge((0, 5, ACCEPT), share_session_epoch=CLOSES)
    both.share_beat(member_epoch=LEAVES)
    both.describe_share()
    both.alter_share_offset(start_offset=4)
    both.alter_share_offset("unknown")
    both.share_offsets(None, lag=2)
    for topic in ["unknown", "t", "t"]:
        both.delete_share_offsets(topic)
    both.share_offsets(None)
    for step in [both.list_groups, both.delete_group, both.describe_share, both.list_groups]:
        step()


@sequence
def shares_are_created_by_their_offsets(both):
    both.create(num_partitions=1)
    both.produce()
    both.alter_share_offset(start_offset=1)
    both.list_groups()
    both.share_beat("a", "t")
    both.await_share()
    both.acquire()


@sequence
def shares_keep_their_names(both):
    begin(both)
    for step in [both.describe_consumers, both.describe_group, both.commit, both.delete_offset]:
        step()
    both.enter("b")
    both.join_classic()


@sequence
def shares_take_no_name_of_a_group(both):
    both.create()
    both.commit()
    both.share_beat("a", "t")
    both.describe_share()
    both.alter_share_offset()
    both.enter("b")
    both.share_beat("a", "t")


@sequence
def shares_have_settings(both):
    settings = {
        "share.auto.offset.reset": ["none", "by_duration:1h", "by_duration:PT1H"],
        "share.isolation.level": ["some", "read_committed"],
        "share.record.lock.duration.ms": ["0", "20000"],
        "share.delivery.count.limit": ["0", "3"],
        "share.partition.max.record.locks": ["0", "500"],
        "share.session.timeout.ms": ["0", "50000"],
        "share.heartbeat.interval.ms": ["0", "6000"],
        "share.renew.acknowledge.enable": ["perhaps", "false"],
        "errors.deadletterqueue.copy.record.enable": ["true"],
        "errors.deadletterqueue.topic.name": [],
    }
    both.describe_configs("g", list(settings), resource_type=GROUP_RESOURCE)
    for name, values in settings.items():
        for value in values:
            configure(both, name, value)
    both.describe_configs("g", list(settings), resource_type=GROUP_RESOURCE, include_synonyms=True)
