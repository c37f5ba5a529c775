"""A member of the group `billing`, until SIGTERM. It prints each record before it commits it."""

import contextlib
import signal

import confluent_kafka as kafka
from support import librdkafka

settings = {
    "group.id": "billing",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "session.timeout.ms": 3000,
    "heartbeat.interval.ms": 200,
    "log_level": 2,
}
consumer, stops = kafka.Consumer(librdkafka() | settings), []
signal.signal(signal.SIGTERM, lambda *_: stops.append(True))
consumer.subscribe(["orders"], lambda _, own: print(f"has {len(own)}", flush=True))
while not stops:
    if records := [it for it in consumer.consume(500, 0.1) if not it.error()]:
        print("\n".join(f"read {it.partition()} {it.offset()}" for it in records), flush=True)
        # A member that has lost its partitions is refused, and their new owner reads them again.
        with contextlib.suppress(kafka.KafkaException):
            consumer.commit(asynchronous=False)
consumer.close()
