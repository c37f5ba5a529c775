"""The hashes by which Kafka's clients choose the partition of a key: the hash modulo their count."""

import struct
import zlib
from collections.abc import Callable
from typing import Literal

Partitioner = Literal["murmur2", "crc32"]


def murmur2(key: bytes) -> int:
    """Returns `Utils.toPositive(Utils.murmur2(key))` of Java's client."""
    seed, factor, mask = 0x9747B28C, 0x5BD1E995, 0xFFFFFFFF
    whole = len(key) - len(key) % 4
    state = seed ^ len(key)
    for (word,) in struct.iter_unpack("<I", key[:whole]):
        word = word * factor & mask
        state = (state * factor ^ (word ^ word >> 24) * factor) & mask
    if rest := key[whole:]:
        state = (state ^ int.from_bytes(rest, "little")) * factor & mask
    state = (state ^ state >> 13) * factor & mask
    return (state ^ state >> 15) & 0x7FFFFFFF


HASHES: dict[Partitioner, Callable[[bytes], int]] = {"murmur2": murmur2, "crc32": zlib.crc32}
