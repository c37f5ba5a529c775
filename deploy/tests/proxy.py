"""Three nodes behind haproxy.cfg, and the faults of a leader. bench/compare/proxy uses it, too."""

import os
import re
import shutil
import sys
import time
from contextlib import contextmanager
from importlib.util import find_spec
from signal import SIGCONT, SIGKILL, SIGSTOP

from machines import Machine, OnMachines
from support import DEPLOY, ENVIRONMENT, documented, run, until

HOST = "kafka.example.com"
ADDRESS = f"{HOST}:9092"
NO_LEADER = re.compile(r"kafka/n\d is DOWN|could not resolve address")


class Flow:
    """A program that sends numbered records to a group of one member.

    It prints `assigned` after each rebalance, and `record NUMBER SENT RECEIVED` with Unix times.
    """

    def __init__(self, test, topic, command):
        test.tercet("stream", "create", topic)
        self.file = test.dir / f"{topic}.out"
        with self.file.open("w") as file:
            self.process = test.spawn(topic, *command, topic, stdout=file)

    def events(self, kind):
        assert self.process.poll() is None, "the client has ended"
        lines = map(str.split, self.file.read_text().split("\n")[:-1])
        return [[float(word) for word in rest] for first, *rest in lines if first == kind]

    def longest_delay(self, since=0):
        """Waits for a new record and for all before it. Counts those received since that time."""
        now = time.time()

        def delays():
            records = self.events("record")
            numbers = {number for number, _, _ in records}
            if records and records[-1][1] > now and len(numbers) == max(numbers) + 1:
                return [received - sent for _, sent, received in records if received > since]
            return []

        return max(until("the group has all records", delays))


class BehindProxy(OnMachines):
    def setUp(self):
        super().setUp()
        self.need("haproxy")
        if not find_spec("confluent_kafka"):
            self.not_run("confluent-kafka is not installed")
        self.nodes = [Machine(self, f"log{number}.example.com", number) for number in (1, 2, 3)]
        self.names.update({node.name: node.address for node in self.nodes})
        self.shell(f"tercet init tercet {' '.join(self.names)} --kafka")
        self.shell(documented("printf", "tercet.toml"))
        self.shell(documented("tercet ca "))
        self.ca = self.dir / "ca.pem"
        for node in self.nodes:
            self.start_node(node)
        self.form()
        self.await_health()
        self.proxy = self.start_proxy(101)
        self.faults = (self.cut_off, self.paused, self.killed, self.handed_over)

    def start_node(self, node):
        (self.dir / node.name).mkdir(exist_ok=True)
        file = (self.dir / "tercet.toml", "/tercet.toml", "ro")
        command = ["tercet", "serve", "--config=/tercet.toml", "--data=/tercet/data"]
        node.start(command, mounts=[file, (self.dir / node.name, "/tercet", "rw")])

    def start_proxy(self, number, hosts=""):
        """Starts HAProxy on a new machine, and adds its address to the shared name."""
        proxy = Machine(self, f"proxy{number}", number)
        (proxy.root / "etc/passwd").write_text("haproxy:x:99:99::/:\n")
        (proxy.root / "etc/group").write_text("haproxy:x:99:\n")
        (proxy.root / "etc/hosts").write_text(f"127.0.0.1 localhost\n{hosts}")
        mounts = [
            (shutil.which("haproxy", path=ENVIRONMENT["PATH"]), "/usr/local/bin/haproxy", "ro"),
            (DEPLOY / "haproxy.cfg", "/etc/haproxy/haproxy.cfg", "ro"),
            (self.ca, "/etc/haproxy/tercet-ca.pem", "ro"),
        ]
        proxy.start(["haproxy", "-W", "-f", "/etc/haproxy/haproxy.cfg"], mounts=mounts)
        until(
            "the proxy has probed the followers", lambda: len(NO_LEADER.findall(proxy.said())) >= 2
        )
        with open(self.client.root / "etc/hosts", "a") as file:
            print(proxy.address, HOST, file=file)
        return proxy

    def on_client(self, command, settings):
        """Returns a command that knows the shared name, with a file of settings as an argument."""
        file = self.dir / f"{command[-1]}.properties"
        common = [
            f"bootstrap.servers={ADDRESS}",
            "security.protocol=SASL_SSL",
            "sasl.mechanism=PLAIN",
        ]
        file.write_text("\n".join(common + settings))
        bind = ["sh", "-ec", 'mount --bind "$0" /etc/hosts; exec "$@"']
        hosts = self.client.root / "etc/hosts"
        return [*self.client.enter, "unshare", "--mount", *bind, hosts, *command, file]

    def librdkafka(self, function):
        login = ["sasl.username=test", f"sasl.password={self.token('--bearer')}"]
        command = [sys.executable, "-u", DEPLOY / "tests/clients.py", function]
        return self.on_client(command, [f"ssl.ca.location={self.ca}", *login])

    def leader(self):
        def passing():
            return [node for node in self.nodes if node.get("/leaderz") == 200]

        return until("a node leads", passing)[-1]

    @contextmanager
    def cut_off(self, node):
        run("ip", "link", "set", node.cable, "nomaster")
        yield
        run("ip", "link", "set", node.cable, "master", "bridge0")

    @contextmanager
    def paused(self, node):
        os.kill(node.pid, SIGSTOP)
        yield
        os.kill(node.pid, SIGCONT)

    @contextmanager
    def killed(self, node):
        node.stop(SIGKILL)
        yield
        self.start_node(node)

    @contextmanager
    def handed_over(self, node):
        other = "n2" if node is self.nodes[0] else "n1"
        until(f"{other} leads", lambda: self.attempt("transfer", other).returncode == 0)
        yield
