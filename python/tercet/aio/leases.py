"""The jobs that a client holds: their acknowledgements, and their renewal in the background.

A request fails whole if it names one job that its lease lacks. So a job whose acknowledgement may
have arrived is renewed apart from the others, and neither side has to wait for a lock.
"""

import json
import logging
import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass

from .._transport import Json, Transport, path_of
from ..errors import Conflict, Error, LeaseLost
from ..records import Appended
from .atomic import Atomic

log = logging.getLogger("tercet")

# In seconds. The keeper polls, because a finalizer cannot safely wake a thread or a task.
_TICK = 0.05
_RENEWALS_PER_LEASE = 3
_RENEWALS_AT_ONCE = 16
# After so many leases, a job outside of a `with` block has probably been forgotten.
_LEASES_UNTIL_WARNING = 10
# The reasons after which no renewal can succeed.
_FINAL = {"CONFLICT", "NOT_FOUND", "RECREATED", "WRONG_CLUSTER"}


@dataclass
class Claim:
    """The state of a job. It has no reference to the `Job`, so that one's finalizer can run."""

    seq: int
    is_held: bool = True
    is_acknowledged: bool = False
    is_prefetched: bool = False
    is_in_block: bool = False
    is_abandoned: bool = False
    """Whether the keeper is to release it."""
    is_dropped: bool = False
    """Whether the program has no reference to it any more."""
    request: object = None
    """Stands for an acknowledgement that may have arrived."""


class Lease:
    """The jobs of one acquisition."""

    def __init__(self, transport: Transport, queue: str, answer: Json, asked_at: float) -> None:
        self.claims = [Claim(job["seq"]) for job in answer["jobs"]]
        self.stream: str = answer["stream"]
        self.is_tended: Callable[[], bool] = lambda: False
        self._transport = transport
        self._queue = queue
        self._path = path_of("queues", queue, "ack")
        self._names = {name: answer[name] for name in ("lease_id", "stream", "stream_id")}
        self._length_ms: int = answer["lease_ms"]
        self._interval = self._length_ms / 1000 / _RENEWALS_PER_LEASE
        self._renew_at = asked_at + self._interval
        self._renewals = 0

    def held(self) -> list[Claim]:
        return [it for it in self.claims if it.is_held]

    def is_due(self) -> bool:
        is_unwanted = any(it.is_abandoned or it.is_dropped for it in self.held())
        return is_unwanted or time.monotonic() >= self._renew_at

    def name(self, claims: list[Claim]) -> str:
        more = f" and {len(claims) - 1} more" if len(claims) > 1 else ""
        return f"job {claims[0].seq}{more} of {self.stream} in the queue {self._queue}"

    async def acknowledge(
        self, claims: list[Claim], verdict: str, fields: Json, atomic: Atomic | None
    ) -> list[Appended]:
        if any(it.is_abandoned for it in claims):
            raise self._lost(claims, "ended with its loop, its block or its client")
        if not all(it.is_held for it in claims):
            raise self._lost(claims)
        ack = {**self._names, verdict: [it.seq for it in claims], **fields}
        sure, request = [it for it in claims if it.request is None], object()
        for claim in sure:
            claim.request = request
        try:
            appended = await self._send(ack, atomic)
        except Error as error:
            # A refusal also settles the attempts before it, which had the same idempotency key.
            if isinstance(error, Conflict) or not error.may_have_happened:
                for claim in sure:
                    claim.request = None
            # The failed condition of an append or an offset has a `next_seq`.
            is_late = isinstance(error, Conflict) and error.next_seq is None
            is_deleted = error.reason in ("NOT_FOUND", "RECREATED") and error.stream == self.stream
            if is_late or is_deleted:
                # The jobs of a lease run out together.
                _end(self.claims if len(sure) == len(claims) else claims)
                raise self._lost(claims) from error
            raise
        for claim in claims:
            claim.is_acknowledged, claim.is_held = True, False
        return appended

    async def tend(self) -> None:
        """Releases the jobs that the program has left, and renews the others if it is time."""
        if dropped := [it for it in self.held() if it.is_dropped and not it.is_abandoned]:
            log.warning("releasing %s, which was dropped: use `with job:`", self.name(dropped))
        with suppress(Error):  # Then their lease runs out.
            await self.release(dropped)
            await self.release([it for it in self.held() if it.is_abandoned], delay_ms=0)
        if time.monotonic() < self._renew_at:
            return
        self._renew_at = time.monotonic() + self._interval
        try:
            await self._tell("renew", self.held(), {"lease_ms": self._length_ms})
        except Error as error:
            log.warning("cannot renew the lease of %s: %s", self.name(self.claims), error)
        self._renewals += 1
        idle = [it for it in self.held() if not (it.is_in_block or it.is_prefetched)]
        if idle and self._renewals % (_LEASES_UNTIL_WARNING * _RENEWALS_PER_LEASE) == 0:
            log.warning("still renewing %s: acknowledge it, or use `with job:`", self.name(idle))

    async def release(self, claims: list[Claim], **fields: int) -> None:
        """Releases jobs for the program. They are not renewed any more, even if this fails."""
        for claim in claims:
            claim.is_abandoned = True
        try:
            await self._tell("release", claims, fields)
        except Error:  # Not a cancellation by `close`, which then releases them itself.
            _end(claims)
            raise
        _end(claims)

    async def _send(self, ack: Json, atomic: Atomic | None) -> list[Appended]:
        if atomic:
            return await atomic._send(self._transport, [], None, {**ack, "queue": self._queue})
        await self._transport.write("POST", self._path, {}, json.dumps(ack).encode(), has_seq=True)
        return []

    async def _tell(self, verdict: str, claims: list[Claim], fields: Json) -> None:
        """Sends a verdict for those of these jobs that the lease still holds."""
        while claims := [it for it in claims if it.is_held]:
            # One look at each, since another thread may begin an acknowledgement.
            groups: dict[object, list[Claim]] = {}
            for claim in claims:
                groups.setdefault(claim.request, []).append(claim)
            request = None if None in groups else next(iter(groups))
            group = groups.pop(request)
            ack = {**self._names, verdict: [it.seq for it in group], **fields}
            try:
                await self._transport.post_urgently(self._path, json.dumps(ack).encode())
            except Error as error:
                if error.reason not in _FINAL:
                    raise
                if any(it.request is not request or not it.is_held for it in group):
                    continue  # An acknowledgement has overtaken this request.
                _end(group)
            claims = [it for others in groups.values() for it in others]

    def _lost(self, claims: list[Claim], why: str = "has ended") -> LeaseLost:
        is_sure = all(it.request is None for it in claims)
        message = f"the lease of {self.name(claims)} {why}, so another worker may do the work again"
        error = LeaseLost("CONFLICT", message, "not_appended" if is_sure else "unknown")
        error.stream, error._lease = self.stream, self._names["lease_id"]
        return error

    def has_raised(self, error: BaseException | None) -> bool:
        return isinstance(error, LeaseLost) and error._lease == self._names["lease_id"]


class Keeper:
    """Tends the leases of one client, in a thread or a task that runs only while there are any."""

    def __init__(self, transport: Transport) -> None:
        self._network = transport.network
        self._pid = os.getpid()
        self._leases: set[Lease] = set()
        self._is_running: Callable[[], bool] = lambda: False
        self._is_ending = False

    def add(self, lease: Lease) -> None:
        self._leave_parent()
        self._leases.add(lease)
        if self._is_ending or not self._is_running():
            self._is_ending = False
            self._is_running = self._network.spawn(self._run)

    async def release_all(self) -> None:
        """Releases all jobs, and closes the connections that this has opened."""
        self._leave_parent()
        leases, self._leases = self._leases, set()
        held = [(lease, lease.held()) for lease in leases.copy() if lease.held()]
        for _, claims in held:
            for claim in claims:
                claim.is_abandoned = True
        # One timeout is enough if the cluster is down: the leases run out.
        with suppress(Error):
            for lease, claims in held:
                await lease.release(claims, delay_ms=0)
        if held:
            await self._network.close()

    async def _run(self) -> None:
        while True:
            await self._network.sleep(_TICK)
            leases = self._leases.copy()
            free = _RENEWALS_AT_ONCE - sum(lease.is_tended() for lease in leases)
            for lease in sorted(leases, key=lambda it: it._renew_at):
                if not lease.held():
                    self._leases.discard(lease)
                elif free > 0 and not lease.is_tended() and lease.is_due():
                    lease.is_tended, free = self._network.spawn(lease.tend), free - 1
            # The second look finds a lease whose `add` has not seen the flag.
            self._is_ending = not self._leases
            if self._is_ending and not self._leases:
                return

    def _leave_parent(self) -> None:
        """After a `fork`, the leases are the parent's."""
        if self._pid != os.getpid():
            self._pid, self._leases = os.getpid(), set()


def _end(claims: list[Claim]) -> None:
    for claim in claims:
        claim.is_held = False
