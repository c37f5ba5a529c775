"""Usage: group.py GROUP COUNT"""

import os
import sys

from confluent_kafka import Consumer, KafkaException

BROKERS = os.getenv("KAFKA_BROKERS", "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094")

consumer = Consumer({
    "bootstrap.servers": BROKERS,
    "group.id": sys.argv[1],
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
})
consumer.subscribe(["orders"])
for order in consumer.consume(int(sys.argv[2])):
    if order.error():
        raise KafkaException(order.error())
    print(order.partition(), order.offset(), order.value())
    consumer.commit(message=order, asynchronous=False)
consumer.close()
