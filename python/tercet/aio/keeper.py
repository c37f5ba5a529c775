"""Renews the leases of one client, and releases the jobs that its program has left.

Many leases share a request. One job that is not held fails it whole, and the refusal does not say
whose it is. So the leases of a refused request try again in smaller company, and at last alone.
"""

import json
import os
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from .._transport import Transport, path_of
from ..errors import Error
from .leases import FINAL, Lease, Notice

# In seconds. The keeper polls, because a finalizer cannot safely wake a thread or a task.
_TICK = 0.05
_REQUESTS_AT_ONCE = 64
# The most jobs that a node takes in one request.
_JOBS_MAX = 10_000
# The leases of a refused request try again in about so many.
_SPLIT = 5


@dataclass
class _Bundle:
    """The notices of one request."""

    notices_max: int
    notices: list[Notice] = field(default_factory=list)
    jobs: int = 0

    def has_room(self, notices: list[Notice]) -> bool:
        fits = len(self.notices) + len(notices) <= self.notices_max
        return fits and self.jobs + _count_jobs(notices) <= _JOBS_MAX

    def add(self, notices: list[Notice]) -> None:
        self.notices += notices
        self.jobs += _count_jobs(notices)

    def leases(self) -> set[Lease]:
        return {notice.lease for notice in self.notices}


class Keeper:
    """Works in a thread or a task that runs only while the client has leases."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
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
        taken, self._leases = self._leases, set()
        leases = [lease for lease in taken.copy() if lease.held()]
        for lease in leases:
            for claim in lease.claims:
                claim.abandon()
        # One timeout is enough if the cluster is down: the leases run out.
        with suppress(Error):
            while bundles := _bundle_due(leases):
                for bundle in bundles:
                    await self._send(bundle)
        if leases:
            await self._network.close()

    async def _run(self) -> None:
        requests: list[Callable[[], bool]] = []
        # The child of a `fork` can run on in its parent's event loop.
        pid = os.getpid()
        while True:
            await self._network.sleep(_TICK)
            if pid != os.getpid():
                return
            requests = [is_running for is_running in requests if is_running()]
            for bundle in _bundle_due(self._alarmed())[: _REQUESTS_AT_ONCE - len(requests)]:
                is_running = self._network.spawn(partial(self._send_quietly, bundle))
                requests.append(is_running)
                for lease in bundle.leases():
                    lease.is_tended = is_running
            # The second look finds a lease whose `add` has not seen the flag.
            self._is_ending = not self._leases
            if self._is_ending and not self._leases:
                return

    def _alarmed(self) -> list[Lease]:
        """Returns the leases that need a look, and forgets those without jobs."""
        now = time.monotonic()
        alarmed = []
        for lease in self._leases.copy():
            if lease.alarm.at > now or lease.is_tended():
                continue
            if lease.held():
                alarmed.append(lease)
            else:
                self._leases.discard(lease)
        return alarmed

    async def _send_quietly(self, bundle: _Bundle) -> None:
        with suppress(Error):  # The leases have noted it.
            await self._send(bundle)

    async def _send(self, bundle: _Bundle) -> None:
        begun = time.monotonic()
        leases = bundle.leases()
        try:
            if len(leases) == 1:
                for notice in bundle.notices:
                    await notice.lease.send_alone(notice)
            else:
                await self._send_together(bundle.notices)
        except Error as error:
            if error.reason in FINAL:
                for lease in leases:
                    lease.company = max(len(bundle.notices) // _SPLIT, 1)
                return
            for notice in bundle.notices:
                notice.lease.note_failure(notice, error)
            raise
        for notice in bundle.notices:
            notice.lease.note_success(notice, begun)

    async def _send_together(self, notices: list[Notice]) -> None:
        acks = [{"queue": notice.lease.queue, **notice.to_json()} for notice in notices]
        body = json.dumps({"acks": acks}).encode()
        shortest = min(notice.lease.seconds for notice in notices)
        await self._transport.post_urgently(path_of("append"), body, shortest)

    def _leave_parent(self) -> None:
        """After a `fork`, the leases are the parent's, and so is the work on them."""
        if self._pid != os.getpid():
            self._pid = os.getpid()
            self._leases = set()
            self._is_running = lambda: False


def _bundle_due(leases: list[Lease]) -> list[_Bundle]:
    """Returns the requests for all that is due. Those that are likely to succeed come first."""
    bundles = []
    open_bundles: dict[tuple[str, int, bool], _Bundle] = {}
    for lease in sorted(leases, key=lambda lease: (-lease.company, lease.renew_at)):
        if not (notices := lease.due_notices()):
            continue
        # Only leases that are likely to share their fate share a request.
        kind = (lease.queue, lease.company, lease.is_in_doubt())
        bundle = open_bundles.get(kind)
        if not bundle or not bundle.has_room(notices):
            bundle = open_bundles[kind] = _Bundle(lease.company)
            bundles.append(bundle)
        bundle.add(notices)
    return bundles


def _count_jobs(notices: list[Notice]) -> int:
    return sum(len(notice.claims) for notice in notices)
