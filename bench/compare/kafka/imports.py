"""The row of `tercet import`: its rate beside a producer's, its memory, and its last step.

The source is Kafka with one replica of each partition. kcat writes the same file to both systems.
"""

import sys
import time
from argparse import Namespace
from contextlib import ExitStack, suppress
from statistics import median

from clusters import Cluster, Kafka, Process, java
from confluent_kafka import Consumer, TopicPartition
from confluent_kafka.cimpl import NewTopic
from librdkafka import json

MIB = 1 << 20
# The size of the file, which has lines of 1 KiB.
FILE_MIB = 512
PARTITIONS, WIDE_PARTITIONS = 12, 1000
LARGE = "1 MB batches"
SHAPES = {
    "16 KiB batches": ["batch.size=16384"],
    "lz4, 256 KiB batches": ["batch.size=262144", "compression.type=lz4"],
    LARGE: ["batch.size=1000000"],
}


def timed(command: list[str]) -> tuple[float, float]:
    """Runs a program. Returns its seconds, and its peak memory in MiB."""
    began, process, peak = time.monotonic(), Process(command, stdout=sys.stderr), 0.0
    try:
        while process.poll() is None:
            # A process that has just ended has no such figure.
            with suppress(IndexError):
                peak = process.peak_mib()
            time.sleep(0.01)
    finally:
        process.end()
    if process.returncode != 0:
        raise RuntimeError(f"{' '.join(command)} has failed")
    return time.monotonic() - began, peak


class Move:
    def __init__(self, target: Cluster, options: Namespace, stack: ExitStack) -> None:
        directory = target.directory.parent
        program = java(options.jars, directory)
        self.source = Kafka(directory / f"source-of-{target.directory.name}", program)
        stack.callback(self.source.stop)
        self.source.start()
        self.target, self.lines = target, self.source.directory / "lines"
        self.properties = self.source.directory / "kafka.properties"
        self.properties.write_text(f"bootstrap.servers={self.source.brokers}\n")
        block = b"".join(json(1023) + b"\n" for _ in range(1024))
        with self.lines.open("wb") as file:
            file.writelines(block for _ in range(FILE_MIB))

    def create(self, partitions: int) -> str:
        name, admin = f"source-{next(self.source.names)}", self.source.admin()
        topic = NewTopic(name, partitions, 1, config={"min.insync.replicas": "1"})
        admin.create_topics([topic])[name].result()
        folders = self.source.directory.glob
        self.source.until("it exists", lambda: len(list(folders(f"?/{name}-*"))) == partitions)
        return name

    def produce(self, cluster: Cluster, topic: str, settings: list[str]) -> float:
        # Idempotence would allow only five requests in flight, which slows small batches.
        settings = [*settings, "acks=all", "linger.ms=100"]
        command = ["kcat", "-P", "-b", cluster.brokers, "-t", topic, "-l", str(self.lines)]
        return timed(command + [f"-X{setting}" for setting in settings])[0]

    def step(self, name: str, topic: str) -> tuple[float, float]:
        nodes = ",".join(self.target.clients.values())
        options = [f"--from={self.properties}", f"--node={nodes}"]
        return timed([*self.target.program, "import", name, topic, *options])

    def rates(self, topic: str, settings: list[str]) -> tuple[float, float, float]:
        """Returns the MiB/s of a producer and of the importer, and the importer's memory."""
        self.target.clear()
        produced = self.produce(self.target, self.target.create(PARTITIONS, {})[0], settings)
        self.target.clear()
        copied, memory = self.step("copy", topic)
        return FILE_MIB / produced, FILE_MIB / copied, memory

    def finish(self) -> float:
        """Returns the seconds of `finish` for a wide topic that has caught up, with one group."""
        topic = self.create(WIDE_PARTITIONS)
        self.produce(self.source, topic, ["sticky.partitioning.linger.ms=0"])
        group = Consumer({"bootstrap.servers": self.source.brokers, "group.id": topic})
        offsets = [TopicPartition(topic, number, 1) for number in range(WIDE_PARTITIONS)]
        self.source.until(
            "the group is stored", lambda: bool(group.commit(offsets=offsets, asynchronous=False))
        )
        group.close()
        self.target.clear()
        self.step("copy", topic)
        return self.step("finish", topic)[0]


def measure(cluster: Cluster, options: Namespace, stack: ExitStack) -> dict[str, float]:
    move, figures = Move(cluster, options, stack), {}
    for shape, settings in SHAPES.items():
        topic = move.create(PARTITIONS)
        move.produce(move.source, topic, settings)
        samples = [move.rates(topic, settings) for _ in range(options.rounds)]
        producer, importer, memory = map(median, zip(*samples))
        figures[f"{shape}: MiB/s of a producer"] = producer
        figures[f"{shape}: MiB/s of the importer"] = importer
        figures[f"{shape}: ratio"] = importer / producer
    figures["the importer's MiB at 0.5 GiB"] = memory
    for _ in range(9):
        move.produce(move.source, topic, SHAPES[LARGE])
    cluster.clear()
    figures["the importer's MiB at 5 GiB"] = move.step("copy", topic)[1]
    seconds, figures["the MiB of verify at 5 GiB"] = move.step("verify", topic)
    figures["MiB/s of verify"] = 10 * FILE_MIB / seconds
    figures["seconds of finish for 1,000 partitions"] = move.finish()
    return figures
