"""Reads a stream page by page. Each request names its place, so any node can answer the next."""

from __future__ import annotations

import math
import time
from collections import deque
from typing import Iterator
from urllib.parse import quote

from ._transport import Json, Transport
from .errors import Error
from .records import Record, decode

PAGE_RECORDS = 1000
# The longest wait of one request, in seconds. A paused node is noticed only after it.
_LONG_POLL = 1.0
# A node cannot wait for a stream that does not exist, so the reader polls.
_CREATION_POLL = 0.1


class Reader(Iterator[Record]):
    """An iterator over records, from `Stream.read` or `Stream.follow`, for one thread at a time.

    As with a file, a further loop continues where the last one has ended or failed.
    """

    def __init__(
        self,
        transport: Transport,
        stream: str,
        start: Json,
        *,
        follows: bool,
        stream_id: int | None = None,
    ) -> None:
        self.stream_id = stream_id
        """The id of the stream, once it exists. Another one fails the read with `RECREATED`."""
        self.has_missed_tombstones = False
        """Whether compaction has removed a tombstone that this reader may not have seen."""
        self._transport = transport
        self._path = f"{stream_path(stream)}/records"
        self._start = start
        self._follows = follows
        self._buffer: deque[Record] = deque()
        self._end_seq = 0
        self._compacted_seq = 0
        self._purged_seq: int | None = None
        # The end of the stream when the present loop began.
        self._until: int | None = None

    @property
    def next_seq(self) -> int | None:
        """The number at which the reader continues; `None` until it is known."""
        return self._buffer[0].seq if self._buffer else self._start.get("from")

    def __iter__(self) -> Reader:
        self._until = None
        return self

    def __next__(self) -> Record:
        while not self._buffer:
            if self._follows:
                self._fetch(PAGE_RECORDS, _LONG_POLL)
            elif self._until is None:
                self._fetch(PAGE_RECORDS, 0)
                self._until = self._end_seq
            # A compaction may have replaced an unread record by one beyond `_until`.
            elif self._is_before(min(max(self._until, self._compacted_seq), self._end_seq)):
                self._fetch(PAGE_RECORDS, 0)
            else:
                raise StopIteration
        return self._buffer.popleft()

    def next_page(self, limit: int = PAGE_RECORDS, *, wait: float | None = None) -> list[Record]:
        """Returns up to `limit` records, or none if `wait` seconds pass at the end of the stream.

        Without `wait`, the reader of `follow` waits forever, and that of `read` not at all.
        """
        if limit < 1:
            raise ValueError(f"limit must be 1 or more, not {limit}")
        if wait is None:
            wait = math.inf if self._follows else 0
        if not wait >= 0:
            raise ValueError(f"wait must be 0 or more seconds, not {wait}")
        deadline = time.monotonic() + wait
        while not self._buffer:
            self._fetch(limit, min(max(deadline - time.monotonic(), 0), _LONG_POLL))
            # A page within a hole is empty, too.
            if time.monotonic() >= deadline and not self._is_before(self._end_seq):
                break
        return [self._buffer.popleft() for _ in range(min(limit, len(self._buffer)))]

    def _open(self) -> Reader:
        """Fixes the stream's id, and what a start such as `last` means now."""
        start = self._start
        self._fetch(0, 0)
        if not start:
            self._start = start  # A trim must not overtake a reader that has read nothing.
        return self

    def _is_before(self, seq: int) -> bool:
        return bool(self._start.get("from", seq) < seq)

    def _fetch(self, limit: int, wait: float) -> None:
        query = {**self._start, "limit": limit}
        if self.stream_id is not None:
            query["stream_id"] = self.stream_id
        has_seq = "from" in query or "stream_id" in query
        try:
            page = self._transport.get(self._path, query, has_seq=has_seq, wait=wait)
        except Error as error:
            if error.reason != "NOT_FOUND" or self.stream_id is not None or not self._follows:
                raise
            if "last" in self._start:
                self._start = {}  # All records of the stream will be new.
            time.sleep(min(wait, _CREATION_POLL))
            return
        records = [decode(record) for record in page["records"]]
        purged_seq = page.get("purged_seq", 0)
        if self._purged_seq is not None and purged_seq > self._purged_seq:
            self.has_missed_tombstones |= self._is_before(purged_seq)
        self._purged_seq, self._compacted_seq = purged_seq, page.get("compacted_seq", 0)
        self.stream_id, self._end_seq = page["stream_id"], page["end_seq"]
        # Both at once, so that Ctrl-C cannot separate the records from their place.
        self._buffer, self._start = deque(records), {"from": page["next_seq"]}


def stream_path(stream: str) -> str:
    return f"/v1/streams/{quote(stream, safe='')}"
