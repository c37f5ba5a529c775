"""Runs haproxy.cfg unchanged, with the set-up of the manual."""

import socket
import time
from signal import SIGKILL
from subprocess import PIPE

from machines import Machine
from proxy import ADDRESS, HOST, BehindProxy, Flow
from support import run, until

# After 30 s, a client may leave a silent node without the proxy's help.
DELAY_MAX = 25


class OneAddress(BehindProxy):
    def test_clients_outlive_leaders_and_a_proxy(self):
        flow = Flow(self, "orders", self.librdkafka("flow"))
        pipes = {"stdin": PIPE, "stdout": PIPE, "text": True}
        idle = self.spawn("idle", *self.librdkafka("transact"), "payments", **pipes)

        def transact(value):
            print(value, file=idle.stdin, flush=True)
            self.assertEqual(idle.stdout.readline(), f"{value}\n")

        transact("before")
        flow.longest_delay()
        self.assertEqual(run(*self.librdkafka("describe")), f"{ADDRESS}/0\n0 0 3\norders")

        began = time.time()
        for fault in self.faults:
            with fault(self.leader()):
                self.assertLess(flow.longest_delay(began), DELAY_MAX, fault.__name__)
            self.await_health()
        transact("after")

        self.start_proxy(102)
        self.proxy.stop(SIGKILL)
        flow.longest_delay()

        # A member that the group had dropped would have to join before it can commit.
        commits = len(flow.events("committed"))
        until("the member commits", lambda: len(flow.events("committed")) > commits)
        self.assertEqual(len(flow.events("assigned")), 1)

    def test_the_proxy_starts_without_a_name_and_follows_a_node_that_moves(self):
        self.tercet("stream", "create", "orders")
        old = self.nodes[0]
        old.stop(SIGKILL)
        del self.names[old.name]
        proxies = [self.proxy, self.start_proxy(102)]

        self.nodes[0] = moved = Machine(self, old.name, 11)
        self.names[moved.name] = moved.address
        self.start_node(moved)
        until("n1 leads", lambda: self.attempt("transfer", "n1").returncode == 0)
        for proxy in proxies:
            self.assert_reaches_the_leader(proxy)

    def test_names_need_no_name_server(self):
        self.tercet("stream", "create", "orders")
        hosts = "".join(f"{node.address} {node.name}\n" for node in self.nodes)
        for node in self.nodes:
            (node.root / "etc/hosts").write_text(hosts)
        self.names.clear()
        self.assert_reaches_the_leader(self.start_proxy(102, hosts))

    def assert_reaches_the_leader(self, proxy):
        (self.client.root / "etc/hosts").write_text(f"{proxy.address} {HOST}\n")
        self.assertIn(f"{ADDRESS}/0", run(*self.librdkafka("describe")))

    def test_a_connection_waits_while_no_node_has_a_trusted_certificate(self):
        self.shell("tercet init other 192.0.2.9")
        self.ca.write_text(self.shell("tercet ca --config other.toml"))
        proxy = self.start_proxy(102)
        until("the proxy has no node", lambda: proxy.said().count("is DOWN") == 6)
        self.assertIn("SSL handshake failure", proxy.said())
        with socket.create_connection((proxy.address, 9092), timeout=0.5) as connection:
            self.assertRaises(TimeoutError, connection.recv, 1)
