"""A call that makes several requests reports what all of them did."""

from datetime import timedelta

import pytest
import tercet
from support import TIMEOUT, Proxy, eventually, fails, refusal

FORBIDDEN = refusal(403, "FORBIDDEN")


@pytest.fixture
def proxy(shared):
    with Proxy(shared.nodes[0]) as proxy:
        yield proxy


@pytest.fixture
def client(proxy):
    with tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def queue(client, stream):
    return client.queue(stream.name).create(stream.name, lease=timedelta(hours=1))


@pytest.fixture
def wide(client, stream):
    """A topic with more partitions than a request takes, and a record in each."""
    topic = client.topic(stream.name).create(partitions=101)
    for partition in topic.partitions():
        partition.append("a")
    return topic


def kill_jobs(stream, queue, count):
    stream.append(["a"] * count)
    while batch := queue.acquire(count, wait=0):
        batch.reject()
    eventually(lambda: queue.describe().dead == count)


def test_a_retry_of_dead_letters_counts_those_that_had_room(stream, queue):
    kill_jobs(stream, queue, 250)
    queue.configure(max_pending=150)
    with pytest.warns(UserWarning, match="retry the others later"):
        assert queue.retry_dead_letters() == 150
    with fails("TOO_MANY"):
        queue.retry_dead_letters()


def test_a_retry_of_dead_letters_that_fails_halfway(proxy, stream, queue):
    kill_jobs(stream, queue, 150)
    proxy.script = ["pass", FORBIDDEN]
    with fails("FORBIDDEN", "unknown", match="at least 100 were retried"):
        queue.retry_dead_letters()
    proxy.script = ["lose"]
    with pytest.warns(UserWarning, match="may have retried more than 0"):
        queue.retry_dead_letters()


@pytest.mark.parametrize("names_record", [False, True])
def test_a_commit_that_fails_halfway(proxy, wide, names_record):
    consumer = wide.consumer("c")
    records = [consumer.read_ahead(1)[0] for _ in range(101)]
    # The first request stores where the last partition began.
    proxy.script = ["pass", "pass", FORBIDDEN]
    with fails("FORBIDDEN", "unknown", match="other partitions were stored"):
        consumer.commit(records[-1] if names_record else None)
    assert consumer.offsets.count(2) == 100


def test_a_trim_that_fails_halfway(proxy, wide):
    proxy.script = ["pass", "pass", FORBIDDEN]
    with fails("FORBIDDEN", "unknown", match="the first 100 partitions were trimmed"):
        wide.trim(keep=0)
    assert wide.describe().records == 1


def test_a_batch_that_is_accepted_in_part(proxy, stream, queue):
    stream.append(["a", "b"])
    batch = queue.acquire(2)
    assert batch[0].value == b"a"
    proxy.script = ["pass", FORBIDDEN]
    with fails("FORBIDDEN", "unknown", match="has accepted job 1"):
        batch.accept()


def test_an_append_that_is_sent_again_for_other_partitions(proxy, client, stream):
    topic = client.topic(stream.name).create()
    topic.append("a")
    lost = refusal(409, "RECREATED")
    proxy.script = ["lose", lost, FORBIDDEN]
    with fails("FORBIDDEN", "unknown"):
        topic.append("b")
    assert topic.describe().records == 2
