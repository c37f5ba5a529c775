"""Unusual uses of Kafka's protocol, each beside the usual one. `bench/compare` has the peers."""

import bisect
from contextlib import ExitStack

from baselines import all_partitions, kafka_consumer
from confluent_kafka import OFFSET_END
from shapes import LARGE, SMALL, WIDE_TOPIC
from shell import Pipeline, output_of
from stage import PATIENCE, Stage, rows, side
from workload import Shape, check_equal

READERS = 4
# Close to the most that a request may have by default.
HUGE_BATCH_BYTES = 8_000_000
TINY_FETCH_BYTES = 2_000


def times_by_partition(stage: Stage) -> list[list[int]]:
    times: list[list[int]] = [[] for _ in range(stage.workload.shape.partitions)]
    for line in output_of(stage.kcat_all(stage.topic, "-f", "%p %T\n")).splitlines():
        partition, time_ms = map(int, line.split())
        times[partition].append(time_ms)
    return times


def ask_for_offsets(stage: Stage, time_ms: int) -> list[int]:
    partitions = all_partitions(stage, time_ms)
    with kafka_consumer(stage, "offsets") as consumer, stage.timed():
        found = consumer.offsets_for_times(partitions, timeout=PATIENCE)
    return [it.offset for it in sorted(found, key=lambda it: it.partition)]


@side("Kafka offsetsForTimes")
def offsets_for_times(stage: Stage) -> None:
    # Each turn has another time, so that no answer can be remembered.
    count = stage.workload.count
    time_ms = stage.first_time_ms + stage.workload.random.randrange(count // 4, count * 3 // 4)
    expected = []
    for times in stage.once(times_by_partition):
        offset = bisect.bisect_left(times, time_ms)
        expected.append(offset if offset < len(times) else OFFSET_END)
    check_equal("the list of offsets", ask_for_offsets(stage, time_ms), expected)


@side("the same request for the end offsets")
def end_offsets(stage: Stage) -> None:
    expected = [len(times) for times in stage.once(times_by_partition)]
    check_equal("the list of offsets", ask_for_offsets(stage, OFFSET_END), expected)


def small_batches(stage: Stage) -> str:
    """Loads batches that fit a tiny fetch. A larger one would be sent whole."""
    return stage.load({"batch.num.messages": 10})


@side("Kafka fetches with tiny limits")
def tiny_fetches(stage: Stage) -> None:
    # librdkafka demands that the first limit is no higher than the second.
    names = ["message.max.bytes", "fetch.max.bytes", "max.partition.fetch.bytes"]
    limits = [f"-X{name}={TINY_FETCH_BYTES}" for name in names]
    output = stage.timed_output(stage.kcat_all(stage.once(small_batches), *limits))
    stage.workload.check(output.splitlines())


@side("kcat -C with its default limits")
def usual_fetches(stage: Stage) -> None:
    output = stage.timed_output(stage.kcat_all(stage.once(small_batches)))
    stage.workload.check(output.splitlines())


def huge_batches(stage: Stage) -> str:
    settings = {
        "batch.size": HUGE_BATCH_BYTES,
        "message.max.bytes": HUGE_BATCH_BYTES,
        "batch.num.messages": 1_000_000,
    }
    return stage.load(settings, step=stage.workload.count)


def read_huge_batches(stage: Stage, *, at_once: bool) -> None:
    command = stage.kcat_all(stage.once(huge_batches))
    with ExitStack() as stack:
        readers = [stack.enter_context(Pipeline(command)) for _ in range(READERS)]
        with stage.timed():
            for reader in readers:
                reader.start()
                if not at_once:
                    reader.wait()
            for reader in readers:
                reader.wait()
        for reader in readers:
            stage.workload.check(reader.output().splitlines())


@side("Kafka has four readers of huge batches")
def readers_at_once(stage: Stage) -> None:
    read_huge_batches(stage, at_once=True)


@side("one reader, four times")
def readers_in_turn(stage: Stage) -> None:
    read_huge_batches(stage, at_once=False)


ROWS = [
    *rows(offsets_for_times, end_offsets, WIDE_TOPIC),
    *rows(tiny_fetches, usual_fetches, Shape(30_000), Shape(30_000, partitions=12)),
    *rows(readers_at_once, readers_in_turn, SMALL, LARGE),
]
