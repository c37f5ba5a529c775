"""What a piece of work costs its client and the nodes, by the counters of Linux."""

import gc
import resource
import statistics
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import astuple, dataclass
from pathlib import Path
from typing import Self


@dataclass(frozen=True)
class Cost:
    wall_seconds: float
    client_cpu_seconds: float
    """Of this process, and of the commands that it has waited for."""
    nodes_cpu_seconds: float
    nodes_read_bytes: float
    """What the nodes have read from files, also if the page cache had it."""

    def __sub__(self, earlier: Self) -> Cost:
        return Cost(*(now - then for now, then in zip(astuple(self), astuple(earlier))))

    @staticmethod
    def median(costs: Sequence[Cost]) -> Cost:
        return Cost(*map(statistics.median, zip(*map(astuple, costs))))


class Stopwatch:
    def __init__(self, cluster_dir: Path) -> None:
        self._nodes = _find_nodes(cluster_dir)
        self._costs: list[Cost] = []

    @contextmanager
    def running(self) -> Iterator[None]:
        # Otherwise a client in this process would pay for collections that visit the workload.
        gc.collect()
        gc.freeze()
        try:
            before = self._counters()
            begun = time.perf_counter()
            yield
            wall_seconds = time.perf_counter() - begun
            spent = self._counters() - before
        finally:
            gc.unfreeze()
        self._costs.append(Cost(wall_seconds, *astuple(spent)[1:]))

    def take(self) -> Cost:
        """Returns the cost of the one piece of work since the last call."""
        (cost,) = self._costs
        self._costs.clear()
        return cost

    def _counters(self) -> Cost:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return Cost(
            wall_seconds=0,
            client_cpu_seconds=time.process_time() + children.ru_utime + children.ru_stime,
            nodes_cpu_seconds=sum(map(_cpu_seconds, self._nodes)),
            nodes_read_bytes=sum(map(_read_bytes, self._nodes)),
        )


def _find_nodes(cluster_dir: Path) -> list[int]:
    argument = f"--data={cluster_dir}/".encode()
    nodes = []
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # It has ended meanwhile.
            if argument in (process / "cmdline").read_bytes():
                nodes.append(int(process.name))
    if not nodes:
        raise RuntimeError(f"no process has its data in {cluster_dir}")
    return nodes


def _cpu_seconds(pid: int) -> float:
    # This is `clock_getcpuclockid`, which Python lacks. Ticks are too coarse for short rows.
    return time.clock_gettime(~pid << 3 | 2)


def _read_bytes(pid: int) -> int:
    words = Path(f"/proc/{pid}/io").read_text().split()
    return int(words[words.index("rchar:") + 1])
