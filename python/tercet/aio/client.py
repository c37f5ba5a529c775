"""The client: it hands out streams, topics and atomic requests that share one transport."""

from __future__ import annotations

import ssl

from .._arguments import instance
from .._transport import Network, Transport, path_of
from ..partitioners import Partitioner
from ..settings import TopicInfo, decode_topic
from .atomic import Atomic
from .partitions import Partitions
from .stream import Stream
from .topic import Topic


class Client:
    """As `tercet.Client`, for asyncio. Tasks may share it, and it can be made before the loop."""

    def __init__(
        self, url: str | None = None, *, timeout: float = 10, tls: ssl.SSLContext | None = None
    ) -> None:
        self._transport = Transport(self._network(), url, timeout, tls)
        self._partitions = Partitions(self._transport)

    def stream(self, name: str) -> Stream:
        """Returns a handle to a stream, without a request."""
        return Stream(self._transport, self._partitions, name)

    def topic(self, name: str, *, partitioner: Partitioner = "murmur2") -> Topic:
        """Returns a handle to a topic, without a request."""
        return Topic(self._transport, self._partitions, name, partitioner)

    async def topics(self, prefix: str = "") -> list[TopicInfo]:
        """Returns the topics that the client may read, in the order of their names."""
        query = {"prefix": prefix} if instance("prefix", prefix, str, "str") else {}
        topics: list[TopicInfo] = []
        while True:
            page = await self._transport.get(path_of("topics"), query)
            topics += map(decode_topic, page["topics"])
            if not page["more"]:
                return topics
            query["after"] = topics[-1].name

    async def partitions(self, topic: str) -> list[Stream]:
        """Returns the streams of a topic, in order."""
        return await self.topic(topic).partitions()

    def atomic(self) -> Atomic:
        """Begins a request of which all parts happen, or none."""
        return Atomic(self._transport, self._partitions)

    async def close(self) -> None:
        """Closes the connections. Calls under way raise `Closed`; a later one opens another."""
        await self._transport.close()

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __repr__(self) -> str:
        return f"<tercet.aio.Client of {','.join(self._transport.access.addresses)}>"

    def _network(self) -> Network:
        from .._aiohttp import Sessions  # The blocking client must work without aiohttp.

        return Sessions()
