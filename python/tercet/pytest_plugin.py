"""The fixture `tercet_cluster`. pytest finds it in any environment that has this package."""

from collections.abc import Iterator

import pytest

from ._access import VARIABLES
from .testing import Cluster


@pytest.fixture
def tercet_cluster(monkeypatch: pytest.MonkeyPatch) -> Iterator[Cluster]:
    """A new Tercet cluster of three nodes. `TERCET_URL` names it while the test runs."""
    with Cluster() as cluster:
        # The program under test must not find the developer's own cluster.
        for name in VARIABLES:
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("TERCET_URL", cluster.url)
        yield cluster
