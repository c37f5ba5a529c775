"""A member of the group `billing` that commits synchronously. It prints all that happens to it.

The argument `consumer` chooses that protocol, and a pattern.
"""

import sys

import confluent_kafka as kafka
from support import librdkafka


def tell(event):
    return lambda _, partitions: print(f"{event} {len(partitions)}", flush=True)


settings = {
    "group.id": "billing",
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "log_level": 2,
}
is_new = sys.argv[1:] == ["consumer"]
settings |= {"group.protocol": "consumer"} if is_new else {"heartbeat.interval.ms": 200}
consumer = kafka.Consumer(librdkafka() | settings)
consumer.subscribe(["^ord.*" if is_new else "orders"], tell("has"), tell("revoked"), tell("lost"))
while True:
    if records := [it for it in consumer.consume(10, 0.05) if not it.error()]:
        try:
            errors = [it.error for it in consumer.commit(asynchronous=False) if it.error]
        except kafka.KafkaException as error:
            errors = [error]
        lines = [f"read {it.partition()} {it.offset()}" for it in records]
        print("\n".join([f"failed {it}" for it in errors] + lines), flush=True)
