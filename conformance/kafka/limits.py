"""The limits that programs for Kafka assume. The argument says whether the operator allows them."""

import sys

import confluent_kafka as kafka
from support import TIMEOUT, librdkafka
from with_confluent import consume, create

LARGE = b"x" * (2 << 20)


def refusal(topic, value):
    producer, errors = kafka.Producer(librdkafka() | {"message.max.bytes": 9 << 20}), []
    producer.produce(topic, value, on_delivery=lambda error, _: errors.append(error))
    producer.flush(TIMEOUT)
    return errors[0] and errors[0].name()


def refusal_of_an_hour():
    settings = {"transactional.id": "job", "transaction.timeout.ms": 3_600_000}
    try:
        kafka.Producer(librdkafka() | settings).init_transactions(TIMEOUT)
    except kafka.KafkaException as error:
        return error.args[0].name()
    return None


create("usual", 1, {})
create("large", 1000, {"max.message.bytes": str(3 << 20), "min.insync.replicas": "5"})
assert refusal("usual", LARGE) == refusal("large", 2 * LARGE) == "MSG_SIZE_TOO_LARGE"
refusals = refusal("large", LARGE), refusal_of_an_hour()
if sys.argv[1] == "allowed":
    assert refusals == (None, None), refusals
    assert [record.value for record in consume("large", "reader", 1)] == [LARGE]
else:
    assert refusals == ("MSG_SIZE_TOO_LARGE", "INVALID_TRANSACTION_TIMEOUT"), refusals
