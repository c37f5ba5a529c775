"""Two instances of a program copy a topic in one group, through transfers and kills of the leader.

Usage: faults.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import contextlib
import itertools
import json
import os
import socket
import struct
import subprocess
import sys
import threading
from collections import Counter
from pathlib import Path

import install
from cluster import TIMEOUT, Cluster, until
from confluent_kafka import (
    OFFSET_BEGINNING,
    Consumer,
    ConsumerGroupState,
    ConsumerGroupTopicPartitions,
    KafkaException,
    Producer,
    TopicPartition,
)
from confluent_kafka.admin import AdminClient, NewTopic

GROUP = "copy"
PARTITIONS = range(3)
MEMBERS = 2
FAULTS = ["transfer", "kill"] * 3
RECORDS_PER_SECOND = 50
ILLEGAL_GENERATION = 22


def quix(brokers, _directory):
    return [install.quix() / "bin/python", install.HERE / "programs/quix.py", brokers], {}


def quix_once(brokers, directory):
    command, variables = quix(brokers, directory)
    return [*command, "exactly-once"], variables


def rsyslog(brokers, directory):
    root = install.rsyslog()
    (modules,) = root.glob("usr/lib/*/rsyslog")
    settings = (install.HERE / "programs/rsyslog.conf").read_text()
    file = directory / "rsyslog.conf"
    file.write_text(settings.replace("BROKERS", json.dumps(brokers.split(","))))
    command = [root / "usr/sbin/rsyslogd", "-n", "-iNONE", f"-f{file}", f"-M{modules}/"]
    return command, {"LD_LIBRARY_PATH": str(modules.parent)}


def sarama(brokers, _directory):
    return [install.SARAMA / "copy", brokers], {}


PROGRAMS = {"quix": quix, "quix-once": quix_once, "rsyslog": rsyslog, "sarama": sarama}
# Sarama ends its session when a heartbeat gets NOT_COORDINATOR, so it joins again on Kafka, too.
MAY_REBALANCE = {"sarama"}
EXACTLY_ONCE = {"quix-once"}


class Traffic(threading.Thread):
    """Writes numbers to "in", and counts how often each arrives in "out"."""

    def __init__(self, brokers, login=None):
        super().__init__(daemon=True)
        settings = {"bootstrap.servers": brokers, "reconnect.backoff.max.ms": 500, "log_level": 0}
        settings |= login or {}
        self.producer = Producer(settings | {"enable.idempotence": True})
        self.consumer = Consumer(settings | {"group.id": "count", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition("out", it, OFFSET_BEGINNING) for it in PARTITIONS])
        self.sent = 0
        self.ends = dict.fromkeys(PARTITIONS, 0)
        self.arrived = Counter()
        self.errors = []
        self.ended = threading.Event()

    def run(self):
        while not self.ended.wait(1 / RECORDS_PER_SECOND):
            self.send(self.sent)
            self.sent += 1
            for record in self.consumer.consume(1000, 0):
                if not record.error():
                    self.arrived[int(record.value())] += 1

    def send(self, number):
        partition = number % len(PARTITIONS)
        self.producer.produce("in", str(number), partition=partition, on_delivery=self.note)
        self.producer.poll(0)

    def note(self, error, record):
        if error:
            self.errors.append(error)
        else:
            self.ends[record.partition()] = record.offset() + 1


class Group:
    """The instances of the program, and what the cluster says of their group."""

    def __init__(self, cluster, processes, traffic):
        self.cluster, self.processes, self.traffic = cluster, processes, traffic

    def ask(self, method, argument):
        """Uses a new client: an old one keeps sending some requests to the old coordinator."""
        leader = self.cluster.kafka_address(self.cluster.leader())
        admin = AdminClient({"bootstrap.servers": leader, "log_level": 0})
        results = method(admin, argument, request_timeout=5)
        return [result.result() for result in results.values()]

    def until(self, what, condition):
        """Waits for the condition, and fails as soon as an instance has ended."""

        def checked():
            assert not self.traffic.errors, f"the input is refused: {self.traffic.errors[0]}"
            for number, process in enumerate(self.processes):
                status = process.poll()
                assert status is None, f"the program ended with {status}: see member-{number}.log"
            with contextlib.suppress(KafkaException, OSError):
                return condition()

        return until(what, checked)

    def generation(self):
        """Returns the generation and the ids of the members, if all are in a stable group."""
        (group,) = self.ask(AdminClient.describe_consumer_groups, [GROUP])
        if group.state != ConsumerGroupState.STABLE or len(group.members) != MEMBERS:
            return None
        members = sorted(member.member_id for member in group.members)
        # No request tells the generation, but a heartbeat of any other is refused.
        host, port = self.cluster.kafka_address(self.cluster.leader()).split(":")
        with socket.create_connection((host, int(port)), TIMEOUT) as connection:
            for generation in range(1000):
                if (error := heartbeat(connection, generation, members[0])) != ILLEGAL_GENERATION:
                    return None if error else (generation, members)
        return None

    def wait_for_commits(self):
        """Waits until the group has committed records that are not yet written."""
        ends = dict(self.traffic.ends)

        def has_committed():
            request = [ConsumerGroupTopicPartitions(GROUP)]
            (group,) = self.ask(AdminClient.list_consumer_group_offsets, request)
            offsets = {it.partition: it.offset for it in group.topic_partitions}
            return all(offsets.get(it, 0) > ends[it] + 10 for it in PARTITIONS)

        self.until("commits in all partitions", has_committed)


def heartbeat(connection, generation, member):
    """Returns the error code of a Heartbeat of version 0."""

    def string(text):
        return struct.pack(">h", len(text.encode())) + text.encode()

    header = struct.pack(">hhi", 12, 0, generation) + string("probe")
    request = header + string(GROUP) + struct.pack(">i", generation) + string(member)
    connection.sendall(struct.pack(">i", len(request)) + request)
    response = connection.recv(10, socket.MSG_WAITALL)
    if len(response) < 10:
        raise ConnectionError("the node closed the connection")
    return struct.unpack(">iih", response)[2]


def run_faults(name, cluster, group, traffic):
    generation = group.until("a stable group", group.generation)
    # By default, a new group begins at the end: only what is written after its first commits counts.
    group.wait_for_commits()
    first, rebalances = traffic.sent, Counter()
    for fault in FAULTS:
        leader = cluster.leader()
        print(f"{fault} of n{leader} at record {traffic.sent}", flush=True)
        if fault == "kill":
            cluster.kill(leader)
        else:
            cluster.transfer()
        # The first commits may have begun before the members noticed the new leader.
        group.wait_for_commits()
        group.wait_for_commits()
        earlier, generation = generation, group.until("a stable group", group.generation)
        rebalances[fault] += generation != earlier
        if fault == "kill":
            cluster.start(leader)
            cluster.wait_until_healthy()
    records = range(first, traffic.sent)
    with contextlib.suppress(TimeoutError):
        group.until("all records", lambda: all(traffic.arrived[it] for it in records))
    lost = [it for it in records if not traffic.arrived[it]]
    twice = sum(traffic.arrived[it] > 1 for it in records)
    print(
        f"{len(records)} records, {len(lost)} lost, {twice} twice; rebalances at "
        + " and ".join(f"{rebalances[it]} of {n} {it}s" for it, n in Counter(FAULTS).items()),
        flush=True,
    )
    assert not lost, f"records are lost: {list(itertools.islice(lost, 20))}"
    assert name not in EXACTLY_ONCE or not twice, "records come twice"
    assert name in MAY_REBALANCE or not rebalances.total(), "a new leader caused a rebalance"


def main(tercet, name, port, logs):
    logs = Path(logs)
    with Cluster(tercet, int(port), logs, {}) as cluster, contextlib.ExitStack() as cleanup:
        traffic, processes = Traffic(cluster.brokers), []
        group = Group(cluster, processes, traffic)
        topics = [NewTopic(topic, len(PARTITIONS)) for topic in ["in", "out"]]
        group.ask(AdminClient.create_topics, topics)
        traffic.start()
        cleanup.callback(traffic.join)
        cleanup.callback(traffic.ended.set)
        command, variables = PROGRAMS[name](cluster.brokers, logs)
        for number in range(MEMBERS):
            with open(logs / f"member-{number}.log", "wb") as log:
                process = subprocess.Popen(
                    command, cwd=logs, env=os.environ | variables, stdout=log, stderr=log
                )
            cleanup.callback(process.kill)
            processes.append(process)
        run_faults(name, cluster, group, traffic)


if __name__ == "__main__":
    main(*sys.argv[1:])
