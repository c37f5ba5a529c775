"""A worker keeps the leases of its jobs however many it holds, and learns of a lost one."""

import asyncio
import json
import sys
from contextlib import closing
from datetime import timedelta
from http.client import HTTPConnection

import pytest
import tercet
from balancer import Balancer
from support import (
    TIMEOUT,
    Proxy,
    background,
    eventually,
    in_loop,
    on_both_networks,
    refusal,
    run,
    values,
)

LONG = timedelta(hours=1)


@pytest.fixture
def queue(client, stream):
    return client.queue(f"of {stream.name}").create(stream.name, lease=LONG)


def take_singly(queue, count):
    return [queue.acquire(wait=TIMEOUT)[0] for _ in range(count)]


def watch_renewals(client):
    """Returns a list that gets the numbers of the jobs of each request that has renewed some."""
    transport = client._transport
    post = transport.post_urgently
    requests = []

    async def watch(path, body, *arguments):
        await post(path, body, *arguments)
        request = json.loads(body)
        acks = request.get("acks", [request])
        requests.append({seq for ack in acks for seq in ack.get("renew", [])})

    transport.post_urgently = watch
    return requests


def make_due(client):
    for lease in client._keeper._leases.copy():
        lease.renew_at = lease.alarm.at = 0


@in_loop
async def test_a_full_partition_of_single_jobs_needs_few_renewals(shared, stream, queue):
    count = queue.describe().max_pending
    stream.append(["a"] * count)
    async with shared.aio_client(timeout=TIMEOUT) as client:
        own = client.queue(queue.name)
        batches = await asyncio.gather(*(own.acquire() for _ in range(count)))
        requests = watch_renewals(client)
        make_due(client)
        await asyncio.to_thread(eventually, lambda: len(set().union(*requests)) == count)
        assert len(requests) == count / 100
        await asyncio.gather(*(batch.accept() for batch in batches))
    assert queue.describe().accepted == count


@in_loop
async def test_idle_workers_share_few_connections_and_keep_their_waits(shared, queue):
    with Balancer(shared.nodes[0]) as balancer:
        async with tercet.aio.Client(balancer.url, timeout=TIMEOUT) as client:
            own = client.queue(queue.name)
            idle = asyncio.gather(*(own.acquire() for _ in range(300)), return_exceptions=True)
            assert not await own.acquire(wait=0.5)
            assert len(balancer.connections) < 200
        assert {type(end) for end in await idle} == {tercet.Closed}


@on_both_networks
def test_leases_share_requests_and_a_lost_one_harms_no_other(shared, client, stream, queue, caplog):
    stream.append(["a"] * 150)
    jobs = take_singly(queue, 150)
    requests = watch_renewals(client._core)
    make_due(client._core)
    eventually(lambda: len(set().union(*requests)) == 150)
    assert len(requests) < 10

    # The node ends two leases behind the client's back.
    for job in (jobs[6], jobs[120]):
        lease = job._core._lease
        with closing(HTTPConnection(shared.nodes[0], timeout=TIMEOUT)) as node:
            node.request("POST", lease._path, json.dumps({**lease.names, "release": [job.seq]}))
            assert node.getresponse().status == 200
    requests.clear()
    make_due(client._core)
    eventually(lambda: len(set().union(*requests)) == 148)
    eventually(lambda: caplog.text.count("has ended") == 2)
    assert [job.seq for job in jobs if not job.is_held] == [7, 121]
    client.close()
    assert queue.describe().waiting == 150


def test_a_request_has_no_more_jobs_than_a_node_takes(client, stream, queue):
    topic = client.topic(stream.name).create(partitions=2)
    queue.configure(max_pending=6000)
    for partition in topic.partitions():
        partition.append([""] * 6000)
    batches = [queue.acquire(1000, wait=TIMEOUT) for _ in range(12)]
    assert sum(map(len, batches)) > 10_000
    client.close()
    assert queue.describe().held == 0


@on_both_networks
def test_a_job_without_renewals_is_not_held_and_is_never_accepted(shared, stream, queue, caplog):
    stream.append("a")
    with Balancer(shared.nodes[0]) as balancer:
        client = tercet.Client(balancer.url, timeout=TIMEOUT)
        with client, client.queue(queue.name, lease=timedelta(seconds=1)).acquire()[0] as job:
            balancer.cut()
            eventually(lambda: not job.is_held)
            balancer.send_to(shared.nodes[0])
    assert "the lease of job 1" in caplog.text
    assert queue.describe().accepted == 0
    assert values(queue.acquire(wait=TIMEOUT)) == [b"a"]


def test_a_job_that_was_lost_before_its_answer_was_read_is_not_handed_out(
    shared, client, stream, queue
):
    stream.append("a")
    transport = client._core._transport
    post = transport.post
    taken = []

    async def pause_after_the_first(*arguments, **options):
        transport.post = post
        answer = await post(*arguments, **options)
        taken.append(background(other.queue(queue.name).acquire, 1).result(TIMEOUT))
        return answer

    transport.post = pause_after_the_first
    with tercet.Client(shared.url, timeout=TIMEOUT) as other:
        assert not client.queue(queue.name, lease=timedelta(seconds=1)).acquire(wait=0)
        assert [job.deliveries for job in taken[0]] == [2]
        taken[0].accept()


def test_a_failed_renewal_is_repeated_soon(shared, stream, queue, caplog):
    stream.append("a")
    with Proxy(shared.nodes[0]) as proxy, tercet.Client(proxy.url, timeout=TIMEOUT) as client:
        batch = client.queue(queue.name).acquire()
        requests = watch_renewals(client._core)
        proxy.script = [refusal(500, "INTERNAL")]
        make_due(client._core)
        assert eventually(lambda: requests) == [{1}]
        assert "cannot renew" in caplog.text
        batch.accept()


FORKS = """
import asyncio, os, sys, tercet

def fork():
    "Returns true in the child, and in the parent when the child has ended."
    if os.fork() == 0:
        return True
    assert os.wait()[1] == 0
    return False

def work(job):
    print(job.seq, flush=True)

name = sys.argv[1]
"""
CHILDREN = {
    "exits": """
for job in tercet.Client().queue(name).jobs(wait=0, prefetch=2):
    with job:
        work(job)
        if fork():
            sys.exit(0)
""",
    "goes on with the loop": """
for job in tercet.Client().queue(name).jobs(wait=0, prefetch=2):
    with job:
        work(job)
        if job.seq == 1:
            fork()
""",
    "leaves a batch and the client": """
with tercet.Client() as client, client.queue(name).acquire(2) as batch:
    for job in batch:
        work(job)
        if fork():
            break
""",
    "drops a job and takes its own": """
queue = tercet.Client().queue(name)
[job] = queue.acquire()
work(job)
if fork():
    del job
    with queue.acquire()[0] as job:
        work(job)
else:
    job.accept()
""",
    "leaves the blocks of asyncio": """
async def main():
    async with tercet.aio.Client() as client:
        async for job in client.queue(name).jobs(wait=0, prefetch=2):
            async with job:
                work(job)
                if fork():
                    break

async def outer(parent=os.getpid()):
    await main()
    if os.getpid() != parent:
        os._exit(0)

asyncio.run(outer())
""",
}


@pytest.mark.parametrize("child", CHILDREN)
def test_a_child_leaves_the_jobs_with_its_parent(shared, stream, queue, child):
    stream.append(["a", "b"])
    done = run(sys.executable, "-c", FORKS + CHILDREN[child], queue.name, url=shared.url)
    info = queue.describe()
    assert (done.split(), info.accepted, info.redelivered, info.dead) == (["1", "2"], 2, 0, 0)


def test_a_job_whose_work_forks_runs_once(shared, stream):
    program = """
client = tercet.Client()
client.stream(name).append("one")
queue = client.queue(name).create(name)
runs = 0
for job in queue.jobs(wait=1):
    with job:
        runs += 1
        if fork():
            sys.exit(0)
print(runs, "runs;", queue.describe().dead, "dead")
"""
    said = run(sys.executable, "-c", FORKS + program, stream.name, url=shared.url)
    assert said == "1 runs; 0 dead"


def test_a_child_renews_its_own_jobs_in_its_own_loop(shared, stream, queue):
    stream.append(["a", "b"])
    program = """
import datetime
queue = tercet.aio.Client().queue(name, lease=datetime.timedelta(seconds=3))

async def child():
    async with (await queue.acquire())[0] as job:
        lease = job._lease
        while not lease._renewals:
            await asyncio.sleep(0.01)
        work(job)

async def parent():
    async with (await queue.acquire())[0]:
        if fork():
            asyncio.run(asyncio.wait_for(child(), 30))
            os._exit(0)

asyncio.run(parent())
"""
    assert run(sys.executable, "-c", FORKS + program, queue.name, url=shared.url) == "2"
