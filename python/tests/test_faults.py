"""Leaders fail while clients work. Nothing may be lost, doubled or reordered."""

import shutil
import threading
import time
from contextlib import suppress

import pytest
import tercet
from confluent_kafka import Consumer, Producer
from support import TIMEOUT, background, eventually, fails, leader_first, run, values, with_secret
from tercet.testing import ClusterError


def takes_leadership(cluster, node):
    with suppress(ClusterError):
        cluster.transfer(node)
    return cluster.leader() == node


def kill(cluster, await_progress):
    node = cluster.kill_leader()
    await_progress()
    cluster.restart(node)


def pause(cluster, await_progress):
    node = cluster.leader()
    cluster.pause(node)
    await_progress()
    cluster.resume(node)


def wipe(cluster, await_progress):
    node = cluster.leader()
    cluster.wipe(node)
    await_progress()
    cluster.restart(node)
    eventually(lambda: takes_leadership(cluster, node))


def transfer(cluster, await_progress):
    eventually(lambda: takes_leadership(cluster, cluster.leader() % 3 + 1))
    await_progress()


class Workload:
    """Two writers, a follower, a consumer, and two instances of an exactly-once consumer."""

    def __init__(self, cluster):
        self.is_ending = threading.Event()
        self.acknowledged, self.followed, self.handled = {}, [], set()
        self.billed = 0
        self.writers = [background(self.write, leader_first(cluster), it) for it in "ab"]
        readers = [self.follow, self.handle, self.bill, self.bill]
        self.readers = [background(reader, leader_first(cluster)) for reader in readers]

    def write(self, client, name):
        number = 0
        while not self.is_ending.is_set():
            batch = [f"{name} {number + it}".encode() for it in range(3)]
            self.acknowledged.update(enumerate(batch, client.stream("orders").append(batch)[1]))
            number += 3

    def pages(self, reader):
        """Yields pages until the writers have ended, and the reader has all their records."""
        while True:
            is_last = all(writer.done() for writer in self.writers)
            if page := reader.next_page(50, wait=0.2):
                yield page
            elif is_last:
                return

    def follow(self, client):
        for page in self.pages(client.stream("orders").follow()):
            self.followed += page

    def handle(self, client):
        mailer = client.stream("orders").consumer("mailer")
        for page in self.pages(mailer):
            self.handled.update(values(page))
            mailer.commit()

    def bill(self, client):
        billing = client.stream("orders").consumer("billing")
        for page in self.pages(billing):
            with suppress(tercet.Conflict):
                billing.commit_with(client.atomic().append("invoices", values(page)))
                self.billed = page[-1].seq

    def await_progress(self):
        goal = len(self.acknowledged) + 30

        def is_reached():
            for thread in self.writers + self.readers:
                assert not thread.done(), thread.result()
            return min(len(self.followed), len(self.handled), self.billed) >= goal

        eventually(is_reached)

    def finish(self):
        self.is_ending.set()
        for thread in self.writers + self.readers:
            thread.result(TIMEOUT)


@pytest.mark.parametrize(
    ("fault", "network"),
    [*((it, "sockets") for it in [kill, pause, wipe, transfer]), (pause, "aiohttp")],
    indirect=["network"],
)
def test_nothing_is_lost_or_doubled(tercet_cluster, fault):
    workload = Workload(tercet_cluster)
    try:
        for _ in range(2):
            workload.await_progress()
            fault(tercet_cluster, workload.await_progress)
        workload.await_progress()
    finally:
        workload.finish()
    client = tercet_cluster.client(timeout=TIMEOUT)
    orders = list(client.stream("orders").read())
    assert {record.seq: record.value for record in orders} == workload.acknowledged
    assert workload.followed == orders
    assert workload.handled == set(values(orders))
    assert values(client.stream("invoices").read()) == values(orders)


def test_a_paused_node_is_left_within_the_default_timeout_and_not_asked_again(tercet_cluster):
    orders = leader_first(tercet_cluster, timeout=10).stream("orders")
    reader = leader_first(tercet_cluster, timeout=10).stream("orders").follow()
    orders.append("before")
    assert next(reader).value == b"before"
    tercet_cluster.pause(tercet_cluster.leader())
    waiting, begun = background(next, reader), time.monotonic()
    for _ in range(40):
        orders.append("after")
    # 40 timeouts of an attempt would take longer.
    assert time.monotonic() - begun < TIMEOUT
    assert waiting.result(TIMEOUT).seq == 2


def test_the_outcome_is_true_without_a_majority(tercet_cluster):
    hasty = leader_first(tercet_cluster, timeout=0.5).stream("orders")
    patient = tercet_cluster.client(timeout=TIMEOUT).stream("orders")
    patient.append("first")
    followers = {1, 2, 3} - {tercet_cluster.leader()}
    for node in followers:
        tercet_cluster.kill(node)
    errors = {}
    for key in "abc":
        with pytest.raises(tercet.Error) as caught:
            hasty.append(key, idempotency_key=key)
        errors[key] = caught.value
    tercet_cluster.restart()
    for key, error in errors.items():
        is_duplicate = patient.append(key, idempotency_key=key).duplicate
        assert error.may_have_happened or not is_duplicate, error
    assert sorted(values(patient.read())) == [b"a", b"b", b"c", b"first"]


def test_a_reader_does_not_continue_in_a_restored_log(tmp_path):
    config = with_secret(tmp_path)
    url = config.url("shop", groups=["billing"])
    orders = tercet.Client(url, timeout=TIMEOUT).stream("orders")
    with config.serve():
        orders.append("a")
        run("tercet", "backup", "--config", config.path, tmp_path / "backup")
        orders.append("lost")
        reader, billing = orders.follow(last=0), orders.consumer("billing")
        assert len(billing.next_page()) == 2
    shutil.rmtree(tmp_path / "one.data")
    run("tercet", "restore", "--data", tmp_path / "one.data/n1", tmp_path / "backup")
    with config.serve():
        assert orders.append(["b", "c"]).first_seq == 2
        for call in [reader.next_page, billing.commit, lambda: orders.append("d", expect_next=4)]:
            with fails("WRONG_CLUSTER"):
                call()
        again = tercet.Client(config.url("shop"), timeout=TIMEOUT).stream("orders")
        assert values(again.read()) == [b"a", b"b", b"c"]


def test_a_reader_does_not_continue_in_a_second_restore_of_one_backup(tmp_path):
    config = with_secret(tmp_path)

    def orders():
        return tercet.Client(config.url("shop"), timeout=TIMEOUT).stream("orders")

    def restore():
        shutil.rmtree(tmp_path / "one.data")
        run("tercet", "restore", "--data", tmp_path / "one.data/n1", tmp_path / "backup")

    with config.serve():
        orders().append("a")
        run("tercet", "backup", "--config", config.path, tmp_path / "backup")
    restore()
    with config.serve():
        orders().append("x")
        reader = orders().read()
        assert values(reader) == [b"a", b"x"]
    restore()
    with config.serve():
        orders().append(["y", "z"])
        with fails("WRONG_CLUSTER"):
            reader.next_page()


def test_a_kafka_program_through_a_failover(tercet_cluster):
    servers = {"bootstrap.servers": tercet_cluster.bootstrap_servers}
    producer = Producer({**servers, "enable.idempotence": True})
    consumer = Consumer({**servers, "group.id": "shipping", "auto.offset.reset": "earliest"})
    sent, received = [b"%d" % number for number in range(2000)], []

    def has_received(count):
        received.extend(it.value() for it in consumer.consume(1000, 0.05) if not it.error())
        return len(set(received)) >= count

    try:
        for number, value in enumerate(sent):
            producer.produce("orders", value)
            if number == 500:
                assert producer.flush(TIMEOUT) == 0
                consumer.subscribe(["orders"])
                eventually(lambda: has_received(500))
            if number == 1500:
                tercet_cluster.kill_leader()
        assert producer.flush(TIMEOUT) == 0
        eventually(lambda: has_received(len(sent)))
    finally:
        consumer.close()
    assert list(dict.fromkeys(received)) == sent
    assert values(tercet_cluster.client().stream("orders").read()) == sent
