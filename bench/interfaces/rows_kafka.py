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
# librdkafka demands that the first limit is no higher than the second.
TINY_LIMITS = [
    f"-X{name}={TINY_FETCH_BYTES}"
    for name in ("message.max.bytes", "fetch.max.bytes", "max.partition.fetch.bytes")
]


def times_by_partition(stage: Stage) -> list[list[int]]:
    times: list[list[int]] = [[] for _ in range(stage.workload.shape.partitions)]
    for line in output_of(stage.kcat_all(stage.topic, "-f", "%p %T\n")).splitlines():
        partition, time_ms = map(int, line.split())
        times[partition].append(time_ms)
    stage.push_out_of_memory()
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
    time_ms = stage.first_time_ms + stage.random.randrange(count // 4, count * 3 // 4)
    expected = []
    for times in stage.once(times_by_partition):
        offset = bisect.bisect_left(times, time_ms)
        expected.append(offset if offset < len(times) else OFFSET_END)
    check_equal("the list of offsets", ask_for_offsets(stage, time_ms), expected)


@side("the same request for the end offsets")
def end_offsets(stage: Stage) -> None:
    expected = [len(times) for times in stage.once(times_by_partition)]
    check_equal("the list of offsets", ask_for_offsets(stage, OFFSET_END), expected)


def usual_batches(stage: Stage) -> str:
    topic = stage.load({})
    stage.push_out_of_memory()
    return topic


def tiny_batches(stage: Stage) -> str:
    topic = stage.load({"batch.size": TINY_FETCH_BYTES})
    stage.push_out_of_memory()
    return topic


def read_with_kcat(stage: Stage, topic: str, *arguments: str) -> None:
    stage.workload.check(stage.timed_output(stage.kcat_all(topic, *arguments)).splitlines())


# Beside the default limits, this row would only show that round trips take time.
@side("Kafka fetches with tiny limits")
def tiny_fetches(stage: Stage) -> None:
    read_with_kcat(stage, stage.once(usual_batches), *TINY_LIMITS)


@side("the same fetches of batches that fit them")
def fitting_fetches(stage: Stage) -> None:
    read_with_kcat(stage, stage.once(tiny_batches), *TINY_LIMITS)


def write_quiet_topics(stage: Stage) -> None:
    """Writes the workload twice: alone, and between the batches of a busy topic."""
    for value in stage.workload.values:
        stage.client.stream("alone").append(value)
    for value in stage.workload.values:
        stage.client.stream("quiet").append(value)
        stage.client.stream("busy").append([stage.random.randbytes(16_000)] * 8)
    stage.push_out_of_memory()
    output_of(stage.tercet("clean"))


@side("Kafka fetches a quiet topic among a busy one, after a cleaning")
def read_quiet_topic(stage: Stage) -> None:
    stage.once(write_quiet_topics)
    read_with_kcat(stage, "quiet")


@side("the same records, written alone")
def read_lone_topic(stage: Stage) -> None:
    stage.once(write_quiet_topics)
    read_with_kcat(stage, "alone")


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
    *rows(tiny_fetches, fitting_fetches, Shape(20_000), Shape(20_000, partitions=12)),
    *rows(read_quiet_topic, read_lone_topic, Shape(400)),
    *rows(readers_at_once, readers_in_turn, SMALL, LARGE),
]
