"""Reads a stream page by page. Each request names its place, so any node can answer the next."""

import math
import numbers
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable
from datetime import datetime

from .._arguments import counts, instance, seconds
from .._transport import Json, Transport, path_of
from ..errors import Error
from ..records import Record, records_of, time_text
from .fallbacks import is_about
from .partitions import explain_deadline, get_of_stream, stored_name

PAGE_RECORDS = 1000
# The most records of a page that a loop fetches. A node also ends a page at about 4 MiB.
LOOP_RECORDS = 10_000
# The longest wait of one request, in seconds. A paused node is noticed only after it.
LONG_POLL = 1.0
# A node cannot wait for a stream that does not exist, so the reader polls.
CREATION_POLL = 0.1


class Reader(AsyncIterator[Record]):
    """As `tercet.Reader`, for asyncio. A cancelled call leaves it at its place."""

    def __init__(
        self,
        transport: Transport,
        stream: str,
        start: Json,
        *,
        follows: bool,
        stream_id: int | None = None,
        purged_seq: int | None = None,
        reset_command: str | None = None,
    ) -> None:
        self.stream_id = stream_id
        self.has_missed_tombstones = False
        self._transport = transport
        self._stream = stream
        # What takes the consumer of this reader back to the first record.
        self._reset_command = reset_command
        self._start = start
        self._follows = follows
        self._buffer: deque[Record] = deque()
        self._end_seq = 0
        self._compacted_seq = 0
        # How far tombstones were removed when the reader got to its place.
        self._purged_seq = purged_seq
        # The end of the stream, and `Transport.closes`, when the present loop began.
        self._until: int | None = None
        self._closes: int | None = None

    @property
    def next_seq(self) -> int | None:
        """The number at which the reader continues; `None` until it is known."""
        return self._buffer[0].seq if self._buffer else self._start.get("from")

    def __aiter__(self) -> Reader:
        self._until, self._closes = None, self._transport.closes
        return self

    async def __anext__(self) -> Record:
        while not self._buffer:
            if self._follows:
                await self._wait_in_loop()
            elif self._is_unfinished():
                await self._fetch(LOOP_RECORDS, 0)
                self._note_end_of_loop()
            else:
                raise StopAsyncIteration
        return self._buffer.popleft()

    async def next_page(
        self, limit: int = PAGE_RECORDS, *, wait: float | None = None
    ) -> list[Record]:
        """Returns up to `limit` records, or none if `wait` seconds pass at the end."""
        limit = page_limit(limit)
        await self._fill(limit, 0 if wait is None and not self._follows else wait_seconds(wait))
        return self._take(limit)

    def _take(self, limit: int) -> list[Record]:
        if limit < len(self._buffer):
            return [self._buffer.popleft() for _ in range(limit)]
        records = list(self._buffer)
        self._buffer.clear()
        return records

    def _is_unfinished(self) -> bool:
        """Returns whether the present loop over `read()` needs a further page."""
        if self._until is None:
            return True
        # A compaction may have replaced an unread record by one beyond `_until`.
        return self._is_before(min(max(self._until, self._compacted_seq), self._end_seq))

    def _note_end_of_loop(self) -> None:
        """The first answer that a loop gets says where it ends."""
        if self._until is None:
            self._until = self._end_seq

    def _backlog(self) -> int:
        """Returns how many numbers are known to lie beyond the last page."""
        return max(self._end_seq - int(self._start.get("from", self._end_seq)), 0)

    async def _open(self) -> None:
        """Fixes the stream's id, and what a start such as `last` means now."""
        start = self._start
        await self._fetch(0, 0)
        if not start:
            self._start = start  # A trim must not overtake a reader that has read nothing.

    async def _wait_in_loop(self) -> None:
        """A `close` ends a loop also if it came while the program handled a record."""
        closes, self._closes = self._closes, None
        if closes is not None:
            self._transport.raise_if_closed(closes)
        await self._fill(LOOP_RECORDS, math.inf)
        self._closes = closes

    async def _fill(self, limit: int, wait: float) -> None:
        """Waits until the buffer has records, or for `wait` seconds at the end of the stream."""
        deadline, closes = time.monotonic() + wait, self._transport.closes
        while not self._buffer:
            if wait:
                self._transport.raise_if_closed(closes)
            await self._fetch(limit, min(max(deadline - time.monotonic(), 0), LONG_POLL))
            # A page within a hole is empty, too.
            if time.monotonic() >= deadline and not self._is_before(self._end_seq):
                break

    def _is_before(self, seq: int) -> bool:
        return bool(self._start.get("from", seq) < seq)

    async def _fetch(self, limit: int, wait: float) -> None:
        start = self._start
        try:
            page = await self._get_page(limit, wait)
        except Error as error:
            if not self._follows:
                await explain_deadline(self._transport, self._stream, error)
            if error.reason != "NOT_FOUND" or self.stream_id is not None or not self._follows:
                raise
            if "last" in self._start:
                self._start = {}  # All records of the stream will be new.
            await self._transport.network.sleep(min(wait, CREATION_POLL))
            return
        self._take_page(page, start)

    def _take_page(self, page: Json, start: Json) -> None:
        """Moves on by a page that was asked for at `start`."""
        if self._start is not start:
            return  # Another task has read on, and this page would move the reader back.
        purged_seq = page.get("purged_seq", 0)
        if self._has_lost_tombstone(purged_seq):
            raise self._missed_tombstone()
        records = records_of(page)
        self._compacted_seq = page.get("compacted_seq", 0)
        self.stream_id, self._end_seq = page["stream_id"], page["end_seq"]
        # Both at once, so that Ctrl-C cannot separate the records from their place.
        self._buffer, self._start = deque(records), {"from": page["next_seq"]}
        self._purged_seq = max(purged_seq, self._purged_seq or 0)

    async def _get_page(self, limit: int, wait: float) -> Json:
        query = {**self._start, "limit": limit, **counts(stream_id=self.stream_id)}
        has_seq = "from" in query or "stream_id" in query
        if self._follows:
            # Without this parameter, a node waits for open transactions.
            query["wait"] = "0s"

        def get(path: str, **more: str) -> Awaitable[Json]:
            return self._transport.read_pages(path, {**query, **more}, has_seq=has_seq, wait=wait)

        if self.stream_id is None:
            return await get_of_stream(self._stream, ["records"], get)
        path = path_of("streams", stored_name(self._stream), "records")
        if ":" not in self._stream and not self._transport.is_node_old:
            try:
                # The id alone would mean the first partition, also when the topic gets more.
                return await get(path, whole_topic="true")
            except Error as error:
                if not is_about(error, "whole_topic"):
                    raise
        return await get(path)

    def _has_lost_tombstone(self, purged_seq: int) -> bool:
        """A reader at record 1 has seen no key that a tombstone could delete."""
        position = self._start.get("from", 1)
        if self._purged_seq is None or position <= 1:
            return False
        return bool(purged_seq > max(self._purged_seq, position))

    def _missed_tombstone(self) -> Error:
        self.has_missed_tombstones = True
        why = (
            f"compaction has removed a tombstone of {self._stream} that this reader has not got, "
            "so a deleted key may live on: discard what it has read, and begin at the first record"
        )
        if self._reset_command:
            why += f": run `{self._reset_command}`, and make a new consumer"
        error = Error("TRIMMED", why)
        error.stream = stored_name(self._stream)
        return error


def start_of(start: int | None, since: datetime | None, last: int | None) -> Json:
    """Returns the parameter with which a read begins."""
    query = counts(start=start, last=last)
    if since is not None:
        query["since"] = time_text(since)
    if len(query) > 1:
        raise ValueError("a read begins at only one of start, since and last")
    return query if start is None else {"from": start}


def page_limit(limit: int) -> int:
    if instance("limit", limit, numbers.Integral, "int") < 1:
        raise ValueError(f"limit must be 1 or more, not {limit}")
    return int(limit)


def wait_seconds(wait: float | None) -> float:
    """Checks a `wait` whose default is forever."""
    if wait is not None and not seconds("wait", wait) >= 0:
        raise ValueError(f"wait must be 0 or more seconds, not {wait}")
    return math.inf if wait is None else wait
