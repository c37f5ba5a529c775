"""Apache Kafka on loopback."""

import contextlib
import shutil
import socket
import subprocess
import tempfile
from pathlib import Path

import install
from cluster import until

SETTINGS = {
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL",
    "offsets.topic.num.partitions": 1,
    "offsets.topic.replication.factor": 1,
    "transaction.state.log.num.partitions": 1,
    "transaction.state.log.replication.factor": 1,
    "transaction.state.log.min.isr": 1,
    "share.coordinator.state.topic.num.partitions": 1,
    "share.coordinator.state.topic.replication.factor": 1,
    "share.coordinator.state.topic.min.isr": 1,
    "group.share.min.record.lock.duration.ms": 1000,
    "errors.deadletterqueue.topic.name.prefix": "",
    # Requests come one at a time, so nothing is worth waiting for.
    "controller.quorum.append.linger.ms": 0,
    "group.coordinator.append.linger.ms": 0,
    "group.initial.rebalance.delay.ms": 0,
    "group.consumer.assignment.interval.ms": 0,
    "group.share.assignment.interval.ms": 0,
    "transaction.abort.timed.out.transaction.cleanup.interval.ms": 200,
    # No answer may depend on a background job, or on a busy machine.
    "group.consumer.assignor.offload.enable": "false",
    "log.cleaner.enable": "false",
    "log.initial.task.delay.ms": 86_400_000,
    "broker.session.timeout.ms": 600_000,
    # A fetch ends with its segment, and old timestamps would begin new ones.
    "log.roll.ms": 2**62,
}
JAVA = ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
LISTENERS = ["PLAINTEXT", "CONTROLLER", "SASL_SSL"]


class ApacheKafka:
    """Each node is a broker and a controller, and takes three ports from `base` on.

    `changes` replace or add to the settings. With a `keystore` in PEM, a node's third port is a
    listener for SASL_SSL.
    """

    def __init__(self, base, logs, changes=None, nodes=(1,), keystore=None):
        self.base, self.logs, self.nodes, self.keystore = base, logs, nodes, keystore
        self.settings = SETTINGS | (changes or {})
        self.brokers = ",".join(map(self.address, nodes))
        heap = "-Xmx384m" if len(nodes) == 1 else "-Xmx256m"
        self.java = [*JAVA, heap, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
        self.java += ["-cp", f"{install.apache_kafka()}/*"]
        self.processes = {}

    def __enter__(self):
        self.data = tempfile.mkdtemp(prefix="kafka-", dir="/dev/shm")
        self.logs.mkdir(parents=True, exist_ok=True)
        try:
            for node in self.nodes:
                self.format(node)
            self.start(*self.nodes)
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in list(self.processes):
            self.kill(node)
        shutil.rmtree(self.data)

    def port(self, node, listener="PLAINTEXT"):
        return self.base + len(LISTENERS) * (node - 1) + LISTENERS.index(listener)

    def address(self, node, listener="PLAINTEXT"):
        return f"127.0.0.1:{self.port(node, listener)}"

    def log(self, node):
        return self.logs / f"kafka-{self.port(node)}.log"

    def settings_of(self, node):
        listeners = [it for it in LISTENERS if it != "SASL_SSL" or self.keystore]
        voters = (f"{it}@{self.address(it, 'CONTROLLER')}" for it in self.nodes)
        settings = self.settings | {
            "node.id": node,
            "listeners": ",".join(f"{it}://{self.address(node, it)}" for it in listeners),
            "controller.quorum.voters": ",".join(voters),
            "log.dirs": f"{self.data}/{node}",
        }
        if self.keystore:
            settings |= {"ssl.keystore.type": "PEM", "ssl.keystore.location": self.keystore}
        return settings

    def format(self, node):
        settings = self.settings_of(node)
        file = Path(self.data, f"{node}.properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        storage = ["kafka.tools.StorageTool", "format", "--cluster-id=reference"]
        with open(self.log(node), "ab") as log:
            install.call(*self.java, *storage, f"--config={file}", stdout=log)

    def start(self, *nodes):
        """Starts the nodes together, because none listens without a majority."""

        def listens(node):
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", self.port(node))) == 0

        def all_listen():
            self.check()
            return all(map(listens, nodes))

        for node in nodes:
            command = [*self.java, "kafka.Kafka", f"{self.data}/{node}.properties"]
            with open(self.log(node), "ab") as log:
                self.processes[node] = subprocess.Popen(command, stdout=log, stderr=log)
        until("Kafka listens", all_listen)

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def check(self):
        """Fails if a node has ended by itself."""
        for node, process in self.processes.items():
            if process.poll() is not None:
                raise RuntimeError(f"Kafka ended ({process.returncode}): {self.log(node)}")


@contextlib.contextmanager
def apache_kafka(port, logs, changes=None):
    """Yields the address of a single node, which takes the port and the next one."""
    with ApacheKafka(port, logs, changes) as kafka:
        yield kafka.brokers
