"""A member's offset in a deleted topic must not count in a new topic with the same name."""

import time

import confluent_kafka as kafka
import with_confluent as confluent
from support import TIMEOUT, Record, librdkafka


def fill(topic, prefix, count):
    values = [f"{prefix} {n}".encode() for n in range(count)]
    confluent.create(topic, 2, {})
    confluent.produce(topic, [Record(1, None, value, []) for value in values])
    return values


def poll_for(consumer, values):
    left, deadline = set(values), time.monotonic() + TIMEOUT
    while left and time.monotonic() < deadline:
        if (it := consumer.poll(0.1)) is not None and not it.error():
            left.discard(it.value())
    assert not left, f"skipped: {left}"


confluent.create("further", 1, {})
for topic in ["restarted", "running", "cooperative", "rejoining"]:
    settings = {
        "group.id": topic,
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 600_000 if topic in ["restarted", "rejoining"] else 100,
        "heartbeat.interval.ms": 200,
    }
    if topic in ["cooperative", "rejoining"]:
        settings["partition.assignment.strategy"] = "cooperative-sticky"
    old = fill(topic, "old", 5)
    consumer = kafka.Consumer(librdkafka() | settings)
    consumer.subscribe([topic])
    poll_for(consumer, old)
    # Otherwise the consumer could see that the topic is gone, and begin again by itself.
    consumer.pause(consumer.assignment())
    confluent.delete(topic)
    new = fill(topic, "new", 8)
    if topic == "restarted":
        consumer.close()
        consumer = kafka.Consumer(librdkafka() | settings)
        consumer.subscribe([topic])
    else:
        consumer.resume(consumer.assignment())
    if topic == "rejoining":
        # It joins the next generation before it commits, and would keep its partitions.
        consumer.subscribe([topic, "further"])
    poll_for(consumer, new)
    consumer.close()
