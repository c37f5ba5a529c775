"""One address is not one node: behind a balancer, every call leaves a node that fails it."""

import socket
from datetime import timedelta

import pytest
import tercet
from balancer import Balancer, Nodes
from support import (
    TIMEOUT,
    Proxy,
    background,
    fails,
    on_both_networks,
    refusal,
    url_of,
    values,
)

LEASE = timedelta(seconds=6)
LONG = timedelta(hours=1)


@pytest.fixture(scope="module")
def nodes(environment, tmp_path_factory):
    with Nodes(tmp_path_factory.mktemp("nodes")) as nodes:
        yield nodes


def open_connections(client, name, count):
    """Leaves idle connections behind, since each of these waits has one to itself."""
    readers = [client.stream(name).follow(last=0) for _ in range(count)]
    waits = [background(lambda reader=reader: reader.next_page(wait=0.3)) for reader in readers]
    for wait in waits:
        wait.result(TIMEOUT)


# Each of these prepares a call, and returns it. The call checks its own result.


def append(client, name):
    return lambda: client.stream(name).append("b", expect_next=2).first_seq == 2


def read(client, name):
    return lambda: values(client.topic(name).read()) == [b"a"]


def follow(client, name):
    reader = client.stream(name).follow(last=0)
    return lambda: values(reader.next_page()) == [b"late"]


def follow_topic(client, name):
    reader = client.topic(name).follow(last=0)
    return lambda: values(reader.next_page()) == [b"late"]


def commit(client, name):
    consumer = client.topic(name).consumer("c")
    consumer.next_page()
    return lambda: consumer.commit_with(client.atomic().append(name, "b"))[0].last_seq == 2


def search(client, name):
    return lambda: client.topic(name).get("k").value == b"a"


def acquire(client, name):
    queue = client.queue(name).create(name, start="end", lease=LONG)
    return lambda: [(job.value, job.deliveries) for job in queue.acquire()] == [(b"late", 1)]


def accept(client, name):
    [job] = client.queue(name).create(name, lease=LONG).acquire()
    return lambda: job.accept_with(client.atomic().append(name, "b"))[0].last_seq == 2


def configure(client, name):
    def call():
        client.topic(name).configure(partitions=2)
        return client.topic(name).describe().partitions == 2

    return call


def manage_queue(client, name):
    return lambda: client.queue(name).create(name).describe().waiting == 1


CALLS = [append, read, commit, search, accept, configure, manage_queue]
WAITS = [follow, follow_topic, acquire]


@on_both_networks
@pytest.mark.parametrize(
    ("fault", "leader"),
    [(Nodes.cut_off, 1), (Nodes.cut_off, 2), (Nodes.paused, 1), (Nodes.paused, 2)],
    ids=["leader cut off", "follower cut off", "leader hangs", "follower hangs"],
)
def test_each_kind_of_call_leaves_a_bad_node(nodes, stream, fault, leader):
    nodes.let_lead(leader)
    bad, *good = nodes.addresses
    with Balancer(bad) as balancer, tercet.Client(url_of(*good), timeout=TIMEOUT) as direct:
        # Each has its own client, so that none is helped by what another has found.
        clients = {kind: tercet.Client(balancer.url, timeout=3600) for kind in CALLS + WAITS}

        def prepare(kind):
            name = f"{stream.name}-{kind.__name__}"
            clients[kind].stream(name).append("a", key="k")
            open_connections(clients[kind], name, 8)
            return kind(clients[kind], name)

        prepared = {kind: background(prepare, kind) for kind in clients}
        calls = {kind: call.result(TIMEOUT) for kind, call in prepared.items()}
        results = {kind: background(calls[kind]) for kind in WAITS}
        balancer.send_to(*good)
        with fault(nodes):
            results |= {kind: background(calls[kind]) for kind in CALLS}
            for kind in WAITS:
                direct.stream(f"{stream.name}-{kind.__name__}").append("late")
            for kind, result in results.items():
                assert result.result(TIMEOUT), kind.__name__
                clients[kind].close()


@pytest.mark.parametrize(
    ("fault", "network"),
    [(Nodes.paused, "sockets"), (Nodes.cut_off, "aiohttp")],
    indirect=["network"],
)
def test_a_worker_keeps_its_job(nodes, stream, fault):
    nodes.let_lead(2)
    bad, *good = nodes.addresses
    with Balancer(bad) as balancer, tercet.Client(balancer.url, timeout=3600) as client:
        client.stream(stream.name).append("a")
        open_connections(client, stream.name, 8)
        [job] = client.queue(stream.name).create(stream.name, lease=LEASE).acquire()
        balancer.send_to(bad, bad, *good)
        with fault(nodes), tercet.Client(url_of(*good), timeout=TIMEOUT) as other:
            assert not other.queue(stream.name).acquire(wait=LEASE.total_seconds() + 2)
            assert job.is_held
            job.accept()


@on_both_networks
@pytest.mark.parametrize("reason", ["NO_LEADER", "NOT_LEADER", "QUARANTINED", "DEADLINE"])
def test_a_refusal_ends_all_connections_to_its_node(shared, stream, reason):
    stream.append("a")
    with Proxy(shared.nodes[0]) as bad, Balancer(bad.address) as balancer:
        client = tercet.Client(balancer.url, timeout=TIMEOUT)
        open_connections(client, stream.name, 4)
        bad.script = [refusal(503, reason)] * 4
        balancer.send_to(shared.nodes[0])
        with fails("CONFLICT"):
            client.stream(stream.name).append("b", expect_next=1)
        assert len(bad.script) == 3


@on_both_networks
def test_a_silent_attempt_leaves_the_outcome_unknown(shared, stream):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"127.0.0.1:{silent.getsockname()[1]}"
        with Balancer(address, shared.nodes[0]) as balancer, fails("CONFLICT", "unknown"):
            client = tercet.Client(balancer.url, timeout=TIMEOUT)
            client.stream(stream.name).append("a", expect_next=7)


@on_both_networks
def test_the_addresses_of_a_name_take_turns(shared, stream, monkeypatch):
    def resolve(host, port, *arguments, **options):
        if host != "localhost":
            return getaddrinfo(host, port, *arguments, **options)
        targets = [silent.getsockname(), ("127.0.0.1", balancer.port)]
        return [(socket.AF_INET, socket.SOCK_STREAM, 0, "", target) for target in targets]

    getaddrinfo = socket.getaddrinfo
    with socket.create_server(("127.0.0.1", 0)) as silent, Balancer(shared.nodes[0]) as balancer:
        monkeypatch.setattr(socket, "getaddrinfo", resolve)
        client = tercet.Client(url_of(f"localhost:{balancer.port}"), timeout=TIMEOUT)
        client.stream(stream.name).append("a")
    assert values(stream.read()) == [b"a"]
