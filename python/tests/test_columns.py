"""Pages and appends in binary columns give the records that were sent, or an error."""

import json
import struct
from datetime import UTC, datetime
from random import Random

import pytest
import tercet
from support import TIMEOUT, Proxy, fails, on_both_networks
from tercet import NewRecord, Record, _columns


def random_records(random: Random) -> list[Record]:
    # A column may have no absent part, some, or only those.
    absence = random.choice([0, 0.3, 1])
    headers_max = random.choice([0, 3])

    def part() -> bytes | None:
        return None if random.random() < absence else random.randbytes(random.randrange(4))

    records = []
    for _ in range(random.randrange(6)):
        value = part()
        names = random.choices(["", "a", "é€"], k=random.randint(0, headers_max))
        headers = tuple((name, part()) for name in names)
        seq = random.getrandbits(64)
        time_ms = random.getrandbits(64)
        records.append(Record(seq, value or b"", part(), headers, time_ms, value is None))
    return records


def section_of(records: list[Record]) -> bytes:
    values = [None if record.is_tombstone else record.value for record in records]
    keys = [record.key for record in records]
    headers = [header for record in records for header in record.headers]
    header_parts = [part for name, value in headers for part in (name.encode(), value)]

    def lengths(parts: list[bytes | None]) -> bytes:
        return b"".join(struct.pack("<i", -1 if it is None else len(it)) for it in parts)

    columns = [
        struct.pack("<II", len(records), len(headers)),
        *(struct.pack("<Q", record.seq) for record in records),
        *(struct.pack("<Q", record.time_ms) for record in records),
        lengths(values + keys),
        *(struct.pack("<I", len(record.headers)) for record in records),
        lengths(header_parts),
        *(part or b"" for part in values + keys + header_parts),
    ]
    return b"".join(columns)


def body_of(pages: list[list[Record]]) -> bytes:
    heads = [{"partition": number, "records": []} for number in range(len(pages))]
    head = json.dumps({"pages": heads}).encode()
    return struct.pack("<I", len(head)) + head + b"".join(map(section_of, pages))


@pytest.mark.parametrize("seed", range(40))
def test_a_body_gives_its_records_only_if_it_is_whole(seed: int) -> None:
    random = Random(seed)
    pages = [random_records(random) for _ in range(random.randint(1, 3))]
    body = body_of(pages)
    decoded = [page["records"] for page in _columns.decode(body)["pages"]]
    assert decoded == pages
    assert all(it.partition == number for number, page in enumerate(decoded) for it in page)
    for broken in [body + b"\0", *(body[:size] for size in range(len(body)))]:
        with pytest.raises(ValueError):
            _columns.decode(broken)


@pytest.mark.parametrize("seed", range(40))
def test_a_changed_byte_is_refused_or_is_data(seed: int) -> None:
    random = Random(seed)
    body = body_of([random_records(random)])
    sections_start = 4 + int.from_bytes(body[:4], "little")
    for _ in range(50):
        changed = bytearray(body)
        changed[random.randrange(sections_start, len(body))] = random.choice([0, 1, 2, 254, 255])
        try:
            [page] = _columns.decode(bytes(changed))["pages"]
        except ValueError:
            continue
        assert body_of([page["records"]]) == changed


@on_both_networks
def test_columns_have_the_same_records_as_json(client, stream) -> None:
    headers = [("é", b"\xff"), ("absent", None), ("é", b"")]
    sent = [NewRecord(b"", "k", headers), NewRecord(None, "k"), NewRecord(b"\0", "k", {"a": "b"})]
    stream.append(sent)
    topic = client.topic(stream.name)
    found = [match.record for match in topic.search(key="k")][::-1]
    assert len(found) == len(sent)
    assert list(stream.read()) == list(topic.read()) == found


@pytest.mark.parametrize("kind", [tercet.Client.stream, tercet.Client.topic])
def test_a_cut_page_is_an_error_and_the_reader_keeps_its_place(shared, stream, kind) -> None:
    stream.append("whole")
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        reader = kind(client, stream.name).read()
        proxy.script = ["cut"]
        with fails("INVALID", match="a broken page of records"):
            next(reader)
        assert next(reader).value == b"whole"


def test_an_append_goes_again_as_json_to_a_node_that_reads_no_columns(shared, stream) -> None:
    time = datetime(2020, 1, 2, tzinfo=UTC)
    headers = [("é", b"\xff"), ("absent", None), ("é", b"")]
    sent = [b"", None, NewRecord(b"\0", b"", headers, time), NewRecord(None, "k", {"": "b"})]
    why = f"this request takes application/json, and not {_columns.CONTENT_TYPE}"
    refusal = (415, json.dumps({"reason": "INVALID", "outcome": "not_appended", "detail": why}))
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        append = client.stream(stream.name).append
        append(sent, idempotency_key=stream.name)
        proxy.script = [refusal, "pass", refusal]
        assert append(sent, idempotency_key=stream.name).duplicate
        append(sent)
    kinds = [request["Content-Type"] for request in proxy.requests]
    assert kinds == [_columns.CONTENT_TYPE, *[_columns.CONTENT_TYPE, "application/json"] * 2]
    fields = [
        (it.value, it.is_tombstone, it.key, it.headers, it.time == time) for it in stream.read()
    ]
    assert fields == 2 * [
        (b"", False, None, (), False),
        (b"", True, None, (), False),
        (b"\0", False, b"", tuple(headers), True),
        (b"", True, b"k", (("", b"b"),), False),
    ]


def test_a_batch_may_reuse_its_buffer(stream) -> None:
    def fill(buffer: bytearray):
        for buffer[0] in b"ab":
            yield buffer

    stream.append(fill(bytearray(1)))
    assert [record.value for record in stream.read()] == [b"a", b"b"]


def test_a_value_beyond_a_columns_numbers_is_too_large(stream) -> None:
    with fails("TOO_LARGE"):
        stream.append(bytes(1 << 31))
