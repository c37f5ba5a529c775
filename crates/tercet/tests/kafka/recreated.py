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


for topic, is_restarted in [("restarted", True), ("running", False), ("cooperative", False)]:
    settings = {
        "group.id": topic,
        "auto.offset.reset": "earliest",
        "auto.commit.interval.ms": 600_000 if is_restarted else 100,
        "heartbeat.interval.ms": 200,
    }
    if topic == "cooperative":
        settings["partition.assignment.strategy"] = "cooperative-sticky"
    old = fill(topic, "old", 5)
    consumer = kafka.Consumer(librdkafka() | settings)
    consumer.subscribe([topic])
    poll_for(consumer, old)
    # Otherwise the consumer could see that the topic is gone, and begin again by itself.
    consumer.pause(consumer.assignment())
    confluent.delete(topic)
    new = fill(topic, "new", 8)
    if is_restarted:
        consumer.close()
        consumer = kafka.Consumer(librdkafka() | settings)
        consumer.subscribe([topic])
    else:
        consumer.resume(consumer.assignment())
    poll_for(consumer, new)
    consumer.close()
