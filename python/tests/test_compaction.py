"""Readers and consumers of compacted streams miss no value and no deletion."""

import shlex
from datetime import timedelta

import pytest
from support import eventually, fails, run, values
from tercet import NewRecord
from tercet.aio.reader import LOOP_RECORDS


@pytest.fixture
def topic(client, stream):
    """Its tombstones go at the second pass."""
    moment = timedelta(milliseconds=1)
    return client.topic(stream.name).create(compact=True, tombstone_retention=moment)


@pytest.fixture(params=["stream", "topic"])
def source(request, stream, topic):
    return stream if request.param == "stream" else topic


def compact(cluster, stream, is_done):
    def has_effect():
        run("tercet", "stream", "compact", stream.name, url=cluster.url)
        return is_done([record.seq for record in stream.read(last=10_000)])

    eventually(has_effect)


def follow_advice(cluster, error):
    run(*shlex.split(error.message.split("`")[1]), url=cluster.url)


def test_a_read_includes_the_record_that_has_replaced_an_unread_one(shared, stream, source):
    fetched = range(LOOP_RECORDS)
    unread = range(LOOP_RECORDS, LOOP_RECORDS + 1001)
    for keys in [fetched, unread]:
        stream.append([NewRecord("old", key=str(key)) for key in keys])
    table = {}
    for record in source.read():
        table[record.key] = record.value
        if record.seq == 1:
            stream.append([NewRecord("new", key=str(key)) for key in unread])
            compact(shared, stream, lambda seqs: unread.stop not in seqs and unread[1] not in seqs)
    assert list(table.values()) == [b"old"] * len(fetched) + [b"new"] * len(unread)


def test_a_reader_that_has_missed_a_tombstone_fails(shared, stream, topic):
    stream.append("a", key="gone")
    slow, of_topic = stream.follow(), topic.follow()
    assert next(slow) == next(of_topic)
    stream.append([NewRecord(None, key="gone"), NewRecord("b", key="kept")])
    compact(shared, stream, lambda seqs: seqs == [3])
    for reader in [slow, slow, of_topic]:
        with fails("TRIMMED", match="removed a tombstone"):
            next(reader)
    assert (slow.next_seq, slow.has_missed_tombstones) == (2, True)
    late = stream.read()
    assert (values(late), late.has_missed_tombstones) == ([b"b"], False)


def test_a_consumer_that_has_missed_a_tombstone_fails_until_it_is_reset(shared, stream, source):
    stream.append("a", key="gone")
    running = source.consumer("table")
    running.commit(running.next_page()[0])
    stream.append([NewRecord(None, key="gone"), NewRecord("b", key="kept")])
    compact(shared, stream, lambda seqs: seqs == [3])
    for consumer in [running, source.consumer("table")]:
        with fails("TRIMMED", match="removed a tombstone") as caught:
            consumer.next_page()
    follow_advice(shared, caught.value)
    assert values(source.consumer("table").next_page()) == [b"b"]


def test_the_advice_for_a_missed_tombstone_rewinds_all_partitions(shared, stream, topic):
    topic.configure(partitions=2)
    first, second = topic.partitions()
    first.append("a", key="gone")
    second.append("other", key="other")
    consumer = topic.consumer("table")
    consumer.commit(list(consumer.records(wait=0))[-1])
    first.append([NewRecord(None, key="gone"), NewRecord("b", key="kept")])
    compact(shared, first, lambda seqs: seqs == [3])
    with fails("TRIMMED") as caught:
        list(consumer.records(wait=0))
    follow_advice(shared, caught.value)
    assert sorted(values(topic.consumer("table").records(wait=0))) == [b"b", b"other"]


def test_a_new_consumer_has_missed_nothing_between_its_restarts(shared, stream, source):
    stream.append([NewRecord(key, key=key) for key in "abc"])
    stream.append([NewRecord(None, key="gone"), NewRecord("d", key="d")])
    compact(shared, stream, lambda seqs: seqs == [1, 2, 3, 5])
    for key in "abcd":
        consumer = source.consumer("table")
        assert values(consumer.next_page(1)) == [key.encode()]
        consumer.commit()


def test_a_tombstone_that_was_returned_but_not_committed_counts_as_missed(shared, stream, source):
    stream.append([NewRecord("a", key="kept"), NewRecord("b", key="gone")])
    consumer = source.consumer("table")
    value = consumer.next_page()[-1]
    stream.append([NewRecord(None, key="gone"), NewRecord("c", key="later")])
    assert consumer.read_ahead(1)[0].is_tombstone
    compact(shared, stream, lambda seqs: seqs == [1, 4])
    assert values(consumer.read_ahead()) == [b"c"]
    consumer.commit(value)
    with fails("TRIMMED"):
        source.consumer("table").next_page()
