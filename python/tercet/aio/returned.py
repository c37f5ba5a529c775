"""What a consumer has returned since its last commit, and the signs that the work on it failed."""

import sys
from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import repeat
from operator import attrgetter

from ..records import Record
from .loops import Loops
from .offset import Mark

# So many returned records are told from those of another stream.
_REMEMBERED_MAX = 10_000
# It bounds the memory of a consumer that never commits.
_RUNS_MAX = 10_000


@dataclass
class _Run:
    """Records of one partition that were returned one after the other."""

    partition: int
    first_seq: int
    next_seq: int
    purged_seq: int


class Returned:
    """The uncommitted records, in the order in which the program got them."""

    def __init__(self) -> None:
        self._runs: list[_Run] = []
        # The partition, the number and the hash of the latest records. A `Record` has no stream.
        self._latest: deque[tuple[int, int, int]] = deque(maxlen=_REMEMBERED_MAX)
        # The highest number that each partition has ever returned.
        self._highest: dict[int, int] = {}

    def __bool__(self) -> bool:
        return bool(self._runs)

    def run_count(self) -> int:
        """Returns a bound on the number of offsets that a commit moves."""
        return len(self._runs)

    def first_partition(self) -> int:
        return self._runs[0].partition

    def add(self, partition: int, records: list[Record], purged_seq: int) -> None:
        self._extend_runs(partition, records[0].seq, records[-1].seq, purged_seq)
        seqs = map(attrgetter("seq"), records)
        self._latest.extend(zip(repeat(partition), seqs, map(hash, records)))

    def add_one(self, partition: int, record: Record, purged_seq: int) -> None:
        self._extend_runs(partition, record.seq, record.seq, purged_seq)
        self._latest.append((partition, record.seq, hash(record)))

    def has_ever_had(self, record: Record) -> bool:
        own_partition = partition_of(record)
        for partition, seq, known in reversed(self._latest):
            if seq == record.seq and partition == own_partition:
                return known == hash(record)
        return record.seq <= self._highest.get(own_partition, 0)

    def marks_after(self, record: Record) -> dict[int, Mark]:
        """Returns the offsets that cover a record and all before it; none if it is not here."""
        marks = {}
        for run in self._runs:
            is_here = run.first_seq <= record.seq < run.next_seq
            if is_here and run.partition == partition_of(record):
                marks[run.partition] = Mark(record.seq + 1, run.purged_seq)
                return marks
            marks[run.partition] = Mark(run.next_seq, run.purged_seq)
        return {}

    def drop_before(self, partition: int, next_seq: int) -> None:
        own = [run for run in self._runs if run.partition == partition]
        for run in own:
            run.first_seq = max(run.first_seq, next_seq)
        self._runs = [run for run in self._runs if run.first_seq < run.next_seq]

    def clear(self) -> None:
        self._runs = []

    def _extend_runs(self, partition: int, first_seq: int, last_seq: int, purged_seq: int) -> None:
        last = self._runs[-1] if self._runs else None
        if last and last.partition == partition and last.purged_seq == purged_seq:
            last.next_seq = last_seq + 1
        else:
            self._runs.append(_Run(partition, first_seq, last_seq + 1, purged_seq))
            if len(self._runs) > _RUNS_MAX:
                self._thin_out()
        if last_seq > self._highest.get(partition, 0):
            self._highest[partition] = last_seq

    def _thin_out(self) -> None:
        """Keeps only each partition's last run of the older half. A later commit covers the rest."""
        older = self._runs[: _RUNS_MAX // 2]
        last = {run.partition: run for run in older}
        self._runs[: len(older)] = [run for run in older if last[run.partition] is run]


class Page(list[Record]):
    """A list that tells its consumer of the loops over it."""

    def __init__(self, records: list[Record], looped: dict[Loops, list[Record]]) -> None:
        super().__init__(records)
        self._loops = Loops()
        self._looped = looped

    def __iter__(self) -> Iterator[Record]:
        return self._loops.over(self._note_loop())

    def __reversed__(self) -> Iterator[Record]:
        return self._loops.backwards(self._note_loop())

    def __reduce__(self) -> tuple[type, tuple[list[Record]]]:
        """A copy, as for another process, is a plain list."""
        return list, (self[:],)

    def _note_loop(self) -> list[Record]:
        records = self[:]
        for loops in [it for it in self._looped if not it.unfinished()]:
            del self._looped[loops]
        self._looped[self._loops] = records
        return records


class Pages:
    """The pages since the last commit of all, or since the last rewind."""

    def __init__(self) -> None:
        self._looped: dict[Loops, list[Record]] = {}
        # The exception that the program was handling when it got the last page.
        self._handled = sys.exc_info()[1]

    def new(self, records: list[Record]) -> Page:
        self._handled = sys.exc_info()[1]
        return Page(records, self._looped)

    def has_exception(self) -> bool:
        """Returns whether the caller is in an `except` or a `finally` for a newer exception."""
        handled = sys.exc_info()[1]
        return handled is not None and handled is not self._handled

    def unfinished(self) -> list[Record]:
        """Returns the records at which loops have stopped, and those after them in their pages."""
        records = []
        for loops, page in self._looped.items():
            # Within the loop, a commit at the last record is for work that is done.
            is_at_end = loops.is_running_at_end() and not self.has_exception()
            if not is_at_end:
                # The program may have shortened the page between two loops.
                records += [page[index] for index in loops.unfinished() if index < len(page)]
        return records


def partition_of(record: Record) -> int:
    return record.partition or 0
