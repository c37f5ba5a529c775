"""Runs the commands of docs/operate/moving-out.md, and compares Apache Kafka with Tercet.

Usage: moving_out.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import contextlib
import itertools
import os
import re
import shlex
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import install
from cluster import TIMEOUT, Cluster, repeating, until
from confluent_kafka import Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic  # type: ignore[attr-defined]
from differential.apache import apache_kafka
from tools import CLASSES

PAGE = install.HERE.parents[2] / "docs/operate/moving-out.md"
DAY = 86_400_000
PARTITIONS = 3
TOPICS: dict[str, dict[str, str]] = {
    # It has a trimmed beginning and aborted transactions, and is written during the move.
    "orders": {},
    "prices": {
        "cleanup.policy": "compact",
        "delete.retention.ms": str(2 * DAY),
        "max.compaction.lag.ms": str(3 * DAY),
        "min.cleanable.dirty.ratio": "0.25",
    },
    # Kafka's defaults would delete its old records, and refuse one from the future.
    "archive": {},
    "scans": {
        "max.message.bytes": "3000000",
        "retention.ms": str(30 * DAY),
        "retention.bytes": "1000000000",
    },
    "clicks": {"message.timestamp.type": "LogAppendTime"},
}
SETTINGS = {name for settings in TOPICS.values() for name in settings}
ORDERS = 30_000
TRIMMED = 100
# The groups that move as the page says, with their topics.
GROUPS = {"billing": "orders", "audit": "orders", "catalog": "prices"}
# The groups that stay stopped, with the number of orders that they have read.
STOPPED = {"far": 3_000, "half": 15_000, "near": 27_000}
# Kafka ends its segments as by default, and looks for expired ones all the time.
EXPIRING = {
    "log.roll.ms": 7 * DAY,
    "log.initial.task.delay.ms": 0,
    "log.retention.check.interval.ms": 500,
}
# The page assumes three brokers.
ONE_BROKER = "".join(
    f"{prefix}replication.factor = 1\n"
    for prefix in [
        *["", "checkpoints.topic.", "heartbeats.topic.", "offset-syncs.topic."],
        *["config.storage.", "offset.storage.", "status.storage."],
    ]
)
ALL_COPIED = "Processed a total of 0 messages"
GIVES_UP = "Task is being killed"


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]] | None
    time: int


# The records of each topic and partition, in their order.
Records = dict[tuple[str, int], list[Record]]


class Recipe:
    """A shell with Kafka's scripts, in which the blocks of the page run."""

    def __init__(self, directory: Path, tercet: str, kafka: str) -> None:
        self.directory, self.page = directory, PAGE.read_text()
        self.blocks: list[str] = re.findall(r"```sh\n(.*?)```", self.page, re.DOTALL)
        self.variables = os.environ | {"PATH": f"{directory}:{os.environ['PATH']}"}
        self.variables |= {"TERCET": tercet, "KAFKA": kafka, "TOPICS": "|".join(TOPICS)}
        # Maven has the classes, but not the scripts that start them.
        self.script("connect-mirror-maker.sh", "mirror", "warn", "connect.mirror.MirrorMaker")
        for name, main_class in CLASSES.items():
            self.script(f"kafka-{name}.sh", "tools", "error", f"tools.{main_class}")

    def script(self, name: str, profile: str, level: str, main_class: str) -> None:
        java = [*install.java(profile), f"-Dorg.slf4j.simpleLogger.defaultLogLevel={level}"]
        file = self.directory / name
        file.write_text(f'#!/bin/sh\nexec {shlex.join(java)} org.apache.kafka.{main_class} "$@"\n')
        file.chmod(0o755)

    def block(self, text: str) -> str:
        (block,) = (it for it in self.blocks if text in it)
        return block

    def run(self, block: str) -> str:
        result = subprocess.run(
            ["bash", "-euo", "pipefail", "-c", block],
            cwd=self.directory,
            env=self.variables,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            errors="replace",
            timeout=TIMEOUT,
            check=False,
        )
        print(f"$ {block}{result.stdout[:5000]}", flush=True)
        assert result.returncode == 0, f"status {result.returncode} of {block}"
        return result.stdout

    def configure(self) -> None:
        self.run(self.block("cat > mirror.properties"))
        with open(self.directory / "mirror.properties", "a") as file:
            file.write(ONE_BROKER)

    @contextlib.contextmanager
    def mirror(self) -> Iterator[subprocess.Popen[bytes]]:
        """Runs MirrorMaker, and kills it afterwards."""
        command = ["bash", "-c", f"exec {self.block('connect-mirror-maker.sh')}"]
        with open(self.directory / "mirror.log", "ab") as log:
            process = subprocess.Popen(
                command, cwd=self.directory, env=self.variables, stdout=log, stderr=log
            )
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def until(self, what: str, condition: Callable[[], bool]) -> None:
        """Waits for MirrorMaker, whose process goes on when its task has failed."""

        def holds() -> bool:
            log = (self.directory / "mirror.log").read_text(errors="replace")
            assert GIVES_UP not in log, f"MirrorMaker gives up: {self.directory}/mirror.log"
            return condition()

        until(what, holds)

    def is_copied(self) -> bool:
        assert ALL_COPIED in self.page
        return self.run(self.block("copied.csv")).strip().endswith(ALL_COPIED)

    def for_group(self, text: str, group: str) -> str:
        return self.run(self.block(text).replace("billing", group).replace("orders", GROUPS[group]))

    def has_read_all(self, group: str) -> bool:
        rows = re.findall(
            rf"^(\w+) +{GROUPS[group]} +(\d+) +(\d+) ",
            self.for_group("--describe", group),
            re.MULTILINE,
        )
        offsets = {(name, int(partition)): int(offset) for name, partition, offset in rows}
        return all(offsets.get((group, it), 0) >= offsets["copied", it] for it in range(PARTITIONS))


class Shop:
    """A program that writes orders in transactions, and aborts each fourth."""

    def __init__(self, brokers: str, name: str) -> None:
        self.name, self.numbers, self.committed = name, itertools.count(), 0
        self.producer = Producer({"bootstrap.servers": brokers, "transactional.id": "shop"})
        self.producer.init_transactions(TIMEOUT)

    def write(self, count: int) -> None:
        """Commits three times `count` orders, and leaves a hole at the end of each partition."""
        for commits in [True, True, True, False]:
            self.producer.begin_transaction()
            for number in itertools.islice(self.numbers, count):
                self.producer.produce(
                    "orders",
                    key=[None, b"", b"\xff%d" % number][number % 7 % 3],
                    value=[None, b"", b"\0order %d" % number][min(number % 11, 2)],
                    headers=[("id", f"{self.name} {number}"), ("a", None), ("a", b"")],
                    partition=number % PARTITIONS,
                )
            assert self.producer.flush(TIMEOUT) == 0
            if commits:
                self.producer.commit_transaction(TIMEOUT)
                self.committed += count
            else:
                self.producer.abort_transaction(TIMEOUT)


class Member:
    """A program in a group, which notes each record that it gets from either cluster."""

    def __init__(self, group: str, topic: str) -> None:
        self.group, self.topic = group, topic
        self.seen: Records = defaultdict(list)

    def consumer(self, brokers: str, reset: str) -> contextlib.closing[Consumer]:
        settings = {"bootstrap.servers": brokers, "group.id": self.group}
        # When it closes, librdkafka could otherwise store the offset of a marker that it has
        # fetched ahead, and skip the records before that. It does so on Kafka, too.
        offsets = {"enable.auto.offset.store": False, "auto.offset.reset": reset}
        return contextlib.closing(Consumer(settings | offsets))

    def handle(self, consumer: Consumer, message: Any) -> None:
        if message is not None:
            note(self.seen, message)
            consumer.store_offsets(message)

    @contextlib.contextmanager
    def joined(self, brokers: str, reset: str) -> Iterator[Callable[[], None]]:
        """Yields the step of its loop."""
        with self.consumer(brokers, reset) as consumer:
            consumer.subscribe([self.topic])
            yield lambda: self.handle(consumer, consumer.poll(0.1))

    def read_first(self, brokers: str, count: int) -> None:
        """Reads as many records, and equally many of each partition."""
        for place in places(self.topic):
            with self.consumer(brokers, "earliest") as consumer:
                consumer.assign([place])
                for message in consumer.consume(count // PARTITIONS, TIMEOUT):
                    self.handle(consumer, message)

    def read_up_to(self, brokers: str, records: Records) -> None:
        """Reads until it has the last record of each partition. A missing offset is an error."""
        last = {place: it[-1:] for place, it in of_topic(records, self.topic).items()}
        deadline = time.monotonic() + TIMEOUT
        with self.joined(brokers, "error") as step:
            while any(self.seen[place][-1:] != it for place, it in last.items()):
                assert time.monotonic() < deadline, f"{self.group} waits after {size(self.seen)}"
                step()


def note(records: Records, message: Any) -> None:
    assert not message.error(), message.error()
    record = Record(message.key(), message.value(), message.headers(), message.timestamp()[1])
    records[message.topic(), message.partition()].append(record)


def size(records: Records) -> int:
    return sum(map(len, records.values()))


def of_topic(records: Records, topic: str) -> Records:
    return {place: it for place, it in records.items() if place[0] == topic}


def places(*topics: str) -> list[TopicPartition]:
    return [TopicPartition(topic, it) for topic in topics for it in range(PARTITIONS)]


def read_all(brokers: str) -> Records:
    """Returns the committed records."""
    settings = {"bootstrap.servers": brokers, "group.id": "none", "enable.auto.commit": False}
    settings |= {"auto.offset.reset": "earliest", "enable.partition.eof": True}
    records: Records = defaultdict(list)
    with contextlib.closing(Consumer(settings)) as consumer:
        consumer.assign(places(*TOPICS))
        ended: set[object] = set()
        while len(ended) < len(TOPICS) * PARTITIONS:
            message = consumer.poll(TIMEOUT)
            assert message is not None, f"only {ended} of {brokers} end"
            if (error := message.error()) and error.code() == KafkaError._PARTITION_EOF:
                ended.add((message.topic(), message.partition()))
            else:
                note(records, message)
    return records


def assert_same(what: str, found: Records, expected: Records) -> None:
    for place in sorted(found.keys() | expected.keys()):
        pairs = itertools.zip_longest(found.get(place, []), expected.get(place, []))
        for index, (one, other) in enumerate(pairs):
            assert one == other, (
                f"{what}, record {index} of {place}: {one!s:.200}, not {other!s:.200}"
            )


def settings_of(brokers: str) -> dict[tuple[str, str], str]:
    admin = AdminClient({"bootstrap.servers": brokers})
    found = admin.describe_configs([ConfigResource("topic", it) for it in TOPICS])
    return {
        (topic.name, name): result.result(TIMEOUT)[name].value
        for topic, result in found.items()
        for name in SETTINGS
    }


def offsets_of(brokers: str, group: str) -> list[int]:
    with contextlib.closing(Consumer({"bootstrap.servers": brokers, "group.id": group})) as it:
        return [place.offset for place in it.committed(places("orders"), TIMEOUT)]


def fill(cluster: Cluster, shop: Shop) -> None:
    admin = AdminClient({"bootstrap.servers": cluster.brokers})
    topics = [NewTopic(name, PARTITIONS, config=settings) for name, settings in TOPICS.items()]
    for result in admin.create_topics(topics).values():
        result.result(TIMEOUT)
    errors: list[KafkaError | None] = []
    settings = {"bootstrap.servers": cluster.brokers, "message.max.bytes": 3_000_000}
    producer = Producer(settings | {"on_delivery": lambda error, _: errors.append(error)})
    now = int(time.time() * 1000)
    for number in range(900):
        partition, value = number % PARTITIONS, f"value {number}"
        price = value if number % 7 else None
        producer.produce("prices", price, f"item {number % 300}", partition)
        producer.produce("archive", value, partition=0, timestamp=now - (1000 - number) * DAY)
        producer.produce("clicks", value, partition=partition)
    producer.produce("archive", "next year", partition=1, timestamp=now + 365 * DAY)
    producer.produce("scans", os.urandom(2_000_000), partition=0)
    assert producer.flush(TIMEOUT) == 0 and not any(errors), set(map(str, errors))
    assert cluster.compact("prices") == 300
    while shop.committed < ORDERS:
        shop.write(500)
    for stream in ["orders:0", "orders:1", "orders:2"]:
        cluster.command("trim", f"--stream={stream}", f"--before={TRIMMED + 1}")


def copy(cluster: Cluster, kafka: str, recipe: Recipe, shop: Shop) -> None:
    """Follows steps 1 and 2 under a running producer, and kills the leader and MirrorMaker."""

    def write() -> None:
        shop.write(10)
        time.sleep(0.1)  # This sets the rate.

    def has_offsets() -> bool:
        return all(min(offsets_of(kafka, group)) >= 0 for group in STOPPED)

    recipe.configure()
    with repeating(write), recipe.mirror():
        recipe.until("MirrorMaker gives the stopped groups offsets", has_offsets)
        with cluster.without_leader():
            committed = shop.committed
            until("the producer goes on", lambda: shop.committed > committed + 300)
    shop.write(PARTITIONS)
    assert not recipe.is_copied(), "the check misses that MirrorMaker is behind"
    with recipe.mirror() as mirror:
        recipe.until("all is copied", recipe.is_copied)
        mirror.terminate()
        mirror.wait(TIMEOUT)


def count_repeats(member: Member, kafka: str, expected: Records) -> int:
    """Starts a stopped group at MirrorMaker's offsets, from which it may skip nothing."""
    before, member.seen = member.seen, defaultdict(list)
    member.read_up_to(kafka, expected)
    repeats = 0
    for place, records in member.seen.items():
        assert records == expected[place][-len(records) :], f"{member.group} reads {place} wrongly"
        overlap = len(before[place]) + len(records) - len(expected[place])
        assert overlap >= 0, f"{member.group} skips {-overlap} records of {place}"
        repeats += overlap
    return repeats


def move(cluster: Cluster, kafka: str, recipe: Recipe) -> None:
    tercet = cluster.brokers
    shop = Shop(tercet, "old")
    fill(cluster, shop)
    members = {group: Member(group, topic) for group, topic in GROUPS.items()}
    stopped = [Member(group, "orders") for group in STOPPED]
    members["audit"].read_first(tercet, 900)
    members["catalog"].read_first(tercet, 90)
    for member in stopped:
        member.read_first(tercet, STOPPED[member.group])
    with members["billing"].joined(tercet, "earliest") as step, repeating(step):
        copy(cluster, kafka, recipe, shop)

    old = read_all(tercet)
    orders = size(of_topic(old, "orders"))
    assert orders == shop.committed - PARTITIONS * TRIMMED, f"Tercet has {orders} orders"
    assert_same("the copy", read_all(kafka), old)

    for group in GROUPS:
        recipe.for_group("--to-latest", group)
    recipe.run(recipe.block("LogAppendTime"))
    different = settings_of(kafka).items() ^ settings_of(tercet).items()
    assert not different, f"the settings differ: {sorted(different)}"
    Shop(kafka, "new").write(100)
    producer = Producer({"bootstrap.servers": kafka})
    for partition in range(PARTITIONS):
        producer.produce("prices", "new", f"item {partition}", partition)
    assert producer.flush(TIMEOUT) == 0
    new = read_all(kafka)
    assert size(new) == size(old) + 300 + PARTITIONS, "Kafka has lost records"

    assert not recipe.has_read_all("audit"), "the check misses that a group is behind"
    for group, member in members.items():
        member.read_up_to(tercet, old)
        assert recipe.has_read_all(group), f"the check misses that {group} has read all"
        member.read_up_to(kafka, new)
        assert_same(group, member.seen, of_topic(new, member.topic))

    repeats = ", ".join(
        f"{count_repeats(it, kafka, new)} at a lag of {orders - STOPPED[it.group]}"
        for it in stopped
    )
    print(
        f"{size(old)} records, the same on Kafka through kills of the leader and of MirrorMaker; "
        f"{len(members)} groups got each once; stopped groups repeated {repeats}",
        flush=True,
    )


def main(tercet: str, _name: str, port: str, logs: str) -> None:
    cluster = Cluster(tercet, int(port), logs)
    with cluster, apache_kafka(int(port) + 30, cluster.logs, EXPIRING) as kafka:
        move(cluster, kafka, Recipe(cluster.logs, cluster.brokers, kafka))


if __name__ == "__main__":
    main(*sys.argv[1:])
