"""The client for asyncio. It needs the extra `tercet[aio]`.

    async with tercet.aio.Client() as client:
        orders = client.stream("orders")
        await orders.append("paid", key="4711")
        async for record in await orders.read():
            print(record.seq, record.value)

These classes are also the core of the blocking client, whose docstrings describe the arguments.
So they never use `asyncio`: they wait only in their transport.

Any `await` may be cancelled. So state changes only after the last `await` of a step, and no
`await` lies between taking records from a buffer and returning them.
"""

from .atomic import Atomic
from .client import Client
from .consumer import Consumer
from .job import Batch, Job
from .queue import Queue
from .reader import Reader
from .search import Search
from .stream import Stream
from .topic import Topic
from .topic_reader import TopicReader

__all__ = [
    "Atomic",
    "Batch",
    "Client",
    "Consumer",
    "Job",
    "Queue",
    "Reader",
    "Search",
    "Stream",
    "Topic",
    "TopicReader",
]
