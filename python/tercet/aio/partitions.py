"""What a client knows of the partitions of its topics, and how a request names one.

`NAME` is a whole topic, and `NAME:0` its first partition. Nodes of 0.4.0 refuse the second, but
all nodes take `NAME` with the partition's id.
"""

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

from .._transport import Json, Transport, path_of
from ..errors import Error

# In seconds. For so long, keys may go on to their old partitions after some were added.
_AGE_MAX = 5


class Partitions:
    """It belongs to the client, because programs often make a new handle for each call."""

    def __init__(self, transport: Transport) -> None:
        self._transport = transport
        self._ids: dict[str, tuple[list[int], float]] = {}

    async def ids(self, topic: str) -> list[int]:
        """Returns the stream ids of the partitions as they recently were; none without a topic."""
        ids, asked = self._ids.get(topic, ([], 0))
        if ids and time.monotonic() < asked + _AGE_MAX:
            return ids
        self._ids[topic] = ids, time.monotonic()  # Other tasks need not ask meanwhile.
        asked = time.monotonic()
        ids = await self._fetch(topic)
        self._ids[topic] = ids, asked
        return ids

    async def existing_ids(self, topic: str) -> list[int]:
        """Does the same, but raises `NOT_FOUND` without a topic."""
        if ids := await self.ids(topic):
            return ids
        error = Error("NOT_FOUND", f"there is no topic {topic}")
        error.stream = topic
        raise error

    async def ids_for_append(self, topic: str) -> list[int]:
        """Does the same as `ids`, but creates a missing topic, as an append would.

        An append without ids could meet the further partitions of a topic that is just created.
        """
        ids = await self.ids(topic)
        while not ids:
            try:
                path = path_of("topics", topic, "partitions")
                ids = (await self._transport.write("POST", path, {}))["stream_ids"]
            except Error as error:
                error.outcome = "not_appended"
                raise
        return ids

    def forget(self, topic: str) -> None:
        self._ids.pop(topic, None)

    async def _fetch(self, topic: str) -> list[int]:
        answer = await self._transport.get(path_of("topics", topic, "partitions"), {})
        return list(answer["stream_ids"])


def partition_name(topic: str, partition: int) -> str:
    return f"{topic}:{partition}"


def stored_name(stream: str) -> str:
    """Returns the name that answers have for a stream: a first partition has that of its topic."""
    topic, _, partition = stream.partition(":")
    return topic if partition == "0" else stream


async def get_of_stream(
    stream: str, route: list[str], get: Callable[[str], Awaitable[Json]]
) -> Json:
    """Reads from a stream whose id is not known."""
    path = path_of("streams", stream, *route)
    try:
        return await get(path)
    except Error as error:
        if error.reason != "INVALID" or stored_name(stream) == stream:
            raise
    try:
        return await get(path_of("streams", stored_name(stream), *route))
    except Error as error:
        if error.reason != "PARTITIONED":
            raise
    return await get(path)  # The client has moved on to a newer node.


async def explain_deadline(transport: Transport, stream: str, error: Error) -> None:
    """Names the open transaction for which a read has waited, since no node had time to."""
    if error.reason != "DEADLINE":
        return
    topic = stream.partition(":")[0]
    with suppress(Error):
        partitions = (await transport.get_briefly(path_of("topics", topic)))["partitions"]
        for it in partitions:
            if it.get("stable_seq") and (stream == topic or it["name"] == stored_name(stream)):
                error.message = held_back(it["name"])
                error.args = (error.reason, error.message)  # `repr` shows these.
                error.stream = it["name"]
                error.next_seq = it["stable_seq"]
                return


def held_back(stream: str) -> str:
    return (
        f"records of {stream} lie behind an open transaction: try again, or end it with "
        "`tercet transactions abort`"
    )
