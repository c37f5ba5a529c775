"""Checks the records of an append, and copies them, so that the caller may reuse its buffers."""

from base64 import b64encode
from collections.abc import Iterable, Mapping
from datetime import datetime
from typing import Any

from .records import Data, Headers, NewRecord, Values, batch, milliseconds, to_bytes

LEADERS_TIME = -1
"""Stands for the time of a record that has none of its own."""

Pairs = tuple[tuple[bytes, bytes | None], ...]
Row = tuple[bytes | None, bytes | None, Pairs, int]
"""A value, a key, headers and a time. A named tuple would double the cost of a small record."""

_HEADERS = "headers must be a dict, or a list of (name, value), with str as names"


def rows_of(
    values: Values, key: Data | None, headers: Headers | None, time: datetime | None
) -> list[Row]:
    """Returns a row for each record. The other arguments apply to each that lacks its own."""
    shared_key = _part("a key", key)
    shared_pairs = () if headers is None else _pairs(headers)
    shared_time = LEADERS_TIME if time is None else milliseconds(time)
    rows: list[Row] = []
    for item in batch(values):
        if isinstance(item, NewRecord):
            own_key = shared_key if item.key is None else to_bytes("a key", item.key)
            pairs = shared_pairs if item.headers is None else _pairs(item.headers)
            time_ms = shared_time if item.time is None else milliseconds(item.time)
            rows.append((_part("a value", item.value), own_key, pairs, time_ms))
        else:
            rows.append((_part("a value", item), shared_key, shared_pairs, shared_time))
    return rows


def as_json(row: Row) -> dict[str, Any]:
    """Returns a record for a node of 0.4.0, which reads no columns."""
    value, key, pairs, time_ms = row
    record: dict[str, Any] = {"value": _base64(value)}
    if key is not None:
        record["key"] = _base64(key)
    if pairs:
        record["headers"] = [{"name": name.decode(), "value": _base64(it)} for name, it in pairs]
    if time_ms != LEADERS_TIME:
        record["time_ms"] = time_ms
    return record


def _part(what: str, data: Data | None) -> bytes | None:
    return data if data is None or type(data) is bytes else to_bytes(what, data)


def _pairs(headers: Headers) -> Pairs:
    pairs = headers.items() if isinstance(headers, Mapping) else headers
    if not isinstance(pairs, Iterable):
        raise TypeError(_HEADERS)
    return tuple(map(_pair, pairs))


def _pair(pair: object) -> tuple[bytes, bytes | None]:
    if not (isinstance(pair, (tuple, list)) and len(pair) == 2 and isinstance(pair[0], str)):
        raise TypeError(_HEADERS)
    return pair[0].encode(), _part("the value of a header", pair[1])


def _base64(data: bytes | None) -> dict[str, str] | None:
    # Text is base64 as well, because escapes could make it six times as long.
    return None if data is None else {"base64": b64encode(data).decode()}
