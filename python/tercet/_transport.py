"""The attempts of a request: which node is next, when to give up, and what is known then.

This is the one retry loop of both clients. It waits only in its `Network`, which either blocks or
yields to asyncio. There are no locks, so that neither `fork` nor an exception can leave one held.
"""

import itertools
import json
import os
import random
import ssl
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import AbstractAsyncContextManager
from typing import Any, NamedTuple, Protocol
from urllib.parse import quote, urlencode

from . import _columns
from ._access import Access
from ._arguments import instance, seconds, text
from ._version import __version__
from .errors import Closed, Conflict, Error, StillNeeded

Json = dict[str, Any]

_JSON = "application/json"

# The reasons with which the same request may succeed later, or on another node.
_RETRYABLE = {
    "DEADLINE",
    "DISK_FULL",
    "LEADERSHIP_LOST",
    "NO_LEADER",
    "NOT_LEADER",
    "OVERLOADED",
    "QUARANTINED",
    "REPAIRING",
}
# Another address may still lead to the right cluster, a newer program or a valid certificate.
_OF_ONE_NODE = {"UNAUTHENTICATED", "UPGRADE_NEEDED", "WRONG_CLUSTER"}
# Any node would say these, or new connections would add to the load.
_KEEP_CONNECTIONS = {"DISK_FULL", "OVERLOADED"}
_KINDS = {"CONFLICT": Conflict, "STILL_NEEDED": StillNeeded}
# A node's advice is in the words of HTTP and the command line.
_ADVICE = {
    "PARTITIONED": '. In Python, client.topic("{topic}") is all partitions, and '
    'client.stream("{topic}:0") the first',
}

# All times are in seconds.
_BACKOFF_MIN, _BACKOFF_MAX = 0.002, 0.1
# The timeout of an attempt, so that a paused node holds nobody up. It doubles after each round of
# timeouts, because then the cluster or the network is slow.
_ATTEMPT = 1.5
_ATTEMPT_MAX = 60
# The fewest attempts of a round, since one address may lead to several nodes.
_ROUND_MIN = 3
# A node gets this time after its own timeout, to report whether it has appended anything.
_GRACE = 0.2
# No attempt begins this near the deadline: a certain refusal is better than an unknown outcome.
_LEAST_TIME = 0.02

# The timeout of a renewal or a release in the background, unless the client's is shorter.
_URGENT_TIMEOUT = 10

KEY_SECONDS = 300
"""Half the time for which a cluster remembers an idempotency key."""

IS_REPEATED = "is_repeated"
"""A field that the transport adds to an answer if an earlier attempt may have got through."""

CHUNK_BYTES = 64 << 10
"""A timeout is for each chunk of a body, so a slow link is no stalled node."""

# Unlike `random.uniform`, it leaves the sequence of a program that has set a seed alone.
_jitter = random.SystemRandom()


class Route(NamedTuple):
    """An address, behind which a balancer or the addresses of a name may hide several nodes."""

    address: str
    turn: int = 0
    """How often the client has left a node there. No connection of an earlier turn is used."""

    def in_order[T](self, resolved: list[T]) -> list[T]:
        """Each turn begins at another of the addresses that a name has."""
        first = self.turn % len(resolved)
        return resolved[first:] + resolved[:first]


class Request(NamedTuple):
    method: str
    target: str
    headers: dict[str, str]
    body: bytes = b""
    wait: float = 0
    """For how long the node may wait for records."""
    patience: float = _ATTEMPT
    """The timeout of the first attempts, after `wait`."""
    is_read: bool = False
    """Whether it changes nothing, so that its outcome is never unknown."""


class Response(NamedTuple):
    status: int
    phrase: str
    cluster: str | None
    generation: str | None
    generation_id: str | None
    content_type: str | None
    content: bytes

    @property
    def keeps_connection(self) -> bool:
        """After other refusals, the node may not have read all of the request."""
        return self.status in (200, 404, 412)


class Network(Protocol):
    """All input and output of a client. It repeats nothing, so that outcomes stay true."""

    close_ends_all: bool
    """Whether `close` ends every request under way, and not only those that wait for records."""

    async def in_turn(self, call: Callable[[], Awaitable[Json]]) -> Json:
        """Runs a call when there are not too many others under way."""

    def in_line(self, line: str, seconds: float) -> AbstractAsyncContextManager[None]:
        """Begins a block when not too many others of this line are under way, or after `seconds`."""

    async def exchange(
        self, access: Access, route: Route, request: Request, timeout: float
    ) -> Response:
        """Sends a request once. Raises the `Error` of `no_connection` or of `no_answer`."""

    async def fetch_chain(self, route: Route, server_name: str, timeout: float) -> list[bytes]:
        """Returns the certificates that a node shows, unverified, or raises `OSError`."""

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]]) -> Callable[[], bool]:
        """Starts work in the background. The result tells whether it still runs."""

    async def sleep(self, seconds: float) -> None: ...

    async def close(self) -> None: ...


class Transport:
    """Sends requests to the nodes of one cluster."""

    def __init__(
        self, network: Network, url: str | None, timeout: float, tls: ssl.SSLContext | None
    ) -> None:
        if not seconds("timeout", timeout) > 0:
            raise ValueError(f"timeout must be above 0 seconds, not {timeout}")
        self.access = Access.from_environment() if url is None else Access.parse(text("a URL", url))
        if tls:
            instance(
                "tls", tls, ssl.SSLContext, "an ssl.SSLContext (a URL with a token needs none)"
            )
            if self.access.token:
                raise ValueError("a URL with a token names its own authority: leave out tls")
            self.access.tls = tls
        self.network = network
        self.closes = 0
        """How often `close` was called. A wait ends when this changes."""
        self.is_node_old = False
        """Whether the last answer was from a node of 0.4.0 or older, which routes no keys."""
        self.timeout = timeout
        self._preferred = 0
        self._turns: dict[str, int] = {}
        self._cluster: str | None = None
        self._generation: str | None = None
        # Two restores of one backup have the same generation, but not the same id.
        self._generation_id: str | None = None

    async def close(self) -> None:
        self.closes += 1
        await self.network.close()

    def raise_if_closed(self, closes: int) -> None:
        """Raises `Closed` if `close` was called since `self.closes` had this value."""
        if self.closes != closes:
            raise _closed()

    def renew(self, refused: Access) -> bool:
        """Returns whether there is a newer token, which another request may have found."""
        if self.access is refused:
            self.access = refused.renewed()
        return self.access is not refused

    async def get(self, path: str, query: Json, *, has_seq: bool = False, wait: float = 0) -> Json:
        """Reads. `has_seq` ties a request to the generation, since another has other records."""
        return await self._call(_read(path, query, None, wait), has_seq, self.timeout)

    async def read_pages(
        self, path: str, query: Json, body: bytes | None = None, *, has_seq: bool, wait: float
    ) -> Json:
        """Does the same for pages of records, in columns if the node knows those."""
        request = _read(path, query, body, wait)
        request.headers["Accept"] = f"{_columns.CONTENT_TYPE}, {_JSON}"
        return await self._call(request, has_seq, self.timeout)

    async def get_briefly(self, path: str) -> Json:
        """Reads what is not worth the whole timeout."""
        return await self._call(_read(path, {}, None, 0), False, min(self.timeout, 2 * _ATTEMPT))

    async def write(
        self,
        method: str,
        path: str,
        query: Json,
        body: bytes = b"",
        *,
        content_type: str = _JSON,
        idempotency_key: str | None = None,
        has_seq: bool = False,
        has_ack: bool = False,
    ) -> Json:
        """Changes something. All attempts have the same idempotency key.

        None outlasts that key, unless the request acknowledges a job, which can happen only once.
        """
        request = _change(method, path, query, body)
        request.headers["Content-Type"] = content_type
        request.headers["Idempotency-Key"] = key_or_random(idempotency_key)
        timeout = self.timeout if has_ack else min(self.timeout, KEY_SECONDS)
        return await self._call(request, has_seq, timeout)

    async def post(self, path: str, query: Json, *, wait: float = 0) -> Json:
        """Takes a step of a queue that is safe to repeat without an idempotency key."""
        if wait:
            query = {**query, "wait": _duration(wait)}
        request = _change("POST", path, query, b"")._replace(wait=wait)
        return await self._call(request, True, self.timeout)

    async def post_urgently(self, path: str, body: bytes, lease_seconds: float) -> Json:
        """Does the same ahead of the calls that queue, behind which a lease could run out.

        It leaves a silent node early, because a balancer may lead to that node again.
        """
        patience = min(_ATTEMPT, lease_seconds / 10)
        request = _change("POST", path, {}, body)._replace(patience=patience)
        timeout = min(self.timeout, _URGENT_TIMEOUT)
        return await self._retry(request, True, timeout, time.monotonic() + timeout)

    async def _call(self, request: Request, has_seq: bool, timeout: float) -> Json:
        deadline, closes = time.monotonic() + timeout + request.wait, self.closes

        def attempts() -> Awaitable[Json]:
            if self.network.close_ends_all:
                self.raise_if_closed(closes)
            if time.monotonic() >= deadline:
                why = f"the call has queued for {timeout:g} s behind others of this client"
                raise Error("OVERLOADED", why)
            return self._retry(request, has_seq, timeout, deadline)

        # No call may queue behind readers that wait for its records.
        return await (attempts() if request.wait else self.network.in_turn(attempts))

    async def _retry(
        self, request: Request, has_seq: bool, timeout: float, deadline: float
    ) -> Json:
        addresses = self.access.addresses
        closes = self.closes
        errors: dict[str, Error] = {}
        timeouts = 0
        patience = request.patience
        backoff = _BACKOFF_MIN
        may_have_happened = False
        for attempt in itertools.count(self._preferred):
            access = self.access
            address = addresses[attempt % len(addresses)]
            route = Route(address, self._turns.get(address, 0))
            time_left = max(deadline - time.monotonic(), _LEAST_TIME)
            limit = min(time_left, request.wait + patience)
            try:
                answer = await self._attempt(access, route, request, has_seq, limit)
            except Error as failure:
                error = errors[address] = failure
            else:
                self._preferred = attempt % len(addresses)
                return {**answer, IS_REPEATED: True} if may_have_happened else answer
            # No later refusal says anything about an attempt that may have got through.
            may_have_happened |= not request.is_read and error.may_have_happened
            if error.reason in ("UNAUTHENTICATED", "FORBIDDEN") and self.renew(access):
                errors.clear()
                continue
            if error.reason not in _RETRYABLE and error.reason not in _OF_ONE_NODE:
                break
            self._preferred = (attempt + 1) % len(addresses)
            if error.reason not in _KEEP_CONNECTIONS:
                self._leave(route)
            if error.reason == "DEADLINE":
                timeouts += 1
                if timeouts % max(len(addresses), _ROUND_MIN) == 0:
                    patience = min(patience * 2, _ATTEMPT_MAX)
            if all(it in errors and errors[it].reason in _OF_ONE_NODE for it in addresses):
                break
            await self.network.sleep(_jitter.uniform(backoff / 2, backoff))
            backoff = min(backoff * 2, _BACKOFF_MAX)
            if self.closes != closes and (request.wait or self.network.close_ends_all):
                error = _closed()
                break
            if time.monotonic() + _LEAST_TIME >= deadline:
                error = _timed_out(timeout, list(errors.values()))
                break
        error.outcome = "unknown" if may_have_happened else "not_appended"
        raise error

    def _leave(self, route: Route) -> None:
        """Begins the next turn, once for all the requests that fail in this one."""
        self._turns[route.address] = max(self._turns.get(route.address, 0), route.turn + 1)

    async def _attempt(
        self, access: Access, route: Route, request: Request, has_seq: bool, limit: float
    ) -> Json:
        address = route.address
        if access.fingerprint and not access.tls:
            closes, name = self.closes, access.server_name(address)
            try:
                chain = await self.network.fetch_chain(route, name, limit + _GRACE)
            except OSError as error:
                raise no_connection(address, error) from error
            access.tls = access.tls or access.authority_in(address, chain)
            if self.network.close_ends_all:
                self.raise_if_closed(closes)
        known = {
            "User-Agent": f"tercet-python/{__version__}",
            "Authorization": access.token and f"Bearer {access.token}",
            "Tercet-Cluster": self._cluster,
            "Tercet-Generation": self._generation if has_seq else None,
            "Tercet-Generation-Id": self._generation_id if has_seq else None,
        }
        request = request._replace(
            target=request.target + ("" if request.method == "GET" else _duration(limit)),
            headers={**request.headers, **{name: it for name, it in known.items() if it}},
        )
        response = await self.network.exchange(access, route, request, limit + _GRACE)
        answer = _parse(address, response)
        self._cluster = self._cluster or response.cluster
        self._generation = self._generation or response.generation
        self.is_node_old = response.generation_id is None
        if response.generation == self._generation:
            self._generation_id = self._generation_id or response.generation_id
        return answer


def path_of(*parts: str) -> str:
    return "/".join(["/v1", *(quote(part, safe="") for part in parts)])


def key_or_random(idempotency_key: str | None) -> str:
    if idempotency_key is None:
        return os.urandom(16).hex()
    key = instance("an idempotency key", idempotency_key, str, "str")
    # HTTP would drop the spaces, so two keys could become one.
    if not key.isprintable() or key != key.strip():
        raise ValueError(f"the idempotency key {key!r} must be printable, with no outer spaces")
    return key


def no_connection(address: str, error: BaseException) -> Error:
    """Explains a failure before any of the request was sent."""
    # A connection that broke says nothing about trust.
    broken = (ssl.SSLEOFError, ssl.SSLZeroReturnError, ssl.SSLSyscallError)
    if not isinstance(error, ssl.SSLError) or isinstance(error, broken):
        return Error("NO_LEADER", f"{address} cannot be reached: {error}")
    if isinstance(error, ssl.SSLCertVerificationError):
        why = f"is not trusted: {error.verify_message}. Check the address and the authority"
    else:
        why = f"fails in TLS: {error.reason}. A cluster without TLS needs no credentials"
    return Error("UNAUTHENTICATED", f"{address} {why}")


def no_answer(address: str, error: BaseException) -> Error:
    """Explains a failure after some of the request may have been sent."""
    # In TLS 1.3, a client learns only after its handshake that its certificate is refused.
    alert = getattr(error, "reason", None) or ""
    if "ALERT" in alert and ("CERTIFICATE" in alert or "UNKNOWN_CA" in alert):
        return Error("UNAUTHENTICATED", f"{address} refuses the client's certificate: {alert}")
    if isinstance(error, TimeoutError):
        return Error("DEADLINE", f"{address} did not answer in time", "unknown")
    why = f"{type(error).__name__}: {error}"
    return Error("LEADERSHIP_LOST", f"{address} gave no answer in HTTP: {why}", "unknown")


def _read(path: str, query: Json, body: bytes | None, wait: float) -> Request:
    if wait:
        query = {**query, "wait": _duration(wait)}
    if body is None:
        return Request("GET", f"{path}?{urlencode(query)}", {}, wait=wait, is_read=True)
    return _change("POST", path, query, body)._replace(wait=wait, is_read=True)


def _change(method: str, path: str, query: Json, body: bytes) -> Request:
    headers = {"Content-Type": _JSON, "Content-Length": str(len(body))}
    # Each attempt adds its timeout.
    return Request(method, f"{path}?{urlencode({**query, 'timeout': ''})}", headers, body)


def _closed() -> Closed:
    return Closed("CLOSED", "the client was closed during this call")


def _timed_out(timeout: float, errors: list[Error]) -> Error:
    # A node that is down gives `NO_LEADER`, and any other reason says more.
    reasons = ["NO_LEADER", *(it.reason for it in errors if it.reason != "NO_LEADER")]
    messages = "; ".join(dict.fromkeys(it.message for it in errors))
    return Error(reasons[-1], f"no success within {timeout:g} s: {messages}")


def _parse(address: str, response: Response) -> Json:
    """Returns the body of a successful response, and raises the error in any other."""
    is_success = response.status == 200 and response.cluster
    if is_success and response.content_type == _columns.CONTENT_TYPE:
        try:
            return _columns.decode(response.content)
        except ValueError as cause:
            why = f"{address} answers with a broken page of records ({cause}): check any proxy"
            raise Error("INVALID", why) from cause
    try:
        body = json.loads(response.content)
    except ValueError:
        body = None
    if isinstance(body, dict) and is_success:
        return body
    if not isinstance(body, dict) or "reason" not in body:
        reason = "NO_LEADER" if response.status >= 500 or response.status == 429 else "INVALID"
        why = f"{address} answers HTTP {response.status} {response.phrase}, but not as a node does"
        raise Error(reason, f"{why}: check the address, and any proxy", "unknown")
    kind = _KINDS.get(body["reason"], Error)
    advice = _ADVICE.get(body["reason"], "").format(topic=body.get("stream") or "NAME")
    error = kind(body["reason"], body.get("detail", "") + advice, body.get("outcome", "unknown"))
    error.stream, error.consumer = body.get("stream"), body.get("consumer")
    error.first_seq, error.next_seq = body.get("first_seq"), body.get("next_seq")
    raise error


def _duration(seconds: float) -> str:
    return f"{max(1, round(seconds * 1000))}ms"
