"""Runs a script that was written for confluent-kafka 1.7 with today's client."""

import runpy
import sys

import confluent_kafka


class Consumer(confluent_kafka.Consumer):
    def commit(self, message=None, **options):
        """The script also commits the event at the end of a partition, which is now refused."""
        if message is None:
            return super().commit(**options)
        if not message.error():
            return super().commit(message, **options)
        end = confluent_kafka.TopicPartition(
            message.topic(), message.partition(), message.offset() + 1
        )
        return super().commit(offsets=[end], **options)


confluent_kafka.Consumer = Consumer
# The script prints a pair.
confluent_kafka.version = lambda: (confluent_kafka.__version__, 0)
del sys.argv[0]
runpy.run_path(sys.argv[0], run_name="__main__")
