"""The row of a Flink job that takes 20 transactional ids a second, is killed, and is restored.

A second job takes as many while the first is down. Neighbours must keep their ids, and get new ones.
"""

import itertools
import sys
import time
from argparse import Namespace
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

from clusters import QUICK_JIT, TIMEOUT, Cluster, Process, compile_java, fetch_jars, java
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Producer, TopicPartition

PROGRAMS = Path(__file__).resolve().parents[3] / "conformance/kafka/nightly/java"
# As in FlinkCount.java. Each writer takes an id at each checkpoint.
PARTITIONS, WRITERS = 3, 4
CHECKPOINT_MS = 200
# Between two records. Each writer gets some between two checkpoints.
GAP_SECONDS = 0.01
# Between two new ids of the neighbour.
NEIGHBOUR_SECONDS = 10


class Job:
    """FlinkCount.java with its two topics, and the numbers that it has got and given."""

    def __init__(self, cluster: Cluster, jars: Path, stack: ExitStack) -> None:
        self.input, output = (cluster.create(PARTITIONS, {})[0] for _ in range(2))
        self.checkpoints = cluster.directory / f"checkpoints-{output}"
        self.command = [*java(jars, cluster.directory.parent), "-Xmx1G", QUICK_JIT, "FlinkCount"]
        self.command += [cluster.brokers, self.input, output, str(self.checkpoints)]
        self.command += ["DEFAULT", str(CHECKPOINT_MS)]
        self.producer = Producer({"bootstrap.servers": cluster.brokers, "enable.idempotence": True})
        self.consumer = Consumer({"bootstrap.servers": cluster.brokers, "group.id": output})
        stack.callback(self.producer.flush, 1)
        stack.callback(self.consumer.close)
        self.consumer.assign(
            [TopicPartition(output, p, OFFSET_BEGINNING) for p in range(PARTITIONS)]
        )
        self.stack, self.sent = stack, 0
        self.arrived: Counter[int] = Counter()

    def start(self) -> None:
        self.process = Process(self.command, stdout=sys.stderr)
        self.stack.callback(self.process.end)
        self.catch_up()

    def step(self) -> None:
        if self.process.poll() is not None:
            raise RuntimeError("Flink has failed")
        self.producer.produce(self.input, str(self.sent), partition=self.sent % PARTITIONS)
        self.producer.poll(0)
        self.sent += 1
        records = self.consumer.consume(1000, 0)
        self.arrived.update(int(each.value() or "") for each in records if not each.error())
        time.sleep(GAP_SECONDS)

    def catch_up(self) -> int:
        """Waits for all numbers so far and the next one. Returns how many those are."""
        records, deadline = self.sent + 1, time.monotonic() + TIMEOUT
        for number in range(records):
            while not self.arrived[number]:
                if time.monotonic() > deadline:
                    raise RuntimeError(f"record {number} has not come through Flink")
                self.step()
        return records

    def ids(self) -> int:
        return WRITERS * max(int(each.name[4:]) for each in self.checkpoints.glob("*/chk-*"))


class Neighbours:
    """Other programs with transactions: two that fall idle at once, and one that takes new ids."""

    def __init__(self, cluster: Cluster) -> None:
        self.brokers, (self.topic,) = cluster.brokers, cluster.create(1, {})
        self.names = (f"neighbour-{number}" for number in itertools.count())
        # An id with one transaction looks like one of Flink's.
        self.used_once, self.used_twice = self.producer(), self.producer()
        if any(map(self.is_refused, [self.used_once, self.used_twice, self.used_twice])):
            raise RuntimeError("a transaction is refused before Flink has begun")

    def producer(self) -> Producer:
        producer = Producer(
            {"bootstrap.servers": self.brokers, "transactional.id": next(self.names)}
        )
        producer.init_transactions(TIMEOUT)
        return producer

    def is_refused(self, producer: Producer | None = None) -> bool:
        """Commits a transaction, by default with a new id."""
        try:
            producer = self.producer() if producer is None else producer
            producer.begin_transaction()
            producer.produce(self.topic, "value")
            producer.commit_transaction(TIMEOUT)
        except KafkaException as error:
            print(f"a neighbour is refused: {error}", file=sys.stderr)
            return True
        return False


def restore(cluster: Cluster, options: Namespace, stack: ExitStack) -> dict[str, float]:
    jars = options.jars / "flink"
    fetch_jars(jars, PROGRAMS / "pom.xml", "--activate-profiles=flink")
    compile_java(jars, cluster.directory.parent, PROGRAMS / "FlinkCount.java")
    first, second = Job(cluster, jars, stack), Job(cluster, jars, stack)
    neighbours, refusals = Neighbours(cluster), []
    # A new producer can take a second, in which Flink must not run out of records.
    beside = stack.enter_context(ThreadPoolExecutor(1))

    def run(job: Job, minutes: float) -> float:
        """Returns the job's new ids per second."""
        job.start()
        began, ids = time.monotonic(), job.ids()
        while (now := time.monotonic()) < began + 60 * minutes:
            refusals.append(beside.submit(neighbours.is_refused))
            while time.monotonic() < now + NEIGHBOUR_SECONDS:
                job.step()
        return (job.ids() - ids) / (now - began)

    first_rate = run(first, options.flink_minutes)
    first.process.end()
    second_rate = run(second, options.down_minutes)
    run(first, 0.1)
    return {
        "new ids per second": first_rate,
        "new ids per second while it is down": second_rate,
        "records, none lost": first.catch_up() + second.catch_up(),
        "records twice": sum(n > 1 for job in (first, second) for n in job.arrived.values()),
        "new ids of a neighbour": len(refusals),
        "of these refused": sum(each.result() for each in refusals),
        "forgotten: idle id with one transaction": int(neighbours.is_refused(neighbours.used_once)),
        "forgotten: idle id with two": int(neighbours.is_refused(neighbours.used_twice)),
    }
