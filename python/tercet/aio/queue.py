"""A handle to a queue: it acquires jobs, and manages the queue."""

import os
import time
from collections import deque
from collections.abc import AsyncIterator
from datetime import datetime, timedelta
from typing import Literal, Unpack

from .._arguments import age_ms, count, text, warn
from .._transport import IS_REPEATED, Json, Transport, path_of
from ..errors import Error
from ..records import time_text
from ..settings import QueueInfo, QueueSettings, decode_queue, encode_queue_settings
from .job import Batch, Job
from .keeper import Keeper
from .leases import Claim, Lease, is_due
from .progress import Progress
from .reader import LONG_POLL, wait_seconds

Start = Literal["first", "end"] | datetime

_JOBS_MAX = 1000


class Queue:
    """As `tercet.Queue`, for asyncio. Tasks may share it."""

    def __init__(
        self, transport: Transport, keeper: Keeper, name: str, lease: timedelta | None
    ) -> None:
        self.name = text("the name of a queue", name)
        self._transport = transport
        self._keeper = keeper
        self._path = path_of("queues", name)
        self._query = {} if lease is None else {"lease": f"{age_ms('lease', lease)}ms"}
        # Lease ids that have returned no jobs, but may hold some after a lost or cancelled request.
        # They are kept by process and by limit.
        self._unused: dict[tuple[int, int], list[str]] = {}

    def __aiter__(self) -> AsyncIterator[Job]:
        return self.jobs()

    def jobs(self, *, wait: float | None = None, prefetch: int = 1) -> AsyncIterator[Job]:
        """Returns jobs until none comes for `wait` seconds, and acquires `prefetch` at a time."""
        return _Loop(self, _limit("prefetch", prefetch), wait_seconds(wait))

    async def acquire(self, limit: int = 1, *, wait: float | None = None) -> Batch:
        """Waits for jobs, and returns up to `limit`; none after `wait` seconds."""
        transport, closes = self._transport, self._transport.closes
        deadline = time.monotonic() + wait_seconds(wait)
        unused = self._unused.setdefault((os.getpid(), _limit("limit", limit)), [])
        try:
            lease_id = unused.pop()
        except IndexError:
            lease_id = os.urandom(16).hex()
        path, query = f"{self._path}/acquire", {**self._query, "lease_id": lease_id, "limit": limit}
        while True:
            try:
                # Thousands of workers that connect at once would hold up the renewals.
                async with transport.network.in_line(path, deadline - time.monotonic()):
                    transport.raise_if_closed(closes)
                    asked_at = time.monotonic()
                    poll = min(max(deadline - asked_at, 0), LONG_POLL)
                    answer = await transport.post(path, query, wait=poll)
                    if answer["jobs"] and is_due(answer, asked_at):
                        # This process may have been paused since the lease began. A repetition
                        # gets the jobs only if they are still held, and begins their lease again.
                        asked_at = time.monotonic()
                        answer = await transport.post(path, query)
            except BaseException:
                unused.append(lease_id)
                raise
            if answer["jobs"]:
                lease = Lease(transport, self.name, answer, asked_at)
                batch = Batch(lease, answer["jobs"])
                self._keeper.add(lease)
                return batch
            if time.monotonic() >= deadline:
                unused.append(lease_id)
                return Batch(None, [])

    async def create(
        self, topic: str, *, start: Start = "first", **settings: Unpack[QueueSettings]
    ) -> Queue:
        """Creates the queue, unless it exists with these settings, and returns this handle."""
        query = {"topic": text("the name of a topic", topic), **_start("start", "from", start)}
        await self._transport.write("PUT", self._path, {**query, **encode_queue_settings(settings)})
        return self

    async def configure(self, **settings: Unpack[QueueSettings]) -> None:
        """Changes the settings that are given."""
        await self._transport.write("PATCH", self._path, encode_queue_settings(settings))

    async def reset(self, to: Start) -> None:
        """Ends all leases, and makes a new job of each record from there on."""
        await self._transport.write("POST", f"{self._path}/reset", _start("to", "to", to))

    async def retry_dead_letters(self) -> int:
        """Makes the dead jobs wait again, and returns their number."""
        query: Json = {}
        retried = 0
        skipped = 0
        is_full = False
        is_exact = True
        with Progress() as progress:
            while True:
                try:
                    step = await self._transport.post(f"{self._path}/retry", query)
                except Error as error:
                    if error.reason != "TOO_MANY" or not retried:
                        raise
                    is_full = True
                    is_exact &= not error.may_have_happened
                    break
                retried += int(step["retried"])
                skipped += step["skipped"]
                is_exact &= IS_REPEATED not in step
                if retried or skipped or not is_exact:
                    progress.done = f"at least {retried} were retried, and {skipped} skipped"
                if not step["more"]:
                    break
                query = {"end_seq": step["end_seq"]}
        if skipped:
            warn(f"{skipped} dead letters of {self.name} were skipped: their records are gone")
        if is_full:
            warn(f"{self.name} had room for {retried} dead letters: retry the others later")
        if not is_exact:
            warn(f"an answer was lost, so {self.name} may have retried more than {retried} jobs")
        return retried

    async def delete(self) -> None:
        """Deletes the queue. Its topic and its dead letters stay."""
        await self._transport.write("DELETE", self._path, {})

    async def describe(self) -> QueueInfo:
        """Returns the counts and the settings of the queue."""
        return decode_queue(await self._transport.get(self._path, {}))

    def __repr__(self) -> str:
        return f"<tercet.aio.Queue {self.name}>"


class _Loop(AsyncIterator[Job]):
    """Unlike a generator, it goes on after a wait that was cancelled or has failed."""

    def __init__(self, queue: Queue, prefetch: int, wait: float) -> None:
        self._queue = queue
        self._prefetch = prefetch
        self._wait = wait
        self._closes = queue._transport.closes
        self._buffer: deque[Job] = deque()
        self._current: Claim | None = None
        self._pid = os.getpid()

    async def __anext__(self) -> Job:
        self._current = None  # The program may have passed it to another thread or task.
        if self._pid != os.getpid():
            self._buffer.clear()  # After a `fork`, these jobs are the parent's.
            self._pid = os.getpid()
        while True:
            self._queue._transport.raise_if_closed(self._closes)
            while self._buffer:
                if (job := self._buffer.popleft()).is_held:
                    self._current, job._claim.is_prefetched = job._claim, False
                    return job
            self._buffer.extend(await self._queue.acquire(self._prefetch, wait=self._wait))
            if not self._buffer:
                raise StopAsyncIteration
            for job in self._buffer:
                job._claim.is_prefetched = True

    def __del__(self) -> None:
        """A `for` statement tells its iterator of a `break` or an exception in no other way."""
        for job in self._buffer:
            job._claim.abandon()
        if self._current and not self._current.is_in_block:
            self._current.abandon()


def _limit(what: str, value: int) -> int:
    if not 1 <= count(what, value) <= _JOBS_MAX:
        raise ValueError(f"{what} must be from 1 to {_JOBS_MAX}, not {value}")
    return value


def _start(what: str, parameter: str, start: Start) -> Json:
    if isinstance(start, datetime):
        return {"since": time_text(start)}
    if start not in ("first", "end"):
        raise ValueError(f'{what} must be "first", "end" or a datetime, not {start!r}')
    return {parameter: start}
