"""Measures a row: its work and its baseline take turns on a cluster of their own."""

import itertools
import signal
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from stage import Row, Side, Stage
from stopwatch import Cost
from tercet.testing import Cluster
from workload import Workload, workload_of

# Nothing is deleted from a cluster, because its cleaning would run during later turns. So this
# bounds the use of the disk.
RUNS_OF_CLUSTER = 3
# In seconds. After that, a turn counts as hung.
TURN_MAX = 600


@dataclass(frozen=True)
class Plan:
    program: Path
    directory: Path
    seed: int
    scale: float
    runs: int


@dataclass(frozen=True)
class Result:
    row: Row
    records: int
    value_bytes: int
    """Of all values together."""
    work: list[Cost]
    baseline: list[Cost]

    @property
    def ratio(self) -> float:
        return Cost.median(self.work).wall_seconds / Cost.median(self.baseline).wall_seconds


def measure(row: Row, plan: Plan) -> Result:
    workload = workload_of(row.shape, plan.seed, plan.scale)
    work = []
    baseline = []
    for runs in itertools.batched(range(plan.runs), RUNS_OF_CLUSTER):
        with new_stage(plan, workload) as stage:
            # This turn does not count, so that a cold baseline flatters no row.
            take_turn(row.baseline, stage)
            for run in runs:
                # Each side goes first in every other run, since a turn may leave work behind.
                if run % 2 == 0:
                    work.append(take_turn(row.work, stage))
                baseline.append(take_turn(row.baseline, stage))
                if run % 2 == 1:
                    work.append(take_turn(row.work, stage))
    return Result(row, workload.count, sum(map(len, workload.values)), work, baseline)


@contextmanager
def new_stage(plan: Plan, workload: Workload) -> Iterator[Stage]:
    with Cluster(program=plan.program, env={"TMPDIR": str(plan.directory)}) as cluster:
        stage = Stage(cluster, plan.program, workload, plan.seed)
        with stage.client:
            yield stage


def take_turn(side: Side, stage: Stage) -> Cost:
    def give_up(*_: object) -> None:
        # Not a `TimeoutError`, which a client would take for one of its socket, and retry.
        raise RuntimeError(f"the turn has taken {TURN_MAX} s")

    signal.signal(signal.SIGALRM, give_up)
    signal.alarm(TURN_MAX)
    try:
        side.run(stage)
    except Exception as error:
        error.add_note(f"in a turn of: {side.name}")
        raise
    finally:
        signal.alarm(0)
    return stage.stopwatch.take()
