"""A client for Tercet, a replicated log.

    orders = tercet.Client().stream("orders")
    orders.append("paid", key="4711")
    for record in orders.read():
        print(record.seq, record.value)

`tercet.aio` has the same for asyncio, and `tercet.testing` starts real clusters for tests.
"""

import importlib
from typing import TYPE_CHECKING

from . import aio as aio
from ._version import __version__ as __version__
from .client import Atomic, Batch, Client, Consumer, Job, Queue, Stream, Topic
from .errors import Closed, Conflict, Error, LeaseLost, StillNeeded
from .reader import Reader, Search, TopicReader
from .records import Appended, Match, NewRecord, Record
from .settings import QueueInfo, TopicInfo

__all__ = [
    "Appended",
    "Atomic",
    "Batch",
    "Client",
    "Closed",
    "Conflict",
    "Consumer",
    "Error",
    "Job",
    "LeaseLost",
    "Match",
    "NewRecord",
    "Queue",
    "QueueInfo",
    "Reader",
    "Record",
    "Search",
    "StillNeeded",
    "Stream",
    "Topic",
    "TopicInfo",
    "TopicReader",
]

if TYPE_CHECKING:
    from . import testing as testing
else:

    def __getattr__(name: str) -> object:
        # A program that runs no tests should not pay for their imports.
        if name == "testing":
            return importlib.import_module(".testing", __name__)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
