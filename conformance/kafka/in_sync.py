"""Asks each node but a paused one for the replicas in sync. The argument is its number, or 0."""

import sys

from confluent_kafka.admin import AdminClient
from support import BROKERS, TIMEOUT, librdkafka

running = dict(enumerate(BROKERS.split(","), 1))
running.pop(int(sys.argv[1]), None)
for node, address in running.items():
    # A new client has only this connection.
    admin = AdminClient(librdkafka() | {"bootstrap.servers": address})
    in_sync = admin.list_topics("default", TIMEOUT).topics["default"].partitions[0].isrs
    assert in_sync == list(running), (node, in_sync)
