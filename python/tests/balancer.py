"""One address before three nodes, of which a test can cut one off or pause it."""

import itertools
import signal
import socket
import subprocess
from contextlib import ExitStack, contextmanager, suppress
from http.client import HTTPConnection

from support import TIMEOUT, background, eventually, free_address, url_of


def host_and_port(address):
    host, port = address.split(":")
    return host, int(port)


class Balancer:
    """Sends new connections to its targets in turn, and leaves the open ones alone."""

    def __init__(self, *targets, listen=("127.0.0.1", 0)):
        self._listener = socket.create_server(listen, backlog=500)
        self.port = self._listener.getsockname()[1]
        self.address = f"{listen[0]}:{self.port}"
        self.url = url_of(self.address)
        self.connections = set()
        self.send_to(*targets)
        background(self._accept)

    def send_to(self, *targets):
        self._targets = itertools.cycle(targets)

    def cut(self):
        """Closes all connections, and each new one until the next `send_to`."""
        self.send_to()
        for sock in self.connections.copy():
            hang_up(sock)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        hang_up(self._listener)
        self._listener.close()
        self.cut()

    def _accept(self):
        with suppress(OSError):
            while True:
                client, _ = self._listener.accept()
                self.connections.add(client)
                background(self._relay, client, next(self._targets, None))

    def _relay(self, client, target):
        with suppress(OSError), client, socket.socket() as node:
            if target:
                node.connect(host_and_port(target))
                answers = background(copy, node, client)
                copy(client, node)
                answers.result()
        self.connections.discard(client)


def copy(source, sink):
    with suppress(OSError):
        sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while data := source.recv(64 << 10):
            sink.sendall(data)
    hang_up(source)
    hang_up(sink)


def hang_up(sock):
    with suppress(OSError):
        sock.shutdown(socket.SHUT_RDWR)


class Nodes:
    """A cluster whose peers reach each other through relays. The tests break its first node."""

    def __init__(self, directory):
        self._stack = ExitStack()
        self.addresses = [free_address() for _ in range(3)]
        self._peers = [free_address() for _ in range(3)]
        self._relays = [self._stack.enter_context(Balancer(peer)) for peer in self._peers]
        self._config = directory / "three.toml"
        members = [
            f'[[cluster.node]]\nid = {number}\npeer = "{relay.address}"\nclient = "{address}"\n'
            for number, (relay, address) in enumerate(zip(self._relays, self.addresses), 1)
        ]
        self._config.write_text("".join(members))
        self._processes = [self._serve(number) for number in (1, 2, 3)]

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self._stack.close()

    def let_lead(self, number):
        def leads():
            command = ["tercet", "transfer", f"n{number}", "--config", self._config]
            subprocess.run(command, capture_output=True, check=False)
            are_ready = all(self.passes(node, "/readyz") for node in (1, 2, 3))
            return are_ready and self.passes(number, "/leaderz")

        eventually(leads)

    def passes(self, number, probe):
        connection = HTTPConnection(self.addresses[number - 1], timeout=TIMEOUT)
        try:
            connection.request("GET", probe)
            return connection.getresponse().status == 200
        except ConnectionRefusedError:
            return False  # It is still starting.
        finally:
            connection.close()

    @contextmanager
    def cut_off(self):
        self._relays[0].cut()
        try:
            eventually(lambda: not self.passes(1, "/readyz"))
            yield
        finally:
            self._relays[0].send_to(self._peers[0])

    @contextmanager
    def paused(self):
        self._processes[0].send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._processes[0].send_signal(signal.SIGCONT)

    def _serve(self, number):
        command = ["tercet", "serve", "--stop-with-stdin", "--config", self._config]
        command += [f"--id={number}", f"--peer-listen={self._peers[number - 1]}"]
        command += ["--data", self._config.parent / f"n{number}"]
        return self._stack.enter_context(subprocess.Popen(command, stdin=subprocess.PIPE))
