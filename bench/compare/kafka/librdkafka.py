"""The loads of Loads.java under librdkafka: kcat replays, and confluent-kafka does the rest."""

import itertools
import random
import subprocess
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from threading import Thread
from typing import Any

from confluent_kafka import Consumer, KafkaException, Producer, TopicPartition

SMALL = bytes(256)


class Loads:
    def __init__(self, brokers: str, topics: list[str], seconds: float) -> None:
        self.brokers, self.topics, self.seconds = brokers, topics, seconds
        self.settings: dict[str, Any] = {"bootstrap.servers": brokers, "log_level": 2}
        self.delays: list[int] = []
        self.began = 0

    def waiting(self, count: int) -> None:
        producers = [self.producer("linger.ms=0") for _ in range(count)]
        keys = itertools.count()

        def send(producer: Producer) -> None:
            producer.produce(self.topics[0], SMALL, b"%d" % next(keys))
            producer.flush()

        with ThreadPoolExecutor(count) as threads:
            list(threads.map(send, producers))
            self.go()
            list(threads.map(lambda producer: self.repeat(lambda: send(producer)), producers))
        self.stop(len(self.delays))

    def bulk(self, most: int, size: str, *pairs: str) -> None:
        values = [json(int(size)) for _ in range(1024)]
        self.settings["delivery.report.only.error"] = True
        producer = self.producer(*pairs)
        producer.produce(self.topics[0], values[0], b"0")
        producer.flush()
        self.go()
        sent = 1
        while sent < most and self.is_running():
            try:
                for value in values:
                    producer.produce(self.topics[0], value, b"%d" % sent)
                    sent += 1
            except BufferError:
                time.sleep(0.005)
            producer.poll(0)
        producer.flush()
        self.stop(sent - 1)

    def replay(self, records: int) -> None:
        kcat = ["kcat", "-Cq", "-b", self.brokers, "-t", self.topics[0], "-o0", f"-c{records}"]
        # With a full queue, the library would fetch nothing for a second.
        kcat += ["-Xqueued.min.messages=10000000", "-Xqueued.max.messages.kbytes=2097151"]
        kcat += ["-Xfetch.wait.max.ms=10", "-Xsocket.nagle.disable=true", "-f%k "]
        passes = []
        self.go()
        while self.is_running():
            passes.append(subprocess.check_output(kcat))
        self.stop(records * len(passes))
        for keys in passes:
            if sorted(map(int, keys.split())) != list(range(records)):
                raise RuntimeError("the replay lacks records")

    def live(self, rate: int) -> None:
        producer, consumer = self.meet_at_end()
        total, gap = int(rate * self.seconds), 10**9 // rate

        def send() -> None:
            for i in range(total):
                time.sleep(max(0, i * gap - self.elapsed()) / 1e9)
                producer.produce(self.topics[0], b"%256d" % i, partition=i % 10)

        self.go()
        Thread(target=send, daemon=True).start()
        delays: dict[int, int] = {}
        while len(delays) < total:
            i = int(next_value(consumer))
            delays.setdefault(i, self.elapsed() - i * gap)
        self.stop(total)
        self.delays = list(delays.values())
        producer.flush()
        consumer.close()

    def lockstep(self, partitions: int) -> None:
        producer, consumer = self.meet_at_end()

        def step() -> None:
            producer.produce(self.topics[0], SMALL, partition=len(self.delays) % partitions)
            producer.flush()
            next_value(consumer)

        self.go()
        self.repeat(step)
        self.stop(len(self.delays))
        consumer.close()

    def transactions(self, records: int) -> None:
        producer = self.producer(f"transactional.id={self.topics[0]}")
        producer.init_transactions()

        def transaction() -> None:
            producer.begin_transaction()
            for key in range(records):
                producer.produce(self.topics[0], SMALL, b"%d" % key)
            producer.commit_transaction()

        transaction()
        self.go()
        self.repeat(transaction)
        self.stop(len(self.delays) * records)

    def repeat(self, step: Callable[[], None]) -> None:
        while self.is_running():
            before = self.elapsed()
            step()
            self.delays.append(self.elapsed() - before)

    def go(self) -> None:
        print("go", flush=True)
        self.began = time.monotonic_ns()

    def stop(self, records: int) -> None:
        print([records, self.elapsed()], flush=True)

    def elapsed(self) -> int:
        return time.monotonic_ns() - self.began

    def is_running(self) -> bool:
        return self.elapsed() < self.seconds * 1e9

    def producer(self, *pairs: str) -> Producer:
        given = dict(pair.split("=") for pair in pairs)
        return Producer({**self.settings, **given, "on_delivery": check_delivery})

    def meet_at_end(self) -> tuple[Producer, Consumer]:
        producer = self.producer("linger.ms=0")
        for partition in range(10):
            producer.produce(self.topics[0], SMALL, partition=partition)
        producer.flush()
        consumer = Consumer({**self.settings, "group.id": "unused", "enable.auto.commit": False})
        known = consumer.list_topics().topics
        ends = [TopicPartition(t, p, -1) for t in self.topics for p in known[t].partitions]
        while not consumer.assignment():
            try:
                consumer.assign(consumer.offsets_for_times(ends))
            except KafkaException as error:
                # Unlike Java's client, the library does not wait for a leader that is not ready.
                print(f"  asking again: {error}", file=sys.stderr)
                time.sleep(1)
                consumer.list_topics()
        # The first fetch may lack partitions, and waits for half a second.
        consumer.poll(1.1)
        return producer, consumer


def next_value(consumer: Consumer) -> bytes:
    while True:
        record = consumer.poll(0.1)
        if record is not None and not record.error():
            return record.value() or b""


def check_delivery(error: object, _record: object) -> None:
    if error is not None:
        raise RuntimeError(f"a record was refused: {error}")


def json(size: int) -> bytes:
    """Returns text that lz4 shrinks to about a third."""
    text, item = b"", b'{"customer":%d,"status":"shipped","amount":%d},'
    while len(text) < size:
        text += item % (random.randrange(1_000_000), random.randrange(100_000))
    return text[:size]


if __name__ == "__main__":
    for line in sys.stdin:
        brokers, topics, seconds, load, number, *rest = line.split()
        loads = Loads(brokers, topics.split(","), float(seconds))
        getattr(loads, load)(int(number), *rest)
        print(loads.delays, flush=True)
