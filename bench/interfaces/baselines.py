"""The baselines that several interfaces share: kcat, confluent-kafka and bare HTTP."""

import base64
import json
import secrets
from collections.abc import Iterator
from contextlib import closing, contextmanager
from http.client import HTTPConnection
from typing import Any

from confluent_kafka import Consumer, KafkaException, TopicPartition
from stage import PATIENCE, READER_SETTINGS, Stage, side

PAGE = 1000


@side("kcat -P")
def kcat_writes(stage: Stage) -> None:
    workload = stage.workload
    topic = stage.new_topic()
    keys = ["-K\t", "-Xpartitioner=murmur2_random"] if workload.is_keyed else []
    command = stage.kcat("-P", "-t", topic, "-D", workload.delimiter.decode(), *keys)
    stage.timed_output(command, stdin=workload.delimiter.join([*workload.entries, b""]))
    stage.check_stored(topic)


@side("kcat -C")
def kcat_reads(stage: Stage) -> None:
    workload = stage.workload
    output = stage.timed_output(stage.kcat_all(stage.topic, "-D", workload.delimiter.decode()))
    workload.check(workload.split(output))


@contextmanager
def kafka_consumer(stage: Stage, group: str) -> Iterator[Consumer]:
    """Yields a consumer that is connected, and has no partitions yet."""
    settings = {
        "bootstrap.servers": stage.cluster.bootstrap_servers,
        "group.id": group,
        "enable.auto.commit": False,
        "log_level": 3,
        **READER_SETTINGS,
    }
    with closing(Consumer(settings)) as consumer:
        consumer.list_topics(stage.topic, timeout=PATIENCE)
        # This finds the coordinator, for which the first commit might wait a second.
        consumer.committed([TopicPartition(stage.topic, 0)], timeout=PATIENCE)
        yield consumer


def all_partitions(stage: Stage, offset: int) -> list[TopicPartition]:
    numbers = range(stage.workload.shape.partitions)
    return [TopicPartition(stage.topic, number, offset) for number in numbers]


def consume(stage: Stage, group: str, *, commits: bool) -> list[bytes]:
    """Reads the workload on the clock, without the wait of a member for its assignment."""
    count = stage.workload.count
    values: list[Any] = []
    with kafka_consumer(stage, group) as consumer, stage.timed():
        consumer.assign(all_partitions(stage, 0))
        while len(values) < count:
            # A call that asks for more than is left would wait for its timeout.
            page = consumer.consume(min(PAGE, count - len(values)), PATIENCE)
            if not page:
                raise KafkaException(f"no record has come after {len(values)}")
            values += [message.value() for message in page]
            if commits:
                consumer.commit(asynchronous=False)
    return values


class BareHttp:
    """One connection of the standard library to the leader, without retries."""

    def __init__(self, stage: Stage) -> None:
        self.connection = HTTPConnection(stage.leader, timeout=PATIENCE)
        self.connection.connect()

    def get(self, path: str, accept: str = "application/json") -> bytes:
        self.connection.request("GET", path, headers={"Accept": accept})
        return self._answer()

    def post(self, path: str, body: bytes, content_type: str) -> bytes:
        # A write that is safe to repeat has a key, and the nodes pay for that.
        headers = {"Content-Type": content_type, "Idempotency-Key": secrets.token_hex(16)}
        self.connection.request("POST", path, body, headers)
        return self._answer()

    def close(self) -> None:
        self.connection.close()

    def _answer(self) -> bytes:
        response = self.connection.getresponse()
        body = response.read()
        if response.status >= 300:
            raise RuntimeError(f"HTTP status {response.status}: {body[:300]!r}")
        return body


def post_each(stage: Stage) -> None:
    topic = stage.new_topic()
    with closing(BareHttp(stage)) as http, stage.timed():
        for value in stage.workload.values:
            http.post(f"/v1/streams/{topic}/records", value, "application/octet-stream")
    stage.check_stored(topic)


bare_http_appends = side("bare HTTP")(post_each)


def value_of(record: dict[str, Any]) -> bytes:
    """Returns the value of a record in Tercet's JSON."""
    value = record["value"]
    return value.encode() if isinstance(value, str) else base64.b64decode(value["base64"])


def json_lines(output: bytes) -> list[Any]:
    # One call of the parser is several times faster than one for each line.
    return list(json.loads(b"[" + b",".join(output.splitlines()) + b"]"))
