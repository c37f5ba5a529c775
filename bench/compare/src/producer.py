"""Writes records with librdkafka, and prints the seconds that it took.

usage: producer.py TOPIC BATCHES RECORDS VALUE_BYTES [SETTING=VALUE ...]

It hands the library whole batches. With kcat or Python's binding, their own work for each record would be
measured, too.
"""

import ctypes
import sys
import time
from ctypes import byref, c_char_p, c_int, c_int32, c_int64, c_size_t, c_void_p

PRODUCER = 0
# The library then waits for room in its queue, and does not copy the values.
BLOCK = 4
FLUSH_TIMEOUT_MS = 120_000
# So many different batches take turns.
POOL = 20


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


def connect(library: ctypes.CDLL, settings: list[str]) -> Handle:
    config, why = library.rd_kafka_conf_new(), ctypes.create_string_buffer(512)
    room = c_size_t(len(why))
    for setting in settings:
        name, value = setting.encode().split(b"=", 1)
        if library.rd_kafka_conf_set(config, name, value, why, room) != 0:
            sys.exit(why.value.decode())
    producer: Handle = library.rd_kafka_new(PRODUCER, config, why, room)
    if not producer:
        sys.exit(why.value.decode())
    return producer


def main() -> None:
    batches, records = map(int, sys.argv[2:4])
    library = ctypes.CDLL("librdkafka.so.1")
    for function in ("rd_kafka_conf_new", "rd_kafka_new", "rd_kafka_topic_new"):
        getattr(library, function).restype = Handle

    def message() -> Message:
        value = b"x" * int(sys.argv[4])
        return Message(value=value, value_bytes=len(value))

    pool = [(Message * records)(*(message() for _ in range(records))) for _ in range(POOL)]

    begun = time.monotonic()
    producer = connect(library, sys.argv[5:])
    topic = library.rd_kafka_topic_new(producer, sys.argv[1].encode(), None)
    for number in range(batches):
        batch = pool[number % POOL]
        if library.rd_kafka_produce_batch(topic, 0, BLOCK, byref(batch), records) != records:
            sys.exit("the library has refused a record")
    if library.rd_kafka_flush(producer, FLUSH_TIMEOUT_MS) != 0:
        sys.exit("not all records are acknowledged")
    print(time.monotonic() - begun)


if __name__ == "__main__":
    main()
