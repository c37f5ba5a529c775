"""Appending and reading, on a healthy cluster."""

import multiprocessing
import sys
from datetime import UTC, datetime, timedelta, timezone
from itertools import islice

import pytest
import tercet
from confluent_kafka import Producer
from support import TIMEOUT, background, fails, run, values
from tercet import NewRecord

NOON = datetime(2026, 1, 31, 12, 0, 0, 123000, timezone(timedelta(hours=1)))


def test_values_stay_exact(stream):
    numbers = b"[1e308, %s, 0.%s]" % (b"9" * 300, b"1" * 5000)
    sent = [b"", b"\xff\x00", b"\0" * (1 << 20), "\ufeffgrüß\r\n".encode(), numbers]
    sent += [b'{"base64":"AA=="}', b"[" * 124 + b"]" * 124, b'["\\ud800"]', b"[%s]" % (b"9" * 5000)]
    assert stream.append(sent) == (stream.name, 1, len(sent), False)
    assert values(stream.read()) == sent


def test_one_value_is_no_batch(stream):
    for value in ["äb", b"ab", bytearray(b"cd"), memoryview(b"e-f")[::2]]:
        done = stream.append(value)
        assert done.first_seq == done.last_seq
    stream.append(str(number) for number in range(2))
    assert values(stream.read()) == ["äb".encode(), b"ab", b"cd", b"ef", b"0", b"1"]


def test_keys_headers_and_times(stream):
    own = NewRecord("b", key=b"\xff", headers=[("a", "1"), ("a", None), ('ü"', b"\xfe")])
    stream.append(["a", own, None], key="k", headers={"by": "card"}, time=NOON)
    stream.append(b"", key="")
    first, second, tombstone, empty = stream.read()
    assert (first.seq, first.key, first.headers) == (1, b"k", (("by", b"card"),))
    assert first.time == second.time == NOON
    assert (second.key, second.headers) == (b"\xff", (("a", b"1"), ("a", None), ('ü"', b"\xfe")))
    assert (tombstone.value, tombstone.is_tombstone) == (b"", True)
    assert (empty.value, empty.is_tombstone, empty.key, empty.headers) == (b"", False, b"", ())
    assert abs(empty.time - datetime.now(UTC)) < timedelta(minutes=5)


@pytest.mark.parametrize(
    ("call", "kind", "advice"),
    [
        (lambda it: it.append({"id": 1}), TypeError, "not dict.*json.dumps"),
        (lambda it: it.append(["a", 5]), TypeError, "not int"),
        (lambda it: it.append(5), TypeError, "not int"),
        (lambda it: it.append("a", key=4711), TypeError, "a key must be bytes or str"),
        (lambda it: it.append("a", headers=["ab"]), TypeError, "headers must be a dict"),
        (lambda it: it.append("a", time=1.5), TypeError, "must be a datetime"),
        (lambda it: it.append("a", time=NOON.replace(tzinfo=None)), ValueError, "no time zone"),
        (lambda it: it.append("a", time=NOON.replace(year=1969)), ValueError, "1970"),
        (lambda it: it.append("a", idempotency_key="a\r\nb"), ValueError, "printable"),
        (lambda it: it.append("a", idempotency_key="a "), ValueError, "outer spaces"),
        (lambda it: it.append("a", idempotency_key=""), tercet.Error, "Idempotency-Key"),
        (lambda it: it.append([]), tercet.Error, "one record at least"),
        (lambda it: it.read(1, last=1), ValueError, "only one of"),
        (lambda it: it.read(-1), ValueError, "start must be 0 or more"),
        (lambda it: it.append("a", expect_next=True), TypeError, "expect_next must be int"),
        (lambda it: it.append(tercet.Record(1, b"", None, (), 0, False)), TypeError, "NewRecord"),
        (lambda it: it.follow().next_page(0), ValueError, "limit"),
        (lambda it: it.follow().next_page(wait=-1), ValueError, "wait"),
        (lambda it: it.follow().next_page("9"), TypeError, "limit must be int"),
        (lambda it: it.follow().next_page(wait=timedelta(1)), TypeError, "number of seconds"),
        (lambda it: it.append("a", headers=5), TypeError, "headers must be a dict"),
        (lambda it: it.consumer("c").commit(5), TypeError, "must be a Record"),
        (lambda it: it.consumer("c").commit_with([]), TypeError, "client.atomic"),
        (lambda it: tercet.Client().atomic().trim(it, older_than=7), TypeError, "days=7"),
        (lambda it: it.consumer(""), ValueError, "must not be empty"),
    ],
)
def test_wrong_arguments_are_explained_and_append_nothing(stream, call, kind, advice):
    with pytest.raises(kind, match=advice):
        call(stream)
    with fails("NOT_FOUND"):
        stream.read()


@pytest.mark.parametrize("name", ["a/b", "..", "a b?c", "ü"])
def test_a_wrong_name_is_refused_and_not_waited_for(client, name):
    with fails("INVALID"):
        client.stream(name).follow()


def test_where_a_read_begins(stream):
    stream.append([NewRecord(str(day), time=NOON + timedelta(days=day)) for day in range(4)])
    assert values(stream.read(3)) == [b"2", b"3"]
    assert values(stream.read(last=1)) == [b"3"]
    assert values(stream.read(since=NOON + timedelta(days=1))) == [b"1", b"2", b"3"]
    assert values(stream.read(5)) == []
    with fails("FUTURE") as caught:
        stream.read(6)
    assert caught.value.next_seq == 5


def test_a_read_ends_while_the_stream_grows_and_a_further_loop_continues(stream):
    stream.append([b"old"] * 2000)
    reader, seen = stream.read(), []
    for record in reader:
        seen.append(record.seq)
        if record.seq % 1000 == 1:
            stream.append([b"new"] * 1000)
    assert seen == list(range(1, 2001))
    assert [it.seq for it in islice(reader, 2)] == [2001, 2002]
    assert reader.next_seq == 2003
    assert [it.seq for it in reader.next_page(2)] == [2003, 2004]
    assert [it.seq for it in reader] == list(range(2005, 4001))


def test_following_from_the_end_begins_at_the_call(stream):
    stream.append("old")
    reader = stream.follow(last=0)
    assert reader.next_page(wait=0.01) == []
    stream.append("new")
    assert next(reader).value == b"new"


@pytest.mark.parametrize("start", [{}, {"last": 0}, {"start": 1}])
def test_following_waits_for_the_stream(stream, start):
    reader = stream.follow(**start)
    assert reader.next_page(wait=0) == []
    waiting = background(reader.next_page)
    stream.append(["a", "b"])
    assert values(waiting.result(TIMEOUT)) == [b"a", b"b"]


def test_a_reader_never_continues_in_another_stream(shared, stream):
    stream.append("a")
    reader = stream.follow()
    next(reader)
    run("tercet", "stream", "delete", stream.name, url=shared.url)
    with fails("NOT_FOUND"):
        next(reader)
    stream.append(["b", "c"])
    with fails("RECREATED"):
        next(reader)


def test_a_trim_fails_only_the_reader_that_it_overtakes(client, stream):
    stream.append(["a", "b", "c"])
    begun, unused = stream.read(), stream.read()
    begun.next_page(1)
    client.atomic().trim(stream, keep=1).send()
    assert values(unused) == [b"c"]
    with fails("TRIMMED") as caught:
        next(begun)
    assert caught.value.first_seq == 3


def test_readers_and_consumers_cross_aborted_transactions(shared, stream):
    stream.append("first")
    reader, consumer = stream.follow(), stream.consumer("billing")
    producer = Producer({"bootstrap.servers": shared.bootstrap_servers, "transactional.id": "t"})
    producer.init_transactions(TIMEOUT)
    for value in [b"aborted", b"committed", b"aborted"]:
        producer.begin_transaction()
        for _ in range(1 if value == b"committed" else 2500):
            producer.produce(stream.name, value)
        assert producer.flush(TIMEOUT) == 0
        end = producer.commit_transaction if value == b"committed" else producer.abort_transaction
        end(TIMEOUT)
    assert values(stream.read()) == values(islice(reader, 2)) == [b"first", b"committed"]
    pages = iter(lambda: values(consumer.read_ahead(1, wait=0)), [])
    assert list(pages) == [[b"first"], [b"committed"]]
    consumer.commit()
    assert consumer.offset == stream.append("last").first_seq
    assert next(reader).value == b"last"


def test_an_atomic_request_happens_whole_or_not_at_all(client, stream):
    other = client.stream(f"{stream.name}.other")
    request = client.atomic().append(stream, ["a", "b"]).append(other.name, "c").append("none", [])
    assert [it[:3] for it in request.send()] == [(stream.name, 1, 2), (other.name, 1, 1)]
    request = client.atomic().trim(stream, before=2).append(other, "d")
    with fails("CONFLICT") as caught:
        request.position(stream, "billing", 2, expect_seq=1).send()
    error = caught.value
    assert (error.stream, error.consumer, error.next_seq) == (stream.name, "billing", 0)
    assert (values(stream.read()), values(other.read())) == ([b"a", b"b"], [b"c"])
    client.atomic().trim(stream, older_than=timedelta(days=1)).position(stream, "billing", 2).send()
    assert (stream.consumer("billing").offset, len(list(stream.read()))) == (2, 2)
    client.atomic().position(stream, "billing", None).send()
    assert stream.consumer("billing").offset is None


def append_numbers(stream, writer):
    """Fails if a response belongs to another request."""
    for number in range(30):
        value = f"{writer} {number}".encode()
        assert next(stream.read(stream.append(value).first_seq)).value == value


def test_threads_share_a_client(stream):
    for thread in [background(append_numbers, stream, writer) for writer in range(8)]:
        thread.result(TIMEOUT)
    assert len(set(values(stream.read()))) == len(list(stream.read())) == 8 * 30


@pytest.mark.filterwarnings("ignore:.*multi-threaded.*fork:DeprecationWarning")
def test_a_client_works_on_both_sides_of_a_fork(stream):
    stream.append("opens a connection")
    fork = multiprocessing.get_context("fork")
    children = [fork.Process(target=append_numbers, args=(stream, it)) for it in range(3)]
    for child in children:
        child.start()
    append_numbers(stream, "parent")
    for child in children:
        child.join(TIMEOUT)
        assert child.exitcode == 0
    assert len(set(values(stream.read()))) == len(list(stream.read())) == 1 + 4 * 30


INTERRUPTED = """
import signal, sys, tercet
signal.signal(signal.SIGALRM, signal.default_int_handler)
stream = tercet.Client(sys.argv[1]).stream(sys.argv[2])
stream.append("a")
reader = stream.follow(last=0)
try:
    signal.setitimer(signal.ITIMER_REAL, 0.2)
    next(reader)
except KeyboardInterrupt:
    print(stream.append("b").first_seq, next(reader).value)
"""


def test_ctrl_c_ends_a_wait_and_leaves_the_client_usable(shared, stream):
    assert run(sys.executable, "-c", INTERRUPTED, shared.url, stream.name) == "2 b'b'"


def test_times_and_sizes_are_never_taken_for_another_unit(client, stream):
    early = datetime(1975, 1, 1, tzinfo=UTC) - timedelta(days=1000)
    topic = client.topic(stream.name)
    for change in [topic.create, topic.configure]:
        for size in [5000, "5000"]:
            with pytest.raises(ValueError, match='"5000B"'):
                change(retention_size=size)
    topic.create(retention_size="5000B")
    stream.append("a", time=early)
    assert [it.time for it in stream.read(since=early)] == [early]
    assert client.queue(stream.name).create(stream.name, start=early).describe().waiting == 1
    client.queue(stream.name).delete()
    topic.trim(older_than=timedelta(milliseconds=3600))
    assert topic.describe().retention_size == 5000


def test_a_read_does_not_end_early_at_an_open_transaction(shared, stream):
    stream.append("first")
    settings = {"bootstrap.servers": shared.bootstrap_servers, "transactional.id": stream.name}
    producer = Producer(settings)
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce(stream.name, "open")
    assert producer.flush(TIMEOUT) == 0
    stream.append("behind")
    hasty = shared.client(timeout=2)
    for source in [hasty.stream(stream.name), hasty.topic(stream.name)]:
        with fails("DEADLINE", match="behind an open transaction") as caught:
            list(source.read())
        assert "behind an open transaction" in repr(caught.value)
        assert values(source.consumer("c").records(wait=0)) == [b"first"]
    producer.commit_transaction(TIMEOUT)
    assert values(stream.read()) == [b"first", b"open", b"behind"]
