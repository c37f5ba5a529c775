"""A handle to one stream."""

from datetime import datetime

from .._arguments import text
from .._transport import Json, Transport
from ..records import Appended, Data, Headers, Values
from .atomic import Atomic, StreamName
from .consumer import Consumer
from .partitions import Partitions
from .reader import Reader, start_of


class Stream(StreamName):
    """As `tercet.Stream`, for asyncio. Tasks may share it."""

    def __init__(self, transport: Transport, partitions: Partitions, name: str) -> None:
        super().__init__(text("the name of a stream", name))
        self._transport = transport
        self._partitions = partitions

    async def append(
        self,
        values: Values,
        *,
        key: Data | None = None,
        headers: Headers | None = None,
        time: datetime | None = None,
        expect_next: int | None = None,
        idempotency_key: str | None = None,
    ) -> Appended:
        """Appends one value or a batch. If the call is cancelled, that may have happened."""
        request = Atomic(self._transport, self._partitions)
        request._append(self, values, key, headers, time, expect_next, keeps_empty=True)
        return (await request.send(idempotency_key=idempotency_key))[0]

    async def read(
        self, start: int | None = None, *, since: datetime | None = None, last: int | None = None
    ) -> Reader:
        """Returns the records up to the end of the stream, which must exist."""
        return await self._reader(start_of(start, since, last), follows=False)

    async def follow(
        self, start: int | None = None, *, since: datetime | None = None, last: int | None = None
    ) -> Reader:
        """Does the same as `read`, but waits for the stream and for new records."""
        return await self._reader(start_of(start, since, last), follows=True)

    async def consumer(self, name: str) -> Consumer:
        """Reads the stored offset of a consumer, and returns the consumer at that offset."""
        consumer = Consumer(self._transport, self._partitions, name)
        await consumer._open_stream(self._address)
        return consumer

    def __repr__(self) -> str:
        return f"<tercet.aio.Stream {self._address}>"

    async def _reader(self, start: Json, *, follows: bool) -> Reader:
        reader = Reader(self._transport, self._address, start, follows=follows)
        await reader._open()
        return reader
