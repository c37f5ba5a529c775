"""A reader whose offset the cluster stores.

    offset <= the reader's next_seq

The records between the two have been returned, and are not committed. A rewind makes them equal.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import AsyncIterator, Iterator, List

from .._arguments import instance, text, warn
from .._transport import Transport, path_of
from ..errors import Conflict, Error
from ..records import Appended, Record
from .atomic import Atomic
from .partitions import Partitions
from .reader import PAGE_RECORDS, Reader, wait_seconds

# So many returned records are told from those of another stream.
_REMEMBERED_MAX = 10_000


class Consumer:
    """As `tercet.Consumer`, for asyncio, and for one task at a time."""

    def __init__(
        self, transport: Transport, partitions: Partitions, stream: str, name: str
    ) -> None:
        self.name = text("the name of a consumer", name)
        self.offset: int | None = None
        self._transport = transport
        self._partitions = partitions
        self._stream = stream
        # The highest number that was ever returned.
        self._returned_seq = 0
        # The hashes of the latest returned records by their numbers, since a record has no stream.
        self._returned: OrderedDict[int, int] = OrderedDict()
        # The offsets of failed or cancelled commits of records, one of which may be stored.
        self._unsure: set[int] = set()
        self._start_at_offset(None)

    def __aiter__(self) -> AsyncIterator[Record]:
        return self.records()

    def records(self, *, wait: float | None = None) -> AsyncIterator[Record]:
        """Returns the records after the last commit, until none comes for `wait` seconds."""
        loop = _Loop(self, wait_seconds(wait))
        self.rewind()  # The last loop may have ended with an exception, in the middle of its work.
        return loop

    async def next_page(
        self, limit: int = PAGE_RECORDS, *, wait: float | None = None
    ) -> list[Record]:
        """Waits for the next records, and returns up to `limit`; none after `wait` seconds."""
        self._warn_of_left_page(beyond=0)
        page = _Page(await self._reader.next_page(limit, wait=wait))
        if page:
            self._page, self._looped_seq = page, 0
            self._note_returned(page[:])
        return page

    def rewind(self) -> None:
        """Goes back to the last commit, so that the uncommitted records are returned again."""
        if self._has_uncommitted():
            self._start_at_offset(self._reader.stream_id)

    async def commit(self, record: Record | None = None) -> None:
        """Stores the offset after `record`, or after all pages so far."""
        nothing = Atomic(self._transport, self._partitions)
        if record is None:
            if self._next_seq_after_pages() is not None:
                await self.commit_with(nothing)
            return
        while (next_seq := self._next_seq_after(record)) is not None:
            try:
                await self._store(nothing, next_seq)
            except Conflict as error:
                # It is no conflict if an earlier commit of this instance has happened after all.
                is_own = error.next_seq in self._unsure
                if not is_own or (self._reader.next_seq or 0) < (self.offset or 0):
                    self.rewind()
                if not is_own:
                    raise
            except BaseException:
                self._unsure.add(next_seq)
                raise

    async def commit_with(self, atomic: Atomic, record: Record | None = None) -> list[Appended]:
        """Does the same as `commit`, in one request with `atomic`: both happen, or neither."""
        instance("atomic", atomic, Atomic, "from client.atomic()")
        next_seq = self._next_seq_after_pages() if record is None else self._next_seq_after(record)
        # An offset that does not move would not stop a second copy of the results.
        if next_seq is None:
            raise RuntimeError(
                "there is no record to commit: call next_page first, also after a failed commit"
            )
        try:
            return await self._store(atomic, next_seq)
        except BaseException:
            # If this commit has happened after all, the next one learns that by its `Conflict`.
            self.rewind()
            raise

    async def _open(self) -> None:
        path = path_of("streams", self._stream, "consumers", self.name)
        try:
            stored = await self._transport.get(path, {})
        except Error as error:
            if error.reason != "NOT_FOUND":
                raise
        else:
            self.offset = stored["next_seq"]
            self._start_at_offset(stored["stream_id"])

    async def _next_in_loop(self, wait: float) -> Record:
        reader = self._reader
        await reader._fill(PAGE_RECORDS, wait)
        if not reader._buffer:
            raise StopAsyncIteration
        record = reader._buffer.popleft()
        self._looped_seq = record.seq
        self._note_returned([record])
        return record

    def _note_returned(self, records: list[Record]) -> None:
        self._returned_seq = max(self._returned_seq, records[-1].seq)
        self._returned.update((record.seq, hash(record)) for record in records)
        while len(self._returned) > _REMEMBERED_MAX:
            self._returned.popitem(last=False)

    async def _store(self, atomic: Atomic, next_seq: int) -> list[Appended]:
        position = {
            "stream": self._stream,
            "stream_id": self._reader.stream_id,
            "consumer": self.name,
            "next_seq": next_seq,
            "expect_seq": self.offset or 0,
        }
        try:
            appended = await atomic._send(self._transport, [position], None)
        except Conflict as error:
            if (error.stream, error.consumer) != (self._stream, self.name):
                raise
            if not error.next_seq:
                # A program goes on after a `Conflict`, and would repeat all its work.
                why = (
                    f"the offset of {self.name} in {self._stream} was deleted while it ran: store "
                    "one with `tercet consumer set`, or a new consumer begins at the first record"
                )
                raise Error("NOT_FOUND", why, error.outcome) from error
            self.offset = error.next_seq
            raise
        self.offset = next_seq
        self._unsure.clear()
        return appended

    def _next_seq_after(self, record: Record) -> int | None:
        """Returns `None` if the record is committed already, or will be returned again."""
        seq = instance("record", record, Record, "a Record").seq
        if seq > self._returned_seq or self._returned.get(seq, hash(record)) != hash(record):
            raise ValueError(f"record {record.seq} is not one that {self.name} has returned")
        is_uncommitted = (self.offset or 0) <= record.seq < (self._reader.next_seq or 0)
        return record.seq + 1 if is_uncommitted else None

    def _next_seq_after_pages(self) -> int | None:
        """Returns `None` if all is committed."""
        if self._looped_seq >= (self.offset or 1):
            # In a `finally`, this commit would cover the record whose work has failed.
            raise RuntimeError(
                "in or after a loop over a consumer, pass the last record that is done to the commit"
            )
        self._warn_of_left_page(beyond=1)
        return self._reader.next_seq if self._has_uncommitted() else None

    def _warn_of_left_page(self, *, beyond: int) -> None:
        """Warns if a loop over the last page has left more than so many uncommitted records."""
        left = [it for it in self._page.unfinished() if it.seq >= (self.offset or 0)]
        if len(left) > beyond:
            warn(
                f"a loop over a page of {self.name} stopped at record {left[0].seq}, but the next "
                "commit covers the whole page: call rewind() after a failure, or use "
                "`for record in consumer` and commit(record)"
            )
            self._page = _Page()

    def _has_uncommitted(self) -> bool:
        return self._reader.next_seq != self.offset

    def _start_at_offset(self, stream_id: int | None) -> None:
        start = {} if self.offset is None else {"from": self.offset}
        self._reader = Reader(
            self._transport, self._stream, start, follows=True, stream_id=stream_id
        )
        # What was returned last: a page, or the record with this number in a loop.
        self._page, self._looped_seq = _Page(), 0


class _Loop(AsyncIterator[Record]):
    """Unlike a generator, it goes on after a wait that was cancelled or has failed."""

    def __init__(self, consumer: Consumer, wait: float) -> None:
        self._consumer = consumer
        self._wait = wait
        self._closes = consumer._transport.closes

    async def __anext__(self) -> Record:
        self._consumer._transport.raise_if_closed(self._closes)
        return await self._consumer._next_in_loop(self._wait)


class _Page(List[Record]):
    """A list that knows how far the loops over it have come."""

    _reached: int | None = None

    def __iter__(self) -> Iterator[Record]:
        for index, record in enumerate(super().__iter__()):
            self._reached = index
            yield record
        self._reached = None

    def unfinished(self) -> list[Record]:
        """Returns the record at which the last loop has stopped, and those after it."""
        return [] if self._reached is None else self[self._reached :]
