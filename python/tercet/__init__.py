"""A client for Tercet, a replicated log.

    orders = tercet.Client().stream("orders")
    orders.append("paid", key="4711")
    for record in orders.read():
        print(record.seq, record.value)

`tercet.testing` starts real clusters for tests.
"""

from .client import Atomic, Client, Consumer, Stream
from .errors import Conflict, Error
from .reader import Reader
from .records import Appended, NewRecord, Record

__all__ = [
    "Appended",
    "Atomic",
    "Client",
    "Conflict",
    "Consumer",
    "Error",
    "NewRecord",
    "Reader",
    "Record",
    "Stream",
]
