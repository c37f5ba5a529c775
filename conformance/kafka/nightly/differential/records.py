"""Makes batches of records, and reads them as a consumer does."""

import zlib

from kafka.record import MemoryRecords
from kafka.record.default_records import DefaultRecordBatchBuilder
from kafka.record.util import calc_crc32c

CHECKSUM = slice(17, 21)
CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]


def batch(label, keys, producer, *, codec="none", time=1000, size=200, deltas=None, damage=None):
    """Has a record for each character of `keys`: `-` has no key, and a capital is a tombstone."""
    builder = DefaultRecordBatchBuilder(2, CODECS.index(codec), *producer, batch_size=2**31)
    for index, key in enumerate(keys):
        builder.append(
            deltas[index] if deltas else index,
            # The greatest time is not always the last.
            time + index % 2 if time > 0 else time,
            None if key == "-" else key.lower().encode(),
            None if key.isupper() else f"{label}.{index}".ljust(size)[:size].encode(),
            [("h", b"1"), ("h", None), ("é", b"")][:index],
        )
    builder._last_offset = len(keys) - 1
    builder._num_records += damage == "count"
    data = builder.build()
    if damage == "header name":
        data = data.replace("é".encode(), b"\xff\xfe")
        data[CHECKSUM] = calc_crc32c(data[CHECKSUM.stop :]).to_bytes(4)
    data[-1] ^= damage == "checksum"
    return bytes({"cut": data[:-1], "twice": data * 2}.get(damage, data))


def consume(partition, first_offset):
    """Yields the records of a partition of `Fetch`, without markers and aborted batches."""
    aborted = {
        (it["producer_id"], it["first_offset"]) for it in partition["aborted_transactions"] or []
    }
    batches = MemoryRecords(partition["records"] or b"")
    while (it := batches.next_batch()) is not None:
        assert it.validate_crc(), f"the batch at {it.base_offset} has a wrong checksum"
        begun = {
            (by, first) for by, first in aborted if by == it.producer_id and first <= it.last_offset
        }
        if it.is_control_batch:
            aborted -= begun
        elif not (begun and it.is_transactional):
            yield from (describe(record) for record in it if record.offset >= first_offset)


def describe(record):
    # Our dead letters also name their jobs by id.
    headers = [header for header in record.headers if not header[0].startswith("__dlq.tercet.")]
    digest = zlib.crc32(repr((record.value, headers)).encode())
    return {
        "offset": record.offset,
        "record": f"{record.key}={record.value and record.value[:8].strip()} #{digest:08x}",
        "timestamp": record.timestamp,
        "timestamp_type": record.timestamp_type,
    }
