"""The errors of requests. Wrong arguments raise `ValueError` or `TypeError` instead."""

from typing import Literal

Outcome = Literal["not_appended", "unknown"]


class Error(Exception):
    """A request has failed, after all its retries. docs/reference/errors.md lists the reasons."""

    stream: str | None = None
    """The stream that caused the error."""
    consumer: str | None = None
    """The consumer whose offset caused the error."""
    first_seq: int | None = None
    """With `TRIMMED`: the first record that is kept. With `STILL_NEEDED`: the first needed one."""
    next_seq: int | None = None
    """With `CONFLICT` and `FUTURE`: the end of the stream, or the stored offset (0 for none)."""

    def __init__(self, reason: str, message: str, outcome: Outcome = "not_appended") -> None:
        super().__init__(reason, message)
        self.reason = reason
        self.message = message
        self.outcome = outcome

    @property
    def may_have_happened(self) -> bool:
        """Whether the request may have taken effect, or may still do so."""
        return self.outcome != "not_appended"

    def __str__(self) -> str:
        return f"{self.reason}: {self.message} ({self.outcome})"


class Conflict(Error):
    """A condition has failed: another writer has appended first, or moved the consumer offset."""


class LeaseLost(Conflict):
    """The worker does not hold this job any more, so its acknowledgement has changed nothing."""

    _lease: str | None = None


class StillNeeded(Error):
    """A trim or a limit would delete an unfinished job or a live key, and so has changed nothing."""


class Closed(Error):
    """`close()` of the client has ended this call. Its reason is `CLOSED`."""
