"""The network of the asyncio client. Only this module imports aiohttp.

aiohttp closes a connection whose request is cancelled, so no later request gets its response.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
from typing import AsyncIterator

from ._access import Access, Handshake, split
from ._transport import CHUNK_BYTES, Request, Response, no_answer, no_connection

_NEEDS = "tercet.aio.Client needs aiohttp 3.12 or newer: install the extra tercet[aio]"
try:
    import aiohttp
    from yarl import URL
except ImportError as missing:
    raise ImportError(_NEEDS) from missing
# An older one may repeat a request, whatever `_retry_connection` says.
if tuple(map(int, aiohttp.__version__.split(".")[:2])) < (3, 12):
    raise ImportError(_NEEDS)

# To each node. More requests queue, so that a burst does not use up the files of the process.
_CONNECTIONS_MAX = 100


class Sessions:
    """The `Network` of the asyncio client."""

    close_ends_all = True

    def __init__(self) -> None:
        # A session belongs to one event loop, which may not run yet. Readers that wait have one
        # of their own, so that no other request queues behind them.
        self._sessions: dict[tuple[asyncio.AbstractEventLoop, bool], aiohttp.ClientSession] = {}

    async def exchange(
        self, access: Access, address: str, request: Request, timeout: float
    ) -> Response:
        session = self._session(waits=request.wait > 0)
        send = _send if len(request.body) <= CHUNK_BYTES else _send_in_chunks
        try:
            return await send(session, access, address, request, timeout)
        except aiohttp.ConnectionTimeoutError as error:
            raise no_connection(address, socket.timeout("timed out")) from error
        except aiohttp.ClientConnectorError as error:
            raise no_connection(address, _cause(error)) from error
        except asyncio.TimeoutError as error:
            raise no_answer(address, socket.timeout()) from error
        except (aiohttp.ClientError, OSError) as error:
            raise no_answer(address, _cause(error)) from error
        except asyncio.CancelledError as error:
            # A session that closes cancels the requests in its queue. Before Python 3.11, that
            # cannot be told from a cancellation of the task.
            if session.closed and not getattr(asyncio.current_task(), "cancelling", lambda: 1)():
                raise no_connection(address, error) from error
            raise

    async def shake_hands(self, address: str, handshake: Handshake, timeout: float) -> None:
        task = asyncio.ensure_future(_shake_hands(address, handshake))
        try:
            # Before Python 3.12, `wait_for` can swallow a cancellation.
            await asyncio.wait([task], timeout=timeout)
            if not task.done():
                raise socket.timeout("timed out")
            task.result()
        finally:
            task.cancel()

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def close(self) -> None:
        keys = [(asyncio.get_running_loop(), waits) for waits in (False, True)]
        sessions = [self._sessions.pop(key) for key in keys if key in self._sessions]
        await asyncio.gather(*(session.close() for session in sessions))

    def _session(self, *, waits: bool) -> aiohttp.ClientSession:
        key = (asyncio.get_running_loop(), waits)
        if key not in self._sessions:
            limit = 0 if waits else _CONNECTIONS_MAX
            self._sessions[key] = aiohttp.ClientSession(
                connector=aiohttp.TCPConnector(limit=0, limit_per_host=limit),
                cookie_jar=aiohttp.DummyCookieJar(),
            )
            # It would repeat a PUT or a DELETE, and hide that the first may have got through.
            self._sessions[key]._retry_connection = False
        return self._sessions[key]


async def _send(
    session: aiohttp.ClientSession,
    access: Access,
    address: str,
    request: Request,
    timeout: float,
    chunks: AsyncIterator[bytes] | None = None,
) -> Response:
    if session.closed:
        raise ConnectionError("the client is closed")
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
        return Response(it.status, it.reason or "", cluster, generation, await it.read())


async def _send_in_chunks(
    session: aiohttp.ClientSession, access: Access, address: str, request: Request, timeout: float
) -> Response:
    """Gives up when a node takes no more of the body, for which aiohttp has no timeout."""
    sent = 0

    async def chunks() -> AsyncIterator[bytes]:
        nonlocal sent
        while chunk := request.body[sent : sent + CHUNK_BYTES]:
            yield chunk
            sent += len(chunk)
            await asyncio.sleep(0)  # Otherwise aiohttp goes on writing to a broken connection.

    task = asyncio.ensure_future(_send(session, access, address, request, timeout, chunks()))
    try:
        while not task.done():
            before = sent
            await asyncio.wait([task], timeout=timeout)
            if sent == before and not task.done():
                raise asyncio.TimeoutError
        return task.result()
    finally:
        task.cancel()


async def _shake_hands(address: str, handshake: Handshake) -> None:
    reader, writer = await asyncio.open_connection(*split(address))
    try:
        while (data := handshake.to_send()) is not None:
            writer.write(data)
            handshake.receive(await reader.read(CHUNK_BYTES))
    finally:
        writer.close()


def _cause(error: BaseException) -> BaseException:
    """Returns the error of `ssl` or of the socket that aiohttp has wrapped."""
    while error.__cause__ and type(error) is not ssl.SSLError:
        error = error.__cause__
    return error
