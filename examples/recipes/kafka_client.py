"""Usage: kafka_client.py produce VALUE... | consume [COUNT]"""

import math
import os
import sys

from confluent_kafka import Consumer, KafkaError, KafkaException, Producer

BROKERS = os.getenv("KAFKA_BROKERS", "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094")


def produce(values: list[str]) -> None:
    producer = Producer({"bootstrap.servers": BROKERS, "enable.idempotence": True})
    results: list[KafkaError | None] = []
    for value in values:
        producer.produce("orders", value, on_delivery=lambda error, _: results.append(error))
    producer.flush()
    if errors := [error for error in results if error is not None]:
        raise KafkaException(errors[0])
    print(len(results), "delivered")


def consume(count: float) -> None:
    consumer = Consumer({
        "bootstrap.servers": BROKERS,
        "group.id": "shipping",
        "auto.offset.reset": "earliest",
        "enable.auto.offset.store": False,
    })
    consumer.subscribe(["orders"])
    try:
        while count > 0:
            if (message := consumer.poll(1)) is None:
                continue
            if (error := message.error()) is None:
                print(message.offset(), message.value(), flush=True)  # Your work.
                consumer.store_offsets(message)
                count -= 1
            elif error.fatal():
                raise KafkaException(error)
            else:
                print(error, file=sys.stderr)
    finally:
        consumer.close()


command, arguments = sys.argv[1:2], sys.argv[2:]
if command == ["produce"]:
    produce(arguments)
elif command == ["consume"]:
    consume(int(arguments[0]) if arguments else math.inf)
else:
    sys.exit(__doc__)
