"""Runs the coroutines of `tercet.aio` without an event loop, on blocking sockets.

A coroutine that awaits only this network is never suspended, so one `send` runs it to its end.
A connection belongs to one request at a time, and returns to the pool only after a whole response.
"""

import http.client
import os
import socket
import ssl
import threading
import time
import weakref
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager, ExitStack, nullcontext, suppress
from typing import (
    Any,
    cast,
)

from ._access import Access, split, trusting_anybody
from ._transport import CHUNK_BYTES, Request, Response, Route, no_answer, no_connection


class _Connection(http.client.HTTPConnection):
    auto_open = False  # It would reconnect without TLS.

    def __init__(self, route: Route) -> None:
        super().__init__(route.address)
        self.turn = route.turn


# By address, and by the fingerprint of the authority that has verified them.
_Pool = dict[tuple[str, str | None], deque[_Connection]]


def run[T](coroutine: Coroutine[Any, Any, T]) -> T:
    try:
        coroutine.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    raise AssertionError("a coroutine on blocking sockets is never suspended")


class Forwarded[T]:
    """An attribute of a blocking object that its `_core` holds under the same name."""

    def __set_name__(self, _: type, name: str) -> None:
        self._name = name

    def __get__(self, wrapper: Any, _: type | None = None) -> T:
        return cast(T, self if wrapper is None else getattr(wrapper._core, self._name))

    def __set__(self, wrapper: Any, value: T) -> None:
        setattr(wrapper._core, self._name, value)


class Sockets:
    """The `Network` of the blocking client. Threads may share it."""

    close_ends_all = False

    def __init__(self) -> None:
        self._pid = os.getpid()
        self._idle: _Pool = {}
        self._waiting: set[socket.socket] = set()
        weakref.finalize(self, _close_all, self._idle)

    async def in_turn[T](self, call: Callable[[], Awaitable[T]]) -> T:
        return await call()  # The number of threads is the limit.

    def in_line(self, line: str, seconds: float) -> AbstractAsyncContextManager[None]:
        return nullcontext()

    async def exchange(
        self, access: Access, route: Route, request: Request, timeout: float
    ) -> Response:
        self._leave_parent()
        idle = self._idle.setdefault((route.address, access.fingerprint), deque())
        connection = _reuse(idle, route, timeout) or _connect(access, route, timeout)
        sock = connection.sock
        try:
            if request.wait:
                self._waiting.add(sock)
            response = _exchange(connection, request)
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise no_answer(route.address, error) from error
        except BaseException:
            connection.close()
            raise
        finally:
            self._waiting.discard(sock)
        if response.keeps_connection and connection.sock:
            idle.append(connection)
        else:
            connection.close()
        return response

    async def fetch_chain(self, route: Route, server_name: str, timeout: float) -> list[bytes]:
        with (
            _dial(route, timeout) as sock,
            trusting_anybody().wrap_socket(sock, server_hostname=server_name) as tls,
        ):
            return tls.get_unverified_chain()

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], bool]:
        thread = threading.Thread(target=lambda: run(work()), name="tercet", daemon=True)
        # No thread starts at a limit or while the interpreter exits. The caller sees it as ended.
        with suppress(RuntimeError):
            thread.start()
        return thread.is_alive

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)  # noqa: ASYNC251 (there is no event loop)

    async def close(self) -> None:
        self._leave_parent()
        _close_all(self._idle)
        for sock in self._waiting.copy():
            # The `shutdown` of an `SSLSocket` would take TLS away under the thread that uses it.
            with suppress(OSError):
                socket.socket.shutdown(sock, socket.SHUT_RDWR)

    def _leave_parent(self) -> None:
        """After a `fork`, the connections are the parent's. Closing a copy does not disturb it."""
        if self._pid != os.getpid():
            _close_all(self._idle)
            self._waiting.clear()
            self._pid = os.getpid()


def _exchange(connection: http.client.HTTPConnection, request: Request) -> Response:
    body = request.body
    chunks = [body[at : at + CHUNK_BYTES] for at in range(0, len(body), CHUNK_BYTES)]
    headers = {name: value.encode() for name, value in request.headers.items()}
    # A node may refuse a request before it has read it. Its response says why.
    with suppress(ConnectionError, ssl.SSLError):
        connection.request(request.method, request.target, chunks or None, headers)
    with connection.getresponse() as it:
        cluster, generation = it.getheader("Tercet-Cluster"), it.getheader("Tercet-Generation")
        generation_id = it.getheader("Tercet-Generation-Id")
        kind = it.getheader("Content-Type")
        return Response(it.status, it.reason, cluster, generation, generation_id, kind, it.read())


def _reuse(idle: deque[_Connection], route: Route, timeout: float) -> _Connection | None:
    with suppress(IndexError):
        while (connection := idle.pop()).turn < route.turn or not _is_open(connection):
            connection.close()
        connection.sock.settimeout(timeout)
        return connection
    return None


def _connect(access: Access, route: Route, timeout: float) -> _Connection:
    connection = _Connection(route)
    try:
        with ExitStack() as on_failure:
            sock = on_failure.enter_context(_dial(route, timeout))
            if access.tls:
                server_name = access.server_name(route.address)
                sock = access.tls.wrap_socket(sock, server_hostname=server_name)
            on_failure.pop_all()
    except OSError as error:
        raise no_connection(route.address, error) from error
    connection.sock = sock
    return connection


def _dial(route: Route, timeout: float) -> socket.socket:
    resolved = socket.getaddrinfo(*split(route.address), type=socket.SOCK_STREAM)
    for family, kind, protocol, _, target in route.in_order(resolved):
        try:
            with ExitStack() as on_failure:
                sock = on_failure.enter_context(socket.socket(family, kind, protocol))
                sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                sock.settimeout(timeout)
                sock.connect(target)
                on_failure.pop_all()
                return sock
        except OSError as error:
            failure = error
    raise failure


def _is_open(connection: http.client.HTTPConnection) -> bool:
    """Finds a connection that the node has closed, on which a write would end as `unknown`."""
    try:
        connection.sock.settimeout(0)
        connection.sock.recv(1)
    except OSError as error:
        return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
    return False


def _close_all(idle: _Pool) -> None:
    for connections in list(idle.values()):
        with suppress(IndexError):
            while True:
                connections.pop().close()
