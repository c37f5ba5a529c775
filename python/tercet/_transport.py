"""The attempts of a request: which node is next, when to give up, and what is known then.

There are no locks, so that neither `fork` nor an exception can leave one held. A connection
belongs to one request at a time, and returns to the pool only after a complete response.
"""

from __future__ import annotations

import http.client
import itertools
import json
import os
import random
import socket
import ssl
import time
import weakref
from collections import deque
from contextlib import suppress
from typing import Any, Dict
from urllib.parse import urlencode

from ._access import Access
from .errors import Conflict, Error

Json = Dict[str, Any]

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

# All times are in seconds.
_BACKOFF_MIN, _BACKOFF_MAX = 0.002, 0.1
# The timeout of an attempt, so that a paused node holds nobody up. It doubles after each round of
# timeouts, because then the cluster or the network is slow.
_ATTEMPT = 1.5
# A node gets this time after its own timeout, to report whether it has appended anything.
_GRACE = 0.2
# No attempt begins this near the deadline: a certain refusal is better than an unknown outcome.
_LEAST_TIME = 0.02

_CHUNK_BYTES = 64 << 10

# Unlike `random.uniform`, it leaves the sequence of a program that has set a seed alone.
_jitter = random.SystemRandom()


class Transport:
    """Sends requests to the nodes of one cluster."""

    def __init__(self, access: Access, timeout: float) -> None:
        self.access = access
        self._timeout = timeout
        self._preferred = 0
        self._cluster: str | None = None
        self._generation: str | None = None
        self._pid = os.getpid()
        self._idle: dict[str, deque[http.client.HTTPConnection]] = {
            address: deque() for address in access.addresses
        }
        weakref.finalize(self, _close_all, self._idle)

    def close(self) -> None:
        _close_all(self._idle)

    def get(self, path: str, query: Json, *, has_seq: bool = False, wait: float = 0) -> Json:
        """Reads. `has_seq` ties a request to the generation, since another has other records."""
        if wait:
            query = {**query, "wait": _duration(wait)}
        return self._retry(f"{path}?{urlencode(query)}", None, {}, has_seq, wait)

    def append(self, body: bytes, idempotency_key: str | None, *, has_seq: bool) -> Json:
        """Sends an atomic request. All attempts have the same idempotency key."""
        key = os.urandom(16).hex() if idempotency_key is None else idempotency_key
        if not isinstance(key, str):
            raise TypeError(f"an idempotency key must be str, not {type(key).__name__}")
        # HTTP would drop the spaces, so two keys could become one.
        if not key.isprintable() or key != key.strip():
            raise ValueError(f"the idempotency key {key!r} must be printable, with no outer spaces")
        headers: dict[str, str | bytes] = {
            "Content-Type": "application/json",
            "Content-Length": str(len(body)),
            "Idempotency-Key": key.encode(),
        }
        return self._retry("/v1/append", body, headers, has_seq, 0)

    def _retry(
        self,
        target: str,
        body: bytes | None,
        headers: dict[str, str | bytes],
        has_seq: bool,
        wait: float,
    ) -> Json:
        addresses, first = self.access.addresses, self._preferred
        deadline, backoff = time.monotonic() + self._timeout + wait, _BACKOFF_MIN
        errors: dict[str, Error] = {}
        timeouts, may_have_happened = 0, False
        for attempt in itertools.count(first):
            address = addresses[attempt % len(addresses)]
            limit = max(deadline - time.monotonic(), _LEAST_TIME)
            if len(addresses) > 1:
                limit = min(limit, wait + _ATTEMPT * 2 ** (timeouts // len(addresses)))
            try:
                answer = self._attempt(address, target, body, self._pinned(headers, has_seq), limit)
            except Error as failure:
                error = errors[address] = failure
            else:
                self._preferred = attempt % len(addresses)
                return answer
            # No later refusal says anything about an attempt that may have got through.
            may_have_happened |= body is not None and error.may_have_happened
            if error.reason not in _RETRYABLE and error.reason not in _OF_ONE_NODE:
                break
            self._preferred = (attempt + 1) % len(addresses)
            timeouts += error.reason == "DEADLINE"
            if all(it in errors and errors[it].reason in _OF_ONE_NODE for it in addresses):
                break
            time.sleep(_jitter.uniform(backoff / 2, backoff))
            backoff = min(backoff * 2, _BACKOFF_MAX)
            if time.monotonic() + _LEAST_TIME >= deadline:
                # A node that is down gives `NO_LEADER`, and any other reason says more.
                reasons = [it.reason for it in errors.values() if it.reason != "NO_LEADER"]
                reason = reasons[-1] if reasons else "NO_LEADER"
                messages = "; ".join(dict.fromkeys(it.message for it in errors.values()))
                error = Error(reason, f"no success within {self._timeout:g} s: {messages}")
                break
        error.outcome = "unknown" if may_have_happened else "not_appended"
        raise error

    def _pinned(self, headers: dict[str, str | bytes], has_seq: bool) -> dict[str, str | bytes]:
        known = {
            "Authorization": self.access.token and f"Bearer {self.access.token}",
            "Tercet-Cluster": self._cluster,
            "Tercet-Generation": self._generation if has_seq else None,
        }
        return {**headers, **{name: value for name, value in known.items() if value}}

    def _attempt(
        self,
        address: str,
        target: str,
        body: bytes | None,
        headers: dict[str, str | bytes],
        limit: float,
    ) -> Json:
        connection = self._connection(address, limit + _GRACE)
        try:
            if body is None:
                connection.request("GET", target, headers=headers)
            else:
                # The socket's timeout is for each chunk, so a slow link is no stalled node.
                chunks = (body[at : at + _CHUNK_BYTES] for at in range(0, len(body), _CHUNK_BYTES))
                # A node may refuse a request before it has read it. Its response says why.
                with suppress(ConnectionError, ssl.SSLError):
                    target = f"{target}?timeout={_duration(limit)}"
                    connection.request("POST", target, chunks, headers)
            with connection.getresponse() as response:
                content = response.read()
        except (OSError, http.client.HTTPException) as error:
            connection.close()
            raise _no_answer(address, error) from error
        except BaseException:
            connection.close()
            raise
        if response.status in (200, 404, 412) and connection.sock:
            self._idle[address].append(connection)
        else:
            connection.close()  # The node may not have read all of the request.
        answer = _parse(address, response, content)
        self._cluster = self._cluster or response.getheader("Tercet-Cluster")
        self._generation = self._generation or response.getheader("Tercet-Generation")
        return answer

    def _connection(self, address: str, timeout: float) -> http.client.HTTPConnection:
        if self._pid != os.getpid():
            self.close()  # These are the parent's. Closing a copy does not disturb it.
            self._pid = os.getpid()
        with suppress(IndexError):
            while not _is_open(connection := self._idle[address].pop()):
                connection.close()
            connection.sock.settimeout(timeout)
            return connection
        connection = http.client.HTTPConnection(address)
        connection.auto_open = False  # It would reconnect without TLS.
        try:
            connection.sock = self.access.connect(address, timeout)
        except OSError as error:
            raise Error("NO_LEADER", f"{address} cannot be reached: {error}") from error
        return connection


def _no_answer(address: str, error: Exception) -> Error:
    # In TLS 1.3, a client learns only after its handshake that its certificate is refused.
    alert = getattr(error, "reason", None) or ""
    if "ALERT" in alert and ("CERTIFICATE" in alert or "UNKNOWN_CA" in alert):
        return Error("UNAUTHENTICATED", f"{address} refuses the client's certificate: {alert}")
    if isinstance(error, socket.timeout):
        return Error("DEADLINE", f"{address} did not answer in time", "unknown")
    return Error("LEADERSHIP_LOST", f"{address} gave no answer in HTTP: {error!r}", "unknown")


def _parse(address: str, response: http.client.HTTPResponse, content: bytes) -> Json:
    """Returns the body of a successful response, and raises the error in any other."""
    try:
        body = json.loads(content)
    except ValueError:
        body = None
    if isinstance(body, dict) and response.status == 200 and response.getheader("Tercet-Cluster"):
        return body
    if not isinstance(body, dict) or "reason" not in body:
        reason = "NO_LEADER" if response.status >= 500 or response.status == 429 else "INVALID"
        why = f"{address} answers HTTP {response.status} {response.reason}, but not as a node does"
        raise Error(reason, f"{why}: check the address, and any proxy", "unknown")
    kind = Conflict if body["reason"] == "CONFLICT" else Error
    error = kind(body["reason"], body.get("detail", ""), body.get("outcome", "unknown"))
    error.stream, error.consumer = body.get("stream"), body.get("consumer")
    error.first_seq, error.next_seq = body.get("first_seq"), body.get("next_seq")
    raise error


def _is_open(connection: http.client.HTTPConnection) -> bool:
    """Finds a connection that the node has closed, on which a write would end as `unknown`."""
    try:
        connection.sock.settimeout(0)
        connection.sock.recv(1)
    except OSError as error:
        return isinstance(error, (BlockingIOError, ssl.SSLWantReadError))
    return False


def _close_all(idle: dict[str, deque[http.client.HTTPConnection]]) -> None:
    for connections in idle.values():
        with suppress(IndexError):
            while True:
                connections.pop().close()


def _duration(seconds: float) -> str:
    return f"{max(1, round(seconds * 1000))}ms"
