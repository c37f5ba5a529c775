"""The hashes by which Kafka's clients choose the partition of a key: the hash modulo their count."""

import struct
import zlib
from array import array
from collections import defaultdict
from collections.abc import Callable, Sequence
from typing import Literal

Partitioner = Literal["murmur2", "crc32"]
Hashes = Callable[[Sequence[bytes]], list[int]]
"""Returns the hash of each key."""

_SEED = 0x9747B28C
_FACTOR = 0x5BD1E995


def murmur2(keys: Sequence[bytes]) -> list[int]:
    """Returns `Utils.toPositive(Utils.murmur2(key))` of Java's client for each key."""
    by_length: defaultdict[int, list[bytes]] = defaultdict(list)
    for key in keys:
        by_length[len(key)].append(key)
    hashes = {length: iter(_murmur2_together(same)) for length, same in by_length.items()}
    return [next(hashes[len(key)]) for key in keys]


def crc32(keys: Sequence[bytes]) -> list[int]:
    return list(map(zlib.crc32, keys))


def _murmur2_together(keys: list[bytes]) -> tuple[int, ...]:
    """Hashes keys of one length. Each step of the interpreter serves all of them.

    Each number is a long integer with a lane of 64 bits for each key. A product of two words fits
    into its lane, and `mask` clears what a product or a shift has put into the upper half.
    """
    length = len(keys[0])
    ones = int.from_bytes((1).to_bytes(8, "little") * len(keys), "little")
    mask = ones * 0xFFFFFFFF
    words = _words_in_lanes(keys)
    state = ones * (_SEED ^ length)
    for word in words[: length // 4]:
        word = word * _FACTOR & mask
        word = (word ^ word >> 24) & mask
        state = (state * _FACTOR ^ word * _FACTOR) & mask
    if length % 4:
        state = (state ^ words[-1]) * _FACTOR & mask
    state = ((state ^ state >> 13) & mask) * _FACTOR & mask
    state = (state ^ state >> 15) & ones * 0x7FFFFFFF
    return struct.unpack(f"<{len(keys)}Q", state.to_bytes(8 * len(keys), "little"))


def _words_in_lanes(keys: list[bytes]) -> list[int]:
    """Returns the first four bytes of all keys, then the next four, and so on. Zeros fill up."""
    padding = bytes(-len(keys[0]) % 4)
    words = array("I", padding.join(keys) + padding)
    words_of_key = len(words) // len(keys)
    lanes = array("I", bytes(8 * len(keys)))
    numbers = []
    for index in range(words_of_key):
        lanes[::2] = words[index::words_of_key]
        numbers.append(int.from_bytes(lanes, "little"))
    return numbers


HASHES: dict[Partitioner, Hashes] = {"murmur2": murmur2, "crc32": crc32}
