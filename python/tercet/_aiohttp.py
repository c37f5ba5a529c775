"""The network of the asyncio client. Only this module imports aiohttp.

aiohttp closes a connection whose request is cancelled, so no later request gets its response.
"""

import asyncio
import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any

from ._access import Access, split, trusting_anybody
from ._transport import CHUNK_BYTES, Request, Response, no_answer, no_connection

_NEEDS = "tercet.aio.Client needs aiohttp 3.14 or newer: install the extra tercet[aio]"
try:
    import aiohttp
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
        # These belong to one event loop, which may not run yet.
        self._sessions: dict[asyncio.AbstractEventLoop, aiohttp.ClientSession] = {}
        self._turns: dict[asyncio.AbstractEventLoop, asyncio.Semaphore] = {}
        self._tasks: set[asyncio.Task[Any]] = set()

    async def in_turn[T](self, call: Callable[[], Awaitable[T]]) -> T:
        loop = asyncio.get_running_loop()
        if loop not in self._turns:
            self._turns[loop] = asyncio.Semaphore(_CALLS_MAX)
        async with self._turns[loop]:
            return await call()

    async def exchange(
        self, access: Access, address: str, request: Request, timeout: float
    ) -> Response:
        # aiohttp has no timeout for a node that takes no more of a body.
        chunks = _Chunks(request.body) if len(request.body) > CHUNK_BYTES else None
        sending = _send(self._session(), access, address, request, timeout, chunks)
        try:
            return await self._run(sending, timeout if chunks else None, chunks)
        except aiohttp.ConnectionTimeoutError as error:
            raise no_connection(address, TimeoutError("timed out")) from error
        except aiohttp.ClientConnectorError as error:
            raise no_connection(address, _cause(error)) from error
        except TimeoutError as error:
            raise no_answer(address, TimeoutError()) from error
        except (aiohttp.ClientError, OSError) as error:
            raise no_answer(address, _cause(error)) from error

    async def fetch_chain(self, address: str, server_name: str, timeout: float) -> list[bytes]:
        return await self._run(_fetch_chain(address, server_name), timeout, None)

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], bool]:
        task = self._start(work())
        return lambda: not task.done()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        loop = asyncio.get_running_loop()
        self._turns.pop(loop, None)
        tasks = [task for task in self._tasks.copy() if task.get_loop() is loop]
        for task in tasks:
            task.cancel()
        closing = [self._sessions.pop(loop).close()] if loop in self._sessions else []
        await asyncio.gather(*tasks, *closing, return_exceptions=True)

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

    def _session(self) -> aiohttp.ClientSession:
        loop = asyncio.get_running_loop()
        if loop not in self._sessions:
            self._sessions[loop] = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0), cookie_jar=aiohttp.DummyCookieJar()
            )
            # It would repeat a PUT or a DELETE, and hide that the first may have got through.
            self._sessions[loop]._retry_connection = False
        return self._sessions[loop]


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
        content = await it.read()
        return Response(it.status, it.reason or "", cluster, generation, generation_id, content)


async def _fetch_chain(address: str, server_name: str) -> list[bytes]:
    host, port = split(address)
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
