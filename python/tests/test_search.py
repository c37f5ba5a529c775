"""The latest record of a key, and searches."""

import pytest
import tercet
from confluent_kafka import Producer
from support import TIMEOUT, Proxy, fails, in_loop, refusal, values


@pytest.fixture
def topic(client, stream):
    return client.topic(stream.name).create(partitions=3)


@pytest.mark.parametrize("key", ["tea", b"\xfb\xff+&=", ""])
def test_get_returns_the_latest_record_of_a_key(topic, key):
    assert topic.get(key) is None
    topic.append(["old", "new"], key=key)
    topic.append("of another", key="teapot")
    topic.append("without a key")
    assert topic.get(key).value == b"new"
    topic.append("", key=key)
    assert topic.get(key).value == b""
    topic.append(None, key=key)
    assert topic.get(key) is None


def test_get_finds_a_key_in_any_partition(topic):
    for number, partition in enumerate(topic.partitions()):
        partition.append(f"in {number}", key=f"key {number}")
    assert values(topic.get(f"key {it}") for it in range(3)) == [b"in 0", b"in 1", b"in 2"]


def test_a_missing_topic_is_no_missing_key(client, stream):
    with fails("NOT_FOUND"):
        client.topic(stream.name).get("tea")


def test_a_search_goes_on_to_the_end_also_after_an_error(shared, topic):
    for partition in topic.partitions():
        partition.append(["an Order", "other"] * 150)
    with Proxy(shared.nodes[0], "pass", refusal(500, "INTERNAL")) as proxy:
        search = tercet.Client(proxy.url, timeout=TIMEOUT).topic(topic.name).search(text="ORDER")
        found = []
        with fails("INTERNAL"):
            found.extend(search)
        found.extend(search)
    expected = [(number, seq) for number in range(3) for seq in range(299, 0, -2)]
    assert [(it.partition, it.record.seq) for it in found] == expected
    assert found[-1].stream == f"{topic.name}:2"


@in_loop
async def test_a_search_by_key_in_asyncio(shared, topic):
    async with shared.aio_client(timeout=TIMEOUT) as client:
        prices = client.topic(topic.name)
        await prices.append(["1.50", "1.80"], key="tea")
        await prices.append("tea", key="teapot")
        assert [it.record.value async for it in prices.search(key="tea")] == [b"1.80", b"1.50"]
        assert (await prices.get("tea")).value == b"1.80"


def test_get_gives_no_answer_behind_an_open_transaction(shared, topic):
    settings = {"bootstrap.servers": shared.bootstrap_servers, "transactional.id": topic.name}
    producer = Producer(settings)
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce(topic.name, "1.50", "tea")
    assert producer.flush(TIMEOUT) == 0
    with fails("DEADLINE", match="behind an open transaction"):
        shared.client(timeout=2).topic(topic.name).get("tea")
    producer.commit_transaction(TIMEOUT)
    assert topic.get("tea").value == b"1.50"
