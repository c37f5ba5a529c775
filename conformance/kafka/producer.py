"""An idempotent producer. For each number on standard input, it writes so many records to six partitions of
`orders`, and more to `ballast`. Then it prints the sum of the offsets that it was told so far, and the records
that it was told none for."""

import sys

import confluent_kafka as kafka
from support import librdkafka

name, sent, offsets, untold, errors = sys.argv[1], 0, 0, [], []
producer = kafka.Producer(
    librdkafka() | {"enable.idempotence": True, "batch.num.messages": 200, "log_level": 2}
)


def on_delivery(error, message):
    global offsets
    if error:
        errors.append(error)
    elif message.offset() is None:
        # The library has concluded from the success of a later batch that this one is written.
        untold.append(f"{message.partition()} {message.value().decode()}")
    else:
        offsets += message.offset()


for line in sys.stdin:
    for _ in range(int(line)):
        producer.produce("orders", f"{name} {sent // 6}", None, sent % 6, on_delivery)
        if sent % 1000 == 0:
            producer.produce("ballast", bytes(100_000))
        sent += 1
    assert producer.flush(120) == 0 and not errors, errors[:3]
    print(offsets, *untold, sep=",", flush=True)
