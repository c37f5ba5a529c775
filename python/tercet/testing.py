"""Real clusters for tests, without Docker.

    with tercet.testing.Cluster() as cluster:
        orders = cluster.client().stream("orders")
        orders.append("before")
        cluster.kill_leader()
        orders.append("after")

`tercet dev --temp --json` does the work. It stops its nodes and deletes their data when its
standard input closes, which the operating system does however this process ends.
"""

import json
import os
import secrets
import selectors
import shutil
import subprocess
import tempfile
import threading
import time
import weakref
from collections.abc import Mapping, Sequence
from contextlib import suppress
from datetime import timedelta
from importlib import metadata
from pathlib import Path
from typing import IO, Any, Self

from . import aio
from ._arguments import age_ms, instance
from .client import Client

__all__ = ["Cluster", "ClusterError"]

# In seconds. It is longer than any timeout of `tercet dev`, whose errors say more.
_TIMEOUT = 60


class ClusterError(Exception):
    """A test cluster did not start, or could not do what it was asked."""


class Cluster:
    """Nodes on free ports of this machine, which take records when the constructor returns.

    `program` is the path of `tercet`; the default is that of this package, or else the one on the
    `PATH`. `env` has settings for the nodes, such as `TERCET_KAFKA_PARTITIONS`. They get no other
    `TERCET_*` variable. With `tokens`, the cluster has a secret, and `url` has a token that may do
    everything. Nodes are numbered from 1.
    """

    def __init__(
        self,
        nodes: int = 3,
        *,
        program: str | os.PathLike[str] | None = None,
        env: Mapping[str, str] | None = None,
        tokens: bool = False,
    ) -> None:
        for name, value in instance("env", env or {}, Mapping, "a dict").items():
            if not isinstance(value, str):
                raise TypeError(f"{name} in env must be str, not {type(value).__name__}")
        inherited = {name: it for name, it in os.environ.items() if not name.startswith("TERCET_")}
        self._program, self._env = os.fspath(program or _find_program()), inherited
        if tokens and "TERCET_CONFIG" in (env or {}):
            raise ValueError("a cluster with tokens has a file of its own: leave out TERCET_CONFIG")
        self._secret = f'[cluster]\nsecret = "{secrets.token_hex(32)}"\n' if tokens else None
        command = [self._program, "dev", "--temp", "--json", f"--nodes={nodes}"]
        self._dev = _Dev(command, {**inherited, **(env or {})}, self._secret)
        self._stop = weakref.finalize(self, self._dev.stop)
        try:
            started = self._dev.read()
        except BaseException:
            self._stop()
            raise
        self.url: str = started["url"]
        """For `tercet.Client`, and for `TERCET_URL`."""
        self.bootstrap_servers: str = started["bootstrap_servers"]
        """For Kafka clients, with commas between the addresses."""
        self.nodes: list[str] = started["nodes"]
        """The addresses for HTTP and gRPC, as `host:port`. Node 1 is `nodes[0]`."""
        self.page: str = started["page"]
        """The URL of the web UI."""
        self.dir = Path(started["dir"])
        """The directory with the data, and with the logs `n1.log`, `n2.log` and so on."""
        if tokens:
            self.url = self.token("test", may="operate")

    def client(self, *, timeout: float = 10) -> Client:
        """Returns a new client of this cluster."""
        return Client(self.url, timeout=timeout)

    def aio_client(self, *, timeout: float = 10) -> aio.Client:
        """Returns a new client of this cluster for asyncio."""
        return aio.Client(self.url, timeout=timeout)

    def token(
        self,
        name: str,
        *,
        may: str = "append,read",
        prefixes: Sequence[str] = (),
        groups: Sequence[str] = (),
        valid_for: timedelta | None = None,
    ) -> str:
        """Returns a URL with a new token. The arguments are those of `tercet token`."""
        prefixes = [prefixes] if isinstance(prefixes, str) else prefixes
        flags = [f"--name={name}", f"--may={may}", *(f"--prefix={it}" for it in prefixes)]
        groups = [groups] if isinstance(groups, str) else groups
        flags += [f"--group={it}" for it in groups]
        if valid_for is not None:
            flags.append(f"--valid-for={age_ms('valid_for', valid_for)}ms")
        return self._run_token(*flags)

    def revoke(self, name: str) -> None:
        """Revokes all tokens with this name."""
        self._run_token("revoke", name)

    def leader(self) -> int:
        """Waits until a node leads with a majority, and returns its number."""
        return int(self._dev.ask("leader")["leader"])

    def kill_leader(self) -> int:
        """Kills the leader and returns its number, without waiting for the next one."""
        leader = self.leader()
        self.kill(leader)
        return leader

    def kill(self, node: int) -> None:
        """Kills a node with SIGKILL."""
        self._dev.ask(f"crash {self._name(node)}")

    def restart(self, node: int | None = None) -> None:
        """Starts a node that was killed or wiped; without a number, all of those."""
        self._dev.ask(f"restart {'all' if node is None else self._name(node)}")

    def pause(self, node: int) -> None:
        """Freezes a node with SIGSTOP. Its connections stay open, and nothing answers."""
        self._dev.ask(f"pause {self._name(node)}")

    def resume(self, node: int) -> None:
        """Lets a paused node continue."""
        self._dev.ask(f"resume {self._name(node)}")

    def wipe(self, node: int) -> None:
        """Kills a node and deletes its data. After `restart`, it copies the log from the others."""
        self._dev.ask(f"wipe {self._name(node)}")

    def transfer(self, to: int | None = None) -> None:
        """Hands leadership over, as a planned restart does."""
        line = "transfer" if to is None else f"transfer {self._name(to)}"
        self.leader()  # An election may be under way.
        self._dev.ask(line)

    def close(self) -> None:
        """Stops the nodes, and deletes their data."""
        self._stop()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<tercet.testing.Cluster tercet://{','.join(self.nodes)} in {self.dir}>"

    def _run_token(self, *arguments: str) -> str:
        if not self._secret:
            raise ClusterError("this cluster has no secret: make it with Cluster(tokens=True)")
        # The command takes the addresses for clients from the file, and does not use the peers'.
        members = (
            f'[[cluster.node]]\nid = {number}\npeer = "127.0.0.1:{number}"\nclient = "{address}"\n'
            for number, address in enumerate(self.nodes, 1)
        )
        with tempfile.NamedTemporaryFile("w", suffix=".toml", dir=self.dir) as config:
            config.write(self._secret + "".join(members))
            config.flush()
            command = [self._program, "token", *arguments, "--config", config.name]
            done = subprocess.run(
                command, env=self._env, capture_output=True, text=True, check=False
            )
        if done.returncode:
            raise ClusterError(f"`tercet token` failed: {done.stderr.strip()}")
        return done.stdout.strip()

    def _name(self, node: int) -> str:
        if type(node) is not int or not 1 <= node <= len(self.nodes):
            raise ValueError(f"a node is a number from 1 to {len(self.nodes)}, not {node!r}")
        return f"n{node}"


class _Dev:
    """The process of `tercet dev`, which answers each line with one line of JSON."""

    def __init__(self, command: list[str], env: dict[str, str], config: str | None) -> None:
        self._config: Path | None = None
        if config:
            file, name = tempfile.mkstemp(".toml", "tercet-")
            with open(file, "w") as it:
                it.write(config)
            self._config, env = Path(name), {**env, "TERCET_CONFIG": name}
        self._errors: IO[bytes] = tempfile.TemporaryFile()  # noqa: SIM115 (`stop` closes it)
        try:
            # In a session of its own, it survives a signal to this process group, and cleans up.
            self._process = subprocess.Popen(
                command,
                bufsize=0,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
                stderr=self._errors,
                env=env,
                start_new_session=True,
            )
        except OSError as error:
            self._errors.close()
            self._remove_config()
            raise ClusterError(f"the program cannot be started: {error}") from error
        assert self._process.stdin and self._process.stdout
        self.stdin, self._stdout = self._process.stdin, self._process.stdout
        self._lock = threading.Lock()
        self._received = b""
        self._unanswered = 0
        _running.add(self)

    def ask(self, line: str) -> Any:
        """Runs a command, and returns its data."""
        if self.stdin.closed:
            raise ClusterError("the cluster is closed, or belongs to the parent of this process")
        with self._lock:
            with suppress(BrokenPipeError):  # `read` says why it has ended.
                self.stdin.write(f"{line}\n".encode())
            self._unanswered += 1
            # An interrupted command has left its answer behind.
            while self._unanswered:
                answer = self.read()
                self._unanswered -= 1
        if not answer["ok"]:
            raise ClusterError(f"`{line}` failed: {answer['error']}")
        return answer["data"]

    def read(self) -> Any:
        deadline = time.monotonic() + _TIMEOUT
        with selectors.DefaultSelector() as selector:
            selector.register(self._stdout, selectors.EVENT_READ)
            while b"\n" not in self._received:
                if not selector.select(deadline - time.monotonic()):
                    raise self._failure(f"gave no answer within {_TIMEOUT} s")
                if not (data := self._stdout.read(64 << 10)):
                    raise self._failure(f"has ended with code {self._reap()}")
                self._received += data
        line, self._received = self._received.split(b"\n", 1)
        try:
            return json.loads(line)
        except ValueError:
            raise self._failure(f"printed {line[:200]!r}, which is not JSON") from None

    def stop(self) -> None:
        if self.stdin.closed:
            return  # This is the child of a `fork`.
        self.stdin.close()
        self._remove_config()
        with self._stdout, self._errors:
            self._reap()

    def _remove_config(self) -> None:
        if self._config:
            self._config.unlink(missing_ok=True)

    def _reap(self) -> int:
        try:
            return self._process.wait(_TIMEOUT)
        except subprocess.TimeoutExpired:
            self._process.kill()  # Its nodes end with it.
            self._process.wait()
            raise self._failure(f"did not end within {_TIMEOUT} s, and was killed") from None

    def _failure(self, what: str) -> ClusterError:
        size = os.fstat(self._errors.fileno()).st_size
        said = os.pread(self._errors.fileno(), 4096, max(0, size - 4096)).decode(errors="replace")
        return ClusterError(f"`tercet dev` {what}\n{said}".strip())


_running: weakref.WeakSet[_Dev] = weakref.WeakSet()


def _release_in_child() -> None:
    """Closes a child's copies of the pipes, which would keep the parent's clusters alive."""
    for dev in _running:
        dev.stdin.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_release_in_child)


def _find_program() -> str:
    # A virtual environment that is not activated has its programs outside of the `PATH`.
    for wheel in metadata.distributions(name="tercet", path=[str(Path(__file__).parents[1])]):
        for file in wheel.files or []:
            if file.name == "tercet" and (program := shutil.which(str(file.locate()))):
                return program
    if program := shutil.which("tercet"):
        return program
    raise ClusterError(
        "the program `tercet` is neither in this package nor on the PATH: "
        "install the wheel, or name it with Cluster(program=...)"
    )
