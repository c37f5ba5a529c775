"""Plain HTTP and XML-RPC, with the clients of Python's standard library.

Beside kcat, which only passes bytes on, an answer is parsed after the clock has stopped.
"""

import json
import re
import secrets
from contextlib import closing
from typing import Any, cast
from xmlrpc.client import ServerProxy

from baselines import (
    BareHttp,
    bare_http_appends,
    kcat_reads,
    kcat_writes,
    post_each,
    value_of,
)
from shapes import LARGE, LARGE_BINARY, LARGE_SINGLES, SINGLES, SMALL, SMALL_JSON
from stage import Stage, rows, side
from workload import Content, Shape

PAGE_MAX = 10_000
NEXT_SEQ = re.compile(rb'"next_seq":(\d+)')


@side("HTTP posts lines")
def post_lines(stage: Stage) -> None:
    workload = stage.workload
    topic = stage.new_topic()
    bodies = [b"\n".join(batch) for batch in workload.batches(workload.values)]
    path = f"/v1/streams/{topic}/records"
    with closing(BareHttp(stage)) as http, stage.timed():
        for body in bodies:
            if workload.shape.content is Content.JSON:
                http.post(path, body, "application/x-ndjson")
            else:
                http.post(f"{path}?lines", body, "text/plain")
    stage.check_stored(topic)


post_single_records = side("HTTP posts single records")(post_each)


@side("confluent-kafka, which waits for each")
def kafka_writes_each(stage: Stage) -> None:
    topic = stage.new_topic()
    producer = stage.producer(topic, {"linger.ms": 0})
    with stage.timed():
        for value in stage.workload.values:
            producer.produce(topic, value)
            producer.flush()
    stage.check_stored(topic)


@side("HTTP gets pages of JSON")
def get_json(stage: Stage) -> None:
    path = f"/v1/streams/{stage.topic}/records?limit={PAGE_MAX}"
    pages = []
    next_seq = 1
    with closing(BareHttp(stage)) as http, stage.timed():
        while next_seq <= stage.workload.count:
            pages.append(http.get(f"{path}&from={next_seq}"))
            next_seq = int(next(NEXT_SEQ.finditer(pages[-1]))[1])
    stage.workload.check([value_of(it) for page in pages for it in json.loads(page)["records"]])


@side("HTTP gets pages of text")
def get_text(stage: Stage) -> None:
    path = f"/v1/streams/{stage.topic}/records?limit={PAGE_MAX}"
    pages = []
    next_seq = 1
    with closing(BareHttp(stage)) as http, stage.timed():
        while next_seq <= stage.workload.count:
            pages.append(http.get(f"{path}&from={next_seq}", "text/plain"))
            next_seq += pages[-1].count(b"\n")
    stage.workload.check(b"".join(pages).splitlines())


@side("HTTP follows events from the start")
def get_events(stage: Stage) -> None:
    path = f"/v1/streams/{stage.topic}/records?from=1"
    last_event = b'{"seq":%d,' % stage.workload.count
    events = bytearray()
    with closing(BareHttp(stage)) as http, stage.timed():
        http.connection.request("GET", path, headers={"Accept": "text/event-stream"})
        response = http.connection.getresponse()
        while not ends_with_event(events, last_event):
            chunk = response.read1(1 << 20)
            if not chunk:
                raise RuntimeError(f"the events have ended with {events[-300:]!r}")
            events += chunk
    records = json.loads(b"[" + b",".join(re.findall(rb"(?m)^data: ?(.*)", events)) + b"]")
    stage.workload.check([value_of(record) for record in records])


def ends_with_event(events: bytearray, start_of_data: bytes) -> bool:
    if not events.endswith(b"\n\n"):
        return False
    return start_of_data in events[events.rfind(b"\n\n", 0, -2) + 1 :]


@side("XML-RPC SubmitValue")
def submit_values(stage: Stage) -> None:
    workload = stage.workload
    is_binary = workload.shape.content is Content.BINARY
    values = [value if is_binary else value.decode() for value in workload.values]
    log = stage.client.stream("default")
    start = log.append("start").last_seq + 1
    with ServerProxy(f"http://{stage.leader}") as node:
        node.GetLeader()
        with stage.timed():
            for value in values:
                node.SubmitValue(value, secrets.token_hex(16))
    workload.check([record.value for record in log.read(start=start)])


def fill_default_stream(stage: Stage) -> None:
    with closing(BareHttp(stage)) as http:
        for batch in stage.workload.batches(stage.workload.values):
            http.post("/v1/records?lines", b"\n".join(batch), "text/plain")


@side("XML-RPC GetLog")
def get_log(stage: Stage) -> None:
    stage.once(fill_default_stream)
    values: list[bytes] = []
    with ServerProxy(f"http://{stage.leader}") as node:
        node.GetLeader()
        with stage.timed():
            while page := cast("list[Any]", node.GetLog(len(values) + 1, PAGE_MAX)):
                values += [value_of(record) for record in page]
    stage.workload.check(values)


@side("bare HTTP, which parses JSON")
def get_log_as_json(stage: Stage) -> None:
    stage.once(fill_default_stream)
    path = f"/v1/records?limit={PAGE_MAX}"
    values: list[bytes] = []
    with closing(BareHttp(stage)) as http, stage.timed():
        while page := json.loads(http.get(f"{path}&from={len(values) + 1}"))["records"]:
            values += [value_of(record) for record in page]
    stage.workload.check(values)


ROWS = [
    *rows(post_lines, kcat_writes, SMALL, SMALL_JSON, LARGE),
    *rows(post_single_records, kafka_writes_each, SINGLES),
    *rows(get_json, kcat_reads, SMALL, LARGE_BINARY),
    *rows(get_text, kcat_reads, SMALL),
    *rows(get_events, kcat_reads, SMALL),
    *rows(submit_values, bare_http_appends, SINGLES, LARGE_SINGLES),
    *rows(get_log, get_log_as_json, Shape(50_000)),
]
