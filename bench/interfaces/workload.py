"""The records of a row, which its shape and the seed decide, and the check of a result."""

import hashlib
import json
import zlib
from collections.abc import Sequence
from dataclasses import dataclass
from enum import Enum, StrEnum
from functools import cache, cached_property
from random import Random

# It stands between binary values in a file. They are random, and so never contain it.
SEPARATOR = b"<end of the value>"
# What JSON must escape and what is not ASCII are rare, as in prose. No text has a tab, a line
# break or a backslash, so that every form of a line has the same bytes.
LETTERS = "etaoinshrdlucmfwyp     " * 12 + 'ETAOIN0123456789.,-"é€'
POOL_LETTERS = 300_000


class Size(Enum):
    """The bytes of a typical value."""

    SMALL = 100
    LARGE = 64 * 1024


class Content(StrEnum):
    TEXT = "text"
    JSON = "JSON"
    BINARY = "binary"


@dataclass(frozen=True)
class Shape:
    """What a row works on. The seed moves the count and the size by up to a tenth."""

    count: int
    size: Size = Size.SMALL
    content: Content = Content.TEXT
    partitions: int = 1

    def __str__(self) -> str:
        values = f"{self.size.name.lower()} {self.content}"
        return values if self.partitions == 1 else f"{values}, {self.partitions} partitions"


class Workload:
    """Records that all differ. They have keys if the topic has several partitions."""

    def __init__(self, shape: Shape, seed: int, scale: float) -> None:
        # A row gets the same records, whichever other rows are selected.
        self._random = Random(f"{seed} {shape}")
        self.shape = shape
        self.is_keyed = shape.partitions > 1
        self.count = max(20, round(shape.count * scale * self._random.uniform(0.9, 1.1)))
        self.value_bytes = round(shape.size.value * self._random.uniform(0.9, 1.1))
        self.delimiter = SEPARATOR if shape.content is Content.BINARY else b"\n"
        self.keys = [b"%08x-%d" % (self._random.getrandbits(32), it) for it in range(self.count)]
        self._pool = "".join(self._random.choices(LETTERS, k=POOL_LETTERS))
        self.values = [self._value(number) for number in range(self.count)]

    @cached_property
    def entries(self) -> list[bytes]:
        """The values, each after its key and a tab if there are keys."""
        if not self.is_keyed:
            return self.values
        return [key + b"\t" + value for key, value in zip(self.keys, self.values)]

    def batches[T](self, items: list[T]) -> list[list[T]]:
        """Cuts one item for each record as librdkafka does: after 10,000 records or 1 MB."""
        step = min(10_000, 1_000_000 // self.value_bytes)
        return [items[start : start + step] for start in range(0, len(items), step)]

    def split(self, output: bytes) -> list[bytes]:
        return output.split(self.delimiter)[:-1]

    def check(self, values: Sequence[bytes]) -> None:
        check_values(values, self.values, in_order=not self.is_keyed)

    def _value(self, number: int) -> bytes:
        length = int(self.value_bytes * (0.75 + self._random.random() / 2))
        if self.shape.content is Content.BINARY:
            return self._random.randbytes(length)
        start = int(self._random.random() * (POOL_LETTERS - length))
        if self.shape.content is Content.JSON:
            document = {"id": number, "text": self._pool[start : start + length - 26]}
            return json.dumps(document, ensure_ascii=False).encode()
        return f"#{number:08}# {self._pool[start : start + length - 12]}".encode()


@cache
def workload_of(shape: Shape, seed: int, scale: float) -> Workload:
    """Many rows have one shape, and to make its records takes longer than to read them."""
    return Workload(shape, seed, scale)


class WrongResult(Exception):
    """A row or its baseline has not done its work."""


def check_values(found: Sequence[bytes], expected: Sequence[bytes], *, in_order: bool) -> None:
    check_equal("the count of records", len(found), len(expected))
    digest = _ordered_digest if in_order else _unordered_digest
    check_equal("the hash of the records", digest(found), digest(expected))


def check_equal(what: str, found: object, expected: object) -> None:
    if found != expected:
        raise WrongResult(f"{what} is {found!r:.200}, and should be {expected!r:.200}")


def _ordered_digest(values: Sequence[bytes]) -> str:
    return hashlib.sha256(SEPARATOR.join(values)).hexdigest()


def _unordered_digest(values: Sequence[bytes]) -> str:
    return f"{sum(map(zlib.crc32, values)):x}"
