"""Measures the Python package: the start of a test cluster, and the rates of one client.

It needs aiohttp. Usage: PYTHONPATH=python python3 bench/python.py target/release/tercet
"""

import argparse
import asyncio
import os
import statistics
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor

from tercet.testing import Cluster

BATCH, BATCHES, SINGLES, VALUE_BYTES = 1000, 200, 1000, 100
WRITERS, APPENDS_EACH = 64, 100


def seconds(work: Callable[[], object]) -> float:
    begun = time.perf_counter()
    work()
    return time.perf_counter() - begun


def rate_of_threads(cluster: Cluster, value: bytes) -> float:
    with cluster.client() as client, ThreadPoolExecutor(WRITERS) as threads:
        stream = client.stream("threads")

        def write(appends: int) -> None:
            for _ in range(appends):
                stream.append(value)

        list(threads.map(write, [5] * WRITERS))  # It opens the connections.
        taken = seconds(lambda: list(threads.map(write, [APPENDS_EACH] * WRITERS)))
    return WRITERS * APPENDS_EACH / taken


async def rate_of_tasks(cluster: Cluster, value: bytes) -> float:
    async with cluster.aio_client() as client:
        stream = client.stream("tasks")

        async def write(appends: int) -> None:
            for _ in range(appends):
                await stream.append(value)

        await asyncio.gather(*map(write, [5] * WRITERS))  # It opens the connections.
        begun = time.perf_counter()
        await asyncio.gather(*map(write, [APPENDS_EACH] * WRITERS))
        return WRITERS * APPENDS_EACH / (time.perf_counter() - begun)


def measure(program: str, *, tasks_first: bool) -> dict[str, float]:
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
        if tasks_first:
            tasks = asyncio.run(rate_of_tasks(cluster, batch[0]))
        threads = rate_of_threads(cluster, batch[0])
        if not tasks_first:
            tasks = asyncio.run(rate_of_tasks(cluster, batch[0]))
    return {
        "ms from Cluster() to the first acknowledged record": start * 1000,
        f"records appended per second, in batches of {BATCH}": BATCH * BATCHES / batches,
        "records appended per second, one at a time": SINGLES / singles,
        "records read per second": BATCH * BATCHES / read,
        f"records appended per second, by {WRITERS} threads": threads,
        f"records appended per second, by {WRITERS} asyncio tasks": tasks,
        "the tasks' rate in % of the threads', within a round": 100 * tasks / threads,
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("program", help="the path of an optimised tercet")
    parser.add_argument("--runs", type=int, default=9, choices=range(1, 100), metavar="1..99")
    arguments = parser.parse_args()
    rounds = [measure(arguments.program, tasks_first=it % 2 == 1) for it in range(arguments.runs)]
    for name in rounds[0]:
        values = [figures[name] for figures in rounds]
        print(
            f"{name}: {statistics.median(values):,.0f} ({min(values):,.0f} to {max(values):,.0f})"
        )


if __name__ == "__main__":
    main()
