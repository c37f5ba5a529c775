"""The client: it hands out streams, topics, queues and atomic requests that share one transport."""

import ssl
from datetime import timedelta
from typing import Self

from .._arguments import instance, text
from .._transport import Json, Network, Transport, path_of
from ..partitioners import Partitioner
from ..settings import QueueInfo, TopicInfo, decode_queue, decode_topic
from .atomic import Atomic
from .keeper import Keeper
from .partitions import Partitions
from .queue import Queue
from .stream import Stream
from .topic import Topic


class Client:
    """As `tercet.Client`, for asyncio. Tasks may share it, and it can be made before the loop."""

    def __init__(
        self, url: str | None = None, *, timeout: float = 10, tls: ssl.SSLContext | None = None
    ) -> None:
        self._transport = Transport(self._network(), url, timeout, tls)
        self._partitions = Partitions(self._transport)
        self._keeper = Keeper(self._transport)

    def stream(self, name: str) -> Stream:
        """Returns a handle to a stream, without a request."""
        return Stream(self._transport, self._partitions, name)

    def topic(self, name: str, *, partitioner: Partitioner = "murmur2") -> Topic:
        """Returns a handle to a topic, without a request."""
        return Topic(self._transport, self._partitions, name, partitioner)

    async def topics(self, prefix: str = "") -> list[TopicInfo]:
        """Returns the topics that the client may read, in the order of their names."""
        return [decode_topic(it) for it in await self._list("topics", prefix, {})]

    def queue(self, name: str, *, lease: timedelta | None = None) -> Queue:
        """Returns a handle to a queue, without a request."""
        return Queue(self._transport, self._keeper, name, lease)

    async def queues(self, prefix: str = "", *, topic: str | None = None) -> list[QueueInfo]:
        """Returns the queues that the client may read, in the order of their names."""
        query = {} if topic is None else {"topic": text("the name of a topic", topic)}
        return [decode_queue(it) for it in await self._list("queues", prefix, query)]

    async def partitions(self, topic: str) -> list[Stream]:
        """Returns the streams of a topic, in order."""
        return await self.topic(topic).partitions()

    def atomic(self) -> Atomic:
        """Begins a request of which all parts happen, or none."""
        return Atomic(self._transport, self._partitions)

    async def close(self) -> None:
        """Releases all jobs, and closes the connections. Calls under way raise `Closed`."""
        # The waits end first, or one of them would acquire the released jobs.
        await self._transport.close()
        await self._keeper.release_all()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<tercet.aio.Client of {','.join(self._transport.access.addresses)}>"

    async def _list(self, kind: str, prefix: str, query: Json) -> list[Json]:
        if instance("prefix", prefix, str, "str"):
            query["prefix"] = prefix
        rows: list[Json] = []
        while True:
            page = await self._transport.get(path_of(kind), query)
            rows += page[kind]
            if not page["more"]:
                return rows
            query["after"] = rows[-1]["name"]

    def _network(self) -> Network:
        from .._aiohttp import Sessions  # The blocking client must work without aiohttp.

        return Sessions()
