"""What only asyncio can do to a client. Tests with `on_both_networks` cover its requests."""

import asyncio
import gc
import inspect
import itertools
import socket
import subprocess
import sys
import weakref
from contextlib import closing, suppress

import pytest
import tercet
from support import TIMEOUT, Proxy, in_loop, url_of, values
from tercet import aio


@pytest.mark.parametrize("name", aio.__all__)
def test_both_clients_have_the_same_methods(name):
    def methods(of):
        return {
            name: [
                (it.name, it.kind, it.default)
                for it in inspect.signature(function).parameters.values()
            ]
            for name, function in inspect.getmembers(of, inspect.isfunction)
            if not name.startswith("_")
        }

    assert methods(getattr(aio, name)) == methods(getattr(tercet, name))


def test_a_missing_extra_is_named():
    command = [sys.executable, "-S", "-c", "import tercet; tercet.aio.Client()"]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "install the extra tercet[aio]" in done.stderr


async def with_cancellations(call):
    """Repeats a call, and cancels it one turn of the loop later each time, until it ends first."""
    for turns in itertools.count():
        task = asyncio.ensure_future(call())
        # The growth keeps a slow disk from needing thousands of attempts.
        for _ in range(turns if turns < 20 else int(20 * 1.3 ** (turns - 20))):
            await asyncio.sleep(0)
        task.cancel()
        await asyncio.wait([task])
        if not task.cancelled():
            return task.result()


@in_loop
async def test_cancelled_calls_lose_and_double_nothing(shared, stream):
    sent = [b"%d" % number for number in range(8)]
    async with shared.aio_client(timeout=TIMEOUT) as client:
        orders = client.stream(stream.name)
        reader, mailer = await orders.follow(), await orders.consumer("mailer")
        loop = mailer.records()
        for seq, value in enumerate(sent, 1):
            key = f"{stream.name}-{seq}"

            def append(value=value, key=key):
                return orders.append(value, idempotency_key=key)

            assert (await with_cancellations(append)).first_seq == seq
            assert values(await with_cancellations(reader.next_page)) == [value]
            record = await with_cancellations(loop.__anext__)
            assert record.value == value
            await with_cancellations(lambda record=record: mailer.commit(record))
            assert (await orders.consumer("mailer")).offset == seq + 1
    assert values(stream.read()) == sent


@in_loop
async def test_cancelled_commits_write_each_result_once(shared, stream):
    sent, results = [b"%d" % number for number in range(8)], f"{stream.name}.results"
    stream.append(sent)
    async with shared.aio_client(timeout=TIMEOUT) as client:
        billing = await client.stream(stream.name).consumer("billing")

        async def bill():
            if page := await billing.next_page(1, wait=0):
                with suppress(tercet.Conflict):
                    await billing.commit_with(client.atomic().append(results, values(page)))
            return page

        while await with_cancellations(bill):
            pass
        assert [it.value async for it in await client.stream(results).read()] == sent


@in_loop
async def test_a_wait_that_has_timed_out_takes_no_record(shared, stream):
    async with shared.aio_client(timeout=TIMEOUT) as client:
        orders = client.stream(stream.name)
        await orders.append("a")
        mailer = await orders.consumer("mailer")
        await mailer.next_page()
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(mailer.read_ahead(), 0.05)
        await orders.append("b")
        await mailer.commit()
        assert (mailer.offset, values(await mailer.next_page())) == (2, [b"b"])


@in_loop
async def test_a_cancelled_task_does_not_commit_its_page(shared, stream):
    stream.append(["a", "b"])
    is_working = asyncio.Event()

    async def load(loader):
        try:
            await loader.next_page()
            is_working.set()
            await asyncio.Event().wait()
        finally:
            await loader.commit()

    async with shared.aio_client(timeout=TIMEOUT) as client:
        task = asyncio.ensure_future(load(await client.stream(stream.name).consumer("loader")))
        await is_working.wait()
        task.cancel()
        with pytest.raises(RuntimeError, match="after an exception"):
            await task
    assert stream.consumer("loader").offset is None


@in_loop
async def test_cancelled_calls_of_a_topic_lose_and_double_nothing(shared, stream):
    sent = [b"%d" % number for number in range(8)]
    async with shared.aio_client(timeout=TIMEOUT) as client:
        orders = await client.topic(stream.name).create(partitions=3)
        reader = await orders.follow()
        mailer = await orders.consumer("mailer")
        loop = mailer.records()
        for value in sent:
            await orders.append(value, key=value)
            assert values(await with_cancellations(reader.next_page)) == [value]
            record = await with_cancellations(loop.__anext__)
            assert record.value == value
            await with_cancellations(lambda record=record: mailer.commit(record))
        assert await (await orders.consumer("mailer")).next_page(wait=0) == []
        assert sorted([it.value async for it in await orders.read()]) == sent


@in_loop
async def test_tasks_share_a_client_and_a_reader(shared, stream):
    async with shared.aio_client(timeout=TIMEOUT) as client:
        orders = client.stream(stream.name)
        await orders.append("first")
        reader = await orders.follow(last=0)
        # Each is more than the calls that run at once.
        waiting = asyncio.gather(*(reader.__anext__() for _ in range(150)))
        done = await asyncio.gather(*(orders.append(str(number)) for number in range(150)))
        read = {record.seq: record.value for record in await waiting}
    assert read == {it.first_seq: b"%d" % number for number, it in enumerate(done)}


@in_loop
async def test_close_ends_the_writes_under_way():
    with socket.create_server(("127.0.0.1", 0), backlog=200) as silent:
        silent.setblocking(False)
        client = aio.Client(url_of(f"127.0.0.1:{silent.getsockname()[1]}"), timeout=TIMEOUT)
        writes = [asyncio.ensure_future(client.stream("s").append("a")) for _ in range(101)]
        loop = asyncio.get_running_loop()
        with (await loop.sock_accept(silent))[0] as connection:
            await loop.sock_recv(connection, 1)
            await client.close()
            errors = await asyncio.gather(*writes, return_exceptions=True)
    assert {type(error) for error in errors} == {tercet.Closed}
    assert (errors[0].outcome, errors[-1].outcome) == ("unknown", "not_appended")


@in_loop
async def test_close_ends_a_call_in_the_middle_of_its_response():
    async def answer(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{")
        for _ in range(20):  # The client takes the headers.
            await asyncio.sleep(0)
        await client.close()
        writer.close()
        closed.set()

    closed = asyncio.Event()
    async with await asyncio.start_server(answer, "127.0.0.1") as server:
        client = aio.Client(url_of(f"127.0.0.1:{server.sockets[0].getsockname()[1]}"))
        with pytest.raises(tercet.Closed):
            await client.topics()
        await closed.wait()


@in_loop
async def test_calls_that_queue_keep_their_timeout():
    with socket.create_server(("127.0.0.1", 0), backlog=200) as silent:
        async with aio.Client(url_of(f"127.0.0.1:{silent.getsockname()[1]}"), timeout=1) as client:
            writes = (client.stream("s").append("a") for _ in range(101))
            errors = await asyncio.gather(*writes, return_exceptions=True)
    assert (errors[-1].reason, errors[-1].outcome) == ("OVERLOADED", "not_appended")


def test_a_client_is_made_before_its_loops(shared, stream):
    client = shared.aio_client(timeout=TIMEOUT)

    async def append():
        async with client:
            return (await client.stream(stream.name).append("a")).first_seq

    assert [asyncio.run(append()) for _ in "12"] == [1, 2]


def test_connections_end_with_their_loop(shared, stream):
    with Proxy(shared.nodes[0]) as proxy:
        orders = aio.Client(proxy.url, timeout=TIMEOUT).stream(stream.name)
        for _ in range(3):
            proxy.has_closed.clear()
            asyncio.run(orders.append("a"))
            assert proxy.has_closed.wait(TIMEOUT)


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_nothing_is_kept_of_a_loop_that_was_only_closed(shared, stream):
    client = shared.aio_client(timeout=TIMEOUT)
    loops = weakref.WeakSet()
    for _ in range(5):
        with closing(asyncio.new_event_loop()) as loop:
            loops.add(loop)
            loop.run_until_complete(client.stream(stream.name).append("a"))
    del loop
    asyncio.run(client.topics())
    gc.collect()
    assert not loops
