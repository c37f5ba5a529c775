"""Retries, and what an error says about its request."""

import pickle
import socket

import pytest
import tercet
from support import TIMEOUT, Proxy, fails, free_address, on_both_networks, refusal, url_of, values
from tercet.testing import Cluster

pytestmark = on_both_networks


def through(proxy, stream):
    return tercet.Client(proxy.url, timeout=TIMEOUT).stream(stream.name)


def test_a_lost_response_doubles_nothing(shared, stream):
    script = ["lose", (502, "<html>"), refusal(429, "OVERLOADED"), "lose"]
    with Proxy(shared.nodes[0], *script) as proxy:
        assert through(proxy, stream).append(["a", "b"])[1:] == (1, 2, True)
    assert values(stream.read()) == [b"a", b"b"]


def test_a_refusal_after_a_lost_response_is_unknown_only_for_a_write(shared, stream):
    with Proxy(shared.nodes[0], *["lose", refusal(403, "FORBIDDEN")] * 2) as proxy:
        with fails("FORBIDDEN", "unknown"):
            through(proxy, stream).append("a")
        with fails("FORBIDDEN"):
            through(proxy, stream).read()


def test_a_lost_response_to_a_change_of_a_topic(shared, stream):
    with Proxy(shared.nodes[0], "pass", "lose", "pass", "lose", refusal(403, "FORBIDDEN")) as proxy:
        topic = tercet.Client(proxy.url, timeout=TIMEOUT).topic(stream.name).create()
        topic.delete()
        with fails("FORBIDDEN", "unknown"):
            topic.create()


def test_a_connection_that_the_node_has_closed_makes_nothing_unknown(shared, stream):
    with Proxy(shared.nodes[0], "close", refusal(403, "FORBIDDEN")) as proxy:
        stream = through(proxy, stream)
        stream.append("a")
        assert proxy.has_closed.wait(TIMEOUT)
        with fails("FORBIDDEN"):
            stream.append("b")


def test_a_reader_continues_after_an_error(shared, stream):
    stream.append([b"a"] * 1001)
    with Proxy(shared.nodes[0]) as proxy:
        reader = through(proxy, stream).read()
        assert len(reader.next_page()) == 1000
        proxy.script = [refusal(500, "INTERNAL")]
        with fails("INTERNAL"):
            next(reader)
        assert [record.seq for record in reader] == [1001]


def test_nothing_has_happened_if_no_node_is_reached():
    addresses = [free_address(), free_address()]
    with fails("NO_LEADER", match=f"within 1 s: {addresses[0]} cannot be reached.*{addresses[1]}"):
        tercet.Client(url_of(*addresses), timeout=1).stream("orders").append("a")


@pytest.mark.parametrize("batch", [["a"], [b"a" * 1000_000] * 6], ids=["small", "stalled"])
def test_a_silent_node_leaves_the_outcome_unknown(batch):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        client = tercet.Client(url_of(f"127.0.0.1:{silent.getsockname()[1]}"), timeout=0.1)
        with fails("DEADLINE", "unknown", match="did not answer in time"):
            client.stream("orders").append(batch)


@pytest.mark.parametrize("response", [(200, "<html>"), (200, "{}"), (404, "[]")])
def test_another_server_is_not_taken_for_a_node(stream, response):
    with Proxy(None, response) as proxy, fails("INVALID", "unknown", match="check the address"):
        through(proxy, stream).append("a")


def test_an_idempotency_key_of_the_caller(stream):
    key = f"größe-{stream.name}"
    assert [stream.append("a", idempotency_key=key).duplicate for _ in "12"] == [False, True]
    with fails("KEY_REUSED"):
        stream.append("b", idempotency_key=key)
    assert values(stream.read()) == [b"a"]


def test_a_conflict_names_the_end_also_in_another_process(stream):
    stream.append("a", expect_next=1)
    with fails("CONFLICT") as caught:
        stream.append("b", expect_next=1)
    copy = pickle.loads(pickle.dumps(caught.value))
    assert (type(copy), copy.next_seq, str(copy)) == (tercet.Conflict, 2, str(caught.value))


@pytest.mark.parametrize("batch", [[b"a" * (2 << 20)], [b"a" * 1000_000] * 40, [b""] * 10_001])
def test_too_much_is_refused_for_certain(stream, batch):
    with fails("TOO_LARGE"):
        stream.append(batch)
    assert stream.append([b"a" * 1000_000] * 6).first_seq == 1


def test_a_client_keeps_to_its_cluster(shared, stream):
    with Cluster(1) as other, Proxy(shared.nodes[0]) as proxy:
        pinned = through(proxy, stream)
        pinned.append("a")
        proxy.node = other.nodes[0]
        with fails("WRONG_CLUSTER"):
            pinned.append("b")
        with fails("NOT_FOUND"):
            other.client().stream(stream.name).read()


def test_no_retry_outlasts_its_idempotency_key(monkeypatch):
    monkeypatch.setattr("tercet._transport.KEY_SECONDS", 0.2)
    with fails("NO_LEADER", match="within 0.2 s"):
        tercet.Client(url_of(free_address()), timeout=3600).stream("orders").append("a")


def test_an_acknowledgement_outlasts_its_key_and_stays_true(shared, client, stream, monkeypatch):
    stream.append("a")
    queue = client.queue(stream.name).create(stream.name)
    with Proxy(shared.nodes[0]) as proxy:
        [job] = tercet.Client(proxy.url, timeout=3600).queue(queue.name).acquire()
        queue.reset("first")
        monkeypatch.setattr("tercet._transport.KEY_SECONDS", 0)
        monkeypatch.setattr("tercet.aio.leases.KEY_SECONDS", 0)
        proxy.script = ["lose"]
        with fails("CONFLICT", "unknown"):
            job.accept()
