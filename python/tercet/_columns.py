"""Pages and appends of records in binary columns, which docs/reference/http.md describes.

    | head length | head | section of page 1 | section of page 2 | ...

A step of the interpreter costs more than to copy a small record. So each column becomes a list in
one call or one comprehension, and `zip` makes the records of them.
"""

import io
import json
import struct
from collections.abc import Iterable, Sequence
from itertools import chain, islice, repeat
from typing import Any

from ._new_records import Row
from .errors import Error
from .records import Record, record_type

CONTENT_TYPE = "application/vnd.tercet.columns"

# The length of a part that a record does not have.
_ABSENT = -1

_Header = tuple[str, bytes | None]


def encode(head: dict[str, Any], batches: Iterable[list[Row]]) -> bytes:
    """Returns an atomic request, with a section for the records of each append."""
    text = json.dumps(head).encode()
    # One `join` of all pieces copies each value only once.
    pieces = [struct.pack("<I", len(text)), text]
    try:
        for rows in batches:
            pieces += _pieces_of_section(rows)
    except struct.error as cause:
        raise Error("TOO_LARGE", "a record has over 2 GiB: split it") from cause
    return b"".join(pieces)


def _pieces_of_section(rows: list[Row]) -> list[bytes]:
    count = len(rows)
    if not count:
        return [struct.pack("<2I", 0, 0)]
    values, keys, headers, times = zip(*rows)
    header_parts = tuple(chain.from_iterable(chain.from_iterable(headers)))
    numbers = struct.pack(
        f"<2I{count}q{2 * count}i{count}I{len(header_parts)}i",
        count,
        len(header_parts) // 2,
        *times,
        *_lengths(values + keys),
        *map(len, headers),
        *_lengths(header_parts),
    )
    return [numbers, *filter(None, values + keys + header_parts)]


def _lengths(parts: Iterable[bytes | None]) -> list[int]:
    return [_ABSENT if part is None else len(part) for part in parts]


def decode(content: bytes) -> dict[str, Any]:
    """Returns the head, with a `Record` for each record. A broken body raises `ValueError`."""
    body = _Body(content)
    head = json.loads(body.take(*body.numbers("I", 1)))
    if not isinstance(head, dict):
        raise ValueError("the head is no object")  # noqa: TRY004 (the data is wrong, not a call)
    pages = head.get("pages", [head])
    if not isinstance(pages, list) or not all(map(_is_page, pages)):
        raise ValueError("the head has no pages")
    for page in pages:
        page["records"] = _section(body, record_type(page.get("partition")))
    if body.left():
        raise ValueError(f"{body.left()} bytes follow the last page")
    return head


class _Body:
    """Hands out the bytes in order, and never fewer than were asked for."""

    def __init__(self, content: bytes) -> None:
        self._file = io.BytesIO(content)
        self._size = len(content)

    def left(self) -> int:
        return self._size - self._file.tell()

    def take(self, size: int) -> bytes:
        self._require(size)
        return self._file.read(size)

    def numbers(self, code: str, count: int) -> tuple[int, ...]:
        """Returns numbers of the type that has this code in `struct`."""
        layout = struct.Struct(f"<{count}{code}")
        return layout.unpack(self.take(layout.size))

    def parts(self, lengths: Sequence[int]) -> list[bytes | None]:
        absent = lengths.count(_ABSENT)
        if absent == len(lengths):
            return [None] * absent
        if min(lengths) < _ABSENT:
            raise ValueError("a length is negative")
        self._require(sum(lengths) - absent * _ABSENT)
        read = self._file.read
        if not absent:
            return list(map(read, lengths))
        return [None if length == _ABSENT else read(length) for length in lengths]

    def _require(self, size: int) -> None:
        if size > self.left():
            raise ValueError(f"it ends at least {size - self.left()} bytes too early")


def _is_page(page: object) -> bool:
    if not isinstance(page, dict):
        return False
    return page.get("records") == [] and isinstance(page.get("partition", 0), int)


def _section(body: _Body, kind: type[Record]) -> list[Record]:
    count, header_count = body.numbers("I", 2)
    seqs = body.numbers("Q", count)
    times = body.numbers("Q", count)
    value_lengths = body.numbers("i", count)
    key_lengths = body.numbers("i", count)
    header_counts = body.numbers("I", count)
    header_lengths = body.numbers("i", 2 * header_count)
    values = body.parts(value_lengths)
    keys = body.parts(key_lengths)
    headers = _headers(header_counts, body.parts(header_lengths))
    are_tombstones: Iterable[bool] = repeat(False)
    if not all(values):
        are_tombstones = [value is None for value in values]
        values = [value or b"" for value in values]
    fields = zip(seqs, values, keys, headers, times, are_tombstones)
    # The constructor of a named tuple is written in Python.
    return list(map(tuple.__new__, repeat(kind), fields))


def _headers(counts: Sequence[int], parts: list[bytes | None]) -> Iterable[tuple[_Header, ...]]:
    """Returns the headers of each record. In `parts`, names and values alternate."""
    names = [name.decode() for name in parts[::2] if name is not None]
    if not sum(counts) == len(names) == len(parts) // 2:
        raise ValueError("the headers do not fit their counts")
    if not names:
        return repeat(())
    pairs = zip(names, parts[1::2])
    return [tuple(islice(pairs, count)) for count in counts]
