"""Records, and their form in the JSON of the HTTP API."""

import base64
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from functools import cache
from typing import Any, NamedTuple

Data = bytes | bytearray | memoryview | str
"""Bytes, or text that is stored as UTF-8."""
Headers = Mapping[str, Data | None] | Iterable[tuple[str, Data | None]]

_DATA = (bytes, bytearray, memoryview, str)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Record(NamedTuple):
    """A record of a stream."""

    seq: int
    """Its number in the stream, from 1. Compaction and aborted transactions leave holes."""
    value: bytes
    key: bytes | None
    headers: tuple[tuple[str, bytes | None], ...]
    """Pairs of a name and a value, in order. A name may repeat."""
    time_ms: int
    """The writer's time or else the leader's, in milliseconds since 1970."""
    is_tombstone: bool
    """Whether the value is absent, and not merely empty."""

    @property
    def time(self) -> datetime:
        """`time_ms` in UTC. Raises `OverflowError` if a writer gave a time after the year 9999."""
        return _EPOCH + timedelta(milliseconds=self.time_ms)

    @property
    def partition(self) -> int | None:
        """The number of its partition, if it is from a reader or a consumer of a topic."""
        return None


class TopicRecord(Record):
    """Programs unpack a `Record`, so the partition cannot be one of its fields."""

    partition: int | None = None

    def __reduce__(self) -> tuple[object, ...]:
        """`pickle` cannot name the classes of `record_type`."""
        return TopicRecord, tuple(self), {"partition": self.partition}


@cache
def record_type(partition: int | None) -> type[Record]:
    """Returns a class that knows the partition. A dict in each record would double its cost."""
    if partition is None:
        return Record
    return type("TopicRecord", (TopicRecord,), {"partition": partition})


@dataclass(frozen=True)
class NewRecord:
    """A record to append, for a batch whose records differ in more than their values."""

    value: Data | None
    """`None` makes a tombstone, which deletes its key in a compacted stream."""
    key: Data | None = None
    headers: Headers | None = None
    time: datetime | None = None

    def __init__(
        self,
        value: Data | None,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
    ) -> None:
        # The generated method of a frozen class takes more than twice as long.
        fields = self.__dict__
        fields["value"] = value
        fields["key"] = key
        fields["headers"] = headers
        fields["time"] = time


Values = Data | NewRecord | None | Iterable[Data | NewRecord | None]
"""One value or record, or a batch of them."""


class Appended(NamedTuple):
    """The records of an append are on the disks of a majority."""

    stream: str
    first_seq: int
    last_seq: int
    duplicate: bool
    """Whether an earlier attempt with the same idempotency key had appended them."""


class Match(NamedTuple):
    """A record that a search has found."""

    partition: int
    stream: str
    """The name of the partition's stream."""
    record: Record


def batch(values: Values) -> Iterable[Data | NewRecord | None]:
    """Returns one value as a batch, and a batch as it is."""
    if values is None or isinstance(values, (bytes, bytearray, memoryview, str, NewRecord)):
        return [values]
    if isinstance(values, (Mapping, Record)) or not isinstance(values, Iterable):
        raise _no_data("a value", values)
    return values


def decode(record: dict[str, Any], partition: int | None = None) -> Record:
    value, headers = _decode_data(record["value"]), record.get("headers", ())
    return record_type(partition)(
        record["seq"],
        value or b"",
        _decode_data(record.get("key")),
        tuple([(header["name"], _decode_data(header["value"])) for header in headers]),
        record["time_ms"],
        value is None,
    )


def records_of(page: dict[str, Any]) -> list[Record]:
    """Returns the records of a page. Those that came in columns are decoded already."""
    records: list[Any] = page["records"]
    if records and isinstance(records[0], Record):
        return records
    return [decode(record, page.get("partition")) for record in records]


def milliseconds(time: datetime) -> int:
    """Returns a time as milliseconds since 1970."""
    if not isinstance(time, datetime):
        raise TypeError(f"a time must be a datetime, not {type(time).__name__}")
    if time.utcoffset() is None:
        raise ValueError(f"{time} has no time zone: give it tzinfo, or call astimezone()")
    if time < _EPOCH:
        raise ValueError(f"{time} is too early: times begin with 1970 in UTC")
    return (time - _EPOCH) // timedelta(milliseconds=1)


def time_text(time: datetime) -> str:
    """Returns a time as a parameter. A bare number could be taken for another unit."""
    utc = _EPOCH + timedelta(milliseconds=milliseconds(time))
    return utc.isoformat(timespec="milliseconds")


def to_bytes(what: str, data: object) -> bytes:
    if type(data) is bytes:
        return data
    if not isinstance(data, _DATA):
        raise _no_data(what, data)
    return data.encode() if isinstance(data, str) else bytes(data)


def _decode_data(data: str | dict[str, str] | None) -> bytes | None:
    if data is None:
        return None
    return data.encode() if isinstance(data, str) else base64.b64decode(data["base64"])


def _no_data(what: str, data: object) -> TypeError:
    if isinstance(data, Record):
        return TypeError("a Record is what a read returns: append its value, or a NewRecord")
    kind = type(data).__name__
    return TypeError(f"{what} must be bytes or str, not {kind}: encode it, as with json.dumps")
