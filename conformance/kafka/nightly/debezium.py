"""Debezium, in a distributed Kafka Connect, brings each new row of PostgreSQL exactly once.

A sink copies them on to a file. The cluster has a secret, and the worker's token names only its
topics and groups.

Usage: debezium.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import contextlib
import http.client
import json
import os
import signal
import subprocess
import sys
from functools import partial
from pathlib import Path

import install
from cluster import TIMEOUT, SecureCluster, until
from faults import Traffic
from pipeline import Pipeline, refusal_of

WORKER_GROUP = "connect"
# The group of a sink is "connect-" and its name.
SINK_GROUP = "connect-copy"
# Only `operate` creates the worker's compacted topics.
RIGHTS = ["--may=operate", "--prefix=connect-", "--prefix=out"]
GROUPS = [f"--group={WORKER_GROUP}", f"--group={SINK_GROUP}"]
# The worker and each kind of client of its connectors have properties of their own.
CLIENTS = ["", "producer.", "consumer.", "admin."]
WORKER = {
    "group.id": WORKER_GROUP,
    "config.storage.topic": "connect-configs",
    "offset.storage.topic": "connect-offsets",
    "status.storage.topic": "connect-status",
    "exactly.once.source.support": "enabled",
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    "plugin.discovery": "service_load",
    "consumer.isolation.level": "read_committed",
    # The sink commits before the kill, and the next worker need not wait long for its session.
    "offset.flush.interval.ms": 1000,
    "consumer.session.timeout.ms": 10_000,
}
SINK = {"connector.class": "FileSink", "topics": "out"}
SOURCE = {
    "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
    "exactly.once.support": "required",
    "plugin.name": "pgoutput",
    "database.hostname": "127.0.0.1",
    "database.user": "postgres",
    "database.dbname": "postgres",
    "topic.prefix": "database",
    # Of each change, only the number goes to "out".
    "transforms": "number,route",
    "transforms.number.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
    "transforms.number.field.syntax.version": "V2",
    "transforms.number.field": "after.number",
    "transforms.route.type": "org.apache.kafka.connect.transforms.RegexRouter",
    "transforms.route.regex": "database.public.numbers",
    "transforms.route.replacement": "out",
}


class Rows(Traffic):
    """Writes the numbers to a table."""

    def __init__(self, sql, brokers, login):
        super().__init__(brokers, login)
        self.sql = sql
        print("CREATE TABLE numbers (number int PRIMARY KEY);", file=sql, flush=True)

    def send(self, number):
        print(f"INSERT INTO numbers VALUES ({number});", file=self.sql, flush=True)


@contextlib.contextmanager
def postgresql(cluster, port):
    """Runs a new database, and yields a file that takes SQL."""
    root = install.postgresql()
    (programs,) = root.glob("usr/lib/postgresql/*/bin")
    variables = {
        "LD_LIBRARY_PATH": ":".join(map(str, root.glob("usr/lib/*-linux-*"))),
        "PGDATA": f"{cluster.data}/postgresql",
        "PGHOST": "127.0.0.1",
        "PGPORT": str(port),
        "PGUSER": "postgres",
    }
    with open(cluster.logs / "postgresql.log", "wb") as log, contextlib.ExitStack() as cleanup:

        def start(name, *arguments, stdin=None):
            # PostgreSQL does not run as root, which every user is in the namespace of the run.
            command = ["unshare", "--map-user=nobody", programs / name, *arguments]
            environment = variables | {"PATH": os.environ["PATH"]}
            process = subprocess.Popen(
                command, env=environment, text=True, stdin=stdin, stdout=log, stderr=log
            )
            cleanup.enter_context(process)
            cleanup.callback(
                process.send_signal, signal.SIGQUIT if name == "postgres" else signal.SIGKILL
            )
            return process

        assert start("initdb", "--username=postgres", "--encoding=UTF8").wait() == 0, (
            f"see {log.name}"
        )
        start("postgres", "--wal_level=logical", "--unix_socket_directories=")
        until("PostgreSQL is ready", lambda: start("pg_isready").wait() == 0)
        yield start("psql", "--quiet", "--no-psqlrc", stdin=subprocess.PIPE).stdin


def worker(cluster, port, groups):
    """Returns the command of a worker of Connect."""
    login = cluster.token("connect", *RIGHTS, *groups, "--format=kafka").splitlines()
    lines = [f"{key}={value}" for key, value in WORKER.items()]
    lines += [f"listeners=http://127.0.0.1:{port}"]
    lines += [client + line for client in CLIENTS for line in login]
    file = Path(cluster.data, "worker.properties")
    file.write_text("\n".join(lines))
    return [*install.java("debezium"), "org.apache.kafka.connect.cli.ConnectDistributed", file]


def ask(port, method, path, body=None):
    """Returns the status and the text of the worker's answer. The status is None while it starts."""
    with contextlib.closing(http.client.HTTPConnection("127.0.0.1", port, TIMEOUT)) as connection:
        try:
            connection.request(method, path, body, {"Content-Type": "application/json"})
        except ConnectionRefusedError as error:
            return None, str(error)
        answer = connection.getresponse()
        return answer.status, answer.read().decode()


def add_connector(port, name, settings):
    status, text = ask(port, "PUT", f"/connectors/{name}/config", json.dumps(settings))
    assert status == 201, text


def check_sink_without_group(cluster, pipeline, port):
    file = Path(cluster.data, "unnamed.txt")
    add_connector(port, "unnamed", SINK | {"file": str(file)})

    def is_refused():
        _, text = ask(port, "GET", "/connectors/unnamed/status")
        return refusal_of("connect-unnamed") in text

    pipeline.until("the sink is refused", is_refused)
    assert not file.exists() or not file.read_text(), "the sink has worked without its group"
    status, text = ask(port, "DELETE", "/connectors/unnamed")
    assert status == 204, text


def check_sink(pipeline, file):
    """Waits for all numbers so far. A sink may get one twice."""
    numbers = {str(it) for it in range(pipeline.checked)}
    pipeline.until("the sink has all records", lambda: numbers <= set(file.read_text().split()))


def run_faults(cluster, pipeline, database, port):
    pipeline.check_refusal(worker(cluster, port, []), WORKER_GROUP)
    pipeline.start(worker(cluster, port, GROUPS))
    pipeline.until("the worker is ready", lambda: ask(port, "GET", "/health")[0] == 200)
    copied = Path(cluster.data, "copied.txt")
    copied.touch()
    add_connector(port, "numbers", SOURCE | {"database.port": database})
    add_connector(port, "copy", SINK | {"file": str(copied)})
    pipeline.check("of the snapshot")
    check_sink_without_group(cluster, pipeline, port)
    pipeline.check("after the snapshot")
    pipeline.transfer_and_kill()
    check_sink(pipeline, copied)
    # The next worker has the connectors and the source's position only from the compacted topics.
    # After SIGTERM, Connect can hang for good while it stops its REST server.
    pipeline.kill()
    assert cluster.compact("connect-offsets") > 0, "Connect has stored no position"
    pipeline.start(worker(cluster, port, GROUPS))
    pipeline.check("after the restart")
    check_sink(pipeline, copied)
    assert copied.read_text().split().count("0") == 1, "the sink has stored no offset"
    pipeline.report("a transfer, and kills of the leader and of the worker")


def main(tercet, _name, port, logs):
    database, connect = int(port) + 30, int(port) + 31
    cluster = SecureCluster(tercet, int(port), logs)
    with cluster, postgresql(cluster, database) as sql:
        pipeline = Pipeline(cluster, partial(Rows, sql), cluster.login())
        with pipeline:
            run_faults(cluster, pipeline, database, connect)


if __name__ == "__main__":
    main(*sys.argv[1:])
