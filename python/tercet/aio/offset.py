"""The stored offset of a consumer in one partition, as one instance knows it."""

from typing import NamedTuple

from .._arguments import counts
from .._transport import Json, Transport
from ..errors import Error
from .partitions import get_of_stream, stored_name


class Mark(NamedTuple):
    """A place in a stream."""

    next_seq: int
    purged_seq: int | None
    """How far tombstones were removed when a reader got there, if that is known."""


class Offset:
    def __init__(self, transport: Transport, stream: str, consumer: str) -> None:
        self.stream = stream
        self.stored: Mark | None = None
        # The id of the stream in which `load` has found it.
        self.stream_id: int | None = None
        # The marks of failed or cancelled commits by their numbers. One of them may be stored.
        self.unsure: dict[int, Mark] = {}
        self._transport = transport
        self._consumer = consumer

    @property
    def next_seq(self) -> int | None:
        return self.stored.next_seq if self.stored else None

    async def load(self, stream_id: int | None = None) -> None:
        """Reads the offset, if there is one in the stream with this id."""
        route = ["consumers", self._consumer]
        try:
            answer = await get_of_stream(
                self.stream, route, lambda path: self._transport.get(path, {})
            )
        except Error as error:
            if error.reason != "NOT_FOUND":
                raise
            return
        if stream_id in (None, answer["stream_id"]):
            self._note(answer["stream_id"], answer)

    def find_in(self, described: Json) -> None:
        """Takes the offset from the description of its stream, if that has one."""
        for stored in described["consumers"]:
            if stored["name"] == self._consumer:
                self._note(described["id"], stored)

    def position(self, stream_id: int | None, mark: Mark) -> Json:
        """Returns the part of a request that moves the offset, unless another has moved it."""
        numbers = counts(
            stream_id=stream_id,
            next_seq=mark.next_seq,
            purged_seq=mark.purged_seq,
            expect_seq=self.next_seq or 0,
        )
        return {"stream": stored_name(self.stream), "consumer": self._consumer, **numbers}

    def set(self, mark: Mark) -> None:
        self.stored = mark
        self.unsure.clear()

    def is_cause_of(self, error: Error) -> bool:
        return (error.stream, error.consumer) == (stored_name(self.stream), self._consumer)

    def _note(self, stream_id: int, stored: Json) -> None:
        self.stream_id = stream_id
        self.stored = Mark(stored["next_seq"], stored.get("purged_seq"))
