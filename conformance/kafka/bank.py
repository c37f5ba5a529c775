"""Moves money between accounts, exactly once. Each record of `transfers` is one transaction, which writes a
debit and a credit to different partitions of `accounts`.

bank.py feed       writes as many transfers as each line of standard input says
bank.py teller ID  carries them out
bank.py audit      prints how many it has seen whole, and fails at one that it sees twice
"""

import os
import random
import sys

import confluent_kafka as kafka
from support import TIMEOUT, librdkafka

PARTITIONS = 6
ABORTED_SHARE = 0.05
SETTINGS = librdkafka() | {
    "log_level": 0,
    "reconnect.backoff.max.ms": 200,
    "retry.backoff.ms": 20,
    "socket.nagle.disable": True,
}
READER = SETTINGS | {"enable.auto.commit": False, "fetch.error.backoff.ms": 50}


def feed():
    producer, number = kafka.Producer(SETTINGS | {"enable.idempotence": True}), 0
    for line in sys.stdin:
        for _ in range(int(line)):
            source, target = random.sample(range(PARTITIONS), 2)
            transfer = f"{number} {source} {target} {random.randrange(1, 1000)}"
            producer.produce("transfers", transfer, partition=source)
            number += 1
        assert producer.flush(4 * TIMEOUT) == 0


def carry_out(producer, consumer, record):
    """Some attempts are aborted on purpose. Both halves name their attempt."""
    number, source, target, amount = map(int, record.value().split())
    done = [kafka.TopicPartition("transfers", record.partition(), record.offset() + 1)]
    while True:
        attempt = os.urandom(8).hex()
        producer.begin_transaction()
        producer.produce("accounts", f"{number} {attempt} {-amount}", partition=source)
        producer.produce("accounts", f"{number} {attempt} {amount}", partition=target)
        producer.send_offsets_to_transaction(done, consumer.consumer_group_metadata())
        if random.random() >= ABORTED_SHARE:
            return producer.commit_transaction()
        producer.flush(TIMEOUT)
        producer.abort_transaction()


def teller(name):
    """After any error it begins anew, as a program does that is started again."""
    member = {"group.id": "tellers", "auto.offset.reset": "earliest"}
    member |= {"session.timeout.ms": 2000, "heartbeat.interval.ms": 200}
    own = {"transactional.id": name, "transaction.timeout.ms": 4000, "linger.ms": 0}
    # Otherwise the library can hang after all nodes were down (its issue 5511).
    own["metadata.recovery.strategy"] = "none"
    while True:
        producer, consumer = kafka.Producer(SETTINGS | own), kafka.Consumer(READER | member)
        try:
            producer.init_transactions(TIMEOUT)
            consumer.subscribe(["transfers"])
            while True:
                if (record := consumer.poll(1)) is not None and not record.error():
                    carry_out(producer, consumer, record)
        except kafka.KafkaException as error:
            print(error.args[0].name(), flush=True)
            consumer.close()


def audit():
    consumer, halves, whole = kafka.Consumer(READER | {"group.id": "audit"}), {}, set()
    start = kafka.OFFSET_BEGINNING
    consumer.assign([kafka.TopicPartition("accounts", it, start) for it in range(PARTITIONS)])
    while True:
        records = [it for it in consumer.consume(1000, 0.05) if not it.error()]
        for record in records:
            number, attempt, amount = record.value().split()
            assert number not in whole, f"{number} is carried out twice"
            if other := halves.pop(number, None):
                assert other == (attempt, -int(amount)), f"{record.value()} is no half of {other}"
                whole.add(number)
            else:
                halves[number] = attempt, int(amount)
        if records:
            print(len(whole), flush=True)


{"feed": feed, "teller": teller, "audit": audit}[sys.argv[1]](*sys.argv[2:])
