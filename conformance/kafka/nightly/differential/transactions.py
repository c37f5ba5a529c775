"""Sequences for transactions of version 2 (KIP-890), in which each has an epoch of its own."""

from . import written
from .written import sequence


def write(both, by="p", offset=1):
    both.produce(by=by)
    both.txn_commit(offset=offset, by=by)


def begin(both, **more):
    """Opens a transaction, whose epoch the copy `old` keeps."""
    both.create()
    both.init(**more)
    write(both)
    both.copy_producer("p", "old")


def read(both):
    both.fetch(isolation_level=1)
    both.committed(require_stable=True)


@sequence
def txn2_adds_by_itself(both):
    both.create()
    both.init()
    for produce, commit in [(12, 5), (13, 6)]:
        both.produce(by="p", version=produce)
        both.retry()
        both.describe_txn()
        both.describe_producers()
        both.end_txn(committed=produce == 12)
        both.txn_commit(offset=commit, version=commit)
        read(both)
        both.end_txn(committed=produce == 12)
        both.describe_txn()
        read(both)


@sequence
def txn2_restarts_sequences(both):
    begin(both)
    both.end_txn()
    for partition in [0, 1]:
        both.produce("t", partition, by="p", skip=2)
        both.produce("t", partition, by="p")
    both.end_txn()
    read(both)


@sequence
def txn2_with_a_refused_batch(both):
    both.create()
    both.init()
    both.produce(by="p", skip=2)
    both.describe_txn()
    both.end_txn(committed=False)


@sequence
def txn2_repeats_its_end(both):
    both.create()
    both.init()
    for offset, commits in enumerate([True, False]):
        write(both, offset=offset)
        for outcome in [commits, commits, not commits]:
            both.end_txn(committed=outcome, is_lost=True)
        both.end_txn(committed=commits)
        read(both)


@sequence
def txn2_ends_nothing(both):
    both.create()
    both.init()
    for _ in range(2):
        both.end_txn()
        both.end_txn(committed=False, is_lost=True)
        both.end_txn(committed=False)
        both.describe_txn()
        both.end_txn()
        both.end_txn(committed=False)
        both.produce(by="p")
        both.end_txn()


@sequence
def txn2_with_an_old_epoch(both):
    begin(both)
    both.end_txn()
    both.retry()
    write(both, "old", 2)
    both.add_to_txn(by="old")
    both.describe_txn()
    # While the next transaction is open, and after it.
    for step in [both.produce, both.end_txn]:
        step(by="p")
        write(both, "old", 3)
        both.produce("t", 1, by="old")
        for outcome in [True, False]:
            both.end_txn("old", committed=outcome, is_lost=True)
    both.shift_epoch("p", 5)
    write(both)
    both.end_txn()
    read(both)


@sequence
def txn2_mixes_versions(both):
    both.create()
    both.init()
    for version in [4, 5, 4]:
        both.produce(by="p", version=11)
        both.add_to_txn()
        both.produce(by="p", version=11)
        both.produce("t", 1, by="p")
        both.txn_commit(offset=1)
        both.txn_commit(offset=version, version=4)
        both.end_txn(version=version)
        read(both)


@sequence
def txn2_is_repeated_in_an_old_version(both):
    """Flink does this when it restores a checkpoint."""
    begin(both)
    both.end_txn()
    both.end_txn("old", version=4)
    read(both)


@sequence
def txn2_aborts_after_a_timeout(both):
    begin(both, transaction_timeout_ms=2000)
    both.await_timeout()
    write(both)
    both.end_txn()
    both.end_txn(committed=False)
    write(both, offset=2)
    both.end_txn()
    read(both)


@sequence
def txn2_resumes_after_a_timeout(both):
    begin(both, transaction_timeout_ms=2000)
    both.await_timeout()
    both.init(resume=True)
    write(both, offset=2)
    both.end_txn()
    read(both)


@sequence
def txn2_resumes_with_its_epoch(both):
    begin(both)
    both.end_txn()
    both.copy_producer("p", "again")
    both.init("p", resume=True)
    # The end of a transaction must not pass as a repetition of that request.
    for outcome in [True, False]:
        both.end_txn("again", committed=outcome, is_lost=True)
    both.init("again", resume=True)
    both.init("old", resume=True)
    write(both, offset=2)
    both.init("p", resume=True)
    write(both, offset=3)
    both.end_txn()
    read(both)


@sequence
def txn2_resumes_after_a_lost_end(both):
    begin(both)
    both.end_txn(is_lost=True)
    both.init(resume=True)
    read(both)


@sequence
def txn2_is_fenced(both):
    written.fencing(both)
