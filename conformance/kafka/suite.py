"""The checks that each of Kafka's clients passes: `suite.py NAME` takes its steps from with_NAME.py."""

import importlib
import re
import sys
import time

from support import TIMEOUT, Record, http

NAME = sys.argv[1]
client = importlib.import_module(f"with_{NAME}")


def refused(says, step, *arguments):
    try:
        step(*arguments)
    except Exception as error:  # noqa: BLE001 - each client has its own
        assert re.search(says, repr(error), re.IGNORECASE), repr(error)
    else:
        raise AssertionError(f"{step} is not refused")


def stored(stream, partition=0):
    """Returns the records of a stream, as the client port shows them."""

    def record(it):
        key, value = (it.get(name) and it[name].encode() for name in ["key", "value"])
        headers = [(header["name"], header["value"].encode()) for header in it.get("headers", [])]
        return Record(partition, key, value, headers)

    return [record(it) for it in http(f"/v1/streams/{stream}/records")["records"]]


def records_are_the_same_on_both_ports():
    topic, headers = f"{NAME}.both", [("h", b"1"), ("h", "ü".encode())]
    records = [
        Record(0, b"k", "müller".encode(), headers),
        Record(0, None, b"no key", []),
        Record(0, b"no value", None, []),
    ]
    # The first use creates the topic.
    client.produce(topic, records)
    assert stored(topic) == records, stored(topic)
    native = [
        {"key": "n", "value": "native", "headers": [{"name": "a", "value": "b"}]},
        {"key": "gone", "value": None},
    ]
    http("/v1/append", {"appends": [{"stream": topic, "records": native}]})
    records += [Record(0, b"n", b"native", [("a", b"b")]), Record(0, b"gone", None, [])]
    found = client.consume(topic, f"{NAME}-both", 5)
    assert found == records, found


def each_compression_is_taken():
    topic, records = f"{NAME}.compressed", []
    for compression in client.COMPRESSIONS:
        batch = [Record(0, None, f"{compression} {n} ".encode() * 20, []) for n in range(200)]
        client.produce(topic, batch, compression)
        records += batch
    assert stored(topic) == records
    assert http(f"/v1/streams/{topic}")["bytes"] < sum(len(it.value) for it in records) / 2
    assert client.consume(topic, f"{NAME}-codecs", len(records)) == records


def a_group_goes_on_at_its_offsets():
    topic, group = f"{NAME}.orders", f"{NAME}-billing"
    client.create(topic, 3, {})
    for turn in ["first", "second"]:
        records = [Record(n // 4, None, f"{turn} {n:02}".encode(), []) for n in range(12)]
        client.produce(topic, records)
        found = sorted(client.consume(topic, group, 12), key=lambda it: it.partition)
        assert found == records, found
    assert stored(f"{topic}%3A2", 2)[4:] == records[8:]
    assert http(f"/v1/streams/{topic}:2/consumers/{group}")["next_seq"] == 9
    if hasattr(client, "groups"):
        assert group in client.groups()
    if hasattr(client, "delete_group"):
        client.delete_group(group)
        assert http(f"/v1/streams/{topic}:0")["consumers"] == []


def an_offset_is_found_by_time():
    topic = f"{NAME}.times"
    records = [{"value": "x", "time_ms": time_ms} for time_ms in [1000, 2000, 3000]]
    http("/v1/append", {"appends": [{"stream": topic, "records": records}], "exact_units": True})
    assert [client.offset_at(topic, time_ms) for time_ms in [1, 2000, 2001]] == [0, 1, 2]


def topics_are_managed():
    topic = f"{NAME}.managed"
    client.create(topic, 2, {"retention.ms": "3600000", "cleanup.policy": "delete"})
    client.grow(topic, 4)
    assert (client.topics()[topic], client.retention(topic)) == (4, "3600000")
    client.set_retention(topic, "7200000")
    assert http(f"/v1/streams/{topic}:3")["retention"]["age_ms"] == 7200000
    client.produce(topic, [Record(0, None, b"x", [])] * 3)
    client.delete_records(topic, 2)
    assert http(f"/v1/streams/{topic}:0")["first_seq"] == 3
    client.delete(topic)
    assert http(f"/v1/streams?prefix={topic}")["streams"] == []
    refused("cleanup.policy|INVALID_CONFIG", client.create, topic, 1, {"cleanup.policy": "shred"})


def a_compacted_topic_is_read_to_its_end():
    topic, path = f"{NAME}.table", f"/v1/streams/{NAME}.table"
    client.create(topic, 1, {"cleanup.policy": "compact"})
    # aiokafka has no name for this code.
    says = (
        "UnknownError" if NAME == "aiokafka" else "INVALID_?RECORD|validate record|the validation"
    )
    refused(says, client.produce, topic, [Record(0, None, b"no key", [])])
    first = [Record(0, b"first", b"1", [("h", b"1")]), Record(0, b"gone", b"2", [])]
    client.produce(topic, first, client.COMPRESSIONS[0])
    busy = [{"key": "busy", "value": ""}] * 10_000
    for _ in range(10):
        http("/v1/append", {"appends": [{"stream": topic, "records": busy}]})
    last = [Record(0, b"busy", b"3", []), Record(0, b"gone", None, [])]
    client.produce(topic, last)
    http(f"{path}/compact", method="POST")
    deadline = time.monotonic() + TIMEOUT
    while http(path)["records"] > 3:
        assert time.monotonic() < deadline, http(path)
        time.sleep(0.05)
    assert client.consume(topic, f"{NAME}-whole", 3) == first[:1] + last
    # This group begins in the middle of a hole of 100,000 offsets, and goes on into the tail.
    last.append(Record(0, b"first", b"4", []))
    client.produce(topic, last[2:], client.COMPRESSIONS[-1])
    http(f"{path}/consumers/{NAME}-inside?next_seq=50000", method="PUT")
    assert client.consume(topic, f"{NAME}-inside", 3) == last


def transactions_commit_and_abort():
    topic, group = f"{NAME}.ledger", f"{NAME}-ledger"
    client.create(topic, 2, {})
    turns = [[Record(at, None, b"%d" % turn, []) for at in range(2)] for turn in range(4)]
    # Each transaction sends the offset of a group, too. Every second one is aborted.
    for turn, records in enumerate(turns):
        client.transact(NAME, topic, records, (group, 10 + turn), turn % 2 == 0)
    assert stored(f"{topic}:1", 1) == [turns[0][1], turns[2][1]]
    if NAME != "kcat":
        assert http(f"/v1/streams/{topic}:0/consumers/{group}")["next_seq"] == 13
    for is_committed, visible in [(True, turns[::2]), (False, turns)]:
        expected = [record for records in visible for record in records]
        found = client.consume(topic, f"{group}-{is_committed}", len(expected), is_committed)
        assert sorted(found) == sorted(expected), found


records_are_the_same_on_both_ports()
each_compression_is_taken()
a_group_goes_on_at_its_offsets()
an_offset_is_found_by_time()
a_compacted_topic_is_read_to_its_end()
if hasattr(client, "delete"):
    topics_are_managed()
transactions_commit_and_abort()
