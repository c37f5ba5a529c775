"""A token changes only the consumers and queues that it names."""

import itertools
from datetime import UTC, datetime

import pytest
import tercet
from support import TIMEOUT, fails, in_loop, on_both_networks, values
from tercet._access import Access
from tercet._transport import Transport
from tercet.testing import Cluster

NUMBERS = itertools.count(1)


@pytest.fixture(scope="module")
def cluster(environment):
    with Cluster(1, tokens=True) as cluster:
        yield cluster


@pytest.fixture
def operator(cluster):
    with cluster.client(timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def name(operator):
    """Names a topic of two records, and a consumer at the second. Its queue is NAME-jobs."""
    name = f"shop-{next(NUMBERS)}"
    operator.stream(name).append(["a", "b"], key="k")
    operator.queue(f"{name}-jobs").create(name)
    operator.atomic().position(name, name, 2).send()
    return name


def reader(cluster, *groups, may="read"):
    return tercet.Client(cluster.token("report", may=may, groups=groups), timeout=TIMEOUT)


def lacks_group(group):
    return fails("FORBIDDEN", match=f"--group '?{group}'?,")


@on_both_networks
def test_reading_needs_no_group(cluster, name):
    with reader(cluster) as client:
        for source in [client.stream(name), client.topic(name)]:
            assert values(source.read()) == [b"a", b"b"]
            assert values(source.read(since=datetime.fromtimestamp(0, UTC)))[0] == b"a"
            assert values(source.follow(last=1).next_page()) == [b"b"]
            assert source.consumer(name).offsets == [2]
        topic = client.topic(name)
        assert topic.get("k").value == b"b"
        assert len(list(topic.search(key="k"))) == topic.describe().records == 2
        assert name in [it.name for it in client.topics()]
        assert client.queue(f"{name}-jobs").describe().waiting == 2
        assert [it.name for it in client.queues(topic=name)] == [f"{name}-jobs"]


@pytest.mark.parametrize("next_seq", [3, None], ids=["move", "delete"])
def test_an_offset_changes_only_with_its_group(cluster, operator, name, next_seq):
    with reader(cluster) as client, lacks_group(name):
        client.atomic().position(name, name, next_seq).send()
    with reader(cluster, "other", may="append,read") as client, lacks_group(name):
        client.atomic().append(name, "c").position(name, name, next_seq).send()
    assert operator.stream(name).consumer(name).offset == 2
    assert values(operator.stream(name).read()) == [b"a", b"b"]
    with reader(cluster, name) as client:
        client.atomic().position(name, name, next_seq).send()
    assert operator.stream(name).consumer(name).offset == next_seq


@on_both_networks
@pytest.mark.parametrize("kind", ["stream", "topic"])
@pytest.mark.parametrize("groups", [[], ["shop", "other-*"]])
def test_a_consumer_without_its_group_fails_before_its_first_record(cluster, name, kind, groups):
    with reader(cluster, *groups) as client:
        # The second would wait for its stream.
        for source in [name, "missing"]:
            consumer = getattr(client, kind)(source).consumer(name)
            with lacks_group(name):
                next(iter(consumer))
            with lacks_group(name):
                consumer.next_page()
            with lacks_group(name) as caught:
                consumer.read_ahead()
            assert caught.value.consumer == name


@on_both_networks
@pytest.mark.parametrize("kind", ["stream", "topic"])
@pytest.mark.parametrize("pattern", ["{name}", "shop-*", "*"])
def test_a_consumer_with_its_group(cluster, operator, name, kind, pattern):
    with reader(cluster, "other", pattern.format(name=name)) as client:
        consumer = getattr(client, kind)(name).consumer(name)
        assert values(consumer.next_page()) == [b"b"]
        consumer.commit()
    assert operator.stream(name).consumer(name).offset == 3


def test_a_consumer_finds_its_group_in_a_renewed_token(cluster, name, monkeypatch, tmp_path):
    file = tmp_path / "url"
    file.write_text(cluster.token("report", may="read"))
    monkeypatch.setenv("TERCET_URL_FILE", str(file))
    with tercet.Client(timeout=TIMEOUT) as client:
        consumer = client.stream(name).consumer(name)
        with lacks_group(name):
            consumer.next_page()
        file.write_text(cluster.token("report", may="read", groups=name))
        assert values(consumer.next_page()) == [b"b"]


@on_both_networks
def test_only_a_worker_with_its_group_takes_a_job(cluster, operator, name):
    queue = f"{name}-jobs"
    with reader(cluster) as client:
        with lacks_group(queue):
            client.queue(queue).acquire()
        with lacks_group(queue):
            next(iter(client.queue(queue)))
    with reader(cluster, queue) as client, client.queue(queue).acquire(2) as batch:
        assert [job.deliveries for job in batch] == [1, 1]
    assert operator.queue(queue).describe().accepted == 2


def test_only_a_worker_with_its_group_finishes_a_job(cluster, operator, name):
    queue = f"{name}-jobs"
    with reader(cluster, queue) as client:
        (job,) = client.queue(queue).acquire()
        # The client has no other way to a lease that its token could not have taken.
        transport = client._core._transport
        with_group = transport.access
        for may in ["read", "append,read"]:
            transport.access = Access.parse(cluster.token("report", may=may))
            for finish in [job.accept, job.release, job.reject]:
                with lacks_group(queue):
                    finish()
            with lacks_group(queue):
                job.accept_with(client.atomic())
        with lacks_group(queue):
            job.accept_with(client.atomic().append(name, "c"))
        assert operator.queue(queue).describe().held == 1
        assert values(operator.stream(name).read()) == [b"a", b"b"]
        transport.access = with_group
        job.accept_with(client.atomic())
    assert operator.queue(queue).describe().accepted == 1


@in_loop
async def test_asyncio_reads_without_a_group_and_works_only_with_one(cluster, operator, name):
    queue = f"{name}-jobs"
    async with tercet.aio.Client(cluster.token("report", may="read"), timeout=TIMEOUT) as client:
        for source in [client.stream(name), client.topic(name)]:
            assert [it.value async for it in await source.read()] == [b"a", b"b"]
            consumer = await source.consumer(name)
            with lacks_group(name):
                await consumer.records().__anext__()
        with lacks_group(queue):
            await client.queue(queue).jobs().__anext__()
    url = cluster.token("report", may="read", groups=[name, queue])
    async with tercet.aio.Client(url, timeout=TIMEOUT) as client:
        consumer = await client.topic(name).consumer(name)
        assert values(await consumer.next_page()) == [b"b"]
        await consumer.commit()
        batch = await client.queue(queue).acquire(2)
        await batch.accept()
    assert operator.stream(name).consumer(name).offset == 3
    assert operator.queue(queue).describe().accepted == 2


def test_a_node_that_knows_no_groups_stops_no_consumer(cluster, name, monkeypatch):
    get = Transport.get

    async def get_from_old_node(transport, path, query, **options):
        if path != "/v1/permissions":
            return await get(transport, path, query, **options)
        return {"name": "report", "may": ["read"], "prefixes": []}

    monkeypatch.setattr(Transport, "get", get_from_old_node)
    with reader(cluster) as client:
        assert values(client.stream(name).consumer(name).next_page()) == [b"b"]
