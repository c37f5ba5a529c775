"""Reads all partitions of a topic."""

import math
from collections import deque
from collections.abc import AsyncIterator

from .._transport import Json, Transport
from ..records import Record
from .partitions import partition_name
from .reader import LOOP_RECORDS, PAGE_RECORDS, Reader, page_limit, wait_seconds
from .source import TopicSource


class TopicReader(AsyncIterator[Record]):
    """As `tercet.TopicReader`, for asyncio. A cancelled call leaves it at its place."""

    def __init__(self, transport: Transport, topic: str, start: Json, *, follows: bool) -> None:
        self._transport = transport
        self._topic = topic
        self._start = start
        self._follows = follows
        self._source = TopicSource(transport, topic, self._new_reader, follows=follows)
        # The buffer of the reader whose page a loop is handing out.
        self._buffer: deque[Record] = deque()
        # `Transport.closes` when the present loop began.
        self._closes: int | None = None

    @property
    def has_missed_tombstones(self) -> bool:
        """Whether its `TRIMMED` was for a tombstone that compaction has removed ahead of it."""
        return any(reader.has_missed_tombstones for reader in self._source.readers)

    def __aiter__(self) -> TopicReader:
        for reader in self._source.readers:
            reader.__aiter__()
        if not self._follows:
            self._source.turn = 0
        self._closes = self._transport.closes
        return self

    async def __anext__(self) -> Record:
        if not self._buffer:
            partition = await (self._next_followed() if self._follows else self._next_until_end())
            self._buffer = self._source.readers[partition]._buffer
        return self._buffer.popleft()

    async def next_page(
        self, limit: int = PAGE_RECORDS, *, wait: float | None = None
    ) -> list[Record]:
        """Returns up to `limit` records of one partition, or none if `wait` seconds pass."""
        seconds = 0 if wait is None and not self._follows else wait_seconds(wait)
        partition = await self._source.ready(page_limit(limit), seconds)
        return [] if partition is None else self._source.readers[partition]._take(limit)

    async def _open(self) -> None:
        await self._source.find_partitions()
        is_relative = "last" in self._start
        if is_relative:
            self._start = {}  # All records of a later partition will be new.
        if is_relative or self._start:
            await self._source.fix_starts()

    def _new_reader(self, partition: int, described: Json) -> Reader:
        return Reader(
            self._transport,
            partition_name(self._topic, partition),
            dict(self._start),
            follows=self._follows,
            stream_id=described["id"],
        )

    async def _next_followed(self) -> int:
        """A `close` ends a loop also if it came while the program handled a record."""
        closes, self._closes = self._closes, None
        if closes is not None:
            self._transport.raise_if_closed(closes)
        partition = await self._source.ready(LOOP_RECORDS, math.inf)
        assert partition is not None, "a wait without an end finds records"
        self._closes = closes
        return partition

    async def _next_until_end(self) -> int:
        source = self._source
        await source.begin(LOOP_RECORDS)
        while (partition := source.next_filled()) is None:
            unfinished = [it for it in source.in_turn() if source.readers[it]._is_unfinished()]
            if not unfinished:
                raise StopAsyncIteration
            postponed = await source.fetch(unfinished, LOOP_RECORDS, 0)
            for answered in set(unfinished) - postponed:
                source.readers[answered]._note_end_of_loop()
        return partition
