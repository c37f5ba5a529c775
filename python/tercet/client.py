"""The client, its streams, their consumers, and atomic requests."""

from __future__ import annotations

import json
import ssl
import warnings
from contextlib import suppress
from datetime import datetime, timedelta
from typing import TypeVar
from urllib.parse import quote

from ._access import Access
from ._transport import Json, Transport
from .errors import Conflict, Error
from .reader import PAGE_RECORDS, Reader, stream_path
from .records import Appended, Data, Headers, Record, Values, encode, milliseconds

# Half the time for which a cluster remembers an idempotency key, in seconds.
_TIMEOUT_MAX = 300

_Opened = TypeVar("_Opened")


class Client:
    """A client of one cluster. Threads may share it, and it works on both sides of a `fork`.

    `url` is `tercet://HOST:PORT,HOST:PORT`, or what `tercet token` prints. Without it, the client
    reads the variables of the command line, such as `TERCET_URL`, or else finds `tercet dev`.
    `timeout` is the time in seconds for all attempts of a request. `tls` is for a cluster with
    its own PKI.
    """

    def __init__(
        self, url: str | None = None, *, timeout: float = 10, tls: ssl.SSLContext | None = None
    ) -> None:
        if not 0 < timeout <= _TIMEOUT_MAX:
            raise ValueError(f"timeout must be above 0 and at most {_TIMEOUT_MAX} s, not {timeout}")
        access = Access.from_environment() if url is None else Access.parse(_text("a URL", url))
        if tls and access.token:
            raise ValueError("a URL with a token names its own authority: leave out tls")
        access.tls = tls or access.tls
        self._transport = Transport(access, timeout)

    def stream(self, name: str) -> Stream:
        """Returns a handle to a stream, without a request. The first append creates a stream."""
        return Stream(self._transport, name)

    def partitions(self, topic: str) -> list[Stream]:
        """Returns the streams of a topic, in order: `orders`, `orders:1` and so on."""
        names = _partitions(self._transport, _text("the name of a topic", topic))
        return [Stream(self._transport, name, is_partition=True) for name in names]

    def atomic(self) -> Atomic:
        """Begins a request of which all parts happen, or none."""
        return Atomic(self._transport)

    def close(self) -> None:
        """Closes the idle connections. A later request opens another."""
        self._transport.close()

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<tercet.Client of {','.join(self._transport.access.addresses)}>"


class Stream:
    """A handle to a stream, from `Client.stream`. Threads may share it."""

    def __init__(self, transport: Transport, name: str, *, is_partition: bool = False) -> None:
        self.name = _text("the name of a stream", name)
        self._transport = transport
        self._may_mean_topic = not is_partition and ":" not in name and name != "default"

    def append(
        self,
        values: Values,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
        expect_next: int | None = None,
        idempotency_key: str | None = None,
    ) -> Appended:
        """Appends one value or a batch, once and as a whole, with consecutive numbers.

        `key`, `headers` and `time` apply to each record that lacks its own. With `expect_next`,
        the call raises `Conflict` unless the first record gets that number. With an
        `idempotency_key` of your own, you can repeat the call itself safely.
        """
        part = _append(self, values, key, headers, time, expect_next)
        return _send(self._transport, {"appends": [part]}, idempotency_key)[0]

    def read(
        self, start: int | None = None, *, since: datetime | None = None, last: int | None = None
    ) -> Reader:
        """Returns the records up to the end of the stream, which must exist.

        They begin at the number `start`, at the time `since`, with the `last` so many, or else
        with the first that is kept.
        """
        reader = Reader(self._transport, self.name, _start(start, since, last), follows=False)
        return self._warn_of_partitions(reader._open())

    def follow(
        self, start: int | None = None, *, since: datetime | None = None, last: int | None = None
    ) -> Reader:
        """Does the same as `read`, but waits for the stream and for new records."""
        reader = Reader(self._transport, self.name, _start(start, since, last), follows=True)
        return self._warn_of_partitions(reader._open())

    def consumer(self, name: str) -> Consumer:
        """Reads the stored offset of a consumer, and returns the consumer at that offset."""
        return self._warn_of_partitions(Consumer(self._transport, self.name, name))

    def _warn_of_partitions(self, opened: _Opened) -> _Opened:
        """Warns once if the name is also that of a topic with further partitions."""
        count = 1
        if self._may_mean_topic:
            self._may_mean_topic = False
            with suppress(Error):  # It is only a warning, and older nodes know no topics.
                count = len(_partitions(self._transport, self.name))
        if count > 1:
            warnings.warn(
                f"the stream {self.name} is only the first of {count} partitions: "
                f"client.partitions({self.name!r}) returns all",
                stacklevel=3,
            )
        return opened

    def __repr__(self) -> str:
        return f"<tercet.Stream {self.name}>"


class Consumer:
    """A reader whose offset the cluster stores, from `Stream.consumer`, for one thread at a time.

    Each commit expects the offset that this instance has seen last, so of two instances only one
    commits a record. After a failed commit, `next_page` returns the uncommitted records again.
    """

    def __init__(self, transport: Transport, stream: str, name: str) -> None:
        self.name = _text("the name of a consumer", name)
        self.offset: int | None = None
        """The stored offset as this instance has seen it last, if there is one."""
        self._transport = transport
        self._stream = stream
        stream_id = None
        try:
            stored = transport.get(f"{stream_path(stream)}/consumers/{quote(name, safe='')}", {})
            self.offset, stream_id = stored["next_seq"], stored["stream_id"]
        except Error as error:
            if error.reason != "NOT_FOUND":
                raise
        self._reader = self._reader_at_offset(stream_id)

    def next_page(self, limit: int = PAGE_RECORDS, *, wait: float | None = None) -> list[Record]:
        """Waits for the next records, and returns up to `limit`; none after `wait` seconds."""
        return self._reader.next_page(limit, wait=wait)

    def commit(self) -> None:
        """Stores the offset after all pages so far, or raises `Conflict` if another moved it."""
        if self._has_uncommitted():
            self.commit_with(Atomic(self._transport))

    def commit_with(self, atomic: Atomic) -> list[Appended]:
        """Does the same as `commit`, in one request with `atomic`: both happen, or neither."""
        # An offset that does not move would not stop a second copy of the results.
        if not self._has_uncommitted():
            raise RuntimeError(
                "there is no page to commit: call next_page first, also after a failed commit"
            )
        next_seq, stream_id = self._reader.next_seq, self._reader.stream_id
        position = _position(self._stream, self.name, next_seq, self.offset or 0)
        positions = [*atomic._parts["positions"], {**position, "stream_id": stream_id}]
        try:
            appended = _send(self._transport, {**atomic._parts, "positions": positions}, None)
        except Conflict as error:
            if (error.stream, error.consumer) != (self._stream, self.name):
                raise
            if not error.next_seq:
                # A program goes on after a `Conflict`, and would repeat all its work.
                why = (
                    f"the offset of {self.name} in {self._stream} was deleted while it ran: store "
                    "one with `tercet consumer set`, or a new consumer begins at the first record"
                )
                raise Error("NOT_FOUND", why, error.outcome) from error
            self.offset = error.next_seq
            raise
        else:
            self.offset = next_seq
            return appended
        finally:
            # If a failed commit has happened after all, the next one learns that by its `Conflict`.
            if self._has_uncommitted():
                self._reader = self._reader_at_offset(stream_id)

    def _has_uncommitted(self) -> bool:
        return self._reader.next_seq != self.offset

    def _reader_at_offset(self, stream_id: int | None) -> Reader:
        start = _start(self.offset, None, None)
        return Reader(self._transport, self._stream, start, follows=True, stream_id=stream_id)


class Atomic:
    """A request from `Client.atomic`. Its trims happen first, then its appends, then its offsets.

    Each method but `send` adds a part, and returns this request.
    """

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._parts: dict[str, list[Json]] = {"trims": [], "appends": [], "positions": []}

    def append(
        self,
        stream: Stream | str,
        values: Values,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
        expect_next: int | None = None,
    ) -> Atomic:
        """Adds an append, as of `Stream.append`. An empty batch adds nothing."""
        part = _append(stream, values, key, headers, time, expect_next)
        if part["records"] != "[]" or expect_next is not None:
            self._parts["appends"].append(part)
        return self

    def position(
        self,
        stream: Stream | str,
        consumer: str,
        next_seq: int | None,
        *,
        expect_seq: int | None = None,
    ) -> Atomic:
        """Stores a consumer offset, or deletes it with `None`.

        `expect_seq` is the offset that must be stored, or 0 if there must be none.
        """
        self._parts["positions"].append(_position(stream, consumer, next_seq, expect_seq))
        return self

    def trim(
        self,
        stream: Stream | str,
        *,
        before: int | None = None,
        keep: int | None = None,
        older_than: timedelta | None = None,
    ) -> Atomic:
        """Deletes the oldest records: `before` a number, all but `keep`, or those `older_than`."""
        age = None if older_than is None else older_than // timedelta(milliseconds=1)
        bound = _numbers(before=before, keep=keep, older_than_ms=age)
        if len(bound) != 1:
            raise ValueError("a trim needs exactly one of before, keep and older_than")
        self._parts["trims"].append({"stream": _name(stream), **bound})
        return self

    def send(self, *, idempotency_key: str | None = None) -> list[Appended]:
        """Sends the request, and returns the result of each append."""
        return _send(self._transport, self._parts, idempotency_key)


def _send(
    transport: Transport, parts: dict[str, list[Json]], idempotency_key: str | None
) -> list[Appended]:
    numbers = {"expect_next", "next_seq", "before"}
    has_seq = any(numbers & part.keys() for kind in parts.values() for part in kind)
    lists = (f'"{kind}":[{",".join(map(_dumps, parts[kind]))}]' for kind in parts)
    answer = transport.append(f"{{{','.join(lists)}}}".encode(), idempotency_key, has_seq=has_seq)
    if parts.get("trims"):
        for warning in answer.get("warnings", []):
            warnings.warn(warning, stacklevel=3)
    return [
        Appended(part["stream"], part["first_seq"], part["last_seq"], answer["duplicate"])
        for part in answer["appends"]
    ]


def _dumps(part: Json) -> str:
    """Returns a part of a request as JSON, which its records are already."""
    fields = (
        f'"{name}":{it if name == "records" else json.dumps(it)}' for name, it in part.items()
    )
    return f"{{{','.join(fields)}}}"


def _append(
    stream: Stream | str,
    values: Values,
    key: Data | None,
    headers: Headers | None,
    time: datetime | None,
    expect_next: int | None,
) -> Json:
    records = encode(values, key, headers, time)
    return _given(stream=_name(stream), records=records, **_numbers(expect_next=expect_next))


def _position(
    stream: Stream | str, consumer: str, next_seq: int | None, expect_seq: int | None
) -> Json:
    condition = _numbers(next_seq=next_seq, expect_seq=expect_seq)
    return {"stream": _name(stream), "consumer": consumer, "next_seq": None, **condition}


def _start(start: int | None, since: datetime | None, last: int | None) -> Json:
    _numbers(start=start, last=last)
    since_ms = None if since is None else milliseconds(since)
    query = _given(**{"from": start, "since": since_ms, "last": last})
    if len(query) > 1:
        raise ValueError("a read begins at only one of start, since and last")
    return query


def _given(**fields: object) -> Json:
    return {name: value for name, value in fields.items() if value is not None}


def _numbers(**fields: int | None) -> Json:
    for name, value in _given(**fields).items():
        if isinstance(value, bool) or not isinstance(value, int):
            raise TypeError(f"{name} must be int, not {type(value).__name__}")
        if value < 0:
            raise ValueError(f"{name} must be 0 or more, not {value}")
    return _given(**fields)


def _name(stream: Stream | str) -> str:
    return stream.name if isinstance(stream, Stream) else _text("the name of a stream", stream)


def _text(what: str, text: str) -> str:
    if not isinstance(text, str):
        raise TypeError(f"{what} must be str, not {type(text).__name__}")
    if not text:
        raise ValueError(f"{what} must not be empty")
    return text


def _partitions(transport: Transport, topic: str) -> list[str]:
    found = transport.get(f"/v1/topics/{quote(topic, safe='')}", {})
    return [partition["name"] for partition in found["partitions"]]
