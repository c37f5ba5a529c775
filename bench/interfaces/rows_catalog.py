"""The commands that describe and list a wide topic, and a group that has read a part of it."""

import json
from contextlib import closing
from typing import Any

from baselines import BareHttp, all_partitions, kafka_consumer
from confluent_kafka import OFFSET_END
from shapes import WIDE_TOPIC
from stage import PATIENCE, Stage, rows, side
from workload import check_equal


def lagging_group(stage: Stage) -> str:
    """Returns a group that has committed the older half of the workload."""
    group = stage.new_name("group")
    half_time_ms = stage.first_time_ms + stage.workload.count // 2
    reset = f"/v1/groups/{group}/reset?topic={stage.topic}&since={half_time_ms}"
    with closing(BareHttp(stage)) as http:
        http.post(reset, b"", "text/plain")
    return group


def check_lag(stage: Stage, lag: int) -> None:
    count = stage.workload.count
    check_equal("the lag", lag, count - count // 2)


def check_topic(stage: Stage, topic: dict[str, Any]) -> None:
    check_ends(stage, [partition["next_seq"] - 1 for partition in topic["partitions"]])


def check_ends(stage: Stage, end_offsets: list[int]) -> None:
    check_equal("the count of partitions", len(end_offsets), stage.workload.shape.partitions)
    check_equal("the count of records", sum(end_offsets), stage.workload.count)


@side("tercet topics NAME")
def describe_topic(stage: Stage) -> None:
    stage.once(lagging_group)
    output = stage.timed_output(stage.tercet("topics", stage.topic, "--json"))
    check_topic(stage, json.loads(output))


@side("tercet topics")
def list_topics(stage: Stage) -> None:
    stage.once(lagging_group)
    output = stage.timed_output(stage.tercet("topics", "--json"))
    topics = {topic["name"]: topic for topic in json.loads(output)["topics"]}
    check_topic(stage, topics[stage.topic])


@side("kcat -Q, for the end offsets")
def kcat_ends(stage: Stage) -> None:
    queries = [f"-t{stage.topic}:{it}:-1" for it in range(stage.workload.shape.partitions)]
    output = stage.timed_output(stage.kcat("-Q", *queries))
    check_ends(stage, [int(line.split()[-1]) for line in output.splitlines()])


@side("tercet groups NAME")
def describe_group(stage: Stage) -> None:
    output = stage.timed_output(stage.tercet("groups", stage.once(lagging_group), "--json"))
    check_lag(stage, sum(offset["lag"] for offset in json.loads(output)["offsets"]))


@side("tercet groups")
def list_groups(stage: Stage) -> None:
    stage.once(lagging_group)
    output = stage.timed_output(stage.tercet("groups", "--json"))
    check_lag(stage, sum(group["lag"] for group in json.loads(output)["groups"]))


@side("confluent-kafka, for the offsets and the ends")
def kafka_lag(stage: Stage) -> None:
    partitions = all_partitions(stage, OFFSET_END)
    with kafka_consumer(stage, stage.once(lagging_group)) as consumer, stage.timed():
        committed = consumer.committed(partitions, timeout=PATIENCE)
        ends = consumer.offsets_for_times(partitions, timeout=PATIENCE)
        lag = sum(it.offset for it in ends) - sum(it.offset for it in committed)
    check_lag(stage, lag)


ROWS = [
    *rows(describe_topic, kcat_ends, WIDE_TOPIC),
    *rows(list_topics, kcat_ends, WIDE_TOPIC),
    *rows(describe_group, kafka_lag, WIDE_TOPIC),
    *rows(list_groups, kafka_lag, WIDE_TOPIC),
]
