"""Programs with librdkafka's defaults. Arguments: a function, a file of settings, and a topic."""

import itertools
import sys
import time
from pathlib import Path
from threading import Thread

from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient


def flow(settings, topic):
    """Sends records to a group with the topic's name, and prints the lines for `proxy.Flow`."""

    def produce():
        producer = Producer(settings)
        for number in itertools.count():
            producer.produce(topic, f"{number} {time.time()}")
            producer.poll(0)
            time.sleep(0.02)

    def committed(error, partitions):
        if not error and not any(partition.error for partition in partitions):
            print("committed")

    Thread(target=produce, daemon=True).start()
    group = {"group.id": topic, "auto.offset.reset": "earliest", "on_commit": committed}
    consumer = Consumer(settings | group)
    consumer.subscribe([topic], on_assign=lambda *_: print("assigned"))
    while True:
        record = consumer.poll()
        assert not record.error(), record.error()
        print("record", record.value().decode(), time.time())


def transact(settings, topic):
    """Commits each line of the input, and then prints it."""
    producer = Producer(settings | {"transactional.id": topic})
    producer.init_transactions(25)
    for line in sys.stdin:
        producer.begin_transaction()
        producer.produce(topic, line.strip())
        producer.commit_transaction(25)
        print(line.strip())


def describe(settings):
    admin = AdminClient(settings)
    cluster = admin.list_topics()
    print(*cluster.brokers.values())
    partition = cluster.topics["orders"].partitions[0]
    print(partition.leader, partition.replicas[0], len(partition.replicas))
    print(*(group.group_id for group in admin.list_consumer_groups().result().valid))


if __name__ == "__main__":
    function, file, *arguments = sys.argv[1:]
    lines = Path(file).read_text().splitlines()
    globals()[function](dict(line.split("=", 1) for line in lines), *arguments)
