"""The steps of suite.py with confluent-kafka."""

import time

import confluent_kafka as kafka
from confluent_kafka import admin
from support import TIMEOUT, Record, isolation, librdkafka

COMPRESSIONS = ["gzip", "snappy", "lz4", "zstd"]


def produce(topic, records, compression="none"):
    settings = {"enable.idempotence": True, "compression.type": compression}
    producer, errors = kafka.Producer(librdkafka() | settings), []
    for partition, key, value, headers in records:
        producer.produce(
            topic, value, key, partition, lambda error, _: errors.append(error), headers=headers
        )
    producer.flush(TIMEOUT)
    assert [it and it.name() for it in errors] == [None] * len(records), errors


def consume(topic, group, count, is_committed=True):
    settings = {"auto.offset.reset": "earliest", "isolation.level": isolation(is_committed)}
    consumer = kafka.Consumer(librdkafka() | settings | {"group.id": group})
    consumer.subscribe([topic])
    records, deadline = [], time.monotonic() + TIMEOUT
    while len(records) < count and time.monotonic() < deadline:
        if (it := consumer.poll(0.1)) is not None:
            assert not it.error(), it.error()
            records.append(Record(it.partition(), it.key(), it.value(), it.headers() or []))
    consumer.close()
    return records


def offset_at(topic, time_ms):
    consumer = kafka.Consumer(librdkafka() | {"group.id": "seeker"})
    (found,) = consumer.offsets_for_times([kafka.TopicPartition(topic, 0, time_ms)], TIMEOUT)
    consumer.close()
    return found.offset


def transact(name, topic, records, position, commits):
    producer = kafka.Producer(librdkafka() | {"transactional.id": name})
    group = kafka.Consumer(librdkafka() | {"group.id": position[0]}).consumer_group_metadata()
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    for partition, key, value, _ in records:
        producer.produce(topic, value, key, partition)
    producer.flush(TIMEOUT)
    producer.send_offsets_to_transaction([kafka.TopicPartition(topic, 0, position[1])], group)
    (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT)


def ask(method, request):
    client = admin.AdminClient(librdkafka())
    (future,) = getattr(client, method)([request]).values()
    return future.result(TIMEOUT)


def create(topic, partitions, configs):
    ask("create_topics", admin.NewTopic(topic, partitions, config=configs))


def grow(topic, partitions):
    ask("create_partitions", admin.NewPartitions(topic, partitions))


def delete(topic):
    ask("delete_topics", topic)


def topics():
    found = admin.AdminClient(librdkafka()).list_topics(timeout=TIMEOUT).topics
    return {name: len(topic.partitions) for name, topic in found.items()}


def set_retention(topic, value):
    entry = admin.ConfigEntry(
        "retention.ms", value, incremental_operation=admin.AlterConfigOpType.SET
    )
    ask(
        "incremental_alter_configs",
        admin.ConfigResource("topic", topic, incremental_configs=[entry]),
    )


def retention(topic):
    return ask("describe_configs", admin.ConfigResource("topic", topic))["retention.ms"].value


def delete_records(topic, offset):
    ask("delete_records", kafka.TopicPartition(topic, 0, offset))


def groups():
    client = admin.AdminClient(librdkafka())
    return [group.group_id for group in client.list_consumer_groups().result(TIMEOUT).valid]


def delete_group(group):
    ask("delete_consumer_groups", group)
