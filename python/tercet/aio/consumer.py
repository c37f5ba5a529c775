"""A reader whose offsets the cluster stores, one for each partition.

    offset <= the reader's next_seq

The records between the two have been returned, and are not committed. A rewind makes them equal.
A commit that names no record is refused if there is a sign that the work on one has failed.
"""

from collections.abc import AsyncIterator, Container
from itertools import islice
from shlex import quote

from .._arguments import instance, text
from .._transport import Json, Transport
from ..errors import Conflict, Error
from ..records import Appended, Record
from .atomic import PARTS_MAX, Atomic
from .fallbacks import after, is_about
from .offset import Mark, Offset
from .partitions import Partitions, partition_name
from .permissions import check_may_commit
from .progress import Progress
from .reader import PAGE_RECORDS, Reader, page_limit, wait_seconds
from .returned import Pages, Returned, partition_of
from .source import Source, StreamSource, TopicSource

# How often `next_page` repeats uncommitted records unasked. A program that gathers pages makes the
# same calls as one whose work has failed, and would never end.
_REPETITIONS_MAX = 2
# No further partition joins a page from here on, so that `commit_with` fits into one request.
_JOINED_RUNS_MAX = PARTS_MAX // 4
_JOINED_BYTES_MAX = 1 << 20
_HOW_TO_GO_ON = (
    "call rewind() after work that has failed or a commit of half a page, "
    "or read_ahead() for a further page"
)
_PARTLY_COMMITTED = "the offsets of other partitions were stored: see `offsets`"


class Consumer:
    """As `tercet.Consumer`, for asyncio, and for one task at a time."""

    _source: Source

    def __init__(self, transport: Transport, partitions: Partitions, name: str) -> None:
        self.name = text("the name of a consumer", name)
        self._transport = transport
        self._partitions = partitions
        self._topic: str | None = None
        self._offsets: list[Offset] = []
        # The first returned record of each partition, for a rewind while no offset is stored.
        self._beginnings: dict[int, Mark] = {}
        # The partitions in which another has moved the offset.
        self._stale: set[int] = set()
        # The partitions of a topic that may have no offset.
        self._without_offset: list[int] = []
        # The partition of the records that were returned last.
        self._latest: int | None = None
        self._may_commit = False
        self._returned = Returned()
        self._forget_pages()

    @property
    def offset(self) -> int | None:
        """The stored offset as this instance has seen it last, if there is one."""
        if len(self._offsets) > 1:
            raise RuntimeError(f"{self.name} has an offset for each partition: see `offsets`")
        return self._offsets[0].next_seq if self._offsets else None

    @property
    def offsets(self) -> list[int | None]:
        """The same for each partition."""
        return [offset.next_seq for offset in self._offsets]

    def __aiter__(self) -> AsyncIterator[Record]:
        return self.records()

    def records(self, *, wait: float | None = None) -> ConsumerLoop:
        """Returns the records after the last commit, until none comes for `wait` seconds."""
        loop = ConsumerLoop(self, wait_seconds(wait))
        self.rewind()  # The last loop may have ended with an exception, in the middle of its work.
        return loop

    async def next_page(
        self, limit: int = PAGE_RECORDS, *, wait: float | None = None
    ) -> list[Record]:
        """Returns up to `limit` records after the last commit; none after `wait` seconds."""
        limit = page_limit(limit)
        seconds = wait_seconds(wait)
        if self._returned:
            self._repeat()
        return await self._page(limit, seconds)

    async def read_ahead(
        self, limit: int = PAGE_RECORDS, *, wait: float | None = None
    ) -> list[Record]:
        """Does the same as `next_page`, but begins after the records that were returned."""
        return await self._page(page_limit(limit), wait_seconds(wait))

    def rewind(self) -> None:
        """Goes back to the last commit, so that the uncommitted records are returned again."""
        self._latest = None
        if self._returned:
            self._source.turn = self._returned.first_partition()
        for partition, reader in enumerate(self._source.readers):
            start = self._start_of(partition)
            if start and start.next_seq != reader.next_seq:
                self._source.replace(partition, self._reader_at(partition, reader.stream_id))
        self._returned.clear()
        self._forget_pages()

    async def commit(self, record: Record | None = None) -> None:
        """Stores the offset after `record`, or after the pages that were returned."""
        with Progress() as progress:
            if record is None:
                await self._commit_pages(progress)
            else:
                await self._commit_record(record, progress)

    async def commit_with(self, atomic: Atomic, record: Record | None = None) -> list[Appended]:
        """Does the same as `commit`, in one request with `atomic`: both happen, or neither."""
        instance("atomic", atomic, Atomic, "from client.atomic()")
        marks = self._marks_after_pages() if record is None else self._marks_after(record)
        # An offset that does not move would not stop a second copy of the results.
        if not marks:
            raise RuntimeError(
                "there is no record to commit: call next_page first, also after a failed commit"
            )
        if self._may_have_doubles:
            self.rewind()
            raise RuntimeError(
                "next_page has returned some records twice, so the results may have them twice: "
                f"{_HOW_TO_GO_ON}"
            )
        return await self._store_or_rewind(atomic, marks)

    async def _open_stream(self, stream: str) -> None:
        offset = Offset(self._transport, stream, self.name)
        await offset.load()
        self._offsets = [offset]
        self._source = StreamSource(self._reader_at(0, offset.stream_id))

    async def _open_topic(self, topic: str) -> None:
        def new_reader(partition: int, described: Json) -> Reader:
            offset = Offset(self._transport, partition_name(topic, partition), self.name)
            offset.find_in(described)
            self._offsets.append(offset)
            self._without_offset.append(partition)
            return self._reader_at(partition, described["id"])

        self._topic = topic
        self._source = source = TopicSource(self._transport, topic, new_reader, follows=True)
        await source.find_partitions()

    def _start_of(self, partition: int) -> Mark | None:
        return self._offsets[partition].stored or self._beginnings.get(partition)

    def _reader_at(self, partition: int, stream_id: int | None) -> Reader:
        start = self._start_of(partition)
        return Reader(
            self._transport,
            self._offsets[partition].stream,
            {"from": start.next_seq} if start else {},
            follows=True,
            stream_id=stream_id,
            purged_seq=start.purged_seq if start else None,
            reset_command=self._reset_command(partition),
        )

    def _reset_command(self, partition: int) -> str:
        """A program that discards what it has read needs all of its partitions again."""
        name = quote(self.name)
        if self._topic is not None:
            return f"tercet group reset {name} first --topic {quote(self._topic)}"
        return f"tercet consumer set {name} first --stream {quote(self._offsets[partition].stream)}"

    def _forget_pages(self) -> None:
        self._pages = Pages()
        # Whether an uncommitted record is from a loop over the consumer.
        self._has_looped = False
        self._repetitions = 0
        # Whether records were repeated without a sign that the work on them had failed.
        self._may_have_doubles = False

    def _repeat(self) -> None:
        """Rewinds for a `next_page` that finds uncommitted records."""
        has_failed = self._has_looped or bool(self._unfinished())
        may_have_doubles = self._may_have_doubles or not has_failed
        repetitions = self._repetitions + 1
        self.rewind()
        if repetitions > _REPETITIONS_MAX:
            raise RuntimeError(
                f"next_page begins at the last commit, and has returned the same records of "
                f"{self.name} {repetitions} times: commit them, {_HOW_TO_GO_ON}"
            )
        self._repetitions = repetitions
        self._may_have_doubles = may_have_doubles

    async def _page(self, limit: int, wait: float) -> list[Record]:
        partition = await self._ready(limit, wait)
        if partition is None:
            return []
        return self._pages.new(self._take_several(partition, limit))

    def _take_several(self, first: int, limit: int) -> list[Record]:
        """Fills a short page from the next partitions, because each page costs a commit."""
        records: list[Record] = []
        size = 0
        partition: int | None = first
        while partition is not None:
            taken = self._take(partition, limit - len(records))
            records += taken
            if len(records) == limit or self._returned.run_count() >= _JOINED_RUNS_MAX:
                break
            size += sum([len(record.value) for record in taken])
            if size >= _JOINED_BYTES_MAX:
                break
            partition = self._source.next_filled()
        return records

    async def _next_in_loop(self, wait: float) -> Record:
        partition = await self._ready(PAGE_RECORDS, wait)
        if partition is None:
            raise StopAsyncIteration
        self._has_looped = True
        return self._take(partition, 1)[0]

    def _next_fetched(self) -> Record | None:
        """Does the same without a coroutine, if the record is next in the present page."""
        if self._latest is None or self._stale:
            return None
        reader = self._source.readers[self._latest]
        if not reader._buffer:
            return None
        self._has_looped = True
        self._source.moved.add(self._latest)
        self._returned.add_one(self._latest, reader._buffer[0], reader._purged_seq or 0)
        return reader._buffer.popleft()

    async def _ready(self, limit: int, wait: float) -> int | None:
        """Returns a partition whose reader has records, and fetches up to `limit` if none has."""
        self._latest = None
        if not self._may_commit:
            closes = self._transport.closes
            await check_may_commit(self._transport, self.name)
            self._may_commit = True
            self._transport.raise_if_closed(closes)
        for partition in self._stale.copy():
            stream_id = self._source.readers[partition].stream_id
            await self._offsets[partition].load(stream_id)
            if self._start_of(partition):
                self._source.replace(partition, self._reader_at(partition, stream_id))
            self._stale.remove(partition)
        return await self._source.ready(limit, wait)

    def _take(self, partition: int, count: int) -> list[Record]:
        reader = self._source.readers[partition]
        purged_seq = reader._purged_seq or 0
        # They are noted first, so that Ctrl-C cannot take them past a rewind.
        records = list(islice(reader._buffer, count))
        self._beginnings.setdefault(partition, Mark(records[0].seq, purged_seq))
        self._source.moved.add(partition)
        self._returned.add(partition, records, purged_seq)
        self._latest = partition
        return reader._take(count)

    def _marks_after(self, record: Record) -> dict[int, Mark]:
        """Returns none if the record is committed already, or will be returned again."""
        instance("record", record, Record, "a Record")
        if not self._returned.has_ever_had(record):
            raise ValueError(f"record {record.seq} is not one that {self.name} has returned")
        return self._returned.marks_after(record)

    def _marks_after_pages(self) -> dict[int, Mark]:
        """Returns none if all is committed."""
        if self._has_looped:
            # In a `finally`, this commit would cover the record whose work has failed.
            raise RuntimeError(
                "in or after a loop over a consumer, pass the last record that is done to the commit"
            )
        if unfinished := self._unfinished():
            raise RuntimeError(
                f"a loop over a page of {self.name} has stopped at record {unfinished[0].seq}: "
                "pass the last record that is done to the commit, or let next_page repeat the page"
            )
        if self._returned and self._pages.has_exception():
            raise RuntimeError(
                "after an exception, pass the last record that is done to the commit: the work on "
                "the page may have failed"
            )
        marks = {}
        # A look at all partitions would make the commits of a wide topic slow.
        for partition in sorted(self._source.moved):
            if mark := self._mark_beyond_offset(partition):
                marks[partition] = mark
            else:
                self._source.moved.remove(partition)
        return marks

    def _mark_beyond_offset(self, partition: int) -> Mark | None:
        """Returns the place of a reader, if a commit of all pages has to store it."""
        reader = self._source.readers[partition]
        start = self._start_of(partition)
        if start is None and self._topic is not None:
            return None  # It has returned nothing, and `_store_beginnings` gives it an offset.
        if not reader.next_seq or (start and start.next_seq == reader.next_seq):
            return None
        return Mark(reader.next_seq, reader._purged_seq)

    def _unfinished(self) -> list[Record]:
        """Returns the uncommitted records that a loop over a page has not gone past."""
        records = self._pages.unfinished()
        return [it for it in records if it.seq >= (self._offsets[partition_of(it)].next_seq or 0)]

    async def _commit_pages(self, progress: Progress) -> None:
        marks = self._marks_after_pages()
        while marks:
            some = _first_of(marks)
            await self._store_or_rewind(self._nothing(), some)
            progress.done = _PARTLY_COMMITTED
            marks = {partition: marks[partition] for partition in marks.keys() - some.keys()}

    async def _commit_record(self, record: Record, progress: Progress) -> None:
        while marks := _first_of(self._marks_after(record)):
            try:
                await self._store(self._nothing(), marks)
                progress.done = _PARTLY_COMMITTED
            except _Moved as moved:
                # It is no conflict if an earlier commit of this instance has happened after all.
                reader = self._source.readers[moved.partition]
                if not moved.is_own or (reader.next_seq or 0) < moved.next_seq:
                    self.rewind()
                if not moved.is_own:
                    raise moved.conflict from None
            except BaseException:
                for partition, mark in marks.items():
                    self._offsets[partition].unsure[mark.next_seq] = mark
                raise

    async def _store_or_rewind(self, atomic: Atomic, marks: dict[int, Mark]) -> list[Appended]:
        try:
            return await self._store(atomic, marks)
        except _Moved as moved:
            self.rewind()
            raise moved.conflict from None
        except BaseException:
            # If this commit has happened after all, the next one learns that by its `Conflict`.
            self.rewind()
            raise

    async def _store(self, atomic: Atomic, marks: dict[int, Mark]) -> list[Appended]:
        await self._store_beginnings(marks)
        try:
            appended = await self._send(atomic, marks)
        except Conflict as error:
            for partition in marks:
                if self._offsets[partition].is_cause_of(error):
                    raise self._note_conflict(partition, error) from error
            raise
        for partition, mark in marks.items():
            self._offsets[partition].set(mark)
            self._returned.drop_before(partition, mark.next_seq)
        self._repetitions = 0
        if not self._returned:
            self._forget_pages()
        return appended

    async def _store_beginnings(self, moving: Container[int]) -> None:
        """Gives an offset to each other partition without one. Else a later instance would see no gap."""
        self._without_offset = [it for it in self._without_offset if not self._offsets[it].stored]
        starts = {}
        for partition in self._without_offset:
            reader = self._source.readers[partition]
            if reader.next_seq and partition not in self._stale and partition not in moving:
                place = Mark(reader.next_seq, reader._purged_seq)
                starts[partition] = self._beginnings.get(partition, place)
        while marks := _first_of(starts):
            starts = {partition: starts[partition] for partition in starts.keys() - marks.keys()}
            try:
                await self._send(self._nothing(), marks)
            except Conflict:
                # Where records were returned, their commit must still meet the conflict.
                self._stale.update(marks.keys() - self._beginnings.keys())
            else:
                for partition, mark in marks.items():
                    self._offsets[partition].set(mark)

    async def _send(self, atomic: Atomic, marks: dict[int, Mark]) -> list[Appended]:
        """A node of 0.4.0 refuses `purged_seq`. Of the two forms, at most one moves the offsets."""
        positions = []
        for partition, mark in marks.items():
            stream_id = self._source.readers[partition].stream_id
            positions.append(self._offsets[partition].position(stream_id, mark))
        plain = [{name: it[name] for name in it if name != "purged_seq"} for it in positions]
        if self._transport.is_node_old:
            return await atomic._send(self._transport, plain, None)
        try:
            return await atomic._send(self._transport, positions, None)
        except Error as error:
            if not is_about(error, "purged_seq"):
                raise
            with after(error):
                return await atomic._send(self._transport, plain, None)

    def _note_conflict(self, partition: int, error: Conflict) -> Exception:
        offset = self._offsets[partition]
        if not error.next_seq:
            # A program goes on after a `Conflict`, and would repeat all its work.
            why = (
                f"the offset of {self.name} in {error.stream} was deleted while it ran: store one "
                "with `tercet consumer set`, or a new consumer begins at the first record"
            )
            return Error("NOT_FOUND", why, error.outcome)
        own = offset.unsure.get(error.next_seq)
        offset.stored = own or Mark(error.next_seq, None)
        if own:
            self._returned.drop_before(partition, own.next_seq)
            self._has_looped &= bool(self._returned)
        else:
            self._stale.add(partition)
        return _Moved(error, partition, error.next_seq, is_own=own is not None)

    def _nothing(self) -> Atomic:
        return Atomic(self._transport, self._partitions)


class _Moved(Exception):
    """A commit has met another offset than it expected."""

    def __init__(self, conflict: Conflict, partition: int, next_seq: int, *, is_own: bool) -> None:
        self.conflict = conflict
        self.partition = partition
        self.next_seq = next_seq
        self.is_own = is_own


class ConsumerLoop(AsyncIterator[Record]):
    """Unlike a generator, it goes on after a wait that was cancelled or has failed."""

    def __init__(self, consumer: Consumer, wait: float) -> None:
        self._consumer = consumer
        self._wait = wait
        self._closes = consumer._transport.closes

    async def __anext__(self) -> Record:
        return self.next_fetched() or await self._consumer._next_in_loop(self._wait)

    def next_fetched(self) -> Record | None:
        """Returns the next record, if that needs no request."""
        self._consumer._transport.raise_if_closed(self._closes)
        return self._consumer._next_fetched()


def _first_of(marks: dict[int, Mark]) -> dict[int, Mark]:
    """Returns as many as one request takes."""
    return dict(islice(marks.items(), PARTS_MAX))
