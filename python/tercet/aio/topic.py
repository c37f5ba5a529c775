"""A handle to a topic: it sends each key to its partition, and manages all partitions at once."""

import base64
import zlib
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from datetime import datetime, timedelta
from itertools import batched
from time import monotonic
from typing import Unpack, cast

from .. import _arguments
from .._transport import Json, Transport, key_or_random, path_of
from ..errors import Error
from ..partitioners import HASHES, Hashes, Partitioner, murmur2
from ..records import Appended, Data, Headers, NewRecord, Record, Values, batch, to_bytes
from ..settings import Settings, TopicInfo, decode_topic, encode_settings
from .atomic import PARTS_MAX, Atomic, StreamName
from .consumer import Consumer
from .fallbacks import after, is_about
from .partitions import Partitions, partition_name, stored_name
from .progress import Progress
from .reader import start_of
from .search import Search
from .stream import Stream
from .topic_reader import TopicReader

# How often an append is sent to a topic that is deleted each time.
_ATTEMPTS = 3
# The topic has grown, or has a successor. The idempotency key keeps a further attempt safe.
_OF_OTHER_PARTITIONS = {"NOT_FOUND", "RECREATED", "PARTITIONED"}
_MAY_BE_SAME_CALL = (
    "this key was used before, with other records or through a newer node: a node of 0.4.0 cannot "
    "tell for tombstones. If an upgrade is under way, repeat the call when that is done"
)

_Batch = list[Data | NewRecord | None]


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
        self._hashes = HASHES[partitioner]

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
        records = list(batch(values))
        if not records:
            return []
        # Each partition encodes them, and an iterator would serve only the first.
        headers = list(headers) if isinstance(headers, Iterator) else headers

        def request(ids: Sequence[int], *, searches: bool) -> Atomic:
            """With `searches`, tombstones go by the topic's name, so that the node finds their keys."""
            atomic = Atomic(self._transport, self._partitions)
            # An older node would take the topic's name for its first partition.
            atomic._is_for_new_nodes = searches
            by_murmur2, by_own_hash = (
                self._split(records, key, len(ids)) if searches else ([], records)
            )
            for hashes, some in [(self._hashes, by_own_hash), (murmur2, by_murmur2)]:
                batches = _by_partition(some, key, request_key, hashes, len(ids))
                for index, part in sorted(batches.items()):
                    stream = self._partition(index, ids[index])
                    if some is by_murmur2 and any(_is_tombstone(value, key) for value in part):
                        stream = StreamName(self.name)
                    atomic.append(stream, part, key=key, headers=headers, time=time)
            return atomic

        async def send(ids: Sequence[int]) -> list[Appended]:
            without_value = [it for it in records if getattr(it, "value", it) is None]
            has_tombstones = any(_is_tombstone(value, key) for value in without_value)
            try:
                return await request(ids, searches=has_tombstones).send(idempotency_key=request_key)
            except Error as error:
                # An earlier call with this key may have met a node of 0.4.0, and taken its form.
                if not has_tombstones or not (_is_too_new(error) or error.reason == "KEY_REUSED"):
                    raise
                return await send_in_old_form(ids, error)

        async def send_in_old_form(ids: Sequence[int], refusal: Error) -> list[Appended]:
            try:
                with after(refusal):
                    return await request(ids, searches=False).send(idempotency_key=request_key)
            except Error as error:
                if error.reason == "KEY_REUSED" and _is_too_new(refusal):
                    raise Error("KEY_REUSED", _MAY_BE_SAME_CALL, "unknown") from error
                raise

        return await self._send_by_ids(send)

    async def read(self, *, since: datetime | None = None, last: int | None = None) -> TopicReader:
        """Returns the records up to the end of each partition. The topic must exist."""
        return await self._reader(start_of(None, since, last), follows=False)

    async def follow(
        self, *, since: datetime | None = None, last: int | None = None
    ) -> TopicReader:
        """Does the same as `read`, but waits for the topic and for new records."""
        return await self._reader(start_of(None, since, last), follows=True)

    async def consumer(self, name: str) -> Consumer:
        """Reads the stored offsets of a consumer, and returns the consumer of all partitions."""
        consumer = Consumer(self._transport, self._partitions, name)
        await consumer._open_topic(self.name)
        return consumer

    async def trim(
        self,
        *,
        keep: int | None = None,
        older_than: timedelta | None = None,
        accept_loss: bool = False,
    ) -> None:
        """Deletes the oldest records of each partition: all but `keep`, or those `older_than`."""
        if (keep is None) == (older_than is None):
            raise ValueError("a trim of a topic needs exactly one of keep and older_than")
        self._partitions.forget(self.name)
        ids = await self._partitions.existing_ids(self.name)
        with Progress() as progress:
            for indexes in batched(range(len(ids)), PARTS_MAX):
                request = Atomic(self._transport, self._partitions)
                for index in indexes:
                    stream = self._partition(index, ids[index])
                    request.trim(stream, keep=keep, older_than=older_than, accept_loss=accept_loss)
                await request.send()
                progress.done = f"the first {indexes[-1] + 1} partitions were trimmed"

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

    async def configure(self, *, accept_loss: bool = False, **settings: Unpack[Settings]) -> None:
        """Changes the settings that are given."""
        query = encode_settings(settings)
        if _arguments.instance("accept_loss", accept_loss, bool, "bool"):
            query["accept-loss"] = "true"
        await self._change("PATCH", query)

    async def delete(self) -> None:
        """Deletes all partitions, with their consumer offsets."""
        await self._change("DELETE", {})

    async def describe(self) -> TopicInfo:
        """Returns the size and the settings of the topic."""
        return decode_topic(await self._transport.get(path_of("topics", self.name), {}))

    def __repr__(self) -> str:
        return f"<tercet.aio.Topic {self.name}>"

    async def _send_by_ids(
        self, send: Callable[[Sequence[int]], Awaitable[list[Appended]]]
    ) -> list[Appended]:
        """Sends an append for the partitions that the topic has, until that view is right."""
        with Progress() as progress:
            for _ in range(_ATTEMPTS):
                ids = await self._partitions.ids_for_append(self.name)
                try:
                    return await send(ids)
                except Error as error:
                    refusal = error
                self._partitions.forget(self.name)
                if refusal.reason not in _OF_OTHER_PARTITIONS:
                    break
                if refusal.may_have_happened:
                    progress.done = "an attempt got no answer"
            if refusal.reason == "KEY_REUSED":
                # The first call may have seen another count. While the cluster remembers the key,
                # a request can only get that call's result or this refusal.
                deadline = monotonic() + self._transport.timeout
                with after(refusal):
                    ids = await self._partitions.ids_for_append(self.name)
                    for count in range(len(ids), 0, -1):
                        try:
                            return await send(ids[:count])
                        except Error as other:
                            if other.reason != "KEY_REUSED":
                                raise
                        if monotonic() >= deadline:
                            break
            raise refusal

    async def _change(self, method: str, query: Json) -> None:
        try:
            await self._transport.write(method, path_of("streams", self.name), query)
        finally:
            self._partitions.forget(self.name)

    async def _reader(self, start: Json, *, follows: bool) -> TopicReader:
        reader = TopicReader(self._transport, self.name, start, follows=follows)
        await reader._open()
        return reader

    def _split(self, records: _Batch, shared_key: Data | None, count: int) -> tuple[_Batch, _Batch]:
        """Returns the records that the node may place, and the others.

        It places by murmur2. So with another hash it gets only the keys that the call just deletes.
        """
        if self._hashes is murmur2 or count == 1:
            return records, []
        keys = [_key_of(value, shared_key) for value in records]
        with_values = {
            key for key, value in zip(keys, records) if not _is_tombstone(value, shared_key)
        }
        deleted = [value for key, value in zip(keys, records) if key not in with_values]
        others = [value for key, value in zip(keys, records) if key in with_values]
        return deleted, others

    def _hash_of(self, key: Data) -> int:
        return self._hashes([to_bytes("a key", key)])[0]

    def _partition(self, index: int, stream_id: int) -> StreamName:
        return StreamName(stored_name(partition_name(self.name, index)), stream_id)

    def _stream(self, index: int) -> Stream:
        stream = Stream(self._transport, self._partitions, partition_name(self.name, index))
        stream.name = stored_name(stream.name)  # Programs compare it with the names in answers.
        return stream


def _by_partition(
    records: _Batch,
    shared_key: Data | None,
    request_key: str,
    hashes: Hashes,
    count: int,
) -> dict[int, _Batch]:
    if shared_key is None:
        # Records without a key need no certain partition, but a repeated call must find the same.
        shared_hash = zlib.crc32(request_key.encode())
    else:
        shared_hash = hashes([to_bytes("a key", shared_key)])[0]
    keys = [value.key if isinstance(value, NewRecord) else None for value in records]
    own_keys = [key for key in keys if key is not None]
    if set(map(type, own_keys)) != {bytes}:
        own_keys = [to_bytes("a key", key) for key in own_keys]
    numbers = hashes(cast("list[bytes]", own_keys))
    if len(numbers) < len(records):
        own_hashes = iter(numbers)
        numbers = [shared_hash if key is None else next(own_hashes) for key in keys]
    batches: dict[int, _Batch] = defaultdict(list)
    for number, value in zip(numbers, records):
        batches[number % count].append(value)
    return batches


def _is_too_new(error: Error) -> bool:
    return error.reason == "UPGRADE_NEEDED" or is_about(error, "exact_units")


def _key_of(value: Data | NewRecord | None, shared_key: Data | None) -> bytes | None:
    key = value.key if isinstance(value, NewRecord) and value.key is not None else shared_key
    return None if key is None else to_bytes("a key", key)


def _is_tombstone(value: Data | NewRecord | None, shared_key: Data | None) -> bool:
    if isinstance(value, NewRecord):
        return value.value is None and (value.key is not None or shared_key is not None)
    return value is None and shared_key is not None


def _by_key(key: Data) -> Json:
    return {"key_base64": base64.b64encode(to_bytes("a key", key)).decode()}
