"""Three nodes of Tercet or of Apache Kafka on loopback, and what Linux counts for a process."""

import itertools
import os
import shutil
import signal
import socket
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any

from confluent_kafka import KafkaException
from confluent_kafka.admin import (  # type: ignore[attr-defined]
    AdminClient,
    AlterConfigOpType,
    ConfigEntry,
    ConfigResource,
)
from confluent_kafka.cimpl import NewTopic

NODES = (1, 2, 3)
# Tercet 0.3.0 allows no more in one topic.
PARTITIONS_MAX = 100
# The seconds that a load may take beyond its own, before the missing records count as lost.
TIMEOUT = 300
# For a JVM whose speed is not measured: the optimizing compiler would take a core from the nodes.
QUICK_JIT = "-XX:TieredStopAtLevel=1"


class Process(subprocess.Popen[str]):
    """A child with its own process group, so that `end` takes its children along."""

    def __init__(self, command: list[str], **streams: Any) -> None:
        plain = {key: value for key, value in os.environ.items() if not key.startswith("TERCET_")}
        super().__init__(command, env=plain, text=True, start_new_session=True, **streams)

    def end(self) -> None:
        if self.returncode is None:
            os.killpg(self.pid, signal.SIGKILL)
            self.wait()

    def line(self, seconds: float) -> str:
        assert self.stdout
        signal.alarm(int(seconds) + TIMEOUT)
        line = self.stdout.readline()
        signal.alarm(0)
        if not line:
            raise RuntimeError("the client has failed")
        return line

    def seconds(self) -> float:
        """Returns its processor time, with that of the children that have ended."""
        # This is `clock_getcpuclockid`, which Python lacks. Ticks are too coarse for light loads.
        own = time.clock_gettime(~self.pid << 3 | 2)
        return own + stat_seconds(Path(f"/proc/{self.pid}/stat").read_text(), 16)

    def compiler_seconds(self) -> float:
        seconds = 0.0
        for thread in Path(f"/proc/{self.pid}/task").iterdir():
            with suppress(FileNotFoundError, ProcessLookupError):
                stat = (thread / "stat").read_text()
                seconds += stat_seconds(stat, 14) if "CompilerThre" in stat else 0
        return seconds

    def peak_mib(self) -> float:
        return int(proc_value(f"{self.pid}/status", "VmHWM").split()[0]) / 1024


class Cluster(ABC):
    def __init__(self, directory: Path, program: list[str]) -> None:
        self.directory, self.program = directory, program
        # Whether a transaction may take an hour, as Flink asks. Tercet 0.3.0 has no such setting.
        self.allows_hour = False
        self.nodes: dict[int, Process] = {}
        self.topics: list[str] = []
        self.names = (f"topic-{number}" for number in itertools.count())

    @abstractmethod
    def configure(self, node: int) -> list[str]:
        """Prepares the node's files, and returns the arguments that start it."""

    @abstractmethod
    def form(self) -> None:
        """Makes a cluster of the nodes after their first start."""

    @abstractmethod
    def clear(self) -> None:
        """Removes all topics, and frees their space."""

    def start(self) -> None:
        self.directory.mkdir()
        self.listeners, self.peers, self.clients = free_addresses()
        self.brokers = ",".join(self.listeners.values())
        self.commands = {node: self.program + self.configure(node) for node in NODES}
        for node in NODES:
            self.start_node(node)
        self.form()
        self.until("all nodes serve", self.is_whole)

    def start_node(self, node: int) -> None:
        with (self.directory / f"{node}.log").open("a") as log:
            self.nodes[node] = Process(self.commands[node], stdout=log, stderr=log)

    def stop(self) -> None:
        for process in self.nodes.values():
            process.end()

    def create(self, partitions: int, settings: dict[str, str]) -> list[str]:
        """Creates topics that have so many partitions together."""
        admin, names = self.admin(), []
        for left in range(partitions, 0, -PARTITIONS_MAX):
            names.append(next(self.names))
            topic = NewTopic(names[-1], min(left, PARTITIONS_MAX), len(NODES), config=settings)
            admin.create_topics([topic])[names[-1]].result()
        self.topics += names
        return names

    def leader(self, topic: str) -> int:
        return int(self.admin().list_topics(timeout=30).topics[topic].partitions[0].leader)

    def is_whole(self) -> bool:
        """Tells whether each node knows all nodes and topics, with all replicas in sync."""
        for address in self.listeners.values():
            known = self.admin(address).list_topics(timeout=1)
            partitions = [p for topic in known.topics.values() for p in topic.partitions.values()]
            if len(known.brokers) < len(NODES) or not set(self.topics) <= set(known.topics):
                return False
            if any(len(partition.isrs) < len(NODES) for partition in partitions):
                return False
        return True

    def disk_bytes(self) -> int:
        du = subprocess.run(["du", "-sB1", self.directory], capture_output=True, check=False)
        return int(du.stdout.split()[0])

    def admin(self, address: str | None = None) -> AdminClient:
        return AdminClient({"bootstrap.servers": address or self.brokers, "log_level": 0})

    def check(self) -> None:
        for node, process in self.nodes.items():
            if process.poll() is not None:
                log = (self.directory / f"{node}.log").read_text()[-2000:]
                raise RuntimeError(f"node {node} of {self.directory.name} has ended:\n{log}")

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        deadline = time.monotonic() + 300
        while time.monotonic() < deadline:
            self.check()
            with suppress(KafkaException):
                if holds():
                    return
            time.sleep(0.2)
        raise RuntimeError(f"{self.directory.name}: waited in vain until {what}")


class Tercet(Cluster):
    def configure(self, node: int) -> list[str]:
        text = f'[node]\nid = {node}\nkafka_listen = "{self.listeners[node]}"\n'
        for each in NODES:
            text += f'[[cluster.node]]\nid = {each}\npeer = "{self.peers[each]}"\n'
            text += f'client = "{self.clients[each]}"\n'
        file = self.directory / f"{node}.toml"
        file.write_text(text)
        hour = ["--kafka-transaction-timeout-max=1h"] if self.allows_hour else []
        return ["serve", "--config", str(file), *hour]

    def form(self) -> None:
        # Releases up to 0.4.0 lack the command, and form by themselves.
        usage = subprocess.run([*self.program, "form", "--help"], capture_output=True, check=False)
        if usage.returncode == 0:
            self.run("form", f"--timeout={TIMEOUT}s")

    def transfer(self) -> None:
        self.run("transfer")

    def run(self, *arguments: str) -> None:
        command = [*self.program, *arguments, "--node", ",".join(self.clients.values())]
        if Process(command, stdout=sys.stderr).wait() != 0:
            raise RuntimeError(f"`tercet {arguments[0]}` has failed")

    def clear(self) -> None:
        # After a deletion, cleaning would run during the turns of other systems.
        self.stop()
        shutil.rmtree(self.directory)
        self.topics = []
        self.start()


class Kafka(Cluster):
    # The flags of Kafka's start script.
    FLAGS = (
        "-Xms1G",
        "-Xmx1G",
        "-XX:+UseG1GC",
        "-XX:MaxGCPauseMillis=20",
        "-XX:InitiatingHeapOccupancyPercent=35",
    )

    def configure(self, node: int) -> list[str]:
        settings = {
            "node.id": node,
            "process.roles": "broker,controller",
            "controller.quorum.voters": ",".join(f"{each}@{self.peers[each]}" for each in NODES),
            "controller.listener.names": "CONTROLLER",
            "listeners": f"PLAINTEXT://{self.listeners[node]},CONTROLLER://{self.peers[node]}",
            "log.dirs": self.directory / str(node),
            "min.insync.replicas": 2,
            # By default, deleted topics would stay on the disk for a minute.
            "log.segment.delete.delay.ms": 1000,
            # The highest limit, so that a slow worker holds up no other.
            "group.share.partition.max.record.locks": 10_000,
            "group.share.max.partition.max.record.locks": 10_000,
            # Each turn has a new share group, which would otherwise take 10 s to settle.
            "group.share.heartbeat.interval.ms": 500,
            "group.share.min.heartbeat.interval.ms": 500,
            "group.share.assignment.interval.ms": 0,
        }
        if self.allows_hour:
            settings["transaction.max.timeout.ms"] = 3_600_000
        file = self.directory / f"{node}.properties"
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        tool = ["kafka.tools.StorageTool", "format", "--cluster-id=compare", f"--config={file}"]
        subprocess.check_output([*self.program, QUICK_JIT, *tool])
        return [*self.FLAGS, "kafka.Kafka", str(file)]

    def form(self) -> None:
        """`configure` has done that, by formatting the storage."""

    def create(self, partitions: int, settings: dict[str, str]) -> list[str]:
        names = super().create(partitions, settings)

        # The metadata calls a replica in sync before its broker has made it.
        def replicas() -> int:
            return sum(1 for name in names for _ in self.directory.glob(f"?/{name}-*"))

        self.until("all replicas exist", lambda: replicas() == partitions * len(NODES))
        return names

    def sync_acknowledgements(self, synced: bool) -> None:
        """Sets whether the state of share groups is synced. The first group creates its topic."""
        admin, name = self.admin(), "__share_group_state"
        if name in admin.list_topics(timeout=30).topics:
            operation = AlterConfigOpType.SET if synced else AlterConfigOpType.DELETE
            entry = ConfigEntry("flush.messages", "1", incremental_operation=operation)
            topic = ConfigResource("topic", name, incremental_configs=[entry])
            admin.incremental_alter_configs([topic])[topic].result()

    def clear(self) -> None:
        admin = self.admin()
        for deletion in admin.delete_topics(self.topics).values():
            deletion.result()
        self.topics = []
        self.until("the topics are gone", lambda: not any(self.directory.glob("?/topic-*")))


def fetch_jars(jars: Path, pom: Path, *options: str) -> None:
    if not any(jars.glob("slf4j-simple-*")):
        fetch = ["dependency:copy-dependencies", f"-DoutputDirectory={jars}", *options]
        subprocess.check_call(["mvn", "-q", "-B", "-f", str(pom), *fetch], stdout=sys.stderr)


def compile_java(jars: Path, directory: Path, *sources: Path) -> None:
    javac = ["javac", "-Xlint:all,-path", "-proc:none", "-cp", f"{jars}/*"]
    subprocess.check_call([*javac, "-d", directory, *sources])


def java(jars: Path, directory: Path) -> list[str]:
    """Returns the start of a command that has Kafka's classes and those in the directory."""
    return [
        "java",
        f"--class-path={jars}/*:{directory}",
        "-Dorg.slf4j.simpleLogger.defaultLogLevel=error",
        # HotSpot would end idle compiler threads, and their time would drop out of the count.
        "-XX:-UseDynamicNumberOfCompilerThreads",
        # A killed JVM would leave files in the system's temporary directory.
        "-XX:+PerfDisableSharedMem",
        f"-Djava.io.tmpdir={directory}",
    ]


def free_addresses() -> list[dict[int, str]]:
    """Returns an address for each node, three times."""
    with ExitStack() as held:

        def address() -> str:
            listener = held.enter_context(socket.create_server(("127.0.0.1", 0)))
            return f"127.0.0.1:{listener.getsockname()[1]}"

        return [{node: address() for node in NODES} for _ in range(3)]


def stat_seconds(stat: str, field: int) -> float:
    """Adds a user time and the system time after it. Fields have their numbers of proc(5)."""
    user, system = stat.rsplit(")", 1)[1].split()[field - 3 : field - 1]
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def proc_value(file: str, key: str) -> str:
    lines = Path("/proc", file).read_text().splitlines()
    return next((line.split(":")[1].strip() for line in lines if line.startswith(key)), "")
