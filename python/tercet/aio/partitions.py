"""What a client knows of the partitions of its topics."""

from __future__ import annotations

import time
from typing import Awaitable, Callable, Sequence

from .._arguments import warn
from .._transport import Json, Transport, path_of
from ..errors import Closed, Error

# In seconds. For so long, keys may go on to their old partitions after some were added.
_AGE_MAX = 5


class Partitions:
    """It belongs to the client, because programs often make a new handle for each call."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._ids: dict[str, tuple[list[int], float]] = {}
        self._checked: set[tuple[str, str]] = set()

    async def ids(self, topic: str) -> list[int]:
        """Returns the stream ids of the partitions as they recently were; none without a topic."""
        ids, asked = self._ids.get(topic, ([], 0))
        if ids and time.monotonic() < asked + _AGE_MAX:
            return ids
        self._ids[topic] = ids, time.monotonic()  # Other tasks need not ask meanwhile.
        asked = time.monotonic()
        ids = await self._fetch(topic, lambda path: self._transport.get(path, {}))
        self._ids[topic] = ids, asked
        return ids

    async def ids_for_append(self, topic: str) -> Sequence[int | None]:
        """Does the same, but creates a missing topic, as an append would.

        An append without ids could meet the further partitions of a topic that is just created.
        """
        ids = await self.ids(topic)
        while not ids:
            try:
                path = path_of("topics", topic, "partitions")
                ids = (await self._transport.write("POST", path, {}))["stream_ids"]
            except Error as error:
                if error.reason == "INVALID":  # A node of 0.3.0 lacks that route.
                    return [None]
                error.outcome = "not_appended"
                raise
        return ids

    def forget(self, topic: str) -> None:
        self._ids.pop(topic, None)

    async def warn_if_several(self, stream: str, advice: str) -> None:
        """Warns once if the name of a stream is also that of a topic with further partitions."""
        if ":" in stream or stream == "default" or (stream, advice) in self._checked:
            return
        self._checked.add((stream, advice))
        try:
            count = len(await self._fetch(stream, self._transport.get_briefly))
        except Closed:
            raise
        except Error:
            return  # It is only a warning.
        if count == 0:
            self._checked.discard((stream, advice))  # The topic may be created yet.
        elif count > 1:
            warn(f"the stream {stream} is only the first of {count} partitions: {advice}")

    async def _fetch(self, topic: str, get: Callable[[str], Awaitable[Json]]) -> list[int]:
        try:
            return list((await get(path_of("topics", topic, "partitions")))["stream_ids"])
        except Error as error:
            if error.reason != "INVALID":
                raise
        # A node of 0.3.0 lacks that route. This one needs `read`.
        try:
            return [it["id"] for it in (await get(path_of("topics", topic)))["partitions"]]
        except Error as error:
            if error.reason != "NOT_FOUND":
                raise
            return []
