"""Debezium, in a distributed Kafka Connect, brings each new row of PostgreSQL exactly once.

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
from cluster import TIMEOUT, Cluster, until
from faults import Traffic
from pipeline import Pipeline
from suites import AS_STORED

WORKER = {
    "group.id": "connect",
    "config.storage.topic": "connect-configs",
    "offset.storage.topic": "connect-offsets",
    "status.storage.topic": "connect-status",
    "exactly.once.source.support": "enabled",
    "key.converter": "org.apache.kafka.connect.storage.StringConverter",
    "value.converter": "org.apache.kafka.connect.storage.StringConverter",
    "plugin.discovery": "service_load",
}
CONNECTOR = {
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

    def __init__(self, sql, brokers):
        super().__init__(brokers)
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


def worker(cluster, port):
    """Returns the command of a worker of Connect."""
    addresses = {"bootstrap.servers": cluster.brokers, "listeners": f"http://127.0.0.1:{port}"}
    file = Path(cluster.data, "worker.properties")
    file.write_text("".join(f"{key}={value}\n" for key, value in (WORKER | addresses).items()))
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


def run_faults(cluster, pipeline, database, port):
    pipeline.start(worker(cluster, port))
    pipeline.until("the worker is ready", lambda: ask(port, "GET", "/health")[0] == 200)
    connector = json.dumps(CONNECTOR | {"database.port": database})
    status, text = ask(port, "PUT", "/connectors/numbers/config", connector)
    assert status == 201, text
    pipeline.check("of the snapshot")
    pipeline.check("after the snapshot")
    pipeline.transfer_and_kill()
    # The next worker has the connector and its position only from the compacted topics.
    pipeline.process.terminate()
    pipeline.process.wait(TIMEOUT)
    assert cluster.compact("connect-offsets") > 0, "Connect has stored no position"
    pipeline.start(worker(cluster, port))
    pipeline.report("a transfer, a kill and a restart of the worker")


def main(tercet, _name, port, logs):
    database, connect = int(port) + 30, int(port) + 31
    cluster = Cluster(tercet, int(port), logs, AS_STORED)
    with cluster, postgresql(cluster, database) as sql, Pipeline(cluster, partial(Rows, sql)) as it:
        run_faults(cluster, it, database, connect)


if __name__ == "__main__":
    main(*sys.argv[1:])
