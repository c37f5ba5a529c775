"""The Python package. Both sides connect before the clock starts, and take each value as bytes."""

import asyncio
import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager

import tercet
from baselines import PAGE, BareHttp, bare_http_appends, consume, value_of
from shapes import (
    LARGE,
    LARGE_BINARY,
    LARGE_SINGLES,
    SINGLES,
    SMALL,
    SMALL_BINARY,
    SMALL_JSON,
    TOPIC,
    WIDE_TOPIC,
)
from stage import PATIENCE, Stage, rows, side
from workload import Shape

WRITERS = 64
JOBS_OF_BATCH = 100


@contextmanager
def connected(stage: Stage, topic: str) -> Iterator[tercet.Client]:
    with stage.cluster.client(timeout=PATIENCE) as client:
        client.topic(topic).describe()
        yield client


@side("Python reads a stream")
def read_stream(stage: Stage) -> None:
    with connected(stage, stage.topic) as client, stage.timed():
        values = [record.value for record in client.stream(stage.topic).read()]
    stage.workload.check(values)


@side("Python reads a stream with asyncio")
def read_stream_in_task(stage: Stage) -> None:
    async def read(topic: str) -> list[bytes]:
        async with stage.cluster.aio_client(timeout=PATIENCE) as client:
            await client.topic(topic).describe()
            with stage.timed():
                return [record.value async for record in await client.stream(topic).read()]

    stage.workload.check(asyncio.run(read(stage.topic)))


@side("Python reads a topic")
def read_topic(stage: Stage) -> None:
    with connected(stage, stage.topic) as client, stage.timed():
        values = [record.value for record in client.topic(stage.topic).read()]
    stage.workload.check(values)


@side("confluent-kafka")
def kafka_reads(stage: Stage) -> None:
    stage.workload.check(consume(stage, stage.new_name("group"), commits=False))


@side("Python consumes, and commits each page")
def consume_pages(stage: Stage) -> None:
    name = stage.new_name("consumer")
    values: list[bytes] = []
    with connected(stage, stage.topic) as client, stage.timed():
        source = client.topic if stage.workload.is_keyed else client.stream
        consumer = source(stage.topic).consumer(name)
        while len(values) < stage.workload.count:
            values += [record.value for record in consumer.next_page(PAGE)]
            consumer.commit()
    stage.workload.check(values)
    stage.check_consumed(name)


@side("confluent-kafka, which commits each page")
def kafka_consumes(stage: Stage) -> None:
    group = stage.new_name("group")
    stage.workload.check(consume(stage, group, commits=True))
    stage.check_consumed(group)


@side("Python appends batches")
def append_batches(stage: Stage) -> None:
    topic = stage.new_topic()
    batches = stage.workload.batches(stage.workload.values)
    with connected(stage, topic) as client, stage.timed():
        stream = client.stream(topic)
        for batch in batches:
            stream.append(batch)
    stage.check_stored(topic)


@side("Python appends keyed batches")
def append_keyed_batches(stage: Stage) -> None:
    workload = stage.workload
    name = stage.new_topic()
    batches = workload.batches(list(zip(workload.keys, workload.values)))
    with connected(stage, name) as client, stage.timed():
        topic = client.topic(name)
        for batch in batches:
            topic.append([tercet.NewRecord(value, key) for key, value in batch])
    stage.check_stored(name)


@side("confluent-kafka")
def kafka_writes(stage: Stage) -> None:
    workload = stage.workload
    topic = stage.new_topic()
    producer = stage.producer(topic)
    with stage.timed():
        if workload.is_keyed:
            for key, value in zip(workload.keys, workload.values):
                producer.produce(topic, value, key)
        else:
            for value in workload.values:
                producer.produce(topic, value)
        producer.flush()
    stage.check_stored(topic)


@side("Python appends single records")
def append_each(stage: Stage) -> None:
    topic = stage.new_topic()
    with connected(stage, topic) as client, stage.timed():
        stream = client.stream(topic)
        for value in stage.workload.values:
            stream.append(value)
    stage.check_stored(topic)


def shares(stage: Stage) -> list[list[bytes]]:
    return [stage.workload.values[writer::WRITERS] for writer in range(WRITERS)]


@side(f"Python appends single records in {WRITERS} threads")
def append_in_threads(stage: Stage) -> None:
    def write(stream: str, values: list[bytes]) -> None:
        for value in values:
            client.stream(stream).append(value)

    topic = stage.new_topic()
    with connected(stage, topic) as client, ThreadPoolExecutor(WRITERS) as threads:
        list(threads.map(write, ["connections"] * WRITERS, [[b""] * 3] * WRITERS))
        with stage.timed():
            list(threads.map(write, [topic] * WRITERS, shares(stage)))
    stage.check_stored(topic, in_order=False)


@side(f"{WRITERS} asyncio tasks")
def append_in_tasks(stage: Stage) -> None:
    async def write(stream: tercet.aio.Stream, values: list[bytes]) -> None:
        for value in values:
            await stream.append(value)

    async def write_all() -> None:
        async with stage.cluster.aio_client(timeout=PATIENCE) as client:
            other = client.stream("connections")
            await asyncio.gather(*(write(other, [b""] * 3) for _ in range(WRITERS)))
            with stage.timed():
                await asyncio.gather(*(write(client.stream(topic), it) for it in shares(stage)))

    topic = stage.new_topic()
    asyncio.run(write_all())
    stage.check_stored(topic, in_order=False)


@side("Python works on single jobs")
def work_on_jobs(stage: Stage) -> None:
    queue = stage.new_queue()
    values = []
    with connected(stage, stage.topic) as client, stage.timed():
        for job in client.queue(queue).jobs(wait=0):
            with job:
                values.append(job.value)
    stage.workload.check(values)
    stage.check_accepted(queue)


@side(f"Python works on batches of {JOBS_OF_BATCH} jobs")
def work_on_batches(stage: Stage) -> None:
    name = stage.new_queue()
    values = []
    with connected(stage, stage.topic) as client, stage.timed():
        queue = client.queue(name)
        while batch := queue.acquire(JOBS_OF_BATCH, wait=0):
            with batch:
                values += [job.value for job in batch]
    stage.workload.check(values)
    stage.check_accepted(name)


@side("bare HTTP")
def bare_http_jobs(stage: Stage) -> None:
    work_over_http(stage, 1)


@side("bare HTTP")
def bare_http_batches(stage: Stage) -> None:
    work_over_http(stage, JOBS_OF_BATCH)


def work_over_http(stage: Stage, limit: int) -> None:
    queue = stage.new_queue()
    values = []
    with closing(BareHttp(stage)) as http, stage.timed():
        while True:
            answer = http.post(f"/v1/queues/{queue}/acquire?limit={limit}", b"", "text/plain")
            lease = json.loads(answer)
            if not lease["jobs"]:
                break
            values += [value_of(job) for job in lease["jobs"]]
            ack = {
                "lease_id": lease["lease_id"],
                "stream": lease["stream"],
                "accept": [job["seq"] for job in lease["jobs"]],
            }
            http.post(f"/v1/queues/{queue}/ack", json.dumps(ack).encode(), "application/json")
    stage.workload.check(values)
    stage.check_accepted(queue)


ROWS = [
    *rows(read_stream, kafka_reads, SMALL, SMALL_JSON, SMALL_BINARY, LARGE, LARGE_BINARY),
    *rows(read_stream_in_task, kafka_reads, SMALL),
    *rows(read_topic, kafka_reads, TOPIC, WIDE_TOPIC),
    *rows(consume_pages, kafka_consumes, SMALL, TOPIC, WIDE_TOPIC),
    *rows(append_batches, kafka_writes, SMALL, SMALL_BINARY, LARGE, LARGE_BINARY),
    *rows(append_keyed_batches, kafka_writes, TOPIC, WIDE_TOPIC),
    *rows(append_each, bare_http_appends, SINGLES, LARGE_SINGLES),
    *rows(append_in_threads, append_in_tasks, Shape(2_000)),
    *rows(work_on_jobs, bare_http_jobs, SINGLES),
    *rows(work_on_batches, bare_http_batches, Shape(20_000)),
]
