"""Reads all partitions of a topic."""

import math
from collections import deque
from collections.abc import AsyncIterator

from .._transport import Json, Transport
from ..records import Record
from .partitions import partition_name
from .reader import PAGE_RECORDS, Reader, page_limit, wait_seconds
from .source import TopicSource


class TopicReader(AsyncIterator[Record]):
    """As `tercet.TopicReader`, for asyncio. A cancelled call leaves it at its place."""

    def __init__(self, transport: Transport, topic: str, start: Json, *, follows: bool) -> None:
        self._transport = transport
        self._topic = topic
        self._start = start
        self._follows = follows
        self._source = TopicSource(transport, topic, self._open_reader, follows=follows)
        # The readers that the present loop over `read()` has yet to finish, once it has begun.
        self._unfinished: deque[Reader] | None = None
        # `Transport.closes` when the present loop began.
        self._closes: int | None = None

    @property
    def has_missed_tombstones(self) -> bool:
        """Whether its `TRIMMED` was for a tombstone that compaction has removed ahead of it."""
        return any(reader.has_missed_tombstones for reader in self._source.readers)

    def __aiter__(self) -> TopicReader:
        self._unfinished = None
        self._closes = self._transport.closes
        return self

    async def __anext__(self) -> Record:
        return await (self._next_followed() if self._follows else self._next_until_end())

    async def next_page(
        self, limit: int = PAGE_RECORDS, *, wait: float | None = None
    ) -> list[Record]:
        """Returns up to `limit` records of one partition, or none if `wait` seconds pass."""
        seconds = 0 if wait is None and not self._follows else wait_seconds(wait)
        partition = await self._source.ready(page_limit(limit), seconds)
        return [] if partition is None else self._source.readers[partition]._take(limit)

    async def _open(self) -> None:
        await self._source.look()
        if "last" in self._start:
            self._start = {}  # All records of a later partition will be new.

    async def _open_reader(self, partition: int, stream_id: int) -> Reader:
        reader = Reader(
            self._transport,
            partition_name(self._topic, partition),
            dict(self._start),
            follows=self._follows,
            stream_id=stream_id,
            partition=partition,
        )
        if self._start:
            await reader._open()
        return reader

    async def _next_followed(self) -> Record:
        """A `close` ends a loop also if it came while the program handled a record."""
        closes, self._closes = self._closes, None
        if closes is not None:
            self._transport.raise_if_closed(closes)
        partition = await self._source.ready(PAGE_RECORDS, math.inf)
        assert partition is not None, "a wait without an end finds records"
        self._closes = closes
        return self._source.readers[partition]._buffer.popleft()

    async def _next_until_end(self) -> Record:
        if self._unfinished is None:
            await self._source.look()
            await self._source.begin(PAGE_RECORDS)
            self._unfinished = deque(reader.__aiter__() for reader in self._source.readers)
        unfinished = self._unfinished
        while unfinished:
            reader = unfinished[0]
            try:
                record = await reader.__anext__()
            except StopAsyncIteration:
                if unfinished and unfinished[0] is reader:  # Otherwise another task was faster.
                    unfinished.popleft()
                continue
            if not reader._buffer:
                unfinished.rotate(-1)  # Retention must not overtake the other partitions.
            return record
        raise StopAsyncIteration
