"""Imports from three brokers of Apache Kafka through kills, and compares with another client.

Usage: importing.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import contextlib
import itertools
import json
import re
import subprocess
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any, NamedTuple

import install
from cluster import NODES, TIMEOUT, Cluster, repeating, until
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    KafkaError,
    KafkaException,
    Producer,
    TopicPartition,
    admin,
)
from differential.apache import ApacheKafka
from differential.records import CODECS
from differential.wire import Connection, error_codes, find
from faults import PARTITIONS, Traffic
from kafka.record import MemoryRecords
from pipeline import Pipeline
from split_kafka import INNER, OUTER, SplitKafka
from streams import streams

DAY = 86_400_000
TOPICS: dict[str, dict[str, str]] = {
    "events": {"retention.ms": str(30 * DAY), "max.message.bytes": "500000"},
    "clicks": {"message.timestamp.type": "LogAppendTime", "retention.bytes": "1000000000"},
    # All its records are deleted before the import.
    "drained": {},
    # These two get transactions.
    "orders": {},
    "prices": {"cleanup.policy": "compact", "delete.retention.ms": "1"},
}
CHANGELOG = "count-counts-changelog"
COMPACTED = ["prices", CHANGELOG]
NAMES = [*TOPICS, "in", "out", "count-*"]
IMPORTED = [*TOPICS, "in", "out", "count-counts-repartition", CHANGELOG]
GROUPS = ["audit", "billing", "count"]
SETTINGS = {name for it in TOPICS.values() for name in it} | {"min.cleanable.dirty.ratio"}
PASSWORD = "in-no-0utput"
BROKERS = {
    "default.replication.factor": 3,
    "offsets.topic.replication.factor": 3,
    "transaction.state.log.replication.factor": 3,
    "min.insync.replicas": 2,
    "auto.create.topics.enable": "false",
    "broker.session.timeout.ms": 9000,
    # The cleaner works all the time, and takes only segments that have ended.
    "log.cleaner.enable": "true",
    "log.cleaner.backoff.ms": 1000,
    "log.cleaner.dedupe.buffer.size": 4 << 20,
    "log.cleaner.min.cleanable.ratio": 0.01,
    "log.roll.ms": 3000,
    # Only the importer logs in.
    "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "super.users": "User:ANONYMOUS",
    "sasl.enabled.mechanisms": "SCRAM-SHA-512",
    "listener.name.sasl_ssl.scram-sha-512.sasl.jaas.config": (
        "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    ),
}
RIGHTS = {"topic": ["read", "describe", "describe_configs"], "group": ["describe"]}
DELETE_HORIZON = 0x40
# More than a node of Tercet takes in a request by default.
REQUEST_BYTES = 9 << 20
# How long each slow copy lives after its first progress.
SECONDS_TO_LIVE = [0, 0.3, 1.1]
BEGUN = time.monotonic()

Place = tuple[str, int]


class Record(NamedTuple):
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]] | None
    kind_of_time: int
    time: int


# The records of each topic and partition, by their offsets.
Records = dict[Place, dict[int, Record]]


def say(text: str) -> None:
    print(f"[{time.monotonic() - BEGUN:3.0f} s] {text}", flush=True)


def places(*topics: str) -> list[Place]:
    return list(itertools.product(topics, PARTITIONS))


def results(futures: dict[Any, Any]) -> dict[Any, Any]:
    return {key: it.result(TIMEOUT) for key, it in futures.items()}


def note(records: Records, message: Any) -> None:
    assert not message.error(), message.error()
    earlier = records[message.topic(), message.partition()]
    assert message.offset() > next(reversed(earlier), -1), (
        f"{message.topic()}:{message.partition()} repeats the offset {message.offset()}"
    )
    content = message.key(), message.value(), message.headers(), *message.timestamp()
    earlier[message.offset()] = Record(*content)


def size(records: Records) -> int:
    return sum(map(len, records.values()))


def assert_same(what: str, found: dict[Any, Any], expected: dict[Any, Any]) -> None:
    for key in sorted(found.keys() | expected.keys()):
        one, other = found.get(key), expected.get(key)
        assert one == other, f"{what} at {key}: {one!s:.300}, not {other!s:.300}"


class Side:
    """What other people's clients see of Kafka or of Tercet."""

    def __init__(self, brokers: str) -> None:
        self.brokers = brokers
        self.client: dict[str, Any] = {
            "bootstrap.servers": brokers,
            "reconnect.backoff.max.ms": 500,
        }
        self.client |= {"log_level": 0}
        self.admin = admin.AdminClient(self.client)

    def consumer(self, group: str = "none", **more: Any) -> contextlib.closing[Consumer]:
        settings = self.client | {"group.id": group, "enable.auto.commit": False}
        more = {name.replace("_", "."): value for name, value in more.items()}
        return contextlib.closing(Consumer(settings | {"auto.offset.reset": "error"} | more))

    def read(self, *topics: str) -> Records:
        """Returns the committed records."""
        records: Records = defaultdict(dict)
        left = set(places(*topics))
        # Only an empty fetch shows the end, so a fetch must not wait for the load's next round.
        settings = {"enable_partition_eof": True, "fetch_wait_max_ms": 20, "check_crcs": True}
        with self.consumer("none", **settings) as consumer:
            consumer.assign([TopicPartition(*it, OFFSET_BEGINNING) for it in left])
            while left:
                message: Any = consumer.poll(TIMEOUT)
                assert message is not None, f"{left} do not end on {self.client}"
                if message.error() and message.error().code() == KafkaError._PARTITION_EOF:
                    left.discard((message.topic(), message.partition()))
                else:
                    note(records, message)
        return records

    def bounds(self, wanted: list[Place]) -> dict[Place, tuple[int, int]]:
        """Returns the first and the end offsets."""

        def attempt() -> dict[Place, tuple[int, int]]:
            # An older client would go on asking a leader that was killed.
            client, asked = admin.AdminClient(self.client), [TopicPartition(*it) for it in wanted]
            try:
                first, end = (
                    results(client.list_offsets(dict.fromkeys(asked, it), request_timeout=5))
                    for it in [admin.OffsetSpec.earliest(), admin.OffsetSpec.latest()]
                )
            except KafkaException:
                return {}
            found = {(it.topic, it.partition): (first[it].offset, end[it].offset) for it in asked}
            return found if min(map(min, found.values())) >= 0 else {}

        return until(f"the offsets of {wanted}", attempt)

    def end(self, place: Place) -> int:
        return self.bounds([place])[place][1]

    def settings(self) -> dict[tuple[str, str], str]:
        topics = [admin.ConfigResource("topic", it) for it in IMPORTED]
        found = results(self.admin.describe_configs(topics))
        return {(it.name, name): found[it][name].value for it in found for name in SETTINGS}

    def offsets(self) -> dict[tuple[str, str, int], tuple[int, str]]:
        """Returns the offsets of the groups, with their metadata."""
        # Some releases of confluent-kafka read beyond the end of the metadata.
        return {
            (group, topic["name"], it["partition_index"]): (it["committed_offset"], it["metadata"])
            for group in GROUPS
            for topic in self.ask("OffsetFetch", 5, group_id=group, topics=None)["topics"]
            for it in topic["partitions"]
        }

    def partitions(self) -> dict[Place, Any]:
        topics = self.admin.list_topics(timeout=TIMEOUT).topics
        return {(name, n): it for name in topics for n, it in topics[name].partitions.items()}

    def groups(self) -> dict[str, str]:
        listed = self.admin.list_consumer_groups().result(TIMEOUT).valid
        return {it.group_id: it.state.name for it in listed}

    def state(self) -> dict[Any, Any]:
        """Returns what any write would change. Kafka's internal topics are a part of it."""
        ends = {place: it[1] for place, it in self.bounds(list(self.partitions())).items()}
        parts: list[dict[Any, Any]] = [ends, self.groups(), self.offsets(), self.settings()]
        return {str(key): value for part in parts for key, value in part.items()}

    def ask(self, api: str, version: int, **fields: Any) -> Any:
        """Sends a request to each broker in turn, and returns the first answer without an error."""

        def attempt() -> Any:
            for address in self.brokers.split(","):
                with contextlib.closing(Connection(address)) as connection:
                    answer = connection.send(api, version, fields).receive()
                if not error_codes(answer):
                    return answer
            return None

        return until(f"{api} with {fields}", attempt)

    def trim(self, place: Place, offset: int) -> None:
        fields = {"name": place[0], "partition_index": place[1], "timeout_ms": 20_000}
        self.ask("DeleteRecords", 1, offset=offset, **fields)

    def batches(self, place: Place) -> Iterator[Any]:
        """Yields the batches as they are stored."""
        offset, end = self.bounds([place])[place]
        fields = {"topic": place[0], "partition": place[1], "replica_id": -1}
        fields |= {"max_bytes": 1 << 20, "partition_max_bytes": 1 << 20}
        while offset < end:
            answer = self.ask("Fetch", 10, fetch_offset=offset, **fields)
            for batch in iter(MemoryRecords(find(answer, "records") or b"").next_batch, None):
                offset = batch.last_offset + 1
                yield batch

    def trim_inside_a_batch(self, place: Place) -> None:
        batches = itertools.islice(self.batches(place), 3, None)
        self.trim(place, next(it for it in batches if it.last_offset > it.base_offset).last_offset)


class Load:
    """Producers with each codec, and two whose transactions overlap."""

    def __init__(self, side: Side) -> None:
        def producer(codec: str, more: dict[str, str]) -> Producer:
            settings = {"enable.idempotence": True, "compression.type": codec}
            return Producer(side.client | settings | more)

        self.plain = [producer(it, {}) for it in CODECS]
        self.shops = [producer(it, {"transactional.id": it}) for it in ["zstd", "snappy"]]
        for shop in self.shops:
            shop.init_transactions(TIMEOUT)
        self.numbers, self.rounds, self.aborted = itertools.count(), 0, 0
        self.reports: dict[Producer, list[tuple[Any, Any]]] = defaultdict(list)
        # The key and the value at each offset with a committed record.
        self.committed: dict[Place, dict[int, tuple[Any, Any]]] = defaultdict(dict)

    def send(self, producer: Producer, topics: list[str], count: int) -> None:
        for topic, number in itertools.product(topics, itertools.islice(self.numbers, count)):
            key = [None, b"", b"\xff%d" % number][min(number % 7, 2)]
            if topic == "prices":
                # Some keys never come again, so their batches stay, with gaps.
                key = b"item %d" % (number % 60 if number % 13 else number)
            headers: list[Any] = [("a", b"%d" % number), ("a", None), ("é", b""), ("a", b"\0")]
            producer.produce(
                topic,
                key=key,
                value=[None, b"", b"\0value %d" % number * 12][min(number % 11, 2)],
                headers=headers[: number % 5],
                partition=number % len(PARTITIONS),
                timestamp=int(time.time() * 1000) - number % 7 * 100,
                on_delivery=lambda *report: self.reports[producer].append(report),
            )
        assert producer.flush(TIMEOUT) == 0

    def settle(self, producer: Producer, commits: bool = True) -> None:
        if producer in self.shops:
            (producer.commit_transaction if commits else producer.abort_transaction)(TIMEOUT)
        for error, it in self.reports.pop(producer):
            assert not error, error
            if commits:
                self.committed[it.topic(), it.partition()][it.offset()] = it.key(), it.value()
            self.aborted += not commits

    def write(self, count: int = 12, topics: Iterable[str] = ("events", "clicks")) -> None:
        for producer in self.plain:
            self.send(producer, list(topics), count)
            self.settle(producer)
        for shop in self.shops:
            shop.begin_transaction()
        for shop in self.shops * 2:
            self.send(shop, ["orders", "prices"], count)
        # Both commit, then one, then the other, then none.
        for index, shop in enumerate(self.shops):
            self.settle(shop, not self.rounds >> index & 1)
        self.rounds += 1
        time.sleep(0.2)  # This sets the rate.

    def wait(self, rounds: int) -> None:
        goal = self.rounds + rounds
        until("the producers go on", lambda: self.rounds >= goal)


class Importer:
    """Runs the steps of `tercet import`."""

    def __init__(self, cluster: Cluster, brokers: str) -> None:
        self.cluster = cluster
        self.log = cluster.logs / "import.log"
        self.names = NAMES
        self.properties = cluster.logs / "kafka.properties"
        self.properties.write_text(f"bootstrap.servers={brokers}\n")

    def log_in(self, kafka: ApacheKafka, source: Side) -> None:
        """Becomes a user with only the rights that the manual names."""
        login = admin.ScramCredentialInfo(admin.ScramMechanism.SCRAM_SHA_512, 4096)
        user = admin.UserScramCredentialUpsertion("importer", login, PASSWORD.encode(), b"salt")
        results(source.admin.alter_user_scram_credentials([user]))
        rights = [
            admin.AclBinding(kind, "*", "literal", "User:importer", "*", right, "allow")
            for kind in RIGHTS
            for right in RIGHTS[kind]
        ]
        results(source.admin.create_acls(rights))
        self.properties.write_text(
            f"bootstrap.servers={','.join(kafka.address(it, 'SASL_SSL') for it in NODES)}\n"
            "security.protocol=SASL_SSL\nsasl.mechanism=SCRAM-SHA-512\n"
            "sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required "
            f'username="importer" password="{PASSWORD}";\n'
            f"ssl.truststore.type=PEM\nssl.truststore.location={self.cluster.logs}/certificate.pem\n"
        )

    def command(self, *step: str) -> list[str]:
        nodes = ",".join(f"127.0.0.1:{self.cluster.base + it}" for it in NODES)
        options = [f"--from={self.properties}", f"--node={nodes}", "--json"]
        return [self.cluster.program, "import", *step, *options, *self.names]

    def run(self, *step: str, refusal: str = "") -> Any:
        """Returns the result of a step. It must succeed, or fail with the pattern `refusal`."""
        done = subprocess.run(
            self.command(*step), capture_output=True, text=True, timeout=2 * TIMEOUT, check=False
        )
        with open(self.log, "a") as log:
            log.write(f"$ {' '.join(step)}\n{done.stderr}{done.stdout}")
        say(f"{step[0]} exits with {done.returncode}")
        assert done.returncode == bool(refusal), f"{step[0]}: {done.stderr}"
        assert re.search(refusal, done.stderr + done.stdout), f"{step[0]}: {done.stderr}"
        return None if refusal else json.loads(done.stdout)

    @contextlib.contextmanager
    def following(self, *options: str) -> Iterator[subprocess.Popen[bytes]]:
        """Runs `copy --follow`, and kills it afterwards."""
        with open(self.log, "ab") as log:
            command = self.command("copy", "--follow", *options)
            self.process = subprocess.Popen(command, stdout=log, stderr=log)
        try:
            yield self.process
        finally:
            self.process.kill()
            self.process.wait()

    def until(self, what: str, condition: Callable[[], object]) -> None:
        def holds() -> object:
            assert self.process.poll() is None, f"the copy has ended: see {self.log}"
            self.cluster.check()
            return condition()

        until(what, holds)
        say(what)


def make_keystore(logs: Path) -> Path:
    key, certificate = logs / "keystore.pem", logs / "certificate.pem"
    options = ["-x509", "-newkey", "rsa:2048", "-nodes", "-subj", "/CN=kafka"]
    for extension in ["subjectAltName=IP:127.0.0.1", "basicConstraints=CA:FALSE"]:
        options += ["-addext", extension]
    options += ["-keyout", str(key), "-out", str(certificate)]
    install.call("openssl", "req", *options, stderr=subprocess.DEVNULL)
    key.write_text(key.read_text() + certificate.read_text())
    return key


def latest(records: dict[int, Record]) -> dict[int, Record]:
    """Returns the records that no compaction may remove."""
    last = {it.key: offset for offset, it in records.items()}
    return {
        offset: records[offset] for offset in last.values() if records[offset].value is not None
    }


def compare(found: Records, expected: Records, load: Load, has_compacted: bool) -> None:
    """Tercet may have more only where Kafka has compacted, and less only if it `has_compacted`."""
    for place in places(*IMPORTED):
        here, there = found[place], expected[place]
        if place[0] in TOPICS:
            contents = {offset: it[:2] for offset, it in here.items()}
            sent = {offset: load.committed[place].get(offset) for offset in here}
            assert_same(f"what was committed to {place}", contents, sent)
        if place[0] in COMPACTED:
            assert_same(f"the latest records of {place}", latest(here), latest(there))
            here = {offset: it for offset, it in here.items() if offset in there}
            there = {at: it for at, it in there.items() if at in here or not has_compacted}
        assert_same(f"the records of {place}", here, there)


def fill(source: Side, load: Load) -> None:
    """Leaves all that the importer must cope with, and checks that Kafka really stores it."""
    prices = ("prices", 0)

    def write_until(what: str, condition: Callable[[], bool]) -> None:
        with repeating(load.write):
            until(what, condition)
        say(what)

    def has_horizon(batch: Any) -> bool:
        is_marked = batch.attributes & DELETE_HORIZON and not batch.is_control_batch
        return bool(is_marked) and any(it.value is None for it in batch)

    for _ in range(4):
        load.write(600, ["events", "clicks", "drained"])
    # The key of this tombstone never comes again.
    tombstone = next(
        offset
        for offset, (key, value) in load.committed[prices].items()
        if value is None and int(key.split()[1]) >= 60
    )
    write_until("Kafka removes a tombstone", lambda: tombstone not in source.read("prices")[prices])
    # Otherwise a killed copy would rightly fear for tombstones.
    change = admin.AlterConfigOpType.SET
    longer = admin.ConfigEntry("delete.retention.ms", str(DAY), incremental_operation=change)
    topic = admin.ConfigResource("topic", "prices", incremental_configs=[longer])
    results(source.admin.incremental_alter_configs([topic]))
    write_until(
        "Kafka gives tombstones their horizon",
        lambda: any(
            it.first_timestamp > time.time() * 1000 + DAY / 2 and has_horizon(it)
            for it in source.batches(prices)
        ),
    )
    assert any(0 < len(list(it)) <= it.last_offset_delta for it in source.batches(prices))
    codecs = {it.compression_type for it in source.batches(("events", 2))}
    assert len(codecs) == len(CODECS), f"Kafka has only the codecs {codecs}"
    source.trim_inside_a_batch(("events", 0))
    source.trim_inside_a_batch(("orders", 0))
    for place in places("drained"):
        source.trim(place, source.end(place))


class Move:
    """Follows the steps of docs/operate/importing.md."""

    def __init__(self, cluster: Cluster, kafka: ApacheKafka) -> None:
        self.cluster, self.kafka = cluster, kafka
        self.source, self.target = Side(kafka.brokers), Side(cluster.brokers)
        until("three brokers", lambda: len(self.source.admin.list_topics().brokers) == len(NODES))
        topics = [admin.NewTopic(it, len(PARTITIONS), config=TOPICS[it]) for it in TOPICS]
        results(self.source.admin.create_topics(topics))
        self.importer = Importer(cluster, kafka.brokers)
        self.importer.log_in(kafka, self.source)
        self.load = Load(self.source)
        # What the group "billing" has read from either cluster.
        self.billed: Records = defaultdict(dict)

    def catch_up(self, when: str) -> None:
        """Waits until the copy has what is written from now on."""
        self.load.wait(2)
        goal = self.source.bounds(places(*TOPICS))

        def has_reached() -> bool:
            found = self.target.bounds(list(goal))
            return all(a >= b for it in goal for a, b in zip(found[it], goal[it]))

        self.importer.until(f"the copy catches up {when}", has_reached)

    def kill_importers(self) -> None:
        """Kills slow copies in the middle of the old records."""
        copied = 0

        def count() -> int:
            if not set(places(*IMPORTED)) <= self.target.partitions().keys():
                return 0
            return sum(end for _, end in self.target.bounds(places("events", "orders")).values())

        for seconds in SECONDS_TO_LIVE:
            with self.importer.following("--rate=100KB"):
                self.importer.until("a new copy goes on", lambda before=copied: count() > before)
                time.sleep(seconds)
            copied = count()

    def copy(self, pipeline: Pipeline) -> None:
        source, importer = self.source, self.importer
        plan = importer.run("plan")
        assert {it["name"] for it in plan["topics"]} == set(IMPORTED), plan
        assert not self.target.partitions().keys() & set(places(*IMPORTED)), "plan has made topics"
        self.kill_importers()
        with importer.following("--log=debug"):
            self.catch_up("with the old records")
            source.trim_inside_a_batch(("events", 1))
            leader = source.partitions()["orders", 0].leader
            self.kafka.kill(leader)
            self.catch_up("without a broker of Kafka")
            self.kafka.start(leader)
            with self.cluster.without_leader():
                self.catch_up("without Tercet's leader")
            pipeline.check("on Kafka, after the kills")
            # Its group then has a member for 45 s, and its input grows.
            pipeline.kill()
            verified = importer.run("verify")
            assert verified["equal"] and verified["compacted_on_source"], verified
            self.catch_up("before it is killed again")

    def bill(self, consumer: Consumer, is_done: Callable[[], bool]) -> None:
        deadline = time.monotonic() + TIMEOUT
        while not is_done():
            assert time.monotonic() < deadline, f"the group waits after {size(self.billed)} records"
            if (message := consumer.poll(0.2)) is not None:
                note(self.billed, message)

    def refuse_to_finish(self) -> None:
        """Ends "orders" with an aborted transaction, and gives two groups their offsets."""
        source, shop = self.source, self.load.shops[0]
        until("Kafka forgets Streams", lambda: source.groups()["count"] == "EMPTY")
        shop.begin_transaction()
        self.load.send(shop, ["orders"], 2)
        self.importer.run("finish", refusal="orders.* has an open transaction")
        self.load.settle(shop, commits=False)
        ends = source.bounds(places("orders"))
        with source.consumer("billing", auto_offset_reset="earliest") as consumer:
            consumer.subscribe(["orders"])
            self.bill(consumer, lambda: size(self.billed) == 2500)
            read = [TopicPartition(*it, max(self.billed[it]) + 1) for it in self.billed]
            # A partition that it has not reached must not count on auto.offset.reset.
            read += [TopicPartition(*it, ends[it][0]) for it in ends if it not in self.billed]
            consumer.commit(offsets=read, asynchronous=False)
            self.importer.run("finish", refusal="the group billing has members")
        # These are behind markers, in holes, and before the first offset.
        offsets = {it: end for it, (_, end) in source.bounds(places("orders")).items()}
        offsets |= dict.fromkeys(places("prices", "drained"), 5)
        with source.consumer("audit") as consumer:
            stored = [TopicPartition(*it, offsets[it], f"é {it[0]}") for it in offsets]
            consumer.commit(offsets=stored, asynchronous=False)
        assert self.append(self.target, ("events", 0)) == "POLICY_VIOLATION"

    def append(self, side: Side, place: Place) -> int | str:
        """Returns the offset of a new record, or the name of the error."""
        reports: list[Any] = []
        producer = Producer(side.client | {"enable.idempotence": True})
        producer.produce(place[0], "new", "new", place[1], lambda *it: reports.extend(it))
        assert producer.flush(TIMEOUT) == 0
        error, message = reports
        return error.name() if error else message.offset()

    def finish(self) -> Records:
        """Returns Tercet's records."""
        source, target, importer = self.source, self.target, self.importer
        all_places = places(*IMPORTED)
        with importer.following() as copy:
            source.trim(("clicks", 2), source.end(("clicks", 2)))
            self.refuse_to_finish()
            before, bounds = source.state(), source.bounds(all_places)
            importer.until("all is copied", lambda: target.bounds(all_places) == bounds)
            expected, found = source.read(*IMPORTED), target.read(*IMPORTED)
            compare(found, expected, self.load, has_compacted=False)
            for topic in COMPACTED:
                assert any(found[it].keys() - expected[it].keys() for it in places(topic)), (
                    f"Kafka has not compacted {topic} during the copy"
                )
            assert [it["name"] for it in importer.run("plan")["groups"]] == GROUPS
            finished = importer.run("finish")
            assert finished == {"opened": sorted(IMPORTED), "groups": GROUPS}, finished
            assert copy.wait(TIMEOUT) == 0, f"the copy has failed: see {importer.log}"
        compare(target.read(*IMPORTED), expected, self.load, has_compacted=True)
        assert_same("the first and end offsets", target.bounds(all_places), bounds)
        assert_same("the settings", target.settings(), source.settings())
        offsets = source.offsets()
        assert "é prices" in offsets["audit", "prices", 0][1], offsets
        assert_same("the offsets of groups", target.offsets(), offsets)
        assert importer.run("verify")["lag"] == 0
        assert_same("the source after the steps", source.state(), before)
        self.compacted = size(found) - size(expected)
        return expected

    def go_on(self) -> None:
        """Starts the producers and a group on Tercet."""
        target = self.target
        for place, (_, end) in self.source.bounds(places(*TOPICS)).items():
            assert (offset := self.append(target, place)) == end, f"{place} goes on at {offset}"
        orders = target.read("orders")
        with target.consumer("billing") as consumer:
            consumer.subscribe(["orders"])
            self.bill(consumer, lambda: all(max(orders[it]) in self.billed[it] for it in orders))
        for place in orders:
            assert_same(f"the group's records of {place}", self.billed[place], orders[place])
        self.append(self.source, ("events", 1))
        self.importer.run("verify", refusal="events.* has grown")

    def create(self, topic: admin.NewTopic, records: int) -> None:
        """Makes this topic of one partition the only one that is imported."""
        results(self.source.admin.create_topics([topic]))
        self.importer.names = [topic.topic]
        for _ in range(records):
            self.append(self.source, (topic.topic, 0))

    def replace_a_topic(self) -> None:
        self.create(admin.NewTopic("replaced", 1), 1)
        self.importer.run("copy")
        results(self.source.admin.delete_topics(["replaced"]))
        self.create(admin.NewTopic("replaced", 1), 2)
        self.importer.run("copy", refusal="copy of another topic")
        assert self.target.end(("replaced", 0)) == 1

    def hide_a_group(self) -> None:
        """With Describe on the cluster, Kafka lists a group whose offsets it then refuses."""
        self.create(admin.NewTopic("guarded", 1), 1)
        user, importer = "User:importer", self.importer
        deny = "group", "billing", "literal", user, "*", "describe", "deny"
        results(self.source.admin.create_acls([admin.AclBinding(*deny)]))
        assert "none of yours is missing" in " ".join(importer.run("plan")["warnings"])
        allow = admin.AclBinding(
            "broker", "kafka-cluster", "literal", user, "*", "describe", "allow"
        )
        results(self.source.admin.create_acls([allow]))

        def is_refused() -> bool:
            done = subprocess.run(importer.command("plan"), capture_output=True, check=False)
            return done.returncode == 1

        until("the brokers have the new rights", is_refused)
        importer.run("finish", refusal=r"may not describe 1 of the source's groups \(billing\)")
        assert importer.run("plan", "--accept=hidden-groups")["problems"] == []
        results(self.source.admin.delete_acls([admin.AclBindingFilter(*deny)]))

    def lose_records(self) -> None:
        """An unclean election takes a copied record from Kafka, and others get its offset."""
        place, importer = ("unclean", 0), self.importer
        settings = {"min.insync.replicas": "1", "unclean.leader.election.enable": "true"}
        self.create(admin.NewTopic(place[0], 1, replica_assignment=[[1, 2]], config=settings), 1)
        with importer.following() as copy:
            self.kafka.kill(2)
            assert self.append(self.source, place) == 1
            importer.until("the record is copied", lambda: self.target.end(place) == 2)
            self.kafka.kill(1)
            self.kafka.start(2)
            assert [self.append(self.source, place) for _ in range(2)] == [1, 2]
            importer.until("the copy waits", lambda: "lacks records" in importer.log.read_text())
            self.kafka.start(1)
            assert copy.wait(TIMEOUT) == 1, f"the copy misses the loss: see {importer.log}"
        for step in ["copy", "finish"]:
            importer.run(step, refusal="the source has lost")
        assert self.target.end(place) == 2

    def run(self) -> None:
        with Pipeline(self.kafka, Traffic) as pipeline:
            pipeline.start(streams(self.kafka, "-Xmx256m"))
            fill(self.source, self.load)
            pipeline.check("on Kafka")
            with repeating(self.load.write):
                self.copy(pipeline)
        assert pipeline.traffic.producer.flush(TIMEOUT) == 0 and not pipeline.traffic.errors
        records = self.finish()
        self.go_on()

        sent = pipeline.traffic.sent
        counted = sum(len(records[it]) for it in places("out"))
        assert 0 < counted < sent, f"Streams has counted {counted} of {sent} records on Kafka"
        pipeline.cluster, pipeline.traffic = self.cluster, Traffic(self.cluster.brokers)
        pipeline.traffic.sent = sent
        with pipeline:
            pipeline.start(streams(self.cluster, "-Xmx256m"))
            pipeline.check("on Tercet")
        self.hide_a_group()
        self.replace_a_topic()
        self.lose_records()
        for log in self.cluster.logs.glob("*.log"):
            assert PASSWORD.encode() not in log.read_bytes(), f"{log} has the password"
        by_topic = Counter(topic for (topic, _), it in records.items() for _ in it)
        say(f"the records of each topic: {dict(by_topic)}")
        print(
            f"{size(records)} records, the same on Tercet through kills of the importer and of "
            f"both leaders; {self.load.aborted} were aborted, and {self.compacted} compacted "
            f"during the copy; Streams counted {counted} on Kafka, and on to {pipeline.checked}",
            flush=True,
        )


class Edges:
    """Imports from a Kafka with its default limits, whose first bootstrap server gets deposed."""

    def __init__(self, cluster: Cluster, kafka: SplitKafka) -> None:
        self.kafka = kafka
        self.source = Side(kafka.address(INNER))
        self.target = Side(cluster.brokers)
        self.importer = Importer(cluster, kafka.brokers)
        until("two brokers", lambda: len(self.source.admin.list_topics().brokers) == 2)

    def create(self, topic: str, replicas: list[int]) -> None:
        new = admin.NewTopic(topic, 1, replica_assignment=[replicas])
        results(self.source.admin.create_topics([new]))

    def append(self, topic: str, count: int) -> None:
        producer = Producer(self.source.client | {"enable.idempotence": True})
        for number in range(count):
            producer.produce(topic, b"%d" % number, partition=0)
        assert producer.flush(TIMEOUT) == 0

    def leader(self, broker: int, topic: str) -> int:
        """Returns who leads a topic, as one broker believes."""
        answer = Side(self.kafka.address(broker)).ask("Metadata", 7, topics=[{"name": topic}])
        return int(answer["topics"][0]["partitions"][0]["leader_id"])

    def split_a_batch(self) -> None:
        place = ("burst", 0)
        self.create(place[0], [INNER])
        install.call(*install.java("clients"), "-Xmx256m", "Burst", self.source.brokers, place[0])
        largest = max(sum(len(it.value) for it in batch) for batch in self.source.batches(place))
        assert largest > REQUEST_BYTES, (
            f"the records of the largest batch take only {largest} bytes"
        )
        say(f"the records of a batch take {largest} bytes")
        self.importer.names = [place[0]]
        self.importer.run("copy")
        end = self.source.end(place)
        assert self.importer.run("verify")["equal"] == end
        offsets = [record.offset for batch in self.target.batches(place) for record in batch]
        assert offsets == list(range(end)), f"Tercet has {len(offsets)} of {end} records"

    def depose_a_leader(self) -> None:
        """One topic is copied in part before the cut, and the other from the new leader."""
        importer = self.importer
        importer.names = ["behind", "complete"]
        for topic in importer.names:
            self.create(topic, [OUTER, INNER])
            self.append(topic, 10)
        importer.run("copy")
        self.kafka.cut()
        for topic in importer.names:
            until("a new leader", lambda topic=topic: self.leader(INNER, topic) == INNER)
            self.append(topic, 20)
            assert self.leader(OUTER, topic) == OUTER, "the broker has learnt of its successor"
        importer.names = ["complete"]
        importer.properties.write_text(f"bootstrap.servers={self.kafka.address(INNER)}\n")
        importer.run("copy")

        importer.properties.write_text(f"bootstrap.servers={self.kafka.address(OUTER)}\n")
        for topic in ["behind", "complete"]:
            importer.names = [topic]
            importer.run("finish", "--still-for=0s")
            end = self.target.end((topic, 0))
            assert end == 30, f"{topic} was opened with {end} of 30 records"
            assert importer.run("verify")["equal"] == 30


def main(tercet: str, _name: str, port: str, logs: str) -> None:
    with Cluster(tercet, int(port), logs) as cluster:
        with SplitKafka(int(port) + 50, cluster.logs) as split:
            edges = Edges(cluster, split)
            edges.split_a_batch()
            edges.depose_a_leader()
        keystore = make_keystore(cluster.logs)
        with ApacheKafka(int(port) + 30, cluster.logs, BROKERS, NODES, keystore) as kafka:
            Move(cluster, kafka).run()


if __name__ == "__main__":
    main(*sys.argv[1:])
