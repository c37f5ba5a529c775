"""A row, and the stage on which its two sides take turns: a new cluster, with the row's records.

A side is a function that prepares, does its work in one `with stage.timed()`, and checks the
result. What it reads is made when it first asks for it, so a row sets up only what it needs.
"""

import itertools
import json
import time
from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from random import Random
from typing import cast

from confluent_kafka import Producer
from shell import Command, Pipeline, output_of
from stopwatch import Stopwatch
from tercet.testing import Cluster
from workload import SEPARATOR, Shape, Workload, check_equal, check_values

# In seconds. A busy machine should make a row slow, and not make it fail.
PATIENCE = 120
# The records that are loaded between two flushes. A wide topic thus has several batches in each
# partition, whatever the speed of the machine.
LOAD_STEP = 20_000
# A node keeps its latest 8 MiB of entries in memory.
FILLER_MEGABYTES = 10
# By default, librdkafka waits 500 ms for the last fetch, and rests for a second whenever
# 100,000 records or 64 MB are in its queue.
READER_SETTINGS = {
    "fetch.wait.max.ms": "10",
    "queued.min.messages": "10000000",
    "queued.max.messages.kbytes": "2097151",
}


@dataclass(frozen=True)
class Side:
    name: str
    run: Callable[[Stage], None]


def side(name: str) -> Callable[[Callable[[Stage], None]], Side]:
    return lambda run: Side(name, run)


@dataclass(frozen=True)
class Row:
    work: Side
    baseline: Side
    shape: Shape

    @property
    def name(self) -> str:
        return f"{self.work.name}: {self.shape}"


def rows(work: Side, baseline: Side, *shapes: Shape) -> list[Row]:
    return [Row(work, baseline, shape) for shape in shapes]


class Stage:
    def __init__(self, cluster: Cluster, program: Path, workload: Workload, seed: int) -> None:
        self.cluster = cluster
        self.program = program
        self.workload = workload
        self.random = Random(seed)
        self.client = cluster.client(timeout=PATIENCE)
        """For preparations and checks."""
        self.leader = cluster.nodes[cluster.leader() - 1]
        self.stopwatch = Stopwatch(cluster.dir)
        self.first_time_ms = int(time.time() * 1000) - workload.count
        """The time of the first record that is loaded. Each further one is a millisecond later."""
        self._numbers = itertools.count(1)
        self._made: dict[object, object] = {}

    def timed(self) -> AbstractContextManager[None]:
        return self.stopwatch.running()

    def timed_output(self, *commands: Command, stdin: bytes = b"") -> bytes:
        with Pipeline(*commands, stdin=stdin) as pipeline:
            with self.timed():
                pipeline.run()
            return pipeline.output()

    def once[T](self, make: Callable[[Stage], T]) -> T:
        """Returns what `make` has returned at its first call on this stage."""
        if make not in self._made:
            self._made[make] = make(self)
        return cast("T", self._made[make])

    def tercet(self, command: str, *arguments: str | Path) -> Command:
        nodes = ",".join(self.cluster.nodes)
        return [self.program, *command.split(), f"--node={nodes}", *arguments]

    def kcat(self, *arguments: str) -> Command:
        return ["kcat", "-q", "-b", self.cluster.bootstrap_servers, *arguments]

    def kcat_reader(self, topic: str, *arguments: str) -> Command:
        settings = [f"-X{name}={value}" for name, value in READER_SETTINGS.items()]
        return self.kcat("-C", "-t", topic, *settings, *arguments)

    def kcat_all(self, topic: str, *arguments: str) -> Command:
        """Reads the workload. With numbers for the start and the end, kcat asks for neither."""
        return self.kcat_reader(topic, "-o0", f"-c{self.workload.count}", *arguments)

    def producer(self, topic: str, settings: dict[str, int] | None = None) -> Producer:
        """Returns a producer that is connected, and whose queue holds the whole workload."""
        producer = Producer(
            {
                "bootstrap.servers": self.cluster.bootstrap_servers,
                "partitioner": "murmur2_random",
                "queue.buffering.max.messages": 0,
                "queue.buffering.max.kbytes": 2**31 - 1,
                "log_level": 3,
                **(settings or {}),
            }
        )
        producer.list_topics(topic, timeout=PATIENCE)
        return producer

    def new_name(self, kind: str) -> str:
        return f"{kind}-{next(self._numbers)}"

    def new_topic(self) -> str:
        name = self.new_name("topic")
        self.client.topic(name).create(partitions=self.workload.shape.partitions)
        return name

    def new_queue(self) -> str:
        """Returns a new queue, whose jobs are the workload."""
        name = self.new_name("queue")
        self.client.queue(name).create(self.topic)
        return name

    @cached_property
    def topic(self) -> str:
        """A topic that has the workload."""
        return self.load({})

    def load(self, settings: dict[str, int], step: int = LOAD_STEP) -> str:
        """Returns a new topic with the workload, from a producer with these settings."""
        topic = self.new_topic()
        workload = self.workload
        producer = self.producer(topic, {"linger.ms": 10_000, **settings})
        for number, value in enumerate(workload.values):
            key = workload.keys[number] if workload.is_keyed else None
            producer.produce(topic, value, key, timestamp=self.first_time_ms + number)
            if (number + 1) % step == 0:
                producer.flush()
        producer.flush()
        self.check_count(topic)
        return topic

    def push_out_of_memory(self) -> None:
        """Makes the nodes read all records so far from their files, however few they are."""
        for _ in range(FILLER_MEGABYTES):
            self.client.stream("filler").append(bytes(1_000_000))

    def check_count(self, topic: str) -> None:
        stored = self.client.topic(topic).describe().records
        check_equal("the count of stored records", stored, self.workload.count)

    def check_stored(self, topic: str, *, in_order: bool = True) -> None:
        """Checks that the topic has the workload, with its keys, and nothing else."""
        self.check_count(topic)
        workload = self.workload
        form = "%k\t%s" if workload.is_keyed else "%s"
        output = output_of(self.kcat_all(topic, "-f", form + SEPARATOR.decode()))
        entries = output.split(SEPARATOR)[:-1]
        check_values(entries, workload.entries, in_order=in_order and not workload.is_keyed)

    def check_consumed(self, consumer: str) -> None:
        group = json.loads(output_of(self.tercet("groups", consumer, "--json")))
        passed = sum((offset["next_seq"] or 1) - 1 for offset in group["offsets"])
        check_equal("the count of committed records", passed, self.workload.count)

    def check_accepted(self, queue: str) -> None:
        accepted = self.client.queue(queue).describe().accepted
        check_equal("the count of accepted jobs", accepted, self.workload.count)
