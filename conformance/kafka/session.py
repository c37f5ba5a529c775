"""Runs each line of standard input as Python, with transactional producers at hand. It prints `ok`, or the
error."""

import sys

import confluent_kafka as kafka
import with_confluent as confluent  # noqa: F401 - for the lines
from support import TIMEOUT, librdkafka


def producer(name, timeout_ms=600_000, wait=TIMEOUT):
    settings = {"transactional.id": name, "transaction.timeout.ms": timeout_ms, "log_level": 0}
    new = kafka.Producer(librdkafka() | settings)
    new.init_transactions(wait)
    return new


def fence(name, wait=TIMEOUT):
    """Sends the request of `kafka-transactions.sh forceTerminateTransaction`."""
    settings = {"transactional.id": name, "client.id": "adminclient-1", "log_level": 0}
    kafka.Producer(librdkafka() | settings).init_transactions(wait)


def begin(of, value, *topics):
    """Begins a transaction, and writes the value to each topic."""
    of.begin_transaction()
    for topic in topics:
        of.produce(topic, value, "key")
    of.flush(TIMEOUT)


def commit(of):
    of.commit_transaction(TIMEOUT)


def consumer(group):
    return kafka.Consumer(librdkafka() | {"group.id": group, "log_level": 0})


def send_offset(of, group, topic, offset):
    offsets = [kafka.TopicPartition(topic, 0, offset)]
    of.send_offsets_to_transaction(offsets, consumer(group).consumer_group_metadata(), TIMEOUT)


def offset_of(group, topic, timeout=TIMEOUT):
    return consumer(group).committed([kafka.TopicPartition(topic, 0)], timeout)[0].offset


def read(topic, isolation="read_committed"):
    """Returns all values up to the end that this consumer has."""
    settings = {"group.id": "reader", "isolation.level": isolation, "enable.partition.eof": True}
    reader, values = kafka.Consumer(librdkafka() | settings | {"log_level": 0}), []
    reader.assign([kafka.TopicPartition(topic, 0, kafka.OFFSET_BEGINNING)])
    while not (record := reader.poll(TIMEOUT)).error():
        values.append(record.value().decode())
    assert record.error().name() == "_PARTITION_EOF", record.error()
    return " ".join(values)


def same(found, expected):
    assert found == expected, found


for line in sys.stdin:
    try:
        exec(line)  # noqa: S102 - the test writes the lines
        print("ok", flush=True)
    except Exception as error:  # noqa: BLE001 - the test judges it
        print(repr(error), flush=True)
