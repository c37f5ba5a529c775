"""Three real nodes on loopback."""

import contextlib
import json
import os
import shutil
import ssl
import subprocess
import tempfile
import threading
import time
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

NODES = (1, 2, 3)
TIMEOUT = 120


def until(what, condition):
    """Returns the first true result of the condition."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"not within {TIMEOUT} s: {what}")
        time.sleep(0.25)
    return result


@contextlib.contextmanager
def repeating(step: Callable[[], None]) -> Iterator[None]:
    """Repeats the step on another thread."""
    stop = threading.Event()

    def repeat() -> None:
        while not stop.is_set():
            step()

    with ThreadPoolExecutor(1) as pool:
        result = pool.submit(repeat)
        try:
            yield
        finally:
            stop.set()
        result.result()


class Cluster:
    """Takes the ports up to `base` + 23, and `settings` as variables of the nodes."""

    def __init__(self, program, base, logs, settings=None):
        self.program, self.base, self.logs = program, base, Path(logs)
        self.settings = settings or {}
        self.brokers = ",".join(self.kafka_address(node) for node in NODES)
        self.processes = {}

    def __enter__(self):
        # On a busy disk a sync can take seconds, and the leader would hand over.
        self.data = tempfile.mkdtemp(prefix="tercet-", dir="/dev/shm")
        self.logs.mkdir(parents=True, exist_ok=True)
        try:
            self.prepare()
            for node in NODES:
                self.start(node)
            self.form()
            self.wait_until_healthy()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *_):
        for node in list(self.processes):
            self.kill(node)
        shutil.rmtree(self.data)

    def client_address(self, node):
        return f"127.0.0.1:{self.base + node}"

    def peer_address(self, node):
        return f"127.0.0.1:{self.base + 10 + node}"

    def kafka_address(self, node):
        return f"127.0.0.1:{self.base + 20 + node}"

    def prepare(self):
        """Writes the files that the nodes need."""

    def address_flags(self, node):
        peers = ",".join(f"{it}={self.peer_address(it)}" for it in NODES)
        return [
            f"--cluster={peers}",
            f"--listen={self.client_address(node)}",
            f"--kafka-listen={self.kafka_address(node)}",
        ]

    def start(self, node):
        command = [
            self.program,
            "serve",
            f"--id={node}",
            f"--data={self.data}/n{node}",
            *self.address_flags(node),
            "--busy-poll=0us",
        ]
        with open(self.logs / f"n{node}.log", "ab") as log:
            self.processes[node] = subprocess.Popen(
                command, stdout=log, stderr=log, env=os.environ | self.settings
            )

    def form(self):
        """Releases up to 0.4.0 lack the command, and form by themselves."""
        usage = subprocess.run([self.program, "form", "--help"], capture_output=True, check=False)
        if usage.returncode == 0:
            self.command("form", f"--timeout={TIMEOUT}s")

    def kill(self, node):
        process = self.processes.pop(node)
        process.kill()
        process.wait()

    def restart(self, node):
        """Stops a node by plan, and starts it with what is `program` by then."""
        self.processes[node].terminate()
        self.processes[node].wait(TIMEOUT)
        self.start(node)
        until("the node follows", lambda: self.get(node, "status", "leader"))

    @contextlib.contextmanager
    def without_leader(self):
        """Kills the leader, and starts it again afterwards."""
        leader = self.leader()
        self.kill(leader)
        yield
        self.start(leader)
        self.wait_until_healthy()

    def transfer(self):
        """Transfers the leadership, and fails if that is refused."""
        self.http(self.leader(), "/v1/transfer", b"")

    def compact(self, topic):
        """Compacts all partitions of a topic now, and returns the number of records that are left."""
        return self.command("stream", "compact", topic)["records"]

    def command(self, *arguments):
        """Runs a command of `tercet` on the cluster, and returns its result."""
        nodes = ",".join(self.client_address(node) for node in self.processes)
        command = [self.program, "--json", *arguments, f"--node={nodes}"]
        return json.loads(subprocess.run(command, check=True, stdout=subprocess.PIPE).stdout)

    def leader(self):
        def find():
            return next(
                (it for it in self.processes if self.get(it, "status", "role") == "leader"), 0
            )

        return until("a leader", find)

    def wait_until_healthy(self):
        until("a healthy cluster", lambda: self.get(self.leader(), "explain", "level") == 0)

    def check(self):
        """Fails if a node has ended by itself."""
        for node, process in self.processes.items():
            if process.poll() is not None:
                raise RuntimeError(f"a node ended ({process.returncode}): {self.logs}/n{node}.log")

    def get(self, node, page, field):
        """Returns a field of a node's page, or None while the node does not answer."""
        self.check()
        try:
            return self.http(node, f"/v1/{page}")[field]
        except OSError:
            return None

    def http(self, node, path, body=None):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with opener.open(f"http://{self.client_address(node)}{path}", body, TIMEOUT) as answer:
            return json.load(answer)


class SecureCluster(Cluster):
    """Has a secret, so that each client needs TLS and a token."""

    def prepare(self):
        self.config = Path(self.data, "cluster.toml")
        text = f'[cluster]\nsecret = "{self.output("secret")}"\n'
        for node in NODES:
            text += f"[[cluster.node]]\nid = {node}\n"
            text += f'peer = "{self.peer_address(node)}"\n'
            text += f'client = "{self.client_address(node)}"\n'
            text += f'kafka = "{self.kafka_address(node)}"\n'
        self.config.touch(0o600)
        self.config.write_text(text)
        self.authority = Path(self.data, "ca.pem")
        self.authority.write_text(self.output("ca", f"--config={self.config}"))
        self.bearer = self.token("test", "--may=operate", "--bearer")

    def address_flags(self, _node):
        return [f"--config={self.config}"]

    def token(self, name, *flags):
        return self.output("token", f"--config={self.config}", f"--name={name}", *flags)

    def login(self):
        """Returns the settings of a client of librdkafka that may do everything."""
        lines = self.token("test", "--may=operate", "--format=librdkafka").splitlines()
        settings = dict(line.split("=", 1) for line in lines if not line.startswith("#"))
        return settings | {"ssl.ca.location": str(self.authority)}

    def command(self, *arguments):
        return super().command(*arguments, f"--config={self.config}")

    def http(self, node, path, body=None):
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.authority))
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
        opener.addheaders = [("Authorization", f"Bearer {self.bearer}")]
        with opener.open(f"https://{self.client_address(node)}{path}", body, TIMEOUT) as answer:
            return json.load(answer)

    def output(self, *arguments):
        return subprocess.check_output([self.program, *arguments], text=True).strip()
