"""The tests run the program in `TERCET`, or else target/debug/tercet."""

import itertools
import os
from pathlib import Path

import pytest
import tercet
from support import TIMEOUT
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
