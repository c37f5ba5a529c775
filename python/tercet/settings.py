"""The settings of topics and queues, and their form in the HTTP API."""

from collections.abc import Mapping
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, TypedDict

from ._arguments import age_ms, count, instance, text

# A smaller number was probably meant in another unit, and would delete nearly all records.
_BARE_SIZE_MIN = 1_000_000


class Settings(TypedDict, total=False):
    """The keywords of `Topic.create` and `Topic.configure`. `None` means no limit."""

    partitions: int
    retention_age: timedelta | None
    retention_size: int | str | None
    """For each partition: bytes from 1,000,000 on, or a size with its unit, such as `"500B"`."""
    retention_records: int | None
    """For each partition."""
    compact: bool
    tombstone_retention: timedelta
    compaction_lag: timedelta


@dataclass(frozen=True)
class TopicInfo:
    """The size of a topic, and the `Settings` of its first partition."""

    name: str
    records: int
    bytes: int
    partitions: int
    retention_age: timedelta | None
    retention_size: int | None
    retention_records: int | None
    compact: bool
    tombstone_retention: timedelta | None
    """It is `None`, as is `compaction_lag`, if the topic was never compacted."""
    compaction_lag: timedelta | None


class QueueSettings(TypedDict, total=False):
    """The keywords of `Queue.create` and `Queue.configure`."""

    lease: timedelta
    max_deliveries: int
    retry_delay: timedelta
    max_pending: int
    """For each partition."""
    dead_letters: str | None
    """The topic for dead jobs. `None` drops them."""


@dataclass(frozen=True)
class QueueInfo:
    """The counts of a queue's jobs, and its `QueueSettings`."""

    name: str
    topics: tuple[str, ...]
    """Only Kafka's clients can give it several."""
    waiting: int
    held: int
    dead: int
    oldest_age: timedelta | None
    accepted: int
    redelivered: int
    lost: int
    """The jobs that were deleted before they were done."""
    obstacle: str | None
    """What keeps the queue from going on, and the remedy."""
    lease: timedelta
    max_deliveries: int
    retry_delay: timedelta
    max_pending: int
    dead_letters: str | None
    died: int = 0
    """The jobs that were given up. Unlike `dead`, a retry does not lower it."""


def encode_queue_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    return {name: _encode_of_queue(name, value) for name, value in settings.items()}


def decode_queue(queue: dict[str, Any]) -> QueueInfo:
    settings = queue["settings"]
    counts = ("waiting", "held", "dead", "accepted", "redelivered", "lost")
    return QueueInfo(
        name=queue["name"],
        topics=tuple(queue["topics"]),
        oldest_age=_age(queue.get("oldest_age_ms")),
        obstacle=queue.get("obstacle"),
        lease=timedelta(milliseconds=settings["lease_ms"]),
        max_deliveries=settings["max_deliveries"],
        retry_delay=timedelta(milliseconds=settings["retry_delay_ms"]),
        max_pending=settings["max_pending"],
        dead_letters=settings.get("dead_letters") or None,
        died=queue.get("died", 0),  # A node of 0.4.0 does not say.
        **{name: queue[name] for name in counts},
    )


def encode_settings(settings: Mapping[str, Any]) -> dict[str, str]:
    return {name: _encode(name, value) for name, value in settings.items()}


def decode_topic(topic: dict[str, Any]) -> TopicInfo:
    first = topic["partitions"][0]
    retention, compaction = first["retention"], first.get("compaction") or {}
    return TopicInfo(
        name=topic["name"],
        records=topic["records"],
        bytes=topic["bytes"],
        partitions=len(topic["partitions"]),
        retention_age=_age(retention["age_ms"]),
        retention_size=retention["bytes"],
        retention_records=retention["records"],
        compact=compaction.get("enabled", False),
        tombstone_retention=_age(compaction.get("tombstone_retention_ms")),
        compaction_lag=_age(compaction.get("min_lag_ms")),
    )


def _encode(name: str, value: Any) -> str:
    if name not in Settings.__annotations__:
        raise TypeError(f"{name} is no setting: there are {', '.join(Settings.__annotations__)}")
    if value is None and name.startswith("retention_"):
        return "none"
    if name == "compact":
        return "true" if instance(name, value, bool, "bool") else "false"
    if name in ("partitions", "retention_records"):
        return str(count(name, value))
    return _size(name, value) if name == "retention_size" else f"{age_ms(name, value)}ms"


def _size(name: str, value: int | str) -> str:
    if isinstance(value, str):
        if not (value[:1].isdigit() and value[-1].isalpha()):
            example = f"{value}B" if value.isdigit() else "10GiB"
            raise ValueError(f'{name} needs a number and a unit, such as "{example}": {value!r}')
        return value
    if 0 < count(name, value) < _BARE_SIZE_MIN:
        raise ValueError(
            f'{name}={value} would keep only {value} bytes: give the unit, as in "{value}MB", '
            f'or "{value}B" if you mean that'
        )
    return f"{value}B"


def _encode_of_queue(name: str, value: Any) -> str:
    if name not in (known := QueueSettings.__annotations__):
        raise TypeError(f"{name} is no setting: there are {', '.join(known)}")
    if name == "dead_letters":
        return "none" if value is None else text(name, value)
    return str(count(name, value)) if name.startswith("max_") else f"{age_ms(name, value)}ms"


def _age(milliseconds: int | None) -> timedelta | None:
    if milliseconds is None:
        return None
    # Kafka's programs write "forever" as the largest long, which no `timedelta` can hold.
    return timedelta(milliseconds=min(milliseconds, timedelta.max // timedelta(milliseconds=1)))
