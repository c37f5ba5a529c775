"""Checks of arguments, whose errors name the argument, and warnings that name the caller's line."""

import inspect
import numbers
import warnings
from datetime import timedelta
from typing import Any


def instance[T](what: str, value: T, kind: type, expected: str) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"{what} must be {expected}, not {type(value).__name__}")
    return value


def text(what: str, value: str) -> str:
    if not instance(what, value, str, "str"):
        raise ValueError(f"{what} must not be empty")
    return value


def seconds(what: str, value: float) -> float:
    return instance(what, value, numbers.Real, "a number of seconds")


def age_ms(what: str, value: timedelta) -> int:
    instance(what, value, timedelta, "a timedelta, such as timedelta(days=7)")
    if value < timedelta():
        raise ValueError(f"{what} must not be negative")
    return value // timedelta(milliseconds=1)


def count(what: str, value: int) -> int:
    if isinstance(value, bool) or not isinstance(value, int):
        raise TypeError(f"{what} must be int, not {type(value).__name__}")
    if value < 0:
        raise ValueError(f"{what} must be 0 or more, not {value}")
    return value


def counts(**fields: int | None) -> dict[str, Any]:
    """Returns the fields that are given."""
    return {name: count(name, value) for name, value in fields.items() if value is not None}


def warn(message: str) -> None:
    """Warns at the first line outside of this package, whose depth differs between the clients."""
    frame, level = inspect.currentframe(), 1
    while frame and frame.f_globals.get("__name__", "").startswith(f"{__package__}."):
        frame, level = frame.f_back, level + 1
    warnings.warn(message, stacklevel=level)
