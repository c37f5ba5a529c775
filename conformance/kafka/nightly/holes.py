"""Sarama reads a compacted topic to its end, also from the middle of a long hole.

Usage: holes.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import subprocess
import sys

import install
from cluster import TIMEOUT, Cluster
from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

HOLE = 200_000


def main(tercet, _name, port, logs):
    with Cluster(tercet, int(port), logs) as cluster:
        settings = {"bootstrap.servers": cluster.brokers}
        admin = AdminClient(settings)
        topic = NewTopic("table", 1, config={"cleanup.policy": "compact"})
        admin.create_topics([topic])["table"].result(TIMEOUT)
        producer = Producer(settings | {"compression.type": "zstd", "enable.idempotence": True})

        def write(keys):
            for key in keys:
                producer.produce("table", "value " * 20, key)
            assert producer.flush(TIMEOUT) == 0

        write(["first"])
        for _ in range(4):
            write(["busy"] * (HOLE // 4))
        assert cluster.compact("table") == 2
        write(["tail"] * 3)
        held = [0, *range(HOLE, HOLE + 4)]
        starts = [0, 1, HOLE // 2, HOLE, HOLE + 2]
        for start in starts:
            command = [install.SARAMA / "offsets", cluster.brokers, str(start)]
            said = subprocess.run(command, check=True, stdout=subprocess.PIPE, timeout=TIMEOUT)
            assert list(map(int, said.stdout.split())) == [it for it in held if it >= start], said
        print(f"{len(held)} records, read to the end from {len(starts)} offsets", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
