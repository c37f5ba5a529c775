"""A request that a node has refused for one field is sent again in another form."""

from collections.abc import Iterator
from contextlib import contextmanager

from ..errors import Error


def is_about(error: Error, field: str) -> bool:
    return error.reason == "INVALID" and field in error.message


@contextmanager
def after(refusal: Error) -> Iterator[None]:
    """Keeps the outcome true: an attempt in the first form may have got through to another node."""
    try:
        yield
    except Error as error:
        if refusal.may_have_happened:
            error.outcome = "unknown"
        raise
