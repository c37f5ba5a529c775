"""A search of a topic. Each request is one bounded step, and any node can take the next."""

from collections import deque
from collections.abc import AsyncIterator

from .._transport import Json, Transport, path_of
from ..errors import Error
from ..records import Match, decode
from .partitions import explain_deadline, held_back


class Search(AsyncIterator[Match]):
    """As `tercet.Search`, for asyncio. A cancelled call leaves it at its place."""

    def __init__(self, transport: Transport, topic: str, query: Json) -> None:
        self._transport = transport
        self._topic = topic
        # It is `None` when the search has finished.
        self._query: Json | None = query
        self._buffer: deque[Match] = deque()

    async def __anext__(self) -> Match:
        while not self._buffer and self._query is not None:
            await self._step(self._query)
        if self._buffer:
            return self._buffer.popleft()
        raise StopAsyncIteration

    async def _step(self, query: Json) -> None:
        path = path_of("topics", self._topic, "search")
        try:
            step = await self._transport.get(path, query, has_seq="cursor" in query)
        except Error as error:
            await explain_deadline(self._transport, self._topic, error)
            raise
        if step["held_back"]:  # A node of 0.4.0 does not wait for the transaction.
            raise Error("DEADLINE", held_back(self._topic))
        if self._query is not query:
            return  # Another task has taken this step.
        matches = (
            Match(it["partition"], it["stream"], decode(it["record"])) for it in step["matches"]
        )
        rest = None if step["finished"] else {**query, "cursor": step["cursor"]}
        # Both at once, so that Ctrl-C cannot separate the matches from their place.
        self._buffer, self._query = deque(matches), rest
