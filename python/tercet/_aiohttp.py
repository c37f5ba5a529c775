"""The network of the asyncio client. Only this module imports aiohttp.

aiohttp closes a connection whose request is cancelled, so no later request gets its response.
"""

import asyncio
import math
import os
import socket
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from typing import Any
from weakref import WeakValueDictionary

from ._access import Access, split, trusting_anybody
from ._transport import CHUNK_BYTES, Request, Response, Route, no_answer, no_connection

_NEEDS = "tercet.aio.Client needs aiohttp 3.14 or newer: install the extra tercet[aio]"
try:
    import aiohttp
    from aiohttp.abc import ResolveResult
    from yarl import URL
except ImportError as missing:
    raise ImportError(_NEEDS) from missing
# An old one may repeat a request, whatever `_retry_connection` says.
if tuple(map(int, aiohttp.__version__.split(".")[:2])) < (3, 14):
    raise ImportError(_NEEDS)

# More calls queue. In a burst of thousands, all would otherwise time out while they connect.
_CALLS_MAX = 100


class Sessions:
    """The `Network` of the asyncio client."""

    close_ends_all = True

    def __init__(self) -> None:
        self._loops: dict[asyncio.AbstractEventLoop, _OfLoop] = {}
        self._tasks: set[asyncio.Task[Any]] = set()

    async def in_turn[T](self, call: Callable[[], Awaitable[T]]) -> T:
        state = await self._of_loop()
        async with state.calls:
            return await call()

    @asynccontextmanager
    async def in_line(self, line: str, seconds: float) -> AsyncIterator[None]:
        state = await self._of_loop()
        places = state.lines.setdefault(line, asyncio.Semaphore(_CALLS_MAX))
        has_place = False
        try:
            with suppress(TimeoutError):
                async with asyncio.timeout(None if math.isinf(seconds) else seconds):
                    has_place = await places.acquire()
            yield
        finally:
            if has_place:
                places.release()

    async def exchange(
        self, access: Access, route: Route, request: Request, timeout: float
    ) -> Response:
        address = route.address
        # aiohttp has no timeout for a node that takes no more of a body.
        chunks = _Chunks(request.body) if len(request.body) > CHUNK_BYTES else None
        state = await self._of_loop()

        async def send() -> Response:
            async with state.session(route) as session:
                return await _send(session, access, address, request, timeout, chunks)

        try:
            return await self._run(send(), timeout if chunks else None, chunks)
        except aiohttp.ConnectionTimeoutError as error:
            raise no_connection(address, TimeoutError("timed out")) from error
        except aiohttp.ClientConnectorError as error:
            raise no_connection(address, _cause(error)) from error
        except TimeoutError as error:
            raise no_answer(address, TimeoutError()) from error
        except (aiohttp.ClientError, OSError) as error:
            raise no_answer(address, _cause(error)) from error

    async def fetch_chain(self, route: Route, server_name: str, timeout: float) -> list[bytes]:
        return await self._run(_fetch_chain(route, server_name), timeout, None)

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], bool]:
        task = self._start(work())
        # A loop can stop without cancelling its tasks.
        return lambda: not task.done() and task.get_loop().is_running()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        try:
            loop = asyncio.get_running_loop()
        except RuntimeError:
            return  # The child of a `fork` leaves a block of its parent's loop.
        tasks = [task for task in self._tasks.copy() if task.get_loop() is loop]
        for task in tasks:
            task.cancel()
        closing = [self._loops.pop(loop).close()] if loop in self._loops else []
        await asyncio.gather(*tasks, *closing, return_exceptions=True)

    async def _of_loop(self) -> _OfLoop:
        loop = asyncio.get_running_loop()
        if not (state := self._loops.get(loop)):
            state = self._loops[loop] = _OfLoop()
            await state.begin()
            await self._forget_closed_loops()
        return state

    async def _forget_closed_loops(self) -> None:
        for task in self._tasks.copy():
            if task.get_loop().is_closed():
                self._tasks.discard(task)
        for loop in list(self._loops):
            if loop.is_closed() and (state := self._loops.pop(loop, None)):
                await state.close()

    async def _run[T](
        self, work: Coroutine[Any, Any, T], timeout: float | None, chunks: _Chunks | None
    ) -> T:
        """Runs work until it ends, `close` cancels it, or `timeout` passes without a chunk sent.

        Closing a session is not enough: that can leave a read of a body waiting forever.
        """
        task = self._start(work)
        try:
            while not task.done():
                sent = chunks and chunks.sent
                await asyncio.wait([task], timeout=timeout)
                if not task.done() and sent == (chunks and chunks.sent):
                    raise TimeoutError("timed out")
        finally:
            task.cancel()
        if task.cancelled():
            raise ConnectionError("the client was closed")
        return task.result()

    def _start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


class _OfLoop:
    """What belongs to one event loop. Its connections close when that loop shuts down."""

    def __init__(self) -> None:
        self.calls = asyncio.Semaphore(_CALLS_MAX)
        self.lines: WeakValueDictionary[str, asyncio.Semaphore] = WeakValueDictionary()
        self._pools: dict[Route, _Pool] = {}
        # The latest turn of each address.
        self._turns: dict[str, int] = {}
        self._life = _close_at_shutdown(self._pools)

    async def begin(self) -> None:
        await anext(self._life)

    async def close(self) -> None:
        await self._life.aclose()

    @asynccontextmanager
    async def session(self, route: Route) -> AsyncIterator[aiohttp.ClientSession]:
        """aiohttp cannot close only the idle connections, so each turn has its own session."""
        self._turns[route.address] = max(self._turns.get(route.address, 0), route.turn)
        if route not in self._pools:
            self._pools[route] = _Pool(route)
        pool = self._pools[route]
        pool.requests += 1
        try:
            yield pool.session
        finally:
            pool.requests -= 1
            await self._close_earlier_turns()

    async def _close_earlier_turns(self) -> None:
        for route, pool in list(self._pools.items()):
            is_over = route.turn < self._turns[route.address] and not pool.requests
            if is_over and self._pools.get(route) is pool:
                del self._pools[route]
                await pool.session.close()


class _Pool:
    """The connections of one route."""

    def __init__(self, route: Route) -> None:
        connector = aiohttp.TCPConnector(limit=0, resolver=_Resolver(route))
        self.session = aiohttp.ClientSession(
            connector=connector, cookie_jar=aiohttp.DummyCookieJar()
        )
        # It would repeat a PUT or a DELETE, and hide that the first may have got through.
        self.session._retry_connection = False
        self.requests = 0
        """How many are under way."""


class _Resolver(aiohttp.ThreadedResolver):
    def __init__(self, route: Route) -> None:
        super().__init__()
        self._route = route

    async def resolve(
        self, host: str, port: int = 0, family: socket.AddressFamily = socket.AF_INET
    ) -> list[ResolveResult]:
        return self._route.in_order(await super().resolve(host, port, family))


async def _close_at_shutdown(pools: dict[Route, _Pool]) -> AsyncGenerator[None]:
    """`asyncio.run` ends all generators before it closes its loop, and offers no other hook."""
    pid = os.getpid()
    try:
        yield
    finally:
        # After a `fork`, the connections are the parent's.
        while pools and pid == os.getpid():
            _, pool = pools.popitem()
            await pool.session.close()


class _Chunks(AsyncIterator[bytes]):
    """A large body, and how much of it aiohttp has taken."""

    def __init__(self, body: bytes) -> None:
        self._body = body
        self.sent = 0

    async def __anext__(self) -> bytes:
        await asyncio.sleep(0)  # Otherwise aiohttp goes on writing to a broken connection.
        if not (chunk := self._body[self.sent : self.sent + CHUNK_BYTES]):
            raise StopAsyncIteration
        self.sent += len(chunk)
        return chunk


async def _send(
    session: aiohttp.ClientSession,
    access: Access,
    address: str,
    request: Request,
    timeout: float,
    chunks: _Chunks | None,
) -> Response:
    async with session.request(
        request.method,
        URL(f"{'https' if access.tls else 'http'}://{address}{request.target}", encoded=True),
        headers=request.headers,
        data=chunks or request.body or None,
        # A node may refuse a request before it has read it, and a reset would hide the reason.
        expect100=chunks is not None,
        allow_redirects=False,
        timeout=aiohttp.ClientTimeout(connect=timeout, sock_read=timeout),
        ssl=access.tls or True,
        server_hostname=access.server_name(address) if access.tls else None,
    ) as it:
        cluster, generation = it.headers.get("Tercet-Cluster"), it.headers.get("Tercet-Generation")
        generation_id = it.headers.get("Tercet-Generation-Id")
        kind = it.headers.get("Content-Type")
        phrase = it.reason or ""
        content = await it.read()
        return Response(it.status, phrase, cluster, generation, generation_id, kind, content)


async def _fetch_chain(route: Route, server_name: str) -> list[bytes]:
    host, port = split(route.address)
    for target in await _Resolver(route).resolve(host, port, socket.AF_UNSPEC):
        try:
            return await _fetch_chain_at(target["host"], port, server_name)
        except OSError as error:
            failure = error
    raise failure


async def _fetch_chain_at(host: str, port: int, server_name: str) -> list[bytes]:
    context = trusting_anybody()
    _, writer = await asyncio.open_connection(host, port, ssl=context, server_hostname=server_name)
    try:
        tls: ssl.SSLObject = writer.get_extra_info("ssl_object")
        return tls.get_unverified_chain()
    finally:
        # `close` would wait for the node's answer, maybe beyond the end of the loop.
        writer.transport.abort()


def _cause(error: BaseException) -> BaseException:
    """Returns the error of `ssl` or of the socket that aiohttp has wrapped."""
    while error.__cause__ and type(error) is not ssl.SSLError:
        error = error.__cause__
    return error
