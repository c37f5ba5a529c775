"""Two brokers of Apache Kafka, of which one can be cut off from the controller."""

import contextlib
import socket
import threading
from pathlib import Path
from typing import Any, Self

from differential.apache import ApacheKafka

# The first is only a broker, and the second is also the controller.
OUTER, INNER = 1, 2
TIMEOUTS = {"broker.session.timeout.ms": 9000, "broker.heartbeat.interval.ms": 500}


class Relay:
    """Passes connections on to a port of loopback, until it is cut."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.listener = socket.create_server(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.listener.getsockname()[1]}"
        self.is_cut = threading.Event()
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self) -> None:
        while not self.is_cut.is_set():
            client, _ = self.listener.accept()
            threading.Thread(target=self.serve, args=[client], daemon=True).start()
        self.listener.close()

    def serve(self, client: socket.socket) -> None:
        with (
            client,
            contextlib.suppress(OSError),
            socket.create_connection(("127.0.0.1", self.port)) as server,
        ):
            threading.Thread(target=self.copy, args=[server, client], daemon=True).start()
            self.copy(client, server)

    def copy(self, source: socket.socket, target: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while (data := source.recv(1 << 16)) and not self.is_cut.is_set():
                target.sendall(data)
            target.shutdown(socket.SHUT_RDWR)


class SplitKafka(ApacheKafka):
    """`OUTER` reaches the controller through a relay. Clients reach both brokers directly."""

    def __init__(self, base: int, logs: Path) -> None:
        super().__init__(base, logs, TIMEOUTS, (OUTER, INNER))

    def __enter__(self) -> Self:
        self.relay = Relay(self.port(INNER, "CONTROLLER"))
        super().__enter__()
        return self

    def settings_of(self, node: int) -> dict[str, Any]:
        settings: dict[str, Any] = super().settings_of(node)
        if node == INNER:
            controller = self.address(INNER, "CONTROLLER")
            # A broker goes on at the address that the controller advertises.
            listeners = f"PLAINTEXT://{self.address(node)},CONTROLLER://{self.relay.address}"
            settings["advertised.listeners"] = listeners
        else:
            controller = self.relay.address
            settings["process.roles"] = "broker"
            settings["listeners"] = f"PLAINTEXT://{self.address(node)}"
        return settings | {"controller.quorum.voters": f"{INNER}@{controller}"}

    def cut(self) -> None:
        """Cuts `OUTER` off from the controller. It goes on answering clients."""
        self.relay.is_cut.set()
