"""A program counts the records of each key, and keeps the counts in a compacted topic.

It loses the leader while it runs, and then its local state together with the next leader. Its topic is compacted
before it starts again. Each count must be right after each fault.

Usage: state.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import contextlib
import os
import shutil
import subprocess
import sys
from collections import Counter
from pathlib import Path

import install
from cluster import TIMEOUT, Cluster, until
from confluent_kafka import OFFSET_BEGINNING, Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

# Faust's default, which a table and its input must share.
PARTITIONS = 8
KEYS = [f"key{number}" for number in range(50)]
ROUNDS = 3


def quix(brokers):
    return [install.quix() / "bin/python", install.HERE / "programs/quix_count.py", brokers]


def faust(_brokers):
    program = install.HERE / "programs/faust_count.py"
    return [install.faust() / "bin/python", program, "worker", "--loglevel=info"]


PROGRAMS = {"quix-state": quix, "faust": faust}
# As its recovery ends, Faust can drop a record that it has fetched. So it gets none until it says this.
READY = {"faust": "[^Worker]: Ready"}


class Counting:
    """The program, what was sent to it, and the latest count that it has written for each key."""

    def __init__(self, name, cluster, logs):
        self.command, self.cluster, self.logs = PROGRAMS[name](cluster.brokers), cluster, logs
        settings = {
            "bootstrap.servers": cluster.brokers,
            "reconnect.backoff.max.ms": 500,
            "log_level": 0,
        }
        self.producer = Producer(settings | {"enable.idempotence": True})
        self.consumer = Consumer(settings | {"group.id": "check", "enable.auto.commit": False})
        self.consumer.assign(
            [TopicPartition("out", it, OFFSET_BEGINNING) for it in range(PARTITIONS)]
        )
        self.sent, self.counts, self.process = Counter(), {}, None
        self.ready = READY.get(name)

    def start(self):
        """Starts the program in an empty directory."""
        directory = self.logs / "program"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        variables = os.environ | {"BROKERS": self.cluster.brokers}
        path = self.logs / "program.log"
        with open(path, "ab") as log:
            start = log.tell()
            self.process = subprocess.Popen(
                self.command, cwd=directory, env=variables, stdout=log, stderr=log
            )
        if self.ready:
            until("the program is ready", lambda: self.ready.encode() in path.read_bytes()[start:])

    def stop(self):
        """Lets it commit: after a kill, both programs may count a record twice, on Kafka, too."""
        self.process.terminate()
        self.process.wait(TIMEOUT)

    def listen(self):
        assert self.process.poll() is None, "the program has ended: see program.log"
        for record in self.consumer.consume(10_000, 0.1):
            if not record.error():
                self.counts[record.key().decode().strip('"')] = int(record.value())

    def await_assignment(self):
        """A new group may begin at the end, so it gets other keys until all partitions answer."""

        def answers():
            for partition in range(PARTITIONS):
                self.producer.produce("in", "1", f"probe{partition}", partition)
            self.listen()
            return len(self.counts) == PARTITIONS

        until("the program reads all partitions", answers)

    def send(self):
        for number, key in enumerate(KEYS):
            for _ in range(1 + number % 7):
                self.producer.produce("in", "1", key)
                self.sent[key] += 1
        assert self.producer.flush(TIMEOUT) == 0

    def dump(self):
        """Keeps all streams with their offsets, because the cluster's data ends with the run."""
        leader = self.cluster.leader()
        with open(self.logs / "streams.txt", "w") as file:
            for stream in self.cluster.http(leader, "/v1/streams")["streams"]:
                print(stream, file=file)
                path = f"/v1/streams/{stream['name']}/records?consistency=local"
                path += f"&stream_id={stream['id']}"
                for it in self.cluster.http(leader, path)["records"]:
                    print(" ", it["seq"], it.get("key"), it["value"], file=file)

    def check(self):
        def wrong():
            self.listen()
            return {
                key: (self.counts.get(key), self.sent[key])
                for key in KEYS
                if self.counts.get(key) != self.sent[key]
            }

        with contextlib.suppress(TimeoutError):
            until("the right counts", lambda: not wrong())
        if wrong():
            self.dump()
        assert not wrong(), f"counted and sent: {wrong()}"


def run_faults(cluster, counting):
    counting.start()
    counting.await_assignment()
    streams = cluster.http(cluster.leader(), "/v1/streams")["streams"]
    (changelog,) = {it["name"].split(":")[0] for it in streams if "changelog" in it["name"]}
    for _ in range(ROUNDS):
        counting.send()
        with cluster.without_leader():
            counting.send()
            counting.check()
        counting.stop()
        left = cluster.compact(changelog)
        assert left == len(KEYS) + PARTITIONS, f"{changelog} has {left} records"
        with cluster.without_leader():
            counting.start()
            counting.send()
            counting.check()
    print(
        f"{counting.sent.total()} records, all counted once through {2 * ROUNDS} kills of the leader "
        f"and {ROUNDS} losses of the state",
        flush=True,
    )


def main(tercet, name, port, logs):
    with Cluster(tercet, int(port), logs) as cluster:
        admin = AdminClient({"bootstrap.servers": cluster.brokers, "log_level": 0})
        for created in admin.create_topics(
            [NewTopic(it, PARTITIONS) for it in ["in", "out"]]
        ).values():
            created.result(TIMEOUT)
        counting = Counting(name, cluster, Path(logs))
        try:
            run_faults(cluster, counting)
        finally:
            counting.process.kill()


if __name__ == "__main__":
    main(*sys.argv[1:])
