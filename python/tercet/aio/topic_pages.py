"""Gets the next pages of several partitions in one request, or from a node of 0.4.0 in several."""

import json
from datetime import datetime
from math import inf
from typing import NamedTuple

from .._transport import Json, Transport, path_of
from ..errors import Error
from ..records import milliseconds
from .fallbacks import is_about
from .partitions import partition_name, stored_name

# In seconds. A node of 0.4.0 waits in only one partition, and the others are looked at so often.
_OLD_NODE_POLL = 0.2
# About the size of all pages that one call gathers from such a node.
_OLD_NODE_BYTES = 16 << 20


class Place(NamedTuple):
    """Where a partition is read."""

    partition: int
    stream_id: int | None
    start: Json
    """The parameter of a stream's read that begins there, if it is not the first record."""


class Wanted(NamedTuple):
    """A request for pages."""

    places: list[Place]
    """A node prefers the earlier ones."""
    limit: int
    """The most records of each page."""
    wait: float | None
    """The seconds to wait for a record. With `None`, a node waits for open transactions."""
    max_bytes: int | None = None
    """About the most bytes of each page."""


async def read_pages(transport: Transport, topic: str, wanted: Wanted) -> Json:
    """Returns `pages`, `postponed` and `partition_count`. Any other partition is at its end."""
    if not transport.is_node_old:
        try:
            return await _read_together(transport, topic, wanted)
        except Error as error:
            if not is_about(error, "there is no POST"):
                raise
    return await _read_each(transport, topic, wanted)


async def _read_together(transport: Transport, topic: str, wanted: Wanted) -> Json:
    query = _query(wanted.limit, wanted.wait)
    if wanted.max_bytes:
        query["max_bytes"] = wanted.max_bytes
    body = json.dumps({"partitions": list(map(_encode_place, wanted.places))}).encode()
    path = path_of("topics", topic, "read")
    return await transport.read_pages(path, query, body, has_seq=True, wait=wanted.wait or 0)


def _query(limit: int, wait: float | None) -> Json:
    return {"limit": limit} if wait is None else {"limit": limit, "wait": "0s"}


def _encode_place(place: Place) -> Json:
    fields = {"partition": place.partition, "stream_id": place.stream_id, **place.start}
    if "since" in fields:
        fields["since_ms"] = milliseconds(datetime.fromisoformat(fields.pop("since")))
    return fields


async def _read_each(transport: Transport, topic: str, wanted: Wanted) -> Json:
    """Builds the same answer from the topic's description, and a read for each page."""
    streams = (await transport.get(path_of("topics", topic), {}, has_seq=True))["partitions"]
    ends = {stream["id"]: stream["next_seq"] for stream in streams}
    behind = [it for it in wanted.places if it.start.get("from", 0) < ends.get(it.stream_id, inf)]
    wait = 0.0
    if wanted.wait and not behind:
        # The last in turn has had the latest record.
        behind = wanted.places[-1:]
        wait = min(wanted.wait, _OLD_NODE_POLL)
    sizes = {stream["id"]: stream["bytes"] // max(stream["records"], 1) for stream in streams}
    pages = []
    for partition, stream_id, start in behind:
        share = wanted.max_bytes or _OLD_NODE_BYTES // len(behind)
        limit = min(wanted.limit, share // (sizes.get(stream_id, 0) + 1) + 1)
        query = {**start, "stream_id": stream_id, **_query(limit, wanted.wait)}
        path = path_of("streams", stored_name(partition_name(topic, partition)), "records")
        page = await transport.get(path, query, has_seq=True, wait=wait)
        pages.append({**page, "partition": partition})
    return {"pages": pages, "postponed": [], "partition_count": len(streams)}
