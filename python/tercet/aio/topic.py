"""A handle to a topic: it sends each key to its partition, and manages all partitions at once."""

from __future__ import annotations

import base64
import zlib
from datetime import datetime
from typing import TYPE_CHECKING, Iterator, Sequence

from .. import _arguments
from .._transport import Json, Transport, key_or_random, path_of
from ..errors import Error
from ..partitioners import HASHES, Partitioner
from ..records import Appended, Data, Headers, NewRecord, Record, Values, batch, to_bytes
from ..settings import Settings, TopicInfo, decode_topic, encode_settings
from .atomic import Atomic, StreamName
from .partitions import Partitions
from .search import Search
from .stream import Stream

if TYPE_CHECKING:
    from typing_extensions import Unpack

# How often an append is sent to a topic that is deleted each time.
_ATTEMPTS = 3


class Topic:
    """As `tercet.Topic`, for asyncio. Tasks may share it."""

    def __init__(
        self,
        transport: Transport,
        partitions: Partitions,
        name: str,
        partitioner: Partitioner,
    ) -> None:
        self.name = _arguments.text("the name of a topic", name)
        if partitioner not in tuple(HASHES):
            raise ValueError(
                f'partitioner must be "murmur2" (Java) or "crc32" (librdkafka), not {partitioner!r}'
            )
        self._transport = transport
        self._partitions = partitions
        self._hash = HASHES[partitioner]

    async def append(
        self,
        values: Values,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
        idempotency_key: str | None = None,
    ) -> list[Appended]:
        """Appends each record to the partition of its key, all in one atomic request."""
        request_key = key_or_random(idempotency_key)
        # Records without a key need no certain partition, but a repeated call must find the same.
        shared = zlib.crc32(request_key.encode()) if key is None else self._hash_of(key)
        hashed = [
            (
                self._hash_of(it.key)
                if isinstance(it, NewRecord) and it.key is not None
                else shared,
                it,
            )
            for it in batch(values)
        ]
        if not hashed:
            return []
        # Each partition encodes them, and an iterator would serve only the first.
        headers = list(headers) if isinstance(headers, Iterator) else headers

        async def send(ids: Sequence[int | None]) -> list[Appended]:
            batches: dict[int, list[Data | NewRecord | None]] = {}
            for number, value in hashed:
                batches.setdefault(number % len(ids), []).append(value)
            request = Atomic(self._transport, self._partitions)
            for index in sorted(batches):
                stream = StreamName(self._name_of(index), True, ids[index])
                request.append(stream, batches[index], key=key, headers=headers, time=time)
            return await request.send(idempotency_key=request_key)

        for _ in range(_ATTEMPTS):
            ids = await self._partitions.ids_for_append(self.name)
            try:
                return await send(ids)
            except Error as error:
                refusal = error
            self._partitions.forget(self.name)
            # The topic was deleted, and its successor may have other partitions. A lost attempt
            # has failed, too: otherwise the idempotency key would have found its result.
            if refusal.reason not in ("NOT_FOUND", "RECREATED"):
                break
        if refusal.reason == "KEY_REUSED":
            # The first call may have seen another count. While the cluster remembers the key, a
            # request can only get that call's result or this refusal.
            ids = await self._partitions.ids_for_append(self.name)
            for count in range(len(ids), 0, -1):
                try:
                    return await send(ids[:count])
                except Error as other:
                    if other.reason != "KEY_REUSED":
                        raise
        raise refusal

    async def partition_of(self, key: Data) -> Stream:
        """Returns the stream to which `append` sends a key."""
        return self._stream(self._hash_of(key) % max(len(await self._partitions.ids(self.name)), 1))

    async def partitions(self) -> list[Stream]:
        """Returns the streams of the topic, in order."""
        topic = await self._transport.get(path_of("topics", self.name), {})
        return [self._stream(index) for index in range(len(topic["partitions"]))]

    async def get(self, key: Data) -> Record | None:
        """Returns the latest record of a key, or `None` if there is none or it is a tombstone."""
        latest = None
        async for match in Search(self._transport, self.name, {**_by_key(key), "latest": "true"}):
            latest = match.record
        return None if latest is None or latest.is_tombstone else latest

    def search(self, *, key: Data | None = None, text: str | None = None) -> Search:
        """Returns the records that have exactly this key, or that contain this text."""
        if key is not None and text is None:
            return Search(self._transport, self.name, _by_key(key))
        if text is not None and key is None:
            return Search(self._transport, self.name, {"text": _arguments.text("text", text)})
        raise ValueError("a search needs exactly one of key and text")

    async def create(self, **settings: Unpack[Settings]) -> Topic:
        """Creates the topic, unless it exists with these settings, and returns this handle."""
        query = {name: it for name, it in encode_settings(settings).items() if it != "none"}
        try:
            await self._change("PUT", query)
        except Error as error:
            if error.reason != "EXISTS":
                raise
            why = f"{self.name} exists with other settings: see describe(), and call configure()"
            raise Error(error.reason, why, error.outcome) from error
        return self

    async def configure(self, **settings: Unpack[Settings]) -> None:
        """Changes the settings that are given."""
        await self._change("PATCH", encode_settings(settings))

    async def delete(self) -> None:
        """Deletes all partitions, with their consumer offsets."""
        await self._change("DELETE", {})

    async def describe(self) -> TopicInfo:
        """Returns the size and the settings of the topic."""
        return decode_topic(await self._transport.get(path_of("topics", self.name), {}))

    def __repr__(self) -> str:
        return f"<tercet.aio.Topic {self.name}>"

    async def _change(self, method: str, query: Json) -> None:
        try:
            answer = await self._transport.write(method, path_of("streams", self.name), query)
        finally:
            self._partitions.forget(self.name)
        for warning in answer.get("warnings", []):
            _arguments.warn(warning)

    def _hash_of(self, key: Data) -> int:
        return self._hash(to_bytes("a key", key))

    def _name_of(self, index: int) -> str:
        return f"{self.name}:{index}" if index else self.name

    def _stream(self, index: int) -> Stream:
        return Stream(self._transport, self._partitions, self._name_of(index), is_partition=True)


def _by_key(key: Data) -> Json:
    return {"key_base64": base64.b64encode(to_bytes("a key", key)).decode()}
