"""A client for Tercet, a replicated log.

    orders = tercet.Client().stream("orders")
    orders.append("paid", key="4711")
    for record in orders.read():
        print(record.seq, record.value)

`tercet.aio` has the same for asyncio, and `tercet.testing` starts real clusters for tests.
"""

from . import aio as aio
from ._version import __version__ as __version__
from .client import Atomic, Batch, Client, Consumer, Job, Queue, Stream, Topic
from .errors import Closed, Conflict, Error, LeaseLost, StillNeeded
from .reader import Reader, Search, TopicReader
from .records import Appended, Match, NewRecord, Record
from .settings import QueueInfo, TopicInfo

# A program that runs no tests should not pay for their imports.
lazy from . import testing as testing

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
