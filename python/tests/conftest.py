"""The tests run the program in `TERCET`, or else target/debug/tercet."""

import asyncio
import itertools
import os
from pathlib import Path

import pytest
import tercet
from support import TIMEOUT, background
from tercet._aiohttp import Sessions
from tercet.pytest_plugin import tercet_cluster  # noqa: F401 (a checkout has no entry point)
from tercet.testing import Cluster

NUMBERS = itertools.count(1)


@pytest.fixture(scope="session", autouse=True)
def environment(tmp_path_factory):
    program = Path(os.getenv("TERCET") or Path(__file__).parents[2] / "target/debug/tercet")
    assert program.is_file(), f"{program} is missing: run `cargo build`, or set TERCET"
    programs = tmp_path_factory.mktemp("bin")
    (programs / "tercet").symlink_to(program.resolve())
    with pytest.MonkeyPatch.context() as patch:
        for name in [name for name in os.environ if name.startswith("TERCET_")]:
            patch.delenv(name)
        patch.setenv("PATH", str(programs), prepend=os.pathsep)
        patch.setenv("PYTHONPATH", str(Path(tercet.__file__).parents[1]))
        yield


@pytest.fixture(autouse=True)
def network(request, monkeypatch):
    """With "aiohttp", the blocking classes run their cores as asyncio does, in another thread."""
    if getattr(request, "param", "sockets") == "sockets":
        yield
        return
    loop, networks = asyncio.new_event_loop(), []
    running = background(loop.run_forever)

    def run(coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()

    def new_network():
        networks.append(Sessions())
        return networks[-1]

    monkeypatch.setattr("tercet.client.Sockets", new_network)
    monkeypatch.setattr("tercet.client.run", run)
    monkeypatch.setattr("tercet.reader.run", run)
    yield
    for it in networks:
        run(it.close())
    loop.call_soon_threadsafe(loop.stop)
    running.result(TIMEOUT)
    loop.close()


@pytest.fixture(scope="session")
def shared(environment):
    """A cluster for the tests that break no node."""
    with Cluster() as cluster:
        yield cluster


@pytest.fixture
def client(shared):
    with shared.client(timeout=TIMEOUT) as client:
        yield client


@pytest.fixture
def stream(client):
    """A stream that does not exist yet."""
    return client.stream(f"stream-{next(NUMBERS)}")
