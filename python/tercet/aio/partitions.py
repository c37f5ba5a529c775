"""What a client knows of how many partitions its topics have."""

from __future__ import annotations

import time

from .._arguments import warn
from .._transport import Transport, path_of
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
        """Returns a recent count."""
        count, asked = self._counts.get(topic, (0, 0))
        if count and time.monotonic() < asked + _AGE_MAX:
            return count
        self._counts[topic] = count, time.monotonic()  # Other tasks need not ask meanwhile.
        return await self.fetch(topic)

    async def fetch(self, topic: str) -> int:
        asked = time.monotonic()
        count = len((await self._transport.get(path_of("topics", topic), {}))["partitions"])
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
            topic = await self._transport.get_briefly(path_of("topics", stream))
        except Closed:
            raise
        except Error as error:
            # It is only a warning, and the token may lack `read`. But a topic may be created yet.
            if error.reason == "NOT_FOUND":
                self._checked.discard((stream, advice))
            return
        if (count := len(topic["partitions"])) > 1:
            warn(f"the stream {stream} is only the first of {count} partitions: {advice}")
