"""Workers share a queue, through their own faults and those of the cluster."""

import asyncio
import json
import signal
import subprocess
import sys
import threading
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from itertools import takewhile

import pytest
import tercet
from support import (
    TIMEOUT,
    Proxy,
    background,
    eventually,
    fails,
    in_loop,
    leader_first,
    on_both_networks,
    refusal,
    run,
    values,
)

SHORT, LONG = timedelta(seconds=1), timedelta(hours=1)


@pytest.fixture
def queue(client, stream):
    """No lease of it runs out, so a job that comes again was released."""
    return client.queue(f"of {stream.name}/ü").create(stream.name, lease=LONG)


@pytest.fixture
def eager(monkeypatch):
    """Renews a long lease at each tick."""
    monkeypatch.setattr("tercet.aio.leases._RENEWALS_PER_LEASE", 10**6)


def counts(queue):
    info = queue.describe()
    return info.waiting, info.held, info.dead, info.accepted


def take(queue, limit=1):
    return queue.acquire(limit, wait=TIMEOUT)


@on_both_networks
def test_a_block_accepts_or_releases(stream, queue):
    stream.append(b"\xff", key="k", headers={"by": "card"})
    [record] = stream.read()
    with pytest.raises(KeyError):
        for job in queue:
            with job:
                raise KeyError
    assert counts(queue) == (1, 0, 0, 0)
    with take(queue)[0] as job:
        assert (job.record, job.time, job.stream) == (record, record.time, stream.name)
        assert tuple(getattr(job, name) for name in record._fields) == record
        assert (job.deliveries, job.is_held) == (2, True)
    assert counts(queue) == (0, 0, 0, 1)
    assert list(queue.jobs(wait=0)) == []
    with pytest.raises(RuntimeError, match="only once"):
        job.reject()


@on_both_networks
def test_a_batch_is_accepted_with_its_results(client, stream, queue):
    stream.append(list("abcde"))
    out = client.stream(f"{stream.name}-out")
    with take(queue, 4) as batch:
        batch[0].reject()
        batch[1].release(delay=LONG)
        with fails("CONFLICT") as caught:
            batch.accept_with(client.atomic().append(out, "never", expect_next=7))
        assert type(caught.value) is tercet.Conflict
        results = client.atomic().append(out, [job.value for job in batch if job.is_held])
        assert batch.accept_with(results)[0].last_seq == 2
    with pytest.raises(RuntimeError):
        batch.accept_with(results)
    assert values(out.read()) == [b"c", b"d"]
    with take(queue, 4) as batch:
        assert values(batch) == [b"e"]
    with queue.acquire(wait=0) as batch:
        assert not batch
    assert counts(queue) == (1, 0, 1, 3)


@on_both_networks
@pytest.mark.parametrize("left_at", [1, 3, 6])
@pytest.mark.parametrize("accepts", [False, True], ids=["block", "accept"])
def test_a_batch_releases_the_jobs_that_its_loop_has_not_finished(stream, queue, left_at, accepts):
    queue.configure(retry_delay=LONG)
    stream.append(list("abcdef"))
    with take(queue, 6) as batch:
        assert len(values(batch)) == 6
        for job in batch:
            if job.seq == left_at:
                break
        if accepts:
            batch.accept()
    assert counts(queue) == (7 - left_at, 0, 0, left_at - 1)
    assert [it.seq for it in take(queue, 6)] == list(range(left_at, 7))


def test_results_are_not_accepted_for_jobs_that_a_loop_has_left(client, stream, queue):
    stream.append(list("abc"))
    out = client.stream(f"{stream.name}-out")
    batch = take(queue, 3)
    results = client.atomic().append(out, values(takewhile(lambda it: it.seq < 2, batch)))
    with pytest.raises(RuntimeError, match="stopped at job 2"):
        batch.accept_with(results)
    batch[1].release()
    batch[2].release()
    batch.accept_with(results)
    assert (counts(queue), values(out.read())) == ((2, 0, 0, 1), [b"a"])


@pytest.mark.parametrize(
    ("work", "left"),
    [
        (lambda batch: any(it.seq == 3 for it in reversed(batch)), [1, 2, 3]),
        (lambda batch: values(reversed(batch)), []),
        (lambda batch: values(batch[:2]), [3, 4]),
        (lambda batch: values(batch[::2]), [2, 4]),
        (lambda batch: values(batch[:2]) + values(batch[2:]), []),
        (lambda batch: any(it.seq == 3 for it in batch[1:]), [1, 3, 4]),
        (lambda batch: (any(it.seq == 2 for it in batch), values(batch[2:])), [2]),
        (lambda batch: batch[-1].value, [1, 2, 3]),
        (lambda batch: [batch[index].value for index in range(len(batch))], []),
    ],
)
@pytest.mark.parametrize("accepts", [False, True], ids=["block", "accept"])
def test_a_batch_releases_the_jobs_that_were_not_reached(stream, queue, work, left, accepts):
    queue.configure(retry_delay=LONG)
    stream.append(list("abcd"))
    with take(queue, 4) as batch:
        work(batch)
        if accepts:
            batch.accept()
    assert counts(queue) == (len(left), 0, 0, 4 - len(left))
    assert [it.seq for it in queue.acquire(4, wait=0)] == left


def test_only_a_call_accepts_a_batch_of_which_no_job_was_taken(stream, queue, caplog):
    queue.configure(retry_delay=LONG)
    stream.append(list("abc"))
    with take(queue, 3):
        pass
    assert counts(queue) == (3, 0, 0, 0)
    assert "call accept()" in caplog.text
    with take(queue, 3) as batch:
        batch[0].accept()
        batch.accept()
    assert counts(queue) == (0, 0, 0, 3)


def test_a_whole_loop_after_a_search_finishes_a_batch(stream, queue):
    stream.append(list("abc"))
    with take(queue, 3) as batch:
        assert any(job.value == b"b" for job in batch)
        assert len(values(batch)) == 3
    assert counts(queue) == (0, 0, 0, 3)


def test_a_poison_job_dies_and_is_retried(client, stream, queue):
    queue.configure(max_deliveries=3)
    stream.append("poison")
    for attempt in (1, 2, 3):
        with suppress(ValueError), take(queue)[0] as job:
            assert job.deliveries == attempt
            int(job.value)
    dead = client.stream(f"{stream.name}.dead").follow()
    assert values(dead.next_page(wait=TIMEOUT)) == [b"poison"]
    assert [queue.retry_dead_letters(), queue.retry_dead_letters()] == [1, 0]
    assert (queue.describe().dead, queue.describe().died) == (0, 1)
    with take(queue)[0] as job:
        assert (job.value, job.deliveries) == (b"poison", 1)


@on_both_networks
def test_a_late_acknowledgement_changes_nothing(client, stream, queue, caplog):
    stream.append(list("abc"))
    first, second, third = (take(queue)[0] for _ in range(3))
    queue.reset("first")
    with pytest.raises(tercet.LeaseLost), second:  # The block is that of another lease.
        first.accept()
    with third:
        third.accept_with(client.atomic().append(stream, "result"))
        pytest.fail("the block has gone on")
    assert "the lease of job 3" in caplog.text
    assert counts(queue) == (3, 0, 0, 0)


def test_a_worker_outlives_its_topic(client, stream, queue, caplog):
    stream.append(list("ab"))
    jobs = queue.jobs(wait=TIMEOUT)
    with next(jobs), next(jobs) as job:
        client.topic(stream.name).delete()
        with pytest.raises(tercet.LeaseLost):
            job.accept()
        client.stream(stream.name).append("new")
    assert "the lease of job 1" in caplog.text
    assert next(jobs).value == b"new"


def test_a_loop_skips_prefetched_jobs_whose_lease_is_lost(stream, queue):
    stream.append(list("ab"))
    jobs = queue.jobs(wait=TIMEOUT, prefetch=2)
    with next(jobs):
        queue.reset("end")
    stream.append("c")
    assert next(jobs).value == b"c"


@on_both_networks
def test_lost_answers_cost_no_delivery(shared, stream, queue):
    stream.append(list("ab"))
    script = ["lose", refusal(400, "INVALID"), "pass", "lose"]
    with Proxy(shared.nodes[shared.leader() - 1], *script) as proxy:
        worker = tercet.Client(proxy.url, timeout=TIMEOUT).queue(queue.name)
        with fails("INVALID", "unknown"):
            take(worker)
        [job] = take(worker)
        job.accept()
    assert (job.value, job.deliveries) == (b"a", 1)
    assert counts(queue) == (1, 0, 0, 1)


@on_both_networks
def test_leaving_a_loop_and_closing_release(client, stream, queue, caplog):
    stream.append(list("abc"))
    for job in queue.jobs(prefetch=3):
        assert job.is_held
        break
    eventually(lambda: counts(queue) == (3, 0, 0, 0))
    with pytest.raises(tercet.Closed):
        for job in queue.jobs(prefetch=3):
            client.close()
            assert not job.is_held
            assert counts(queue) == (3, 0, 0, 0)
    assert not caplog.text


def test_the_end_of_a_program_releases_but_not_that_of_its_child(shared, stream, queue):
    stream.append(list("ab"))
    program = """
import os, sys, tercet
queue = tercet.Client().queue(sys.argv[1])
batch = queue.acquire(2)
if os.fork():
    os.wait()
    print(queue.describe().held)
"""
    assert run(sys.executable, "-c", program, queue.name, url=shared.url) == "2"
    assert counts(queue) == (2, 0, 0, 0)


def test_a_forgotten_job_is_reported(stream, queue, caplog, monkeypatch, eager):
    stream.append("a")
    batch = take(queue)
    monkeypatch.setattr("tercet.aio.leases._RENEWALS_PER_LEASE", 1)
    eventually(lambda: "still renewing job 1" in caplog.text)
    del batch
    eventually(lambda: counts(queue) == (1, 0, 0, 0))
    assert "which was dropped" in caplog.text


def test_a_renewal_that_an_acceptance_overtakes_is_repeated(client, stream, queue, eager):
    stream.append(list("abc"))
    transport, renewed = client._core._transport, []
    post, is_renewing, is_accepted = transport.post_urgently, threading.Event(), threading.Event()

    async def post_late(path, body, seconds):
        is_renewing.set()
        is_accepted.wait(TIMEOUT)
        await post(path, body, seconds)
        renewed.append(json.loads(body)["renew"])

    transport.post_urgently = post_late
    batch = take(queue, 3)
    assert is_renewing.wait(TIMEOUT)
    batch[0].accept()
    is_accepted.set()
    assert eventually(lambda: renewed)[0] == [2, 3]
    batch.accept()
    assert counts(queue) == (0, 0, 0, 3)


@in_loop
async def test_tasks_share_a_queue_and_a_cancelled_one_releases(shared, stream, queue):
    stream.append([str(it) for it in range(20)])
    done, is_stuck = asyncio.Queue(), asyncio.Event()

    async def work(handle):
        async for job in shared_queue:
            async with job:
                await handle()
            done.put_nowait((job.seq, job.deliveries))

    async def hang():
        is_stuck.set()
        await asyncio.Event().wait()

    before = asyncio.all_tasks()
    async with shared.aio_client(timeout=TIMEOUT) as client:
        shared_queue = client.queue(queue.name)
        stuck = asyncio.ensure_future(work(hang))
        await is_stuck.wait()
        workers = [asyncio.ensure_future(work(lambda: asyncio.sleep(0))) for _ in range(4)]
        stuck.cancel()
        results = sorted([await done.get() for _ in range(20)])
    assert results == [(1, 2), *((seq, 1) for seq in range(2, 21))]
    ends = await asyncio.gather(*workers, return_exceptions=True)
    assert {type(it) for it in ends} == {tercet.Closed}
    await asyncio.wait([stuck])
    assert asyncio.all_tasks() == before


def test_workers_survive_kills_of_the_leader(tercet_cluster):
    cluster, sent = tercet_cluster, [b"%03d" % it for it in range(150)]
    client = leader_first(cluster)
    queue = client.queue("billing").create("orders", lease=LONG)
    client.topic("orders").create(partitions=2).append("slow")
    slow = take(queue)

    def work(own, prefetch):
        for job in own.queue("billing").jobs(prefetch=prefetch):
            with job:
                job.accept_with(own.atomic().append("invoices", job.value))

    clients = [leader_first(cluster) for _ in range(3)]
    workers = [background(work, *it) for it in zip(clients, (1, 1, 10))]
    for end in (50, 100, 150):
        client.topic("orders").append([tercet.NewRecord(it, key=it) for it in sent[end - 50 : end]])
        node = cluster.kill_leader()
        eventually(lambda end=end: queue.describe().accepted == end)
        cluster.restart(node)
    slow.accept()
    assert sorted(values(client.stream("invoices").read())) == sent
    assert queue.describe().redelivered == 0
    for own, worker in zip(clients, workers):
        own.close()
        assert isinstance(worker.exception(TIMEOUT), tercet.Closed)


WORKER = """
import datetime, sys, tercet
client = tercet.Client(sys.argv[1], timeout=60)
for job in client.queue(sys.argv[2], lease=datetime.timedelta(seconds=4)).jobs(wait=60):
    with job:
        print(job.seq, flush=True)
        sys.stdin.readline()
        job.accept_with(client.atomic().append(job.stream + "-out", "late"))
"""


@contextmanager
def worker_process(cluster, queue):
    command = [sys.executable, "-c", WORKER, cluster.url, queue.name]
    pipes = dict.fromkeys(["stdin", "stdout", "stderr"], subprocess.PIPE)
    with subprocess.Popen(command, bufsize=0, **pipes) as process:
        try:
            assert process.stdout.readline()
            yield process
        finally:
            process.kill()


@on_both_networks
def test_only_killed_and_paused_workers_lose_their_jobs(shared, client, stream, queue):
    stream.append(["slow", "prefetched", "killed", "paused"])
    out = client.stream(f"{stream.name}-out")
    # This lease is as long as those of the processes and older, so only renewals keep it.
    jobs = client.queue(queue.name, lease=4 * SHORT).jobs(prefetch=2)
    slow = next(jobs)
    with worker_process(shared, queue) as killed, worker_process(shared, queue) as paused:
        killed.kill()
        paused.send_signal(signal.SIGSTOP)
        for _ in range(2):
            [job] = take(queue)
            assert job.deliveries == 2
            job.accept_with(client.atomic().append(out, job.value))
        slow.accept()
        next(jobs).accept()
        paused.send_signal(signal.SIGCONT)
        paused.stdin.write(b"\n")
        stream.append("next")
        assert paused.stdout.readline() == b"5\n"
        assert b"the lease of job 4" in paused.stderr.readline()
    assert sorted(values(out.read())) == [b"killed", b"paused"]


@on_both_networks
def test_a_queue_is_managed(client, stream):
    noon = datetime(2020, 1, 1, 12, tzinfo=UTC)
    stream.append([tercet.NewRecord("a", time=noon - LONG), tercet.NewRecord("b", time=noon)])
    queue = client.queue(f"{stream.name}.q").create(stream.name, start="end").create(stream.name)
    with fails("EXISTS"):
        queue.create(stream.name, max_deliveries=2)
    assert queue.describe().dead_letters == f"{stream.name}.dead"
    settings = {"lease": LONG, "retry_delay": SHORT, "max_pending": 500, "dead_letters": None}
    queue.configure(**settings)
    info = queue.describe()
    assert {name: getattr(info, name) for name in settings} == settings
    assert (info.topics, info.waiting, info.oldest_age) == ((stream.name,), 0, None)
    assert client.queues(queue.name) == client.queues(topic=stream.name) == [info]
    for to, waiting in [("first", 2), (noon, 1), ("end", 0)]:
        queue.reset(to)
        assert queue.describe().waiting == waiting
    queue.delete()
    with fails("NOT_FOUND"):
        take(queue)


def test_wrong_arguments_are_named(client, stream, queue):
    stream.append("a")
    with take(queue)[0] as job:
        for kind, match, call in [
            (ValueError, "name of a queue", lambda: client.queue("")),
            (TypeError, "lease must be a timedelta", lambda: client.queue("q", lease=30)),
            (ValueError, "limit must be from 1", lambda: queue.acquire(0)),
            (ValueError, "prefetch must be from 1", lambda: queue.jobs(prefetch=1001)),
            (ValueError, "wait must be", lambda: queue.jobs(wait=-1)),
            (ValueError, "start must be", lambda: queue.create("t", start="last")),
            (TypeError, "retries is no setting", lambda: queue.configure(retries=3)),
            (ValueError, "delay must not be", lambda: job.release(delay=-SHORT)),
            (TypeError, "atomic must be", lambda: job.accept_with("result")),
        ]:
            with pytest.raises(kind, match=match):
                call()
    assert counts(queue) == (0, 0, 0, 1)
