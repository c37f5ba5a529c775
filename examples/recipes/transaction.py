"""Writes exactly one invoice for each order. Usage: transaction.py COUNT [--crash]"""

import os
import sys

from confluent_kafka import Consumer, KafkaException, Producer

BROKERS = os.getenv("KAFKA_BROKERS", "127.0.0.1:9092,127.0.0.1:9093,127.0.0.1:9094")

producer = Producer({
    "bootstrap.servers": BROKERS,
    "transactional.id": "billing-1",
    "metadata.recovery.strategy": "none",  # Otherwise it can hang after all nodes were down.
})
producer.init_transactions()  # This aborts what an earlier run left open.
consumer = Consumer({
    "bootstrap.servers": BROKERS,
    "group.id": "billing",
    "group.instance.id": "billing-1",  # A restart gets its partitions back at once.
    "auto.offset.reset": "earliest",
    "enable.auto.commit": False,
    "isolation.level": "read_committed",
})
consumer.subscribe(["orders"])
for _ in range(int(sys.argv[1])):
    (order,) = consumer.consume(1)
    if order.error():
        raise KafkaException(order.error())
    group = consumer.consumer_group_metadata()
    offsets = consumer.position(consumer.assignment())
    producer.begin_transaction()
    producer.produce("invoices", b"invoice for " + (order.value() or b""))
    producer.send_offsets_to_transaction(offsets, group)
    if "--crash" in sys.argv:
        producer.flush()
        os._exit(0)
    producer.commit_transaction()
consumer.close()
