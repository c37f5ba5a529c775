"""Writes records with librdkafka, and prints the seconds that it took and the bytes that it sent.

usage: producer.py TOPIC BATCHES RECORDS VALUE_BYTES|json [SETTING=VALUE ...]

It hands the library whole batches. With kcat or Python's binding, their own work for each record would be
measured, too. With a transactional id, each batch is one transaction.
"""

import ctypes
import json
import random
import sys
import time
from ctypes import byref, c_char_p, c_int, c_int32, c_int64, c_size_t, c_void_p

PRODUCER = 0
# The library then waits for room in its queue, and does not copy the values.
BLOCK = 4
FLUSH_TIMEOUT_MS = 120_000
# So many different batches take turns.
POOL = 20
STATISTICS = ctypes.CFUNCTYPE(c_int, c_void_p, c_char_p, c_size_t, c_void_p)


class Message(ctypes.Structure):
    """The library's `rd_kafka_message_t`."""

    _fields_ = (
        ("error", c_int),
        ("topic", c_void_p),
        ("partition", c_int32),
        ("value", c_char_p),
        ("value_bytes", c_size_t),
        ("key", c_void_p),
        ("key_bytes", c_size_t),
        ("offset", c_int64),
        ("private", c_void_p),
    )


class Handle(c_void_p):
    """A pointer that ctypes passes on at its full width."""


def json_line(draw: random.Random) -> bytes:
    """Returns a line of an access log, of about 250 bytes."""
    line = {
        "time": f"2026-03-01T12:{draw.randrange(60):02}:{draw.uniform(0, 60):06.3f}Z",
        "level": draw.choice(["info"] * 8 + ["warn", "error"]),
        "service": draw.choice(["checkout", "search", "accounts"]),
        "method": draw.choice(["GET", "GET", "POST"]),
        "path": f"/api/v2/{draw.choice(['orders', 'items', 'users'])}/{draw.randrange(100_000)}",
        "status": draw.choice([200] * 8 + [404, 500]),
        "duration_ms": draw.randrange(900),
        "region": "eu-central",
        "message": "the request was answered",
    }
    return json.dumps(line).encode()


def connect(library: ctypes.CDLL, settings: list[str], on_statistics: object) -> Handle:
    config, why = library.rd_kafka_conf_new(), ctypes.create_string_buffer(512)
    room = c_size_t(len(why))
    for setting in settings:
        name, value = setting.encode().split(b"=", 1)
        if library.rd_kafka_conf_set(config, name, value, why, room) != 0:
            sys.exit(why.value.decode())
    if any(it.startswith("transactional.id=") for it in settings):
        # Without a callback for deliveries, each commit sleeps for 10 ms. This one does nothing.
        library.rd_kafka_conf_set_dr_msg_cb(config, ctypes.CDLL(None).abs)
    library.rd_kafka_conf_set_stats_cb(config, on_statistics)
    producer: Handle = library.rd_kafka_new(PRODUCER, config, why, room)
    if not producer:
        sys.exit(why.value.decode())
    return producer


def main() -> None:
    batches, records = map(int, sys.argv[2:4])
    library = ctypes.CDLL("librdkafka.so.1")
    for function in ("rd_kafka_conf_new", "rd_kafka_new", "rd_kafka_topic_new"):
        getattr(library, function).restype = Handle
    draw = random.Random(1)
    sent: list[int] = []

    def message() -> Message:
        value = json_line(draw) if sys.argv[4] == "json" else b"x" * int(sys.argv[4])
        return Message(value=value, value_bytes=len(value))

    def note(_client: int, text: bytes, _length: int, _private: int) -> int:
        sent.append(json.loads(text)["tx_bytes"])
        return 0

    pool = [(Message * records)(*(message() for _ in range(records))) for _ in range(POOL)]
    on_statistics = STATISTICS(note)

    begun = time.monotonic()
    producer = connect(library, ["statistics.interval.ms=500", *sys.argv[5:]], on_statistics)
    topic = library.rd_kafka_topic_new(producer, sys.argv[1].encode(), None)
    is_transactional = any(it.startswith("transactional.id=") for it in sys.argv[5:])

    def transact(step: str) -> None:
        if is_transactional and getattr(library, f"rd_kafka_{step}")(producer, FLUSH_TIMEOUT_MS):
            sys.exit(f"{step} has failed")

    transact("init_transactions")
    for number in range(batches):
        batch = pool[number % POOL]
        transact("begin_transaction")
        if library.rd_kafka_produce_batch(topic, 0, BLOCK, byref(batch), records) != records:
            sys.exit("the library has refused a record")
        transact("commit_transaction")
    if library.rd_kafka_flush(producer, FLUSH_TIMEOUT_MS) != 0:
        sys.exit("not all records are acknowledged")
    seconds = time.monotonic() - begun
    library.rd_kafka_poll(producer, 0)
    sent.clear()
    while not sent:
        library.rd_kafka_poll(producer, 100)
    print(seconds, sent[-1])


if __name__ == "__main__":
    main()
