"""The steps of suite.py with kafka-python."""

import time
from contextlib import closing

import kafka
from kafka.admin import ConfigResource
from support import BROKERS, CA, TIMEOUT, TOKEN, Record, isolation

COMPRESSIONS = ["gzip", "snappy", "lz4", "zstd"]
LOGIN = {
    "security_protocol": "SASL_SSL",
    "ssl_cafile": CA,
    "sasl_mechanism": "PLAIN",
    "sasl_plain_username": "token",
    "sasl_plain_password": TOKEN,
}


def client(kind, **settings):
    return closing(kind(bootstrap_servers=BROKERS, **(LOGIN if CA else {}), **settings))


def produce(topic, records, compression=None):
    with client(kafka.KafkaProducer, compression_type=compression) as producer:
        sent = [producer.send(topic, it.value, it.key, it.headers, it.partition) for it in records]
        for future in sent:
            future.get(TIMEOUT)


def consume(topic, group, count, is_committed=False):
    records, deadline = [], time.monotonic() + TIMEOUT
    settings = {"auto_offset_reset": "earliest", "isolation_level": isolation(is_committed)}
    with client(kafka.KafkaConsumer, group_id=group, **settings) as consumer:
        consumer.subscribe([topic])
        while len(records) < count and time.monotonic() < deadline:
            for batch in consumer.poll(1000).values():
                records += [Record(it.partition, it.key, it.value, it.headers) for it in batch]
    return records


def offset_at(topic, time_ms):
    with client(kafka.KafkaConsumer) as consumer:
        (found,) = consumer.offsets_for_times({kafka.TopicPartition(topic, 0): time_ms}).values()
    return found.offset


def transact(name, topic, records, position, commits):
    with client(kafka.KafkaProducer, transactional_id=name) as producer:
        producer.init_transactions()
        producer.begin_transaction()
        for it in records:
            producer.send(topic, it.value, it.key, partition=it.partition).get(TIMEOUT)
        offsets = {kafka.TopicPartition(topic, 0): kafka.OffsetAndMetadata(position[1], "", -1)}
        producer.send_offsets_to_transaction(offsets, position[0])
        (producer.commit_transaction if commits else producer.abort_transaction)()


def ask(method, *arguments):
    with client(kafka.KafkaAdminClient) as admin:
        return getattr(admin, method)(*arguments)


def create(topic, partitions, configs):
    options = {"num_partitions": partitions, "replication_factor": 3, "configs": configs}
    ask("create_topics", {topic: options})


def grow(topic, partitions):
    ask("create_partitions", {topic: partitions})


def delete(topic):
    ask("delete_topics", [topic])


def topics():
    return {topic["name"]: len(topic["partitions"]) for topic in ask("describe_topics")}


def set_retention(topic, value):
    ask("alter_configs", [ConfigResource("topic", topic, {"retention.ms": value})])


def retention(topic):
    found = ask("describe_configs", [ConfigResource("topic", topic)])
    return found["topic"][topic]["retention.ms"]["value"]


def delete_records(topic, offset):
    ask("delete_records", {kafka.TopicPartition(topic, 0): offset})


def groups():
    return [group["group_id"] for group in ask("list_groups")]


def delete_group(group):
    ask("delete_groups", [group])


def open_transactions():
    """Returns the listed name of the open transaction of each topic."""
    with client(kafka.KafkaAdminClient) as admin:
        names = [
            row.transactional_id for rows in admin.list_transactions().values() for row in rows
        ]
        described = admin.describe_transactions(names)
    return {topic: name for name in names for topic, _ in described[name].topic_partitions}
