"""One node of Apache Kafka on loopback."""

import contextlib
import socket
import subprocess
import tempfile
from pathlib import Path

import install
from cluster import until

SETTINGS = {
    "node.id": 1,
    "process.roles": "broker,controller",
    "controller.listener.names": "CONTROLLER",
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
JAVA = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]


@contextlib.contextmanager
def apache_kafka(port, logs, changes=None):
    """Takes the port and the next one. `changes` replace or add to the settings."""
    java = [*JAVA, "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
    java += ["-cp", f"{install.apache_kafka()}/*"]
    logs.mkdir(parents=True, exist_ok=True)
    directory = tempfile.TemporaryDirectory(prefix="kafka-", dir="/dev/shm")
    with directory as data, open(logs / f"kafka-{port}.log", "ab") as log:
        settings = SETTINGS | {
            "listeners": f"PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{port + 1}",
            "controller.quorum.voters": f"1@127.0.0.1:{port + 1}",
            "log.dirs": f"{data}/log",
        }
        settings |= changes or {}
        file = Path(data, "server.properties")
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        storage = [
            "kafka.tools.StorageTool",
            "format",
            "--cluster-id=reference",
            f"--config={file}",
        ]
        install.call(*java, *storage, stdout=log)
        process = subprocess.Popen([*java, "kafka.Kafka", file], stdout=log, stderr=log)

        def listens():
            if process.poll() is not None:
                raise RuntimeError(f"Kafka ended ({process.returncode}): {log.name}")
            with socket.socket() as probe:
                return probe.connect_ex(("127.0.0.1", port)) == 0

        try:
            until("Kafka listens", listens)
            yield f"127.0.0.1:{port}"
        finally:
            process.kill()
            process.wait()
