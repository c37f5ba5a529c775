"""The blocking client. Each class runs its namesake in `tercet.aio` on blocking sockets."""

import atexit
import ssl
import weakref
from collections.abc import Iterator
from datetime import datetime, timedelta
from typing import Self, Unpack, overload

from . import aio
from ._arguments import instance
from ._blocking import Forwarded, Sockets, run
from ._transport import Network
from .aio.job import Held
from .aio.keeper import Keeper
from .aio.queue import Start
from .aio.reader import PAGE_RECORDS
from .partitioners import Partitioner
from .reader import Blocking, ConsumedRecords, Reader, Search, TopicReader
from .records import Appended, Data, Headers, Record, Values
from .settings import QueueInfo, QueueSettings, Settings, TopicInfo

_keepers: weakref.WeakSet[Keeper] = weakref.WeakSet()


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
        self._core = _OnSockets(url, timeout=timeout, tls=tls)

    def stream(self, name: str) -> Stream:
        """Returns a handle to a stream, without a request. The first append creates a stream.

        `orders:0` is the first partition of a topic. If there are others, `orders` takes only
        appends, which go to the partition of their key.
        """
        return Stream(self._core.stream(name))

    def topic(self, name: str, *, partitioner: Partitioner = "murmur2") -> Topic:
        """Returns a handle to a topic, without a request.

        All writers of a key need the same `partitioner`: `"murmur2"` is the default of Java's
        client and kafka-python, and `"crc32"` that of librdkafka and confluent-kafka.
        """
        return Topic(self._core.topic(name, partitioner=partitioner))

    def topics(self, prefix: str = "") -> list[TopicInfo]:
        """Returns the topics that the client may read, in the order of their names."""
        return run(self._core.topics(prefix))

    def queue(self, name: str, *, lease: timedelta | None = None) -> Queue:
        """Returns a handle to a queue, without a request. `lease` replaces the queue's own."""
        _keepers.add(self._core._keeper)
        return Queue(self._core.queue(name, lease=lease))

    def queues(self, prefix: str = "", *, topic: str | None = None) -> list[QueueInfo]:
        """Returns the queues that the client may read, in the order of their names."""
        return run(self._core.queues(prefix, topic=topic))

    def partitions(self, topic: str) -> list[Stream]:
        """Returns the streams of a topic, in order: `orders`, `orders:1` and so on."""
        return self.topic(topic).partitions()

    def atomic(self) -> Atomic:
        """Begins a request of which all parts happen, or none."""
        return Atomic(self._core.atomic())

    def close(self) -> None:
        """Releases all jobs, closes the idle connections, and ends each wait with `Closed`.

        A later request opens another connection.
        """
        run(self._core.close())

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __repr__(self) -> str:
        return f"<tercet.Client of {','.join(self._core._transport.access.addresses)}>"


class _OnSockets(aio.Client):
    def _network(self) -> Network:
        return Sockets()


class Stream:
    """A handle to a stream, from `Client.stream`. Threads may share it."""

    name: Forwarded[str] = Forwarded()

    def __init__(self, core: aio.Stream) -> None:
        self._core = core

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
        return run(
            self._core.append(
                values,
                key=key,
                headers=headers,
                time=time,
                expect_next=expect_next,
                idempotency_key=idempotency_key,
            )
        )

    def read(
        self, start: int | None = None, *, since: datetime | None = None, last: int | None = None
    ) -> Reader:
        """Returns the records up to the end of the stream, which must exist.

        They begin at the number `start`, at the time `since`, with the `last` so many, or else
        with the first that is kept.
        """
        return Reader(run(self._core.read(start, since=since, last=last)))

    def follow(
        self, start: int | None = None, *, since: datetime | None = None, last: int | None = None
    ) -> Reader:
        """Does the same as `read`, but waits for the stream and for new records."""
        return Reader(run(self._core.follow(start, since=since, last=last)))

    def consumer(self, name: str) -> Consumer:
        """Reads the stored offset of a consumer, and returns the consumer at that offset."""
        return Consumer(run(self._core.consumer(name)))

    def __repr__(self) -> str:
        return f"<tercet.Stream {self._core._address}>"


class Topic:
    """A handle to all partitions of a topic, from `Client.topic`. Threads may share it."""

    name: Forwarded[str] = Forwarded()

    def __init__(self, core: aio.Topic) -> None:
        self._core = core

    def append(
        self,
        values: Values,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
        idempotency_key: str | None = None,
    ) -> list[Appended]:
        """Appends each record to the partition of its key, all in one atomic request.

        The arguments are those of `Stream.append`. It returns a result for each partition.
        """
        return run(
            self._core.append(
                values, key=key, headers=headers, time=time, idempotency_key=idempotency_key
            )
        )

    def read(self, *, since: datetime | None = None, last: int | None = None) -> TopicReader:
        """Returns the records up to the end of each partition. The topic must exist.

        Each partition begins at the time `since`, with its `last` so many, or else with its first.
        """
        return TopicReader(run(self._core.read(since=since, last=last)))

    def follow(self, *, since: datetime | None = None, last: int | None = None) -> TopicReader:
        """Does the same as `read`, but waits for the topic, for new records and new partitions."""
        return TopicReader(run(self._core.follow(since=since, last=last)))

    def consumer(self, name: str) -> Consumer:
        """Reads the stored offsets of a consumer, and returns the consumer of all partitions."""
        return Consumer(run(self._core.consumer(name)))

    def trim(
        self,
        *,
        keep: int | None = None,
        older_than: timedelta | None = None,
        accept_loss: bool = False,
    ) -> None:
        """Deletes the oldest records of each partition: all but `keep`, or those `older_than`.

        Without `accept_loss`, it raises `StillNeeded` for an unfinished job or a live key.
        """
        run(self._core.trim(keep=keep, older_than=older_than, accept_loss=accept_loss))

    def partition_of(self, key: Data) -> Stream:
        """Returns the stream to which `append` sends a key."""
        return Stream(run(self._core.partition_of(key)))

    def partitions(self) -> list[Stream]:
        """Returns the streams of the topic, in order: `orders`, `orders:1` and so on."""
        return [Stream(core) for core in run(self._core.partitions())]

    def get(self, key: Data) -> Record | None:
        """Returns the latest record of a key, or `None` if there is none or it is a tombstone.

        It is a search without an index, so its time grows with the topic.
        """
        return run(self._core.get(key))

    def search(self, *, key: Data | None = None, text: str | None = None) -> Search:
        """Returns the records that have exactly this key, or that contain this text in any case.

        They come partition by partition, each from its newest record backwards.
        """
        return Search(self._core.search(key=key, text=text))

    def create(self, **settings: Unpack[Settings]) -> Topic:
        """Creates the topic, and returns this handle. Other settings of it raise `EXISTS`."""
        run(self._core.create(**settings))
        return self

    def configure(self, *, accept_loss: bool = False, **settings: Unpack[Settings]) -> None:
        """Changes the settings that are given. `None` removes a limit.

        Without `accept_loss`, it raises `StillNeeded` for a limit that would delete live keys.
        """
        run(self._core.configure(accept_loss=accept_loss, **settings))

    def delete(self) -> None:
        """Deletes all partitions, with their consumer offsets."""
        run(self._core.delete())

    def describe(self) -> TopicInfo:
        """Returns the size and the settings of the topic."""
        return run(self._core.describe())

    def __repr__(self) -> str:
        return f"<tercet.Topic {self.name}>"


class Consumer:
    """A reader of a stream or a topic whose offsets the cluster stores, for one thread at a time.

        for record in consumer:
            handle(record)
            consumer.commit(record)

    Each loop and each page begins after the last commit, so a record whose work has failed comes
    again. Each commit expects the offset that this instance has seen last, so of two instances
    only one commits a record.
    """

    name: Forwarded[str] = Forwarded()
    offset: Forwarded[int | None] = Forwarded()
    """The stored offset as this instance has seen it last, if there is one."""
    offsets: Forwarded[list[int | None]] = Forwarded()
    """The same for each partition of a topic."""

    def __init__(self, core: aio.Consumer) -> None:
        self._core = core

    def __iter__(self) -> Iterator[Record]:
        return self.records()

    def records(self, *, wait: float | None = None) -> Iterator[Record]:
        """Returns the records after the last commit, until none comes for `wait` seconds."""
        return ConsumedRecords(self._core.records(wait=wait))

    def next_page(self, limit: int = PAGE_RECORDS, *, wait: float | None = None) -> list[Record]:
        """Returns up to `limit` records after the last commit; none after `wait` seconds.

        It raises `RuntimeError` instead of returning records a fourth time without a `rewind`.
        """
        return run(self._core.next_page(limit, wait=wait))

    def read_ahead(self, limit: int = PAGE_RECORDS, *, wait: float | None = None) -> list[Record]:
        """Does the same as `next_page`, but begins after the records that were returned.

        The next `commit()` covers all these pages, so call `rewind` if your work on one fails.
        """
        return run(self._core.read_ahead(limit, wait=wait))

    def rewind(self) -> None:
        """Goes back to the last commit, so that the uncommitted records are returned again."""
        self._core.rewind()

    def commit(self, record: Record | None = None) -> None:
        """Stores the offset after `record`, or after the pages that were returned.

        It raises `Conflict` if another has moved the offset, and then continues there.
        """
        run(self._core.commit(record))

    def commit_with(self, atomic: Atomic, record: Record | None = None) -> list[Appended]:
        """Does the same as `commit`, in one request with `atomic`: both happen, or neither.

        If it fails, the uncommitted records are returned again.
        """
        core = instance("atomic", atomic, Atomic, "from client.atomic()")._core
        return run(self._core.commit_with(core, record))


class Queue:
    """A handle to a queue, from `Client.queue`. Threads may share it, each with its own loop.

        for job in queue:
            with job:
                handle(job.value)

    A thread renews the leases of all jobs that the client holds.
    """

    name: Forwarded[str] = Forwarded()

    def __init__(self, core: aio.Queue) -> None:
        self._core = core

    def __iter__(self) -> Iterator[Job]:
        return self.jobs()

    def jobs(self, *, wait: float | None = None, prefetch: int = 1) -> Iterator[Job]:
        """Returns jobs until none comes for `wait` seconds, and acquires `prefetch` at a time.

        Leaving the loop releases the current job and the prefetched ones.
        """
        return map(Job, Blocking(self._core.jobs(wait=wait, prefetch=prefetch)))

    def acquire(self, limit: int = 1, *, wait: float | None = None) -> Batch:
        """Waits for jobs, and returns up to `limit`; none after `wait` seconds."""
        return Batch(run(self._core.acquire(limit, wait=wait)))

    def create(
        self, topic: str, *, start: Start = "first", **settings: Unpack[QueueSettings]
    ) -> Queue:
        """Creates the queue, and returns this handle. Other settings of it raise `EXISTS`.

        Its jobs begin at the `"first"` record of the topic, at its `"end"`, or at a time.
        """
        run(self._core.create(topic, start=start, **settings))
        return self

    def configure(self, **settings: Unpack[QueueSettings]) -> None:
        """Changes the settings that are given."""
        run(self._core.configure(**settings))

    def reset(self, to: Start) -> None:
        """Ends all leases, and makes a new job of each record from there on."""
        run(self._core.reset(to))

    def retry_dead_letters(self) -> int:
        """Makes the dead jobs wait again, and returns their number.

        It warns if the queue has room for only some, and raises `TOO_MANY` if it has none.
        """
        return run(self._core.retry_dead_letters())

    def delete(self) -> None:
        """Deletes the queue. Its topic and its dead letters stay."""
        run(self._core.delete())

    def describe(self) -> QueueInfo:
        """Returns the counts and the settings of the queue."""
        return run(self._core.describe())

    def __repr__(self) -> str:
        return f"<tercet.Queue {self.name}>"


class _Held:
    """What a job and a batch share. Each method raises `LeaseLost` if it comes too late."""

    def __init__(self, core: Held) -> None:
        self._core = core

    def accept(self) -> None:
        """Says that the work is done."""
        run(self._core.accept())

    def accept_with(self, atomic: Atomic) -> list[Appended]:
        """Does the same as `accept`, in one request with `atomic`: both happen, or neither."""
        core = instance("atomic", atomic, Atomic, "from client.atomic()")._core
        return run(self._core.accept_with(core))

    def release(self, *, delay: timedelta | None = None) -> None:
        """Says that this attempt has failed. The next comes after `delay`, or the queue's."""
        run(self._core.release(delay=delay))

    def reject(self) -> None:
        """Says that no attempt can succeed, which makes a dead letter."""
        run(self._core.reject())

    def __enter__(self) -> Self:
        run(self._core.__aenter__())
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: object
    ) -> bool:
        return run(self._core.__aexit__(kind, error, traceback))


class Job(_Held):
    """A record that this worker holds, with the fields of a `Record`.

    A `with` block accepts it at its end, or releases it and lets the exception pass. A lost lease
    only ends the block, and is logged.
    """

    seq: Forwarded[int] = Forwarded()
    value: Forwarded[bytes] = Forwarded()
    key: Forwarded[bytes | None] = Forwarded()
    headers: Forwarded[tuple[tuple[str, bytes | None], ...]] = Forwarded()
    time: Forwarded[datetime] = Forwarded()
    time_ms: Forwarded[int] = Forwarded()
    is_tombstone: Forwarded[bool] = Forwarded()
    record: Forwarded[Record] = Forwarded()
    stream: Forwarded[str] = Forwarded()
    """The name of the partition's stream."""
    deliveries: Forwarded[int] = Forwarded()
    """How often the job was acquired, including this time."""
    is_held: Forwarded[bool] = Forwarded()
    """Whether this worker still has the job. Once it is false, nothing accepts the job."""

    def __repr__(self) -> str:
        return f"<tercet.Job {self.seq} of {self.stream}>"


class Batch(_Held):
    """Jobs of one partition, from `Queue.acquire`.

    Its methods and its `with` block are those of a `Job`, in one request for all its jobs that are
    not acknowledged yet. If a loop over it ends early, the job at which it has stopped and the
    later ones are released instead of accepted, as are the jobs that the program has not taken.
    """

    def __init__(self, core: aio.Batch) -> None:
        super().__init__(core)
        self._jobs = [Job(it) for it in core._jobs]

    def __len__(self) -> int:
        return len(self._jobs)

    def __iter__(self) -> Iterator[Job]:
        return self._core._loops.over(self._jobs)

    def __reversed__(self) -> Iterator[Job]:
        return self._core._loops.backwards(self._jobs)

    @overload
    def __getitem__(self, index: int) -> Job: ...

    @overload
    def __getitem__(self, index: slice) -> list[Job]: ...

    def __getitem__(self, index: int | slice) -> Job | list[Job]:
        if isinstance(index, slice):
            return self._core._loops.part(self._jobs, index)
        return self._core._loops.item(self._jobs, index)


class Atomic:
    """A request from `Client.atomic`. Its trims happen first, then its appends, then its offsets.

    Each method but `send` adds a part, and returns this request.
    """

    def __init__(self, core: aio.Atomic) -> None:
        self._core = core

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
        self._core.append(
            _core_of(stream), values, key=key, headers=headers, time=time, expect_next=expect_next
        )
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
        self._core.position(_core_of(stream), consumer, next_seq, expect_seq=expect_seq)
        return self

    def trim(
        self,
        stream: Stream | str,
        *,
        before: int | None = None,
        keep: int | None = None,
        older_than: timedelta | None = None,
        accept_loss: bool = False,
    ) -> Atomic:
        """Deletes the oldest records: `before` a number, all but `keep`, or those `older_than`.

        Without `accept_loss`, the request raises `StillNeeded` for an unfinished job or a live key.
        """
        core = _core_of(stream)
        self._core.trim(
            core, before=before, keep=keep, older_than=older_than, accept_loss=accept_loss
        )
        return self

    def send(self, *, idempotency_key: str | None = None) -> list[Appended]:
        """Sends the request, and returns the result of each append."""
        return run(self._core.send(idempotency_key=idempotency_key))


@atexit.register
def _release_jobs() -> None:
    """The jobs of a program that ends without `close` need not wait for their leases."""
    for keeper in list(_keepers):
        run(keeper.release_all())


def _core_of(stream: Stream | str) -> aio.Stream | str:
    return stream._core if isinstance(stream, Stream) else stream
