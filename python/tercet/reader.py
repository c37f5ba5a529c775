"""The blocking iterators. Each runs its namesake in `tercet.aio`."""

from collections.abc import AsyncIterator, Iterator

from . import aio
from ._blocking import Forwarded, run
from .aio.consumer import ConsumerLoop
from .aio.reader import PAGE_RECORDS
from .records import Match, Record


class Blocking[T](Iterator[T]):
    """Unlike a generator, it goes on after an error."""

    def __init__(self, core: AsyncIterator[T]) -> None:
        self._core = core

    def __next__(self) -> T:
        try:
            return run(self._next())
        except StopAsyncIteration:
            raise StopIteration from None

    async def _next(self) -> T:
        return await self._core.__anext__()


class Reader(Blocking[Record]):
    """An iterator over records, from `Stream.read` or `Stream.follow`, for one thread at a time.

    As with a file, a further loop continues where the last one has ended or failed.
    """

    _core: aio.Reader
    stream_id: Forwarded[int | None] = Forwarded()
    """The id of the stream, once it exists. Another one fails the read with `RECREATED`."""
    has_missed_tombstones: Forwarded[bool] = Forwarded()
    """Whether its `TRIMMED` was for a tombstone that compaction has removed ahead of it."""

    @property
    def next_seq(self) -> int | None:
        """The number at which the reader continues; `None` until it is known."""
        return self._core.next_seq

    def __iter__(self) -> Reader:
        self._core.__aiter__()
        return self

    def __next__(self) -> Record:
        # A coroutine for each record would slow a read down.
        buffer = self._core._buffer
        return buffer.popleft() if buffer else Blocking.__next__(self)

    def next_page(self, limit: int = PAGE_RECORDS, *, wait: float | None = None) -> list[Record]:
        """Returns up to `limit` records, or none if `wait` seconds pass at the end of the stream.

        Without `wait`, the reader of `follow` waits forever, and that of `read` not at all.
        """
        return run(self._core.next_page(limit, wait=wait))


class TopicReader(Blocking[Record]):
    """An iterator over all partitions, from `Topic.read` or `Topic.follow`, for one thread.

    The records of each partition come in order, and have its number in `partition`.
    """

    _core: aio.TopicReader
    has_missed_tombstones: Forwarded[bool] = Forwarded()
    """As for a `Reader`."""

    def __iter__(self) -> TopicReader:
        self._core.__aiter__()
        return self

    def __next__(self) -> Record:
        buffer = self._core._buffer
        return buffer.popleft() if buffer else Blocking.__next__(self)

    def next_page(self, limit: int = PAGE_RECORDS, *, wait: float | None = None) -> list[Record]:
        """Does the same as `Reader.next_page`. The partitions give their pages in turn."""
        return run(self._core.next_page(limit, wait=wait))


class ConsumedRecords(Blocking[Record]):
    """An iterator over records, from `Consumer.records`."""

    _core: ConsumerLoop

    def __next__(self) -> Record:
        return self._core.next_fetched() or Blocking.__next__(self)


class Search(Blocking[Match]):
    """An iterator over matches, from `Topic.search`. It ends only when all is searched."""
