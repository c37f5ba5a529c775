"""What a client knows of how many partitions its topics have."""

from __future__ import annotations

import time
from typing import Awaitable, Callable

from .._arguments import warn
from .._transport import Json, Transport, path_of
from ..errors import Closed, Error

# In seconds. For so long, keys may go on to their old partitions after some were added.
_AGE_MAX = 5


class Partitions:
    """It belongs to the client, because programs often make a new handle for each call."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._counts: dict[str, tuple[int, float]] = {}
        self._checked: set[tuple[str, str]] = set()

    async def count(self, topic: str) -> int:
        """Returns a recent count, or 0 if there is no such topic."""
        count, asked = self._counts.get(topic, (0, 0))
        if count and time.monotonic() < asked + _AGE_MAX:
            return count
        self._counts[topic] = count, time.monotonic()  # Other tasks need not ask meanwhile.
        asked = time.monotonic()
        count = await self._fetch(topic, lambda path: self._transport.get(path, {}))
        self._counts[topic] = count, asked
        return count

    def forget(self, topic: str) -> None:
        self._counts.pop(topic, None)

    async def warn_if_several(self, stream: str, advice: str) -> None:
        """Warns once if the name of a stream is also that of a topic with further partitions."""
        if ":" in stream or stream == "default" or (stream, advice) in self._checked:
            return
        self._checked.add((stream, advice))
        try:
            count = await self._fetch(stream, self._transport.get_briefly)
        except Closed:
            raise
        except Error:
            return  # It is only a warning.
        if count == 0:
            self._checked.discard((stream, advice))  # The topic may be created yet.
        elif count > 1:
            warn(f"the stream {stream} is only the first of {count} partitions: {advice}")

    async def _fetch(self, topic: str, get: Callable[[str], Awaitable[Json]]) -> int:
        try:
            return int((await get(path_of("topics", topic, "partitions")))["partitions"])
        except Error as error:
            if error.reason != "INVALID":
                raise
        # A node of 0.3.0 lacks that route. This one needs `read`.
        try:
            return len((await get(path_of("topics", topic)))["partitions"])
        except Error as error:
            if error.reason != "NOT_FOUND":
                raise
            return 0
