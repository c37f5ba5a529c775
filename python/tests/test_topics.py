"""Topics: the partitions of keys, and their settings."""

import random
import sys
from datetime import timedelta

import confluent_kafka
import pytest
import tercet
from support import TIMEOUT, Proxy, eventually, fails, refusal, run
from tercet import NewRecord

KEYS = [random.Random(size).randbytes(1 + size % 40) for size in range(200)]


@pytest.fixture
def topic(client, stream):
    # No power of two, so that all bits of a hash count.
    return client.topic(stream.name).create(partitions=7)


def keys_by_partition(topic, value):
    return [[it.key for it in part.read() if it.value == value] for part in topic.partitions()]


@pytest.mark.parametrize(
    ("partitioner", "settings"), [("crc32", {}), ("murmur2", {"partitioner": "murmur2_random"})]
)
def test_keys_go_where_librdkafka_sends_them(shared, client, topic, partitioner, settings):
    producer = confluent_kafka.Producer({"bootstrap.servers": shared.bootstrap_servers, **settings})
    for key in KEYS:
        producer.produce(topic.name, b"theirs", key)
    assert producer.flush(TIMEOUT) == 0
    client.topic(topic.name, partitioner=partitioner).append(NewRecord("ours", it) for it in KEYS)
    assert keys_by_partition(topic, b"ours") == keys_by_partition(topic, b"theirs")


# kafka-python has Java's hash. It runs apart, because it causes warnings.
KAFKA_PYTHON = """
import kafka, sys
producer = kafka.KafkaProducer(bootstrap_servers=sys.argv[1].split(","))
sent = [producer.send(sys.argv[2], b"theirs", bytes.fromhex(key)) for key in sys.argv[3:]]
print(*(future.get(60).partition for future in sent))
"""


def test_keys_go_where_javas_hash_sends_them_by_default(shared, topic):
    keys, names = [b"", *KEYS], [it.name for it in topic.partitions()]
    command = [sys.executable, "-c", KAFKA_PYTHON, shared.bootstrap_servers, topic.name]
    theirs = run(*command, *(key.hex() for key in keys)).split()
    assert [topic.partition_of(key).name for key in keys] == [names[int(it)] for it in theirs]


def test_a_batch_is_split_in_order_and_is_atomic(topic):
    batch = ["a", NewRecord("b", key="4711"), None]
    done = topic.append(batch, key="tea", headers=iter([("by", "card")]))
    tea, other = topic.partition_of("tea"), topic.partition_of(b"4711")
    assert {it.stream: it.last_seq for it in done} == {tea.name: 2, other.name: 1}
    assert [it.is_tombstone for it in tea.read()] == [False, True]
    assert next(tea.read()).headers == next(other.read()).headers == (("by", b"card"),)
    with fails("TOO_LARGE"):
        topic.append([NewRecord("c", key="tea"), NewRecord(b"d" * (2 << 20), key="4711")])
    assert (topic.append([]), topic.describe().records) == ([], 3)


def test_calls_without_a_key_are_spread_but_a_batch_stays_together(topic):
    used = {it.stream for [it] in (topic.append(["a", "b"]) for _ in range(20))}
    assert len(used) > 1


@pytest.mark.parametrize(
    "batch", ["a", [NewRecord("a", key) for key in KEYS]], ids=["plain", "keys"]
)
def test_a_repeated_call_finds_its_result_after_partitions_were_added(topic, batch):
    first = topic.append(batch, idempotency_key=topic.name)
    topic.configure(partitions=12)
    assert topic.append(batch, idempotency_key=topic.name) == [(*it[:3], True) for it in first]
    with fails("KEY_REUSED"):
        topic.append("other", idempotency_key=topic.name)


def test_a_batch_reaches_all_of_the_widest_topic(client, stream):
    topic = client.topic(stream.name).create(partitions=1000)
    keys = [f"key {number}".encode() for number in range(9000)]
    appended = topic.append([NewRecord("a", key) for key in keys])
    assert len(appended) > 990
    assert sorted(record.key for record in topic.read()) == sorted(keys)
    topic.delete()


def test_the_search_for_an_earlier_count_ends_at_the_timeout(client, stream, monkeypatch):
    topic = client.topic(stream.name).create(partitions=50)
    topic.append("a", idempotency_key=topic.name)
    readings = []

    def clock():
        readings.append(len(readings) * TIMEOUT / 2)
        return readings[-1]

    monkeypatch.setattr("tercet.aio.topic.monotonic", clock)
    with fails("KEY_REUSED"):
        topic.append("b", idempotency_key=topic.name)
    assert len(readings) == 3


def test_partitions_that_another_has_added_are_noticed(shared, client, stream, monkeypatch):
    monkeypatch.setattr("tercet.aio.partitions._AGE_MAX", 0.05)
    topic, batch = client.topic(stream.name), [NewRecord("a", key) for key in KEYS]
    for _ in ("creates the topic", "learns its count"):
        assert len(topic.append(batch)) == 1
    run("tercet", "stream", "set", topic.name, "--partitions=3", url=shared.url)
    eventually(lambda: len(topic.append(batch)) == 3)


def test_a_topic_that_is_created_during_the_first_append_gets_each_key_in_its_partition(
    client, stream, monkeypatch
):
    topic, batch = client.topic(stream.name), [NewRecord("a", key) for key in KEYS]
    topic.create(partitions=3)

    async def is_missing(*_):
        return []

    monkeypatch.setattr("tercet.aio.partitions.Partitions.ids", is_missing)
    assert len(topic.append(batch)) == 3


@pytest.mark.parametrize("count", [0, 3, 12])
def test_a_writer_follows_a_topic_that_another_has_recreated(shared, topic, count):
    batch = [NewRecord("a", key) for key in KEYS]
    topic.append(batch)
    with shared.client() as other:
        other.topic(topic.name).delete()
        if count:
            other.topic(topic.name).create(partitions=count)
        appended = topic.append(batch)
        expected = other.topic(topic.name).append(batch)
    assert [(it.stream, it.last_seq + 1) for it in appended] == [it[:2] for it in expected]


def live_keys(topic):
    """Returns the keys whose last record in some partition has a value."""
    latest = {(it.partition, it.key): it for it in topic.read()}
    return {it.key for it in latest.values() if not it.is_tombstone}


@pytest.mark.parametrize("at_once", [False, True])
def test_a_tombstone_deletes_a_key_that_another_hash_has_placed(client, topic, at_once):
    keys = list(dict.fromkeys(KEYS[:20]))
    topic.configure(compact=True)
    client.topic(topic.name, partitioner="crc32").append(NewRecord("a", key) for key in keys)
    tombstones = [NewRecord(None, key) for key in keys[1:]]
    for batch in [tombstones] if at_once else tombstones:
        topic.append(batch)
    assert live_keys(topic) == {keys[0]}


def test_a_tombstone_with_another_hash_deletes_a_key_after_partitions_were_added(client, topic):
    keys = list(dict.fromkeys(KEYS[:20]))
    as_librdkafka = client.topic(topic.name, partitioner="crc32")
    as_librdkafka.append(NewRecord("a", key) for key in keys)
    as_librdkafka.configure(partitions=13)
    as_librdkafka.append([NewRecord("b", "new"), *(NewRecord(None, key) for key in keys[1:])])
    assert live_keys(topic) == {keys[0], b"new"}
    assert b"new" in [record.key for record in as_librdkafka.partition_of("new").read()]


def test_a_tombstone_reaches_its_partition_also_if_a_node_cannot_route_it(shared, topic):
    with Proxy(shared.nodes[0], "pass", refusal(400, "UPGRADE_NEEDED")) as proxy:
        through = tercet.Client(proxy.url, timeout=TIMEOUT).topic(topic.name)
        [appended] = through.append(None, key="tea")
    assert (appended.stream, appended.last_seq) == (topic.partition_of("tea").name, 1)


def test_get_does_not_call_a_key_deleted_that_lives_in_another_partition(topic):
    topic.partitions()[1].append("alive", key="tea")
    topic.partitions()[2].append(None, key="tea")
    assert topic.get("tea").value == b"alive"


def test_tombstones_follow_partitions_that_another_has_added(shared, topic):
    topic.append("learns the count")
    run("tercet", "stream", "set", topic.name, "--partitions=12", url=shared.url)
    assert len(topic.append(NewRecord(None, key) for key in KEYS)) == 12


def test_a_topic_is_created_configured_listed_and_deleted(client, stream):
    topic, week = client.topic(f"{stream.name}.a"), timedelta(days=7)
    for _ in "12":
        topic.create(partitions=2, retention_age=week, retention_size=10**9, retention_records=None)
    with fails("EXISTS"):
        topic.create(partitions=3)
    info = topic.describe()
    assert (info.partitions, info.retention_age, info.retention_size) == (2, week, 10**9)
    topic.configure(retention_age=None, retention_size=None, compact=True, compaction_lag=week)
    other = client.topic(f"{stream.name}.b").create(retention_records=5)
    a, b = client.topics(f"{stream.name}.")
    assert (a.name, a.retention_age, a.compact, a.compaction_lag) == (topic.name, None, True, week)
    assert (b, b.retention_records, b.compact) == (other.describe(), 5, False)
    topic.delete()
    assert client.topics(f"{stream.name}.") == [b]
    with fails("NOT_FOUND"):
        topic.delete()


def test_a_list_has_more_topics_than_a_page(tercet_cluster):
    client, names = tercet_cluster.client(timeout=TIMEOUT), [f"t{it:04}" for it in range(1100)]
    for start in range(0, len(names), 100):
        request = client.atomic()
        for name in names[start : start + 100]:
            request.append(name, "a")
        request.send()
    assert [it.name for it in client.topics()] == ["default", *names]


@pytest.mark.parametrize(
    ("call", "kind", "advice"),
    [
        (lambda it: it.topic("t", partitioner="java"), ValueError, "murmur2.*crc32"),
        (lambda it: it.topic("t").append("a", key=4711), TypeError, "a key must be bytes or str"),
        (lambda it: it.topic("t").create(retention=7), TypeError, "no setting.*retention_age"),
        (lambda it: it.topic("t").create(retention_age=7), TypeError, "must be a timedelta"),
        (lambda it: it.topic("t").create(compact="no"), TypeError, "must be bool"),
        (lambda it: it.topic("t").search(), ValueError, "one of key and text"),
        (lambda it: it.topic("t").get(None), TypeError, "a key must be bytes or str"),
        (lambda it: it.atomic().append(it.topic("t"), "a"), TypeError, "partition_of"),
    ],
)
def test_wrong_arguments_are_explained(client, call, kind, advice):
    with pytest.raises(kind, match=advice):
        call(client)


@pytest.mark.parametrize("is_old_first", [True, False])
def test_a_repeated_tombstone_is_not_called_new_across_an_upgrade(shared, topic, is_old_first):
    batch = [NewRecord(None, key=key) for key in "abcdefgh"]
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:

        def append(*, is_old):
            proxy.script = []
            own = client.topic(topic.name)
            own.partition_of("a")
            # After its first attempt, it describes the topic and tries each count of partitions.
            attempt = [refusal(400, "UPGRADE_NEEDED"), "pass"]
            proxy.script = [*attempt, "pass", *attempt * 7] if is_old else []
            return own.append(batch, idempotency_key=topic.name)

        first = append(is_old=is_old_first)
        if is_old_first:
            assert append(is_old=False) == [it._replace(duplicate=True) for it in first]
        else:
            with pytest.raises(tercet.Error, match="through a newer node") as caught:
                append(is_old=True)
            assert caught.value.may_have_happened
    assert topic.describe().records == len(batch)
