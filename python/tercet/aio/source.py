"""Where the next records come from: one stream, or the partitions of a topic in turn."""

import time
from collections.abc import Awaitable, Callable
from typing import Protocol

from .._transport import Json, Transport, path_of
from ..errors import Error
from .reader import LONG_POLL, Reader

# In seconds. A request can wait in only one partition, and the others are looked at so often.
_PAUSE = 0.2
# With many partitions a look is slow. Then the pause is so many times as long, up to `LONG_POLL`.
_PAUSE_PER_LOOK = 10
# About the size of the first pages of all partitions together.
_FIRST_PAGES_BYTES = 16 << 20


class Source(Protocol):
    readers: list[Reader]
    """One for each partition."""
    turn: int
    """The partition that is asked first."""

    async def ready(self, limit: int, wait: float) -> int | None:
        """Returns a partition whose reader has records in its buffer, or none after `wait`."""


class StreamSource:
    def __init__(self, reader: Reader) -> None:
        self.readers = [reader]
        self.turn = 0

    async def ready(self, limit: int, wait: float) -> int | None:
        await self.readers[0]._fill(limit, wait)
        return 0 if self.readers[0]._buffer else None


class TopicSource:
    """One request tells the ends of all partitions. Those with records give a page each in turn."""

    def __init__(
        self,
        transport: Transport,
        topic: str,
        open_reader: Callable[[int, int], Awaitable[Reader]],
        *,
        follows: bool,
    ) -> None:
        """`open_reader` gets the number and the id of each partition, also of an added one."""
        self.readers: list[Reader] = []
        self.turn = 0
        self._transport = transport
        self._topic = topic
        self._open_reader = open_reader
        self._follows = follows
        # The numbers that each partition was last known to have.
        self._seqs: list[range] = []
        self._described: list[Json] = []
        self._has_begun = False
        # The partition that had the last records.
        self._latest = 0
        # When the last look began, and when the next is due.
        self._looked_at = self._look_at = float("-inf")

    async def ready(self, limit: int, wait: float) -> int | None:
        deadline = time.monotonic() + wait
        closes = self._transport.closes
        await self.begin(limit)
        while not (self.readers and self.readers[self._latest]._buffer):
            if wait:
                self._transport.raise_if_closed(closes)
            is_last_look = self._looked_at > deadline
            if not is_last_look and time.monotonic() >= self._look_at:
                await self.look()
            if (partition := self._next_behind()) is not None:
                await self._fetch(partition, limit, 0)
            elif self._looked_at > deadline:
                return None
            elif time.monotonic() >= deadline:
                await self.look()
            else:
                await self._wait(limit, min(deadline, self._look_at) - time.monotonic())
        self.turn = self._latest + 1
        return self._latest

    async def look(self) -> None:
        """Learns of new records and of new partitions."""
        begun = time.monotonic()
        partitions = await self._describe()
        pause = max(_PAUSE, _PAUSE_PER_LOOK * (time.monotonic() - begun))
        for number in range(len(self.readers), len(partitions)):
            reader = await self._open_reader(number, partitions[number]["id"])
            if self._has_begun and reader.next_seq is None:
                reader._start = {"from": 1}  # All records of an added partition are new.
            if number == len(self.readers):  # Otherwise another task was faster.
                self.readers.append(reader)
        self._seqs = [range(it["first_seq"], self._end_of(it)) for it in partitions]
        self._described = partitions
        self._looked_at = begun
        self._look_at = time.monotonic() + (
            LONG_POLL if len(partitions) == 1 else min(pause, LONG_POLL)
        )

    async def begin(self, limit: int) -> None:
        """Gives every reader a place, so that a trim ahead of it is noticed.

        Each gets its first records at once. Otherwise retention would overtake it before its turn.
        """
        if self._has_begun:
            return
        await self.look()
        for reader, partition in zip(self.readers, self._described):
            if reader.next_seq is not None:
                continue
            if partition["first_seq"] < partition["next_seq"]:
                await reader._fetch(min(limit, _first_page_size(partition, len(self.readers))), 0)
            else:
                reader._start = {"from": partition["next_seq"]}
        self._has_begun = True

    async def _describe(self) -> list[Json]:
        path = path_of("topics", self._topic)
        try:
            topic = await self._transport.get(path, {}, has_seq=bool(self.readers))
        except Error as error:
            if error.reason == "NOT_FOUND" and self._follows and not self.readers:
                return []
            raise
        partitions: list[Json] = topic["partitions"]
        if self.readers and self.readers[0].stream_id != partitions[0]["id"]:
            recreated = Error("RECREATED", f"the topic {self._topic} was deleted and created again")
            recreated.stream = self._topic
            raise recreated
        return partitions

    def _end_of(self, partition: Json) -> int:
        """A follower waits at an open transaction. Any other reader must not end there."""
        stable_seq = partition.get("stable_seq") if self._follows else None
        return int(stable_seq or partition["next_seq"])

    def _next_behind(self) -> int | None:
        count = len(self._seqs)
        for step in range(count):
            partition = (self.turn + step) % count
            seqs = self._seqs[partition]
            if (self.readers[partition].next_seq or seqs.start) < seqs.stop:
                return partition
        return None

    async def _fetch(self, partition: int, limit: int, wait: float) -> None:
        reader = self.readers[partition]
        if not reader._buffer:
            await reader._fetch(limit, wait)
            self._seqs[partition] = range(self._seqs[partition].start, reader._end_seq)
        if reader._buffer:
            self._latest = partition

    async def _wait(self, limit: int, seconds: float) -> None:
        if self._seqs:
            await self._fetch(self._latest, limit, max(seconds, 0))
        else:
            await self._transport.network.sleep(max(seconds, 0))


def _first_page_size(partition: Json, count: int) -> int:
    record_bytes = partition["bytes"] // (partition["next_seq"] - partition["first_seq"]) + 1
    return int(max(_FIRST_PAGES_BYTES // count // record_bytes, 1))
