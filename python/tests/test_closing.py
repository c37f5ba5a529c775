"""`close()` and Ctrl-C end the waits of both clients."""

import signal
import subprocess
import sys

import pytest
import tercet
from support import TIMEOUT, Proxy, background, eventually, fails, on_both_networks, values


@on_both_networks
@pytest.mark.parametrize("exists", [True, False])
@pytest.mark.parametrize("wait", [lambda it: it.next_page(), lambda it: next(iter(it))])
def test_close_wakes_a_reader_which_keeps_its_place(shared, stream, exists, wait):
    if exists:
        stream.append("old")
    with Proxy(shared.nodes[0]) as proxy:
        client = tercet.Client(proxy.url, timeout=TIMEOUT)
        reader = client.stream(stream.name).follow(last=0)
        before = len(proxy.requests)
        waiting = background(wait, reader)
        eventually(lambda: len(proxy.requests) > before)
        client.close()
        with fails("CLOSED"):
            waiting.result(TIMEOUT)
        stream.append("new")
        assert values(reader.next_page()) == [b"new"]


@pytest.mark.parametrize("begin", [tercet.Stream.follow, lambda stream: stream.consumer("c")])
def test_close_ends_a_loop_that_is_busy_with_a_record(client, stream, begin):
    stream.append("a")
    with pytest.raises(tercet.Closed):
        for _ in begin(stream):
            client.close()


THREAD = """
import asyncio, sys, tercet
def work(consumer):
    for record in consumer:
        print("ready", flush=True)
async def main():
    with tercet.Client(sys.argv[1]) as client:
        await asyncio.to_thread(work, client.stream(sys.argv[2]).consumer("c"))
"""
TASK = """
import asyncio, sys, tercet
async def main():
    async with tercet.aio.Client(sys.argv[1]) as client:
        async for record in await client.stream(sys.argv[2]).consumer("c"):
            print("ready", flush=True)
"""
# A shell starts a background job with SIGINT ignored.
RUN = """
import signal
signal.signal(signal.SIGINT, signal.default_int_handler)
asyncio.run(main())
"""


@pytest.mark.parametrize("program", [THREAD, TASK], ids=["thread", "task"])
def test_one_ctrl_c_ends_a_program(shared, stream, program):
    stream.append("a")
    command = [sys.executable, "-c", program + RUN, shared.url, stream.name]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline() == b"ready\n"
            process.send_signal(signal.SIGINT)
            assert process.communicate(timeout=TIMEOUT)[1].endswith(b"KeyboardInterrupt\n")
        finally:
            process.kill()
