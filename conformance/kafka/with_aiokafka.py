"""The steps of suite.py with aiokafka, which cannot delete groups."""

import asyncio
import functools

import aiokafka
from aiokafka import admin
from aiokafka.admin.config_resource import ConfigResource
from aiokafka.helpers import create_ssl_context
from support import BROKERS, CA, TIMEOUT, TOKEN, Record, isolation

COMPRESSIONS = ["gzip", "snappy", "lz4", "zstd"]
LOGIN = {
    "security_protocol": "SASL_SSL",
    "ssl_context": create_ssl_context(cafile=CA),
    "sasl_plain_username": "token",
    "sasl_plain_password": TOKEN,
}
CLUSTER = {"bootstrap_servers": BROKERS, **(LOGIN if CA else {})}


def blocking(function):
    @functools.wraps(function)
    def run(*arguments):
        return asyncio.run(asyncio.wait_for(function(*arguments), TIMEOUT))

    return run


@blocking
async def produce(topic, records, compression=None):
    settings = {"compression_type": compression, "enable_idempotence": True}
    async with aiokafka.AIOKafkaProducer(**CLUSTER, **settings) as producer:
        sent = [
            await producer.send(topic, it.value, it.key, it.partition, headers=it.headers)
            for it in records
        ]
        await asyncio.gather(*sent)


@blocking
async def consume(topic, group, count, is_committed=False):
    settings = {"group_id": group, "auto_offset_reset": "earliest"}
    settings["isolation_level"] = isolation(is_committed)
    async with aiokafka.AIOKafkaConsumer(topic, **CLUSTER, **settings) as consumer:
        records = [await consumer.getone() for _ in range(count)]
    return [Record(it.partition, it.key, it.value, list(it.headers)) for it in records]


@blocking
async def offset_at(topic, time_ms):
    async with aiokafka.AIOKafkaConsumer(topic, **CLUSTER) as consumer:
        found = await consumer.offsets_for_times({aiokafka.TopicPartition(topic, 0): time_ms})
    return found.popitem()[1].offset


@blocking
async def transact(name, topic, records, position, commits):
    async with aiokafka.AIOKafkaProducer(**CLUSTER, transactional_id=name) as producer:
        await producer.begin_transaction()
        for it in records:
            await producer.send_and_wait(topic, it.value, it.key, it.partition)
        offsets = {aiokafka.TopicPartition(topic, 0): position[1]}
        await producer.send_offsets_to_transaction(offsets, position[0])
        await (producer.commit_transaction if commits else producer.abort_transaction)()


@blocking
async def ask(method, *arguments):
    client = admin.AIOKafkaAdminClient(**CLUSTER)
    await client.start()
    try:
        return await getattr(client, method)(*arguments)
    finally:
        await client.close()


def create(topic, partitions, configs):
    response = ask("create_topics", [admin.NewTopic(topic, partitions, 3, topic_configs=configs)])
    ((_, code, message),) = response.topic_errors
    assert code == 0, message


def grow(topic, partitions):
    ask("create_partitions", {topic: admin.NewPartitions(partitions)})


def delete(topic):
    ask("delete_topics", [topic])


def topics():
    return {topic["topic"]: len(topic["partitions"]) for topic in ask("describe_topics")}


def set_retention(topic, value):
    ask("alter_configs", [ConfigResource("topic", topic, {"retention.ms": value})])


def retention(topic):
    (response,) = ask("describe_configs", [ConfigResource("topic", topic)])
    return next(entry[1] for entry in response.resources[0][4] if entry[0] == "retention.ms")


def delete_records(topic, offset):
    ask("delete_records", {aiokafka.TopicPartition(topic, 0): admin.RecordsToDelete(offset)})


def groups():
    return [name for name, _ in ask("list_consumer_groups")]
