"""The error of a call that makes several requests tells of them all."""

from typing import Self

from ..errors import Error


class Progress:
    """A block around the requests of a call."""

    def __init__(self) -> None:
        self.done: str | None = None
        """What they have changed so far, as a clause."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self.done and isinstance(error, Error):
            error.outcome = "unknown"
            error.message += f". Before that, {self.done}"
            error.args = (error.reason, error.message)  # `repr` shows these.
