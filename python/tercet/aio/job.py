"""Jobs and batches. Both are some claims of one lease, and take the same verdicts."""

import os
import sys
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Self, overload

from .._arguments import age_ms, instance
from .._transport import Json
from ..errors import Error, LeaseLost
from ..records import Appended, decode
from .atomic import Atomic
from .leases import Claim, Lease, log
from .loops import Loops
from .progress import Progress


class Held:
    """What a job and a batch share. An empty batch has no lease."""

    def __init__(self, lease: Lease | None, claims: list[Claim]) -> None:
        self._lease = lease
        self._claims = claims
        # The loops over a batch, and the process that has begun the `with` block.
        self._loops = Loops()
        self._pid: int | None = None

    async def accept(self) -> None:
        """Says that the work is done."""
        await self._accept_done(self._unfinished(is_call=True))

    async def accept_with(self, atomic: Atomic) -> list[Appended]:
        """Does the same as `accept`, in one request with `atomic`: both happen, or neither."""
        instance("atomic", atomic, Atomic, "from client.atomic()")
        if unfinished := self._unfinished(is_call=True):
            raise RuntimeError(
                f"the work on the batch has stopped at job {unfinished[0].seq}, so the results may "
                "lack some jobs: finish the loop, or release those jobs first"
            )
        return await self._acknowledge("accept", {}, atomic)

    async def release(self, *, delay: timedelta | None = None) -> None:
        """Says that this attempt has failed. The next comes after `delay`, or the queue's."""
        fields = {} if delay is None else {"delay_ms": age_ms("delay", delay)}
        await self._acknowledge("release", fields)

    async def reject(self) -> None:
        """Says that no attempt can succeed, which makes a dead letter."""
        await self._acknowledge("reject", {})

    async def __aenter__(self) -> Self:
        self._pid = os.getpid()
        for claim in self._claims:
            claim.is_in_block = True
        return self

    async def __aexit__(
        self, _: type[BaseException] | None, error: BaseException | None, __: object
    ) -> bool:
        if self._pid not in (None, os.getpid()):
            return False  # The child of a `fork` says nothing of its parent's work.
        if self._lease and self._lease.has_raised(error):
            log.warning("%s", error)
            return True
        try:
            if self._open() and error is None:
                await self._accept_done(self._unfinished(is_call=False))
            elif self._open():
                await self.release()
        except Error as failure:
            # A failed release must not hide the exception of the block.
            if error is None and not isinstance(failure, LeaseLost):
                raise
            log.warning("%s", failure)
        finally:
            for claim in self._claims:
                claim.abandon()
        return False

    def _open(self) -> list[Claim]:
        return [it for it in self._claims if not it.is_acknowledged]

    def _untaken(self) -> list[Claim]:
        """Returns the open jobs that the program has never got."""
        return []

    def _unfinished(self, *, is_call: bool) -> list[Claim]:
        """Returns the open jobs that a loop has not gone past, or that the program never got."""
        # Within the loop, an acceptance at the last job is for work that is done.
        is_at_end = is_call and self._loops.is_running_at_end() and sys.exc_info()[1] is None
        seqs = set() if is_at_end else {self._claims[it].seq for it in self._loops.unfinished()}
        untaken = self._untaken()
        # A call for jobs of which the program has seen none can only mean them all.
        if not is_call or len(untaken) < len(self._open()):
            seqs.update(it.seq for it in untaken)
        return [it for it in self._open() if it.seq in seqs]

    async def _accept_done(self, unfinished: list[Claim]) -> None:
        if not self._lease or not unfinished:
            await self._acknowledge("accept", {})
            return
        name = self._lease.name(unfinished)
        if not self._loops.taken:
            log.warning("releasing %s, since the block took no job: to skip, call accept()", name)
        elif self._loops.unfinished() == [len(self._claims) - 1]:
            # `zip(results, batch)` ends like a `break`, and would repeat this job without a word.
            log.warning("releasing %s, at which a loop ended: in zip, put the batch first", name)
        seqs = {it.seq for it in unfinished}
        with Progress() as progress:
            if done := [it for it in self._open() if it.seq not in seqs]:
                await self._lease.acknowledge(done, "accept", {}, None)
                progress.done = f"the call has accepted {self._lease.name(done)}"
            # They have not failed, so they need not wait.
            await self._lease.acknowledge(unfinished, "release", {"delay_ms": 0}, None)

    async def _acknowledge(
        self, verdict: str, fields: Json, atomic: Atomic | None = None
    ) -> list[Appended]:
        if self._lease and (claims := self._open()):
            return await self._lease.acknowledge(claims, verdict, fields, atomic)
        # Without a job, nothing would stop a second copy of the results.
        if isinstance(self, Job) or (atomic and any(atomic._parts.values())):
            raise RuntimeError(f"there is no job to {verdict}: each is acknowledged only once")
        return []


class Job(Held):
    """As `tercet.Job`, for asyncio."""

    def __init__(self, core: Lease, claim: Claim, job: Json) -> None:
        super().__init__(core, [claim])
        self._claim = claim
        self.record = decode(job)
        self.seq, self.value, self.key, self.headers, self.time_ms, self.is_tombstone = self.record
        self.stream = core.stream
        self.deliveries: int = job["deliveries"]

    @property
    def time(self) -> datetime:
        """`time_ms` in UTC."""
        return self.record.time

    @property
    def is_held(self) -> bool:
        """Whether this worker still has the job. Once it is false, nothing accepts the job."""
        if self._lease and self._lease.is_overdue():
            # The lease may yet be renewed, and the block would accept work that has stopped here.
            self._claim.abandon()
        return self._claim.is_held and not self._claim.is_abandoned

    def __del__(self) -> None:
        self._claim.drop()

    def __repr__(self) -> str:
        return f"<tercet.aio.Job {self.seq} of {self.stream}>"


class Batch(Held):
    """As `tercet.Batch`, for asyncio. A plain `for` goes through its jobs."""

    def __init__(self, core: Lease | None, jobs: list[Json]) -> None:
        super().__init__(core, core.claims if core else [])
        self._jobs = [Job(core, *it) for it in zip(core.claims, jobs)] if core else []

    def __len__(self) -> int:
        return len(self._jobs)

    def __iter__(self) -> Iterator[Job]:
        return self._loops.over(self._jobs)

    def __reversed__(self) -> Iterator[Job]:
        return self._loops.backwards(self._jobs)

    @overload
    def __getitem__(self, index: int) -> Job: ...

    @overload
    def __getitem__(self, index: slice) -> list[Job]: ...

    def __getitem__(self, index: int | slice) -> Job | list[Job]:
        if isinstance(index, slice):
            return self._loops.part(self._jobs, index)
        return self._loops.item(self._jobs, index)

    def _untaken(self) -> list[Claim]:
        untaken = (it for index, it in enumerate(self._claims) if index not in self._loops.taken)
        return [it for it in untaken if not it.is_acknowledged]
