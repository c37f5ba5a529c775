"""Atomic requests. Every append and every commit is one."""

import json
from datetime import datetime, timedelta
from functools import partial

from .. import _columns
from .._arguments import age_ms, counts, instance, text
from .._new_records import as_json, rows_of
from .._transport import Json, Transport, key_or_random, path_of
from ..errors import Error
from ..records import Appended, Data, Headers, Values
from .fallbacks import after, is_about
from .partitions import Partitions, stored_name

PARTS_MAX = 100
"""The most offsets, trims and acknowledgements of a request: so many of each."""


class StreamName:
    """What a request needs to know of a `Stream`."""

    def __init__(self, name: str, stream_id: int | None = None) -> None:
        self.name = name
        # The name in requests. It differs for a first partition that a topic has handed out.
        self._address = name
        # With an id, an append fails if the stream was deleted meanwhile.
        self._stream_id = stream_id


class Atomic:
    """As `tercet.Atomic`, for asyncio. Only `send` is awaited."""

    def __init__(self, transport: Transport, partitions: Partitions) -> None:
        self._transport = transport
        self._partitions = partitions
        self._parts: dict[str, list[Json]] = {"trims": [], "appends": [], "positions": []}
        # Whether it says that its units are exact, as they always are. Nodes of 0.4.0 refuse that.
        self._is_for_new_nodes = False

    def append(
        self,
        stream: StreamName | str,
        values: Values,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
        expect_next: int | None = None,
    ) -> Atomic:
        """Adds an append. An empty batch adds nothing."""
        keeps_empty = expect_next is not None
        self._append(stream, values, key, headers, time, expect_next, keeps_empty=keeps_empty)
        return self

    def position(
        self,
        stream: StreamName | str,
        consumer: str,
        next_seq: int | None,
        *,
        expect_seq: int | None = None,
    ) -> Atomic:
        """Stores a consumer offset, or deletes it with `None`."""
        names = {"stream": _name(stream), "consumer": text("the name of a consumer", consumer)}
        numbers = counts(next_seq=next_seq, expect_seq=expect_seq)
        self._parts["positions"].append({**names, "next_seq": None, **numbers})
        return self

    def trim(
        self,
        stream: StreamName | str,
        *,
        before: int | None = None,
        keep: int | None = None,
        older_than: timedelta | None = None,
        accept_loss: bool = False,
    ) -> Atomic:
        """Deletes the oldest records: `before` a number, all but `keep`, or those `older_than`."""
        age = None if older_than is None else age_ms("older_than", older_than)
        bound = counts(before=before, keep=keep, older_than_ms=age)
        if len(bound) != 1:
            raise ValueError("a trim needs exactly one of before, keep and older_than")
        trim = {"stream": _name(stream), **bound, **counts(stream_id=_id(stream))}
        if instance("accept_loss", accept_loss, bool, "bool"):
            trim["accept_loss"] = True
        self._parts["trims"].append(trim)
        return self

    async def send(self, *, idempotency_key: str | None = None) -> list[Appended]:
        """Sends the request. If the call is cancelled, it may have happened."""
        return await self._send(self._transport, [], idempotency_key)

    def _append(
        self,
        stream: StreamName | str,
        values: Values,
        key: Data | None,
        headers: Headers | None,
        time: datetime | None,
        expect_next: int | None,
        *,
        keeps_empty: bool,
    ) -> None:
        name = _name(stream)
        records = rows_of(values, key, headers, time)
        if records or keeps_empty:
            condition = counts(expect_next=expect_next, stream_id=_id(stream))
            self._parts["appends"].append({"stream": name, "records": records, **condition})

    async def _send(
        self,
        transport: Transport,
        positions: list[Json],
        idempotency_key: str | None,
        ack: Json | None = None,
    ) -> list[Appended]:
        """Sends the request with further offsets or an acknowledgement, and leaves it as it is."""
        parts = {**self._parts, "positions": [*self._parts["positions"], *positions]}
        if ack:
            parts["acks"] = [ack]
        key = key_or_random(idempotency_key)
        addressed = await self._with_ids(parts)
        try:
            return await self._post(transport, addressed, key)
        except Error as error:
            is_deleted = error.reason in ("NOT_FOUND", "RECREATED") and not error.may_have_happened
            if not is_deleted or addressed == parts:
                raise
            # A name means the stream that has it now, but the client remembers ids.
            self._partitions.forget(error.stream or "")
            renewed = await self._with_ids(parts)
            if renewed == addressed:
                raise
        return await self._post(transport, renewed, key)

    async def _with_ids(self, parts: dict[str, list[Json]]) -> dict[str, list[Json]]:
        """Returns the parts with each `NAME:0` as a topic's name and an id."""
        addressed: dict[str, list[Json]] = {kind: [] for kind in parts}
        for kind, of_kind in parts.items():
            for part in of_kind:
                topic = stored_name(part["stream"])
                if topic != part["stream"]:
                    stream_id = part.get("stream_id") or await self._first_id(topic, kind)
                    part = {**part, "stream": topic, **counts(stream_id=stream_id)}
                addressed[kind].append(part)
        return addressed

    async def _first_id(self, topic: str, kind: str) -> int:
        if kind == "appends":
            return (await self._partitions.ids_for_append(topic))[0]
        return (await self._partitions.existing_ids(topic))[0]

    async def _post(
        self, transport: Transport, parts: dict[str, list[Json]], key: str
    ) -> list[Appended]:
        post = partial(_post_in_best_form, transport, parts, key)
        try:
            answer = await post(is_exact=self._is_for_new_nodes)
        except Error as error:
            if self._is_for_new_nodes or not is_about(error, "exact_units"):
                raise
            # The node doubts a number of milliseconds that a `datetime` or a `timedelta` has given.
            with after(error):
                answer = await post(is_exact=True)
        return [
            Appended(part["stream"], part["first_seq"], part["last_seq"], answer["duplicate"])
            for part in answer["appends"]
        ]


async def _post_in_best_form(
    transport: Transport, parts: dict[str, list[Json]], key: str, *, is_exact: bool
) -> Json:
    """Sends the records in columns, or as JSON to a node of 0.4.0."""
    numbers = {"expect_next", "next_seq", "before", "accept"}
    has_seq = any(numbers & part.keys() for kind in parts.values() for part in kind)
    write = partial(
        transport.write,
        "POST",
        path_of("append"),
        {},
        idempotency_key=key,
        has_seq=has_seq,
        has_ack="acks" in parts,
    )
    request: Json = {**parts, "exact_units": True} if is_exact else parts
    if transport.is_node_old or not parts["appends"]:
        return await write(_as_json(request))
    try:
        return await write(_as_columns(request), content_type=_columns.CONTENT_TYPE)
    except Error as error:
        if not is_about(error, _columns.CONTENT_TYPE):
            raise
        with after(error):
            return await write(_as_json(request))


def _as_columns(request: Json) -> bytes:
    appends = request["appends"]
    head = {**request, "appends": [{**append, "records": []} for append in appends]}
    return _columns.encode(head, [append["records"] for append in appends])


def _as_json(request: Json) -> bytes:
    appends = [{**it, "records": list(map(as_json, it["records"]))} for it in request["appends"]]
    return json.dumps({**request, "appends": appends}, separators=(",", ":")).encode()


def _name(stream: StreamName | str) -> str:
    if isinstance(stream, StreamName):
        return stream._address
    if hasattr(stream, "partition_of"):
        raise TypeError("a part of a request takes the name of a topic, or topic.partition_of(key)")
    return text("the name of a stream", stream)


def _id(stream: StreamName | str) -> int | None:
    return stream._stream_id if isinstance(stream, StreamName) else None
