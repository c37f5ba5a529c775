"""A member of a consumer group that commits each batch before it takes the next, and prints what happens.

usage: member.py BROKERS TOPIC
"""

import sys
from collections.abc import Callable

from confluent_kafka import Consumer, KafkaException, TopicPartition


def tell(event: str) -> Callable[[Consumer, list[TopicPartition]], None]:
    return lambda _, partitions: print(f"{event} {len(partitions)}", flush=True)


def commit(consumer: Consumer) -> bool:
    try:
        return not any(it.error for it in consumer.commit(asynchronous=False) or [])
    except KafkaException as error:
        print(error, file=sys.stderr)
        return False


def main() -> None:
    consumer = Consumer(
        {
            "bootstrap.servers": sys.argv[1],
            "group.id": "billing",
            "auto.offset.reset": "earliest",
            "enable.auto.commit": False,
            # By default the library waits up to ten seconds for a node that was down shortly before.
            "reconnect.backoff.max.ms": 250,
            "log_level": 2,
        }
    )
    consumer.subscribe([sys.argv[2]], tell("has"), tell("revoked"), tell("lost"))
    while True:
        if records := [it for it in consumer.consume(100, 0.01) if not it.error()]:
            lines = [f"read {it.partition()} {it.offset()}" for it in records]
            print("\n".join(lines if commit(consumer) else ["failed", *lines]), flush=True)


if __name__ == "__main__":
    main()
