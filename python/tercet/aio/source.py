"""Where the next records come from: one stream, or the partitions of a topic in turn."""

import time
from collections.abc import Callable, Iterable
from itertools import chain
from typing import Protocol

from .._transport import Json, Transport, path_of
from ..errors import Error
from .partitions import explain_deadline
from .reader import CREATION_POLL, LONG_POLL, Reader
from .topic_pages import Place, Wanted, read_pages

# About the most that the first pages of all partitions hold together, but each may have a record.
# Later pages are fetched when these are used up, and a node ends their answer at about 4 MiB.
_FIRST_PAGES_BYTES = 16 << 20
_FIRST_PAGES_RECORDS = 250_000
# A request asks for no more full pages. They share the room of its answer, and each page that is
# cut short costs a consumer a commit.
_FULL_PAGES_MAX = 16


class Source(Protocol):
    readers: list[Reader]
    """One for each partition."""
    turn: int
    """The partition that is asked first."""
    moved: set[int]
    """The partitions whose readers have got a page, until the caller takes them out."""

    async def ready(self, limit: int, wait: float) -> int | None:
        """Returns a partition whose reader has records in its buffer, or none after `wait`."""

    def next_filled(self) -> int | None:
        """Does the same without a request."""

    def replace(self, partition: int, reader: Reader) -> None:
        """Goes on at another place in a partition."""


class StreamSource:
    def __init__(self, reader: Reader) -> None:
        self.readers = [reader]
        self.turn = 0
        self.moved: set[int] = set()

    async def ready(self, limit: int, wait: float) -> int | None:
        self.moved.add(0)
        await self.readers[0]._fill(limit, wait)
        return self.next_filled()

    def next_filled(self) -> int | None:
        return 0 if self.readers[0]._buffer else None

    def replace(self, partition: int, reader: Reader) -> None:
        self.readers[partition] = reader


class TopicSource:
    """One request fills the buffers of many readers. Those with records give a page each in turn."""

    def __init__(
        self,
        transport: Transport,
        topic: str,
        new_reader: Callable[[int, Json], Reader],
        *,
        follows: bool,
    ) -> None:
        """`new_reader` gets the number and the description of each partition, also an added one."""
        self.readers: list[Reader] = []
        self.turn = 0
        self.moved: set[int] = set()
        self._transport = transport
        self._topic = topic
        self._new_reader = new_reader
        self._follows = follows
        self._has_begun = False
        # The partition whose page is being handed out.
        self._current: int | None = None
        # The partitions that have lost their buffers, and must not lose their turn as well.
        self._replaced: set[int] = set()

    async def ready(self, limit: int, wait: float) -> int | None:
        deadline = time.monotonic() + wait
        closes = self._transport.closes
        await self.begin(limit)
        if self._replaced:
            replaced = [it for it in self.in_turn() if it in self._replaced]
            await self.fetch([it for it in replaced if not self.readers[it]._buffer], limit, 0)
            self._replaced.clear()
        while (partition := self.next_filled()) is None:
            if wait:
                self._transport.raise_if_closed(closes)
            seconds = min(max(deadline - time.monotonic(), 0), LONG_POLL)
            if await self._poll(limit, seconds) and time.monotonic() >= deadline:
                return self.next_filled()
        return partition

    def replace(self, partition: int, reader: Reader) -> None:
        self.readers[partition] = reader
        self._replaced.add(partition)
        if self._current == partition:
            self._current = None

    def next_filled(self) -> int | None:
        """Returns the partition whose records are next, among those that have arrived."""
        if self._current is not None and self.readers[self._current]._buffer:
            return self._current
        self._current = next((it for it in self.in_turn() if self.readers[it]._buffer), None)
        if self._current is not None:
            self.turn = self._current + 1
        return self._current

    def in_turn(self) -> Iterable[int]:
        return chain(range(self.turn, len(self.readers)), range(self.turn))

    async def find_partitions(self) -> None:
        """Makes a reader for each partition that has none."""
        partitions = await self._describe()
        for number in range(len(self.readers), len(partitions)):
            reader = self._new_reader(number, partitions[number])
            if self._has_begun and not reader._start:
                reader._start = {"from": 1}  # All records of an added partition are new.
            self.readers.append(reader)

    async def fix_starts(self) -> None:
        """Fixes what a start such as `last` means now."""
        numbers = range(len(self.readers))
        while partitions := [it for it in numbers if self.readers[it].next_seq is None]:
            await self._ask(Wanted(self._places(partitions), limit=0, wait=0))

    async def begin(self, limit: int) -> None:
        """Gives every reader a place, so that a trim ahead of it is noticed.

        Each gets its first records at once. Otherwise retention would overtake it before its turn.
        """
        if self._has_begun:
            return
        if not self.readers:
            await self.find_partitions()
        while partitions := [it for it in self.in_turn() if self.readers[it].next_seq is None]:
            count = len(self.readers)
            wanted = Wanted(
                self._places(partitions),
                limit=min(limit, _FIRST_PAGES_RECORDS // count),
                wait=0 if self._follows else None,
                max_bytes=_FIRST_PAGES_BYTES // count,
            )
            await self._ask(wanted)
        self._has_begun = True

    async def fetch(self, partitions: list[int], limit: int, wait: float) -> set[int]:
        """Asks once for pages of partitions with empty buffers, and returns the postponed ones."""
        # A follower stops at an open transaction. Any other reader must not end there.
        seconds = wait if wait or self._follows else None
        return await self._ask(Wanted(self._places(partitions), limit, seconds))

    async def _poll(self, limit: int, wait: float) -> bool:
        """Asks for the next pages, and returns whether all partitions are fetched to their ends."""
        if not self.readers:
            await self._transport.network.sleep(min(wait, CREATION_POLL))
            await self.find_partitions()
            return not self.readers
        partitions = self._next_to_ask(limit)
        postponed = await self.fetch(partitions, limit, wait)
        if postponed or len(partitions) < len(self.readers):
            return False
        return not any(reader._backlog() for reader in self.readers)

    def _next_to_ask(self, limit: int) -> list[int]:
        """Returns the partitions in turn, until they are known to have enough records."""
        partitions = []
        records = 0
        for partition in self.in_turn():
            partitions.append(partition)
            records += min(self.readers[partition]._backlog(), limit)
            if records >= _FULL_PAGES_MAX * limit:
                break
        return partitions

    def _places(self, partitions: list[int]) -> list[Place]:
        return [Place(it, self.readers[it].stream_id, self.readers[it]._start) for it in partitions]

    async def _ask(self, wanted: Wanted) -> set[int]:
        """Hands each reader its page, and returns the partitions that were postponed."""
        try:
            answer = await read_pages(self._transport, self._topic, wanted)
        except Error as error:
            if error.reason in ("NOT_FOUND", "RECREATED"):
                await self._describe()  # It tells what has become of the whole topic.
            if not self._follows:
                await explain_deadline(self._transport, self._topic, error)
            raise
        starts = {place.partition: place.start for place in wanted.places}
        for page in answer["pages"]:
            partition = page["partition"]
            if not starts[partition] and _has_found_no_room(page):
                continue  # A trim must not overtake a reader that has read nothing.
            self.moved.add(partition)
            self.readers[partition]._take_page(page, starts[partition])
        if answer["partition_count"] > len(self.readers):
            await self.find_partitions()
        return set(answer["postponed"])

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


def _has_found_no_room(page: Json) -> bool:
    return bool(page["first_seq"] == page["next_seq"] < page["end_seq"])
