"""The hash of many keys at once, beside that of one key as Java's client calculates it."""

from random import Random

import pytest
from tercet.partitioners import murmur2


def plain_murmur2(key: bytes) -> int:
    factor = 0x5BD1E995
    mask = 0xFFFFFFFF
    whole = len(key) - len(key) % 4
    state = 0x9747B28C ^ len(key)
    for start in range(0, whole, 4):
        word = int.from_bytes(key[start : start + 4], "little") * factor & mask
        state = (state * factor ^ (word ^ word >> 24) * factor) & mask
    if rest := key[whole:]:
        state = (state ^ int.from_bytes(rest, "little")) * factor & mask
    state = (state ^ state >> 13) * factor & mask
    return (state ^ state >> 15) & 0x7FFFFFFF


@pytest.mark.parametrize("count", [0, 1, 2, 1000])
def test_the_hash_of_a_key_does_not_depend_on_its_neighbours(count: int) -> None:
    random = Random(count)
    keys = [random.randbytes(random.randrange(40)) for _ in range(count)]
    keys += [b"\xff" * len(key) for key in keys[2:]]
    assert murmur2(keys) == [plain_murmur2(key) for key in keys]
