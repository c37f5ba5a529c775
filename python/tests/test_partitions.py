"""Reading, consuming and trimming all partitions of a topic, and naming one of them."""

import json
import pickle
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from itertools import groupby, islice

import pytest
import tercet
from support import TIMEOUT, Proxy, background, eventually, fails, on_both_networks, refusal, values
from tercet import NewRecord
from tercet.aio.reader import LOOP_RECORDS, PAGE_RECORDS

SENT = [b"%03d" % number for number in range(100)]


@pytest.fixture
def topic(client, stream):
    return client.topic(stream.name).create(partitions=4)


def fill(topic):
    topic.append(NewRecord(it, key=it) for it in SENT)


@on_both_networks
def test_a_read_has_all_partitions_and_a_further_loop_continues(topic):
    fill(topic)
    reader = topic.read()
    records = list(reader)
    for number, partition in enumerate(topic.partitions()):
        assert [it for it in records if it.partition == number] == list(partition.read())
    assert sorted(values(records)) == SENT
    assert pickle.loads(pickle.dumps(records[-1])).partition == 3
    topic.configure(partitions=5)
    topic.partitions()[4].append("added")
    topic.partitions()[0].append("later")
    assert values(reader) == [b"later", b"added"]
    assert reader.next_page() == []


def test_a_read_begins_in_each_partition_at_a_time_or_at_its_last_records(topic):
    noon = datetime(2020, 1, 1, 12, tzinfo=UTC)
    for partition in topic.partitions():
        partition.append([NewRecord("old", time=noon - timedelta(hours=1)), "new"], time=noon)
    assert values(topic.read(since=noon)) == values(topic.read(last=1)) == [b"new"] * 4
    reader = topic.follow(last=0)
    topic.configure(partitions=5)
    topic.partitions()[4].append("added")
    assert values(reader.next_page(wait=TIMEOUT)) == [b"added"]


@pytest.mark.parametrize("begin", [tercet.Topic.follow, lambda topic: topic.consumer("c")])
def test_a_wait_finds_a_new_topic_but_not_its_successor(client, stream, begin):
    topic = client.topic(stream.name)
    with fails("NOT_FOUND"):
        topic.read()
    reader = begin(topic)
    waiting = background(reader.next_page)
    topic.create(partitions=3).partitions()[2].append("a")
    assert [(it.partition, it.value) for it in waiting.result(TIMEOUT)] == [(2, b"a")]
    topic.delete()
    fill(topic.create(partitions=3))
    with fails("RECREATED"):
        reader.next_page()


@pytest.mark.parametrize("is_added", [False, True])
@pytest.mark.parametrize("begin", [tercet.Topic.follow, lambda topic: topic.consumer("c")])
def test_a_gap_in_a_partition_that_was_never_read_is_reported(client, topic, begin, is_added):
    reader = begin(topic)
    assert reader.next_page(wait=0) == []
    if is_added:
        topic.configure(partitions=5)
    last = topic.partitions()[-1]
    last.append(["a", "b", "c"])
    client.atomic().trim(last, keep=1).send()
    with fails("TRIMMED"):
        reader.next_page(wait=TIMEOUT)


@pytest.mark.parametrize("older", [[], ["old"]])
def test_the_next_instance_hears_of_a_gap_in_a_partition_that_was_never_read(client, topic, older):
    topic.partitions()[0].append("first")
    last = topic.partitions()[-1]
    if older:
        last.append(older)
    consumer = topic.consumer("c")
    consumer.commit(consumer.next_page()[0])
    last.append(["a", "b", "c"])
    client.atomic().trim(last, keep=1).send()
    with fails("TRIMMED"):
        topic.consumer("c").next_page(wait=TIMEOUT)


@pytest.mark.parametrize(
    ("begin", "page_records"),
    [
        (tercet.Topic.read, LOOP_RECORDS),
        (tercet.Topic.follow, LOOP_RECORDS),
        (lambda topic: topic.consumer("c").records(wait=0), PAGE_RECORDS),
    ],
)
def test_a_trim_takes_no_records_in_silence_before_their_turn(topic, begin, page_records):
    topic.partitions()[0].append("first")
    topic.partitions()[2].append(["short"] * 3)
    topic.partitions()[3].append(["waits"] * page_records)
    topic.partitions()[3].append("lost")
    records = iter(begin(topic))
    assert next(records).value == b"first"
    topic.trim(keep=0)
    assert values(islice(records, 3 + page_records)) == [b"short"] * 3 + [b"waits"] * page_records
    with fails("TRIMMED"):
        next(records)


def test_a_loop_lets_the_partitions_take_turns(topic):
    for partition in topic.partitions()[:2]:
        partition.append(["a"] * LOOP_RECORDS)
        partition.append("b")
    turns = [partition for partition, _ in groupby(it.partition for it in topic.read())]
    assert turns == [0, 1, 0, 1]


def test_a_long_partition_does_not_hold_up_the_others(topic):
    for partition, count in zip(topic.partitions(), [100, 1, 0, 3]):
        if count:
            partition.append(["a"] * count)
    consumer, turns = topic.consumer("c"), []
    for _ in range(6):
        turns += [record.partition for record in consumer.next_page(2)]
        consumer.commit()
    assert turns == [0, 0, 1, 3, 3, 0, 0, 3, 0, 0]
    assert consumer.offsets == [7, 2, 1, 4]


def test_an_idle_consumer_makes_few_requests_however_many_partitions_it_has(shared, topic):
    topic.configure(partitions=50)
    with Proxy(shared.nodes[0]) as proxy:
        consumer = tercet.Client(proxy.url, timeout=TIMEOUT).topic(topic.name).consumer("c")
        before = len(proxy.requests)
        assert consumer.next_page(wait=1) == []
    assert len(proxy.requests) - before < 20


def test_a_wide_topic_takes_few_requests(shared, topic):
    topic.configure(partitions=300)
    fill(topic)
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        wide = client.topic(topic.name)
        for records in [wide.read(), wide.read(last=100), wide.consumer("c").records(wait=0)]:
            assert sorted(values(records)) == SENT
    assert len(proxy.requests) < 20


def test_partitions_that_find_no_room_in_an_answer_lose_nothing(topic):
    topic.configure(partitions=8)
    for partition in topic.partitions():
        partition.append([bytes(500_000)] * 5)
    expected = [(partition, seq) for partition in range(8) for seq in range(1, 6)]
    for records in [topic.read(), topic.read(last=5), topic.consumer("c").records(wait=0)]:
        places = [(record.partition, record.seq) for record in records]
        assert sorted(places, key=lambda place: place[0]) == expected


def test_a_follower_waits_in_all_partitions_with_one_request(shared, topic, monkeypatch):
    monkeypatch.setattr("tercet.aio.source.LONG_POLL", TIMEOUT)
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        reader = client.topic(topic.name).follow(last=0)
        before = len(proxy.requests)
        waiting = background(reader.next_page)
        eventually(lambda: len(proxy.requests) > before)
        topic.partitions()[2].append("a")
        assert [record.partition for record in waiting.result(TIMEOUT)] == [2]
        assert len(proxy.requests) == before + 1


def test_a_read_of_a_topic_is_repeated_and_never_has_an_unknown_outcome(shared, topic):
    fill(topic)
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        reader = client.topic(topic.name).read()
        proxy.script = ["lose", refusal(403, "FORBIDDEN")]
        with fails("FORBIDDEN", "not_appended"):
            reader.next_page()
        assert proxy.requests[-1]["Tercet-Generation"]
        assert sorted(values(reader)) == SENT


def test_a_read_goes_on_at_a_node_that_reads_only_single_partitions(shared, topic):
    fill(topic)
    detail = f"there is no POST /v1/topics/{topic.name}/read: see /openapi.json"
    old = {"reason": "INVALID", "outcome": "not_appended", "detail": detail}
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        reader = client.topic(topic.name).read()
        proxy.script = [(404, json.dumps(old))]
        found = [(record.partition, record) for record in reader]
    assert found == [(record.partition, record) for record in topic.read()]


def test_a_rewind_repeats_the_pages_in_their_order(topic):
    fill(topic)
    consumer = topic.consumer("c")
    pages = [consumer.read_ahead(30) for _ in range(3)]
    consumer.rewind()
    assert [consumer.read_ahead(30) for _ in range(3)] == pages


def test_a_failed_page_comes_again_before_those_of_other_partitions(topic):
    fill(topic)
    consumer = topic.consumer("c")
    consumer.next_page(30)
    consumer.commit()
    failed = consumer.next_page(30)
    assert consumer.next_page(30) == failed


@pytest.mark.parametrize(
    ("value", "counts"),
    [(b"a", [25, 25, 10]), (bytes(60_000), [18, 18, 18, 6])],
    ids=["small", "large"],
)
def test_a_page_joins_short_partitions_while_its_results_fit_a_request(
    client, topic, value, counts
):
    topic.configure(partitions=60)
    request = client.atomic()
    for partition in topic.partitions():
        request.append(partition, value)
    request.send()
    results = client.stream(f"{topic.name}.results")
    consumer = topic.consumer("c")
    pages = []
    while page := consumer.next_page(wait=0):
        consumer.commit_with(client.atomic().append(results, values(page)))
        pages.append(page)
    assert [len(page) for page in pages] == counts
    assert topic.consumer("c").offsets == [2] * 60


@on_both_networks
def test_a_commit_covers_the_earlier_records_of_all_partitions(topic):
    fill(topic)
    first, done = topic.consumer("c"), []
    for record in first:
        done.append(record)
        if len(done) == 70:
            break
    first.commit(done[59])
    assert sorted(values([*done[:60], *topic.consumer("c").records(wait=0)])) == SENT
    with pytest.raises(RuntimeError, match="offsets"):
        assert first.offset


def test_a_commit_reaches_more_partitions_than_a_request(topic):
    topic.configure(partitions=120)
    for partition in topic.partitions():
        partition.append("a")
    consumer = topic.consumer("c")
    while consumer.read_ahead(wait=0):
        pass
    consumer.commit()
    assert topic.consumer("c").offsets == [2] * 120
    topic.trim(keep=0)
    assert topic.describe().records == 0


def test_a_consumer_that_seldom_commits_remembers_little_and_skips_nothing(topic, monkeypatch):
    monkeypatch.setattr("tercet.aio.returned._RUNS_MAX", 16)
    fill(topic)
    consumer, done = topic.consumer("c"), []
    for _ in range(60):
        done += consumer.read_ahead(1)
    assert len(consumer._core._returned._runs) <= 16
    consumer.commit(done[-1])
    assert sorted(values([*done, *topic.consumer("c").records(wait=0)])) == SENT


def test_a_commit_of_half_a_page_does_not_hide_that_another_has_done_the_rest(client, topic):
    for partition in topic.partitions()[:2]:
        partition.append("a")
    slow = topic.consumer("c")
    first, second = slow.next_page()
    client.atomic().position(topic.partitions()[1], "c", 2).send()
    slow.commit(first)
    assert slow.read_ahead(wait=0) == []
    with pytest.raises(tercet.Conflict):
        slow.commit_with(client.atomic().append(f"{topic.name}.results", "twice"), second)


def test_two_instances_write_each_result_once(client, topic):
    fill(topic)
    results = client.stream(f"{topic.name}.results")

    def bill(billing, limit):
        while orders := billing.next_page(limit, wait=0):
            with suppress(tercet.Conflict):
                billing.commit_with(client.atomic().append(results, values(orders)))

    for instance in [background(bill, topic.consumer("billing"), limit) for limit in (3, 5)]:
        instance.result(TIMEOUT)
    assert sorted(values(results.read())) == SENT


def test_a_trim_covers_all_partitions_and_fails_the_consumer_that_it_overtakes(topic):
    fill(topic)
    consumer = topic.consumer("c")
    consumer.commit(consumer.next_page(1)[0])
    topic.trim(older_than=timedelta(days=1))
    assert topic.describe().records == 100
    topic.trim(keep=2)
    assert [len(list(it.read())) for it in topic.partitions()] == [2] * 4
    with fails("TRIMMED"):
        list(consumer.records(wait=0))


def test_the_first_partition_has_a_name_of_its_own(client, topic):
    first = client.stream(f"{topic.name}:0")
    topic.partitions()[1].append("other")
    assert first.append([NewRecord(it, key=it) for it in SENT], expect_next=1).stream == topic.name
    assert values(first.read()) == values(topic.partitions()[0].read()) == SENT
    client.atomic().position(first, "c", 100).trim(first.name, before=99).send()
    consumer = first.consumer("c")
    assert values(consumer.next_page()) == [b"099"]
    consumer.commit()
    assert topic.consumer("c").offsets == [101, None, None, None]
    client.atomic().trim(first, keep=0).send()
    assert values(topic.read()) == [b"other"]


def test_the_name_of_a_first_partition_outlasts_its_topic(shared, client, stream):
    first = client.stream(f"{stream.name}:0")
    with fails("NOT_FOUND"):
        client.atomic().trim(first, keep=0).send()
    for _ in range(2):
        assert first.append("a").first_seq == 1
        with shared.client(timeout=TIMEOUT) as other:
            other.topic(stream.name).delete()


@pytest.mark.parametrize(
    "call",
    [
        lambda client, stream: stream.read(),
        lambda client, stream: stream.follow(),
        lambda client, stream: stream.consumer("c"),
        lambda client, stream: stream.append("a", expect_next=1),
        lambda client, stream: client.atomic().trim(stream, keep=1).send(),
        lambda client, stream: client.atomic().position(stream, "c", 1).send(),
    ],
)
def test_the_name_of_a_topic_is_not_taken_for_its_first_partition(client, topic, call):
    with fails("PARTITIONED", match=rf'client.topic\("{topic.name}"\)'):
        call(client, client.stream(topic.name))


@pytest.mark.parametrize("begin", [tercet.Stream.follow, lambda stream: stream.consumer("c")])
def test_a_running_reader_of_a_topic_fails_when_it_gets_partitions(client, stream, begin):
    stream.append("a")
    whole = begin(stream)
    first = client.stream(f"{stream.name}:0").follow()
    assert len(whole.next_page()) == len(first.next_page()) == 1
    client.topic(stream.name).configure(partitions=2)
    stream.append("b")
    with fails("PARTITIONED", match=rf'client.topic\("{stream.name}"\)'):
        whole.next_page()
    assert first.next_page()[0].value == b"b"


def test_a_key_reaches_its_partition_by_the_name_of_the_topic(client, topic):
    for key in SENT[:8]:
        appended = client.stream(topic.name).append("a", key=key)
        assert appended.stream == topic.partition_of(key).name
