"""Measures the Python package: the start of a test cluster, and the rates of one client.

Usage: PYTHONPATH=python python3 bench/python.py target/release/tercet
"""

from __future__ import annotations

import argparse
import os
import statistics
import time
from typing import Callable

from tercet.testing import Cluster

BATCH, BATCHES, SINGLES, VALUE_BYTES = 1000, 200, 1000, 100


def seconds(work: Callable[[], object]) -> float:
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


def measure(program: str) -> dict[str, float]:
    """Runs one round, on a new cluster."""
    batch = [os.urandom(VALUE_BYTES // 2).hex().encode() for _ in range(BATCH)]
    begun = time.perf_counter()
    with Cluster(program=program) as cluster, cluster.client() as client:
        single, batched = client.stream("single"), client.stream("batched")
        single.append(batch[0])
        start = time.perf_counter() - begun
        batches = seconds(lambda: [batched.append(batch) for _ in range(BATCHES)])
        read = seconds(lambda: sum(1 for _ in batched.read()))
        singles = seconds(lambda: [single.append(batch[0]) for _ in range(SINGLES)])
    return {
        "ms from Cluster() to the first acknowledged record": start * 1000,
        f"records appended per second, in batches of {BATCH}": BATCH * BATCHES / batches,
        "records appended per second, one at a time": SINGLES / singles,
        "records read per second": BATCH * BATCHES / read,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of an optimised tercet")
    parser.add_argument("--runs", type=int, default=9, choices=range(1, 100), metavar="1..99")
    arguments = parser.parse_args()
    rounds = [measure(arguments.program) for _ in range(arguments.runs)]
    for name in rounds[0]:
        values = [figures[name] for figures in rounds]
        print(
            f"{name}: {statistics.median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})"
        )


if __name__ == "__main__":
    main()
