"""The jobs of one acquisition: their acknowledgements, and what the keeper is to say of them.

A request fails whole if it names one job that its lease lacks. So a job whose acknowledgement may
have arrived is renewed apart from the others, and neither side has to wait for a lock.
"""

import json
import logging
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from .._transport import KEY_SECONDS, Json, Transport, path_of
from ..errors import Conflict, Error, LeaseLost
from ..records import Appended
from .atomic import PARTS_MAX, Atomic

log = logging.getLogger("tercet")

FINAL = {"CONFLICT", "NOT_FOUND", "RECREATED", "WRONG_CLUSTER"}
"""The reasons after which no renewal can succeed."""

_RENEWALS_PER_LEASE = 3
# The longest pause after a renewal has failed, in seconds.
_PAUSE_MAX = 1
# After so many leases, a job outside of a `with` block has probably been forgotten.
_LEASES_UNTIL_WARNING = 10


@dataclass
class Alarm:
    """When the keeper is to look at a lease next. A finalizer may set it."""

    at: float


@dataclass
class Claim:
    """The state of a job. It has no reference to the `Job`, so that one's finalizer can run."""

    seq: int
    alarm: Alarm
    is_held: bool = True
    is_acknowledged: bool = False
    is_prefetched: bool = False
    is_in_block: bool = False
    is_abandoned: bool = False
    """Whether the keeper is to release it, without a delay."""
    is_dropped: bool = False
    """Whether the program has no reference to it any more."""
    is_drop_logged: bool = False
    request: object = None
    """Stands for an acknowledgement that may have arrived."""

    def abandon(self) -> None:
        self.is_abandoned |= self.is_held
        self.alarm.at = 0

    def drop(self) -> None:
        self.is_dropped = True
        self.alarm.at = 0

    def end(self) -> None:
        self.is_held = False
        self.alarm.at = 0


class Notice(NamedTuple):
    """A renewal or a release that the keeper sends for the program."""

    lease: Lease
    verdict: str
    claims: list[Claim]
    fields: Json

    def to_json(self) -> Json:
        seqs = [claim.seq for claim in self.claims]
        return {**self.lease.names, self.verdict: seqs, **self.fields}


class Lease:
    """The jobs of one acquisition."""

    def __init__(self, transport: Transport, queue: str, answer: Json, asked_at: float) -> None:
        self.queue = queue
        self.stream: str = answer["stream"]
        self.names = {name: answer[name] for name in ("lease_id", "stream", "stream_id")}
        self._length_ms: int = answer["lease_ms"]
        self.seconds: float = self._length_ms / 1000
        self._interval = self.seconds / _RENEWALS_PER_LEASE
        self.renew_at = asked_at + self._interval
        # This counts from the sending of a request, so it is never later than the leader's end.
        self._ends_at = asked_at + self.seconds
        self.alarm = Alarm(self.renew_at)
        self.claims = [Claim(job["seq"], self.alarm) for job in answer["jobs"]]
        self.is_tended: Callable[[], bool] = lambda: False
        self.company = PARTS_MAX
        """The most notices of the keeper's next request for it. A refusal lowers that."""
        self._pid = os.getpid()
        self._transport = transport
        self._path = path_of("queues", queue, "ack")
        self._renewals = 0
        self._has_failed = False

    def held(self) -> list[Claim]:
        return [it for it in self.claims if it.is_held]

    def is_overdue(self) -> bool:
        """Whether its whole length has passed without a renewal, as in a pause or an outage."""
        # The child of a `fork` does not see its parent's renewals.
        return time.monotonic() > self._ends_at and self._pid == os.getpid()

    def is_in_doubt(self) -> bool:
        return any(claim.request is not None for claim in self.held())

    def name(self, claims: list[Claim]) -> str:
        more = f" and {len(claims) - 1} more" if len(claims) > 1 else ""
        return f"job {claims[0].seq}{more} of {self.stream} in the queue {self.queue}"

    async def acknowledge(
        self, claims: list[Claim], verdict: str, fields: Json, atomic: Atomic | None
    ) -> list[Appended]:
        transport = self._transport
        closes = transport.closes
        # While it waits here, its jobs are not in doubt, and so fail no renewal of others.
        async with transport.network.in_line("acknowledgements", transport.timeout):
            transport.raise_if_closed(closes)
            return await self._acknowledge_now(claims, verdict, fields, atomic)

    async def _acknowledge_now(
        self, claims: list[Claim], verdict: str, fields: Json, atomic: Atomic | None
    ) -> list[Appended]:
        if any(it.is_abandoned for it in claims):
            raise self._lost(claims, "has run out, or ended with its loop, block or client")
        if not all(it.is_held for it in claims):
            raise self._lost(claims)
        ack = {**self.names, verdict: [it.seq for it in claims], **fields}
        begun = time.monotonic()
        sure, request = [it for it in claims if it.request is None], object()
        for claim in sure:
            claim.request = request
        try:
            appended = await self._send(ack, atomic)
        except Error as error:
            # A refusal also settles the attempts before it, which had the same idempotency key.
            is_key_known = time.monotonic() - begun < KEY_SECONDS
            if (isinstance(error, Conflict) and is_key_known) or not error.may_have_happened:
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
            claim.is_acknowledged = True
            claim.end()
        return appended

    def due_notices(self) -> list[Notice]:
        """Releases for the jobs that the program has left, and a renewal if it is time."""
        # This comes first, so that a job that is left meanwhile sets the alarm again.
        self.alarm.at = self.renew_at
        abandoned = []
        dropped = []
        kept = []
        for claim in self.held():
            if claim.is_abandoned:
                abandoned.append(claim)
            elif claim.is_dropped:
                dropped.append(claim)
            else:
                kept.append(claim)
        if news := [claim for claim in dropped if not claim.is_drop_logged]:
            log.warning("releasing %s, which was dropped: use `with job:`", self.name(news))
            for claim in news:
                claim.is_drop_logged = True
        notices = [
            Notice(self, "release", abandoned, {"delay_ms": 0}),
            Notice(self, "release", dropped, {}),
        ]
        if time.monotonic() >= self.renew_at:
            notices.append(Notice(self, "renew", kept, {"lease_ms": self._length_ms}))
        notices = [notice for notice in notices if notice.claims]
        if notices:
            self.alarm.at = 0  # They may be refused, or find no room in this tick.
        return notices

    async def send_alone(self, notice: Notice) -> None:
        """Sends a notice for those of its jobs that the lease still holds, and ends the others."""
        claims = notice.claims
        while claims := [it for it in claims if it.is_held]:
            # One look at each, since another thread may begin an acknowledgement.
            groups: dict[object, list[Claim]] = {}
            for claim in claims:
                groups.setdefault(claim.request, []).append(claim)
            request = None if None in groups else next(iter(groups))
            group = groups.pop(request)
            body = json.dumps(notice._replace(claims=group).to_json()).encode()
            try:
                await self._transport.post_urgently(self._path, body, self.seconds)
            except Error as error:
                if error.reason not in FINAL:
                    raise
                if any(it.request is not request or not it.is_held for it in group):
                    continue  # An acknowledgement has overtaken this request.
                _end(group)
                if notice.verdict == "renew" and request is None:
                    log.warning("%s", self._lost(group))
            claims = [it for others in groups.values() for it in others]

    def note_success(self, notice: Notice, begun: float) -> None:
        self.company = PARTS_MAX
        if notice.verdict == "release":
            _end(notice.claims)
            return
        self.renew_at = begun + self._interval
        self._ends_at = begun + self.seconds
        self._has_failed = False
        self._renewals += 1
        idle = [it for it in self.held() if not (it.is_in_block or it.is_prefetched)]
        if idle and self._renewals % (_LEASES_UNTIL_WARNING * _RENEWALS_PER_LEASE) == 0:
            log.warning("still renewing %s: acknowledge it, or use `with job:`", self.name(idle))

    def note_failure(self, notice: Notice, error: Error) -> None:
        if notice.verdict == "release":
            _end(notice.claims)  # Their lease runs out.
            return
        self.renew_at = time.monotonic() + min(self._interval, _PAUSE_MAX)
        if not self._has_failed:
            log.warning("cannot renew the lease of %s: %s", self.name(notice.claims), error)
        self._has_failed = True

    def has_raised(self, error: BaseException | None) -> bool:
        return isinstance(error, LeaseLost) and error._lease == self.names["lease_id"]

    async def _send(self, ack: Json, atomic: Atomic | None) -> list[Appended]:
        if atomic:
            return await atomic._send(self._transport, [], None, {**ack, "queue": self.queue})
        body = json.dumps(ack).encode()
        await self._transport.write("POST", self._path, {}, body, has_seq=True, has_ack=True)
        return []

    def _lost(self, claims: list[Claim], why: str = "has ended") -> LeaseLost:
        is_sure = all(it.request is None for it in claims)
        message = f"the lease of {self.name(claims)} {why}, so another worker may do the work again"
        error = LeaseLost("CONFLICT", message, "not_appended" if is_sure else "unknown")
        error.stream, error._lease = self.stream, self.names["lease_id"]
        return error


def is_due(answer: Json, asked_at: float) -> bool:
    """Whether the lease of an acquisition may need its first renewal already."""
    lease_seconds: float = answer["lease_ms"] / 1000
    return time.monotonic() - asked_at > lease_seconds / _RENEWALS_PER_LEASE


def _end(claims: list[Claim]) -> None:
    for claim in claims:
        claim.end()
