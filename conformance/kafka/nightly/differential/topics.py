"""Sequences for the ids, settings and limits that topics have in Kafka 4."""

from . import written
from .client import LONG_MS
from .written import sequence

SETTINGS = {
    "errors.deadletterqueue.group.enable": ["false", "maybe"],
    "max.decompressed.message.bytes": ["2147483639", "0"],
    "remote.copy.lag.bytes": ["-1", "-2"],
    "remote.copy.lag.ms": ["0", "-2"],
    "segment.bytes": ["1048576", "13"],
}


@sequence
def topic_ids(both):
    both.init()
    both.create()
    both.commit()
    both.delete()
    both.create()
    for topic in ["t", "former t", "u"]:
        for step in [both.produce, both.fetch, both.commit, both.committed, both.txn_commit]:
            step(topic)
        both.by_id("Metadata", topic)
    for step in [both.produce, both.fetch, both.commit, both.txn_commit]:
        step("t", 2)
        step(topic_id=None)
    both.end_txn()
    for topic in ["former t", "t"]:
        both.by_id("DeleteTopics", topic, timeout_ms=LONG_MS)
        both.committed(None)


@sequence
def topic_offsets_by_id(both):
    written.offsets(both)


@sequence
def topic_without_remote_storage(both):
    both.create()
    both.produce()
    for version in [10, 11]:
        for time in range(-7, 1):
            both.list_offsets(timestamp=time, version=version)


@sequence
def topic_settings(both):
    both.create()
    for name, values in SETTINGS.items():
        for value in values:
            both.alter_config("t", name, value)
    both.describe_configs("t", list(SETTINGS))


@sequence
def topic_with_many_partitions(both):
    both.create(num_partitions=999)
    both.add_partitions(count=1000)
    both.metadata()
    for step in [both.produce, both.fetch, both.commit]:
        for partition in [999, 1000]:
            step("t", partition)
    both.delete()


@sequence
def topic_with_large_records(both):
    both.create("t", {"max.message.bytes": str(2**21)})
    both.describe_configs("t", ["max.message.bytes"])
    for size in [2**21 - 1000, 2**21]:
        both.produce(keys="a", batch={"size": size})
    both.fetch()


@sequence
def topic_that_wants_more_replicas(both):
    both.create("t", {"min.insync.replicas": "4"})
    both.describe_configs("t", ["min.insync.replicas"])
    for acks in [-1, 1]:
        both.produce(acks=acks)
    both.fetch()


@sequence
def topic_with_a_binary_header_name(both):
    """kafka-python cannot read that record."""
    both.create()
    both.produce(keys="abc", batch={"damage": "header name"})
    both.list_offsets()
