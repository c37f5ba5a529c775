"""What the tests share."""

import asyncio
import functools
import json
import os
import socket
import subprocess
import threading
import time
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
import tercet

# In seconds. Only a test that fails waits so long.
TIMEOUT = 60
# For a whole test, which can send thousands of requests on a busy machine. It only ends a hang.
TEST_TIMEOUT = 10 * TIMEOUT

on_both_networks = pytest.mark.parametrize("network", ["sockets", "aiohttp"], indirect=True)


def eventually(check):
    """Returns the first true result of `check`."""
    deadline = time.monotonic() + TIMEOUT
    while not (result := check()):
        assert time.monotonic() < deadline, "the condition never held"
        time.sleep(0.01)
    return result


def background(function, *arguments):
    """Runs a function in a thread that cannot keep a failed test from ending."""
    future = Future()

    def run():
        try:
            future.set_result(function(*arguments))
        except BaseException as error:  # noqa: BLE001 (`result` raises it)
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def in_loop(test):
    """Runs a test that is a coroutine function."""

    @functools.wraps(test)
    def run(*arguments, **fixtures):
        asyncio.run(asyncio.wait_for(test(*arguments, **fixtures), TEST_TIMEOUT))

    return run


def values(records):
    return [record.value for record in records]


@contextmanager
def fails(reason, outcome="not_appended", match=None):
    with pytest.raises(tercet.Error, match=match) as caught:
        yield caught
    assert (caught.value.reason, caught.value.outcome) == (reason, outcome), caught.value
    assert caught.value.may_have_happened == (outcome == "unknown")


def run(*command, url=None, cwd=None):
    """Returns the output of a command."""
    env = {**os.environ, **({"TERCET_URL": url} if url else {})}
    done = subprocess.run(
        command, env=env, cwd=cwd, capture_output=True, text=True, timeout=TEST_TIMEOUT, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout.strip()


def url_of(*addresses):
    return f"tercet://{','.join(addresses)}"


def leader_first(cluster, timeout=TIMEOUT):
    """Returns a client that asks the leader first, so that a fault of the leader hits it."""
    at = cluster.leader() - 1
    return tercet.Client(url_of(*cluster.nodes[at:], *cluster.nodes[:at]), timeout=timeout)


def free_address():
    """Returns an address that the system gives to nobody else for a minute, and a node can take."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        with socket.create_connection(("127.0.0.1", port)):
            # The end that closes first stays in TIME_WAIT, which reserves its port.
            listener.accept()[0].close()
    return f"127.0.0.1:{port}"


class Proxy(ThreadingHTTPServer):
    """Stands before a node. Each item of `script` decides the fate of one request:

    "lose" drops the node's response, a pair of a status and a body answers in the node's place,
    "cut" drops the last byte of its body, and "close" closes the connection after the response.
    Further requests pass.
    """

    def __init__(self, node, *script):
        super().__init__(("127.0.0.1", 0), Relay)
        self.node, self.script, self.requests = node, list(script), []
        self.address = f"127.0.0.1:{self.server_port}"
        self.url = url_of(self.address)
        self.has_closed = threading.Event()
        background(self.serve_forever, 0.01)

    def shutdown_request(self, request):
        super().shutdown_request(request)
        self.has_closed.set()

    def __exit__(self, *_):
        self.shutdown()
        self.socket.close()


class Relay(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def do_GET(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.server.requests.append(self.headers)
        fate = self.server.script.pop(0) if self.server.script else "pass"
        if isinstance(fate, tuple):
            status, headers, content = fate[0], [], fate[1].encode()
        else:
            node = HTTPConnection(self.server.node, timeout=TIMEOUT)
            node.request(self.command, self.path, body or None, dict(self.headers))
            response = node.getresponse()
            status, content = response.status, response.read()
            kept = ("tercet-", "content-type")
            headers = [it for it in response.getheaders() if it[0].startswith(kept)]
            node.close()
        if fate == "cut":
            content = content[:-1]
        self.close_connection = fate in ("lose", "close")
        if fate != "lose":
            with suppress(ConnectionError):
                self.send_response_only(status)
                for name, value in [*headers, ("Content-Length", len(content))]:
                    self.send_header(name, value)
                self.end_headers()
                self.wfile.write(content)

    do_PATCH = do_POST = do_PUT = do_DELETE = do_GET


def refusal(status, reason):
    return status, json.dumps({"reason": reason, "outcome": "not_appended", "detail": "no"})


class Config:
    """The file of a cluster with one node, for what a test cluster does not offer."""

    def __init__(self, directory, settings):
        self.address = free_address()
        self.path = directory / "one.toml"
        member = f'id = 1\npeer = "{free_address()}"\nclient = "{self.address}"'
        self.path.write_text(f"{settings}\n[[cluster.node]]\n{member}\n")
        self.path.chmod(0o600)

    @contextmanager
    def serve(self):
        command = ["tercet", "serve", "--stop-with-stdin", "--config", self.path]
        with subprocess.Popen(command, stdin=subprocess.PIPE):
            yield

    def url(self, name, may="append,read", groups=()):
        flags = [f"--name={name}", f"--may={may}", *(f"--group={it}" for it in groups)]
        return run("tercet", "token", "--config", self.path, *flags)


def with_secret(directory):
    return Config(directory, f'[cluster]\nsecret = "{run("tercet", "secret")}"')
