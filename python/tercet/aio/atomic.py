"""Atomic requests. Every append and every commit is one."""

from __future__ import annotations

import json
from datetime import datetime, timedelta

from .._arguments import age_ms, counts, text, warn
from .._transport import Json, Transport, path_of
from ..records import Appended, Data, Headers, Values, encode
from .partitions import Partitions


class StreamName:
    """What a request needs to know of a `Stream`."""

    def __init__(self, name: str, is_partition: bool, stream_id: int | None = None) -> None:
        self.name = name
        # With an id, an append fails if the stream was deleted meanwhile.
        self._stream_id = stream_id
        # Whether the program knows that it is a partition, and so needs no warning.
        self._is_partition = is_partition


class Atomic:
    """As `tercet.Atomic`, for asyncio. Only `send` is awaited."""

    def __init__(self, transport: Transport, partitions: Partitions) -> None:
        self._transport = transport
        self._partitions = partitions
        self._parts: dict[str, list[Json]] = {"trims": [], "appends": [], "positions": []}
        # The streams that get keys, and that the program may take for whole topics.
        self._keyed: list[str] = []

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
    ) -> Atomic:
        """Deletes the oldest records: `before` a number, all but `keep`, or those `older_than`."""
        age = None if older_than is None else age_ms("older_than", older_than)
        bound = counts(before=before, keep=keep, older_than_ms=age)
        if len(bound) != 1:
            raise ValueError("a trim needs exactly one of before, keep and older_than")
        self._parts["trims"].append({"stream": _name(stream), **bound})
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
        name, records = _name(stream), encode(values, key, headers, time)
        if records != "[]" or keeps_empty:
            stream_id = None if isinstance(stream, str) else stream._stream_id
            condition = counts(expect_next=expect_next, stream_id=stream_id)
            self._parts["appends"].append({"stream": name, "records": records, **condition})
        # No value can look like this field, because all are base64.
        if (isinstance(stream, str) or not stream._is_partition) and ',"key":' in records:
            self._keyed.append(name)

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
        numbers = {"expect_next", "next_seq", "before", "accept"}
        has_seq = any(numbers & part.keys() for kind in parts.values() for part in kind)
        lists = (f'"{kind}":[{",".join(map(_dumps, parts[kind]))}]' for kind in parts)
        body = f"{{{','.join(lists)}}}".encode()
        for name in self._keyed:
            advice = f"client.topic({name!r}).append sends a key to its own partition"
            await self._partitions.warn_if_several(name, advice)
        answer = await transport.write(
            "POST", path_of("append"), {}, body, idempotency_key=idempotency_key, has_seq=has_seq
        )
        if parts["trims"]:
            for warning in answer.get("warnings", []):
                warn(warning)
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


def _name(stream: StreamName | str) -> str:
    if isinstance(stream, StreamName):
        return stream.name
    if hasattr(stream, "partition_of"):
        raise TypeError("a part of a request is for one stream: take topic.partition_of(key)")
    return text("the name of a stream", stream)
