"""The settings of a topic, and their form in the HTTP API."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Mapping, TypedDict

from ._arguments import age_ms, count, instance


class Settings(TypedDict, total=False):
    """The keywords of `Topic.create` and `Topic.configure`. `None` means no limit."""

    partitions: int
    retention_age: timedelta | None
    retention_size: int | None
    """In bytes, for each partition."""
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
    return f"{count(name, value)}B" if name == "retention_size" else f"{age_ms(name, value)}ms"


def _age(milliseconds: int | None) -> timedelta | None:
    if milliseconds is None:
        return None
    # Kafka's programs write "forever" as the largest long, which no `timedelta` can hold.
    return timedelta(milliseconds=min(milliseconds, timedelta.max // timedelta(milliseconds=1)))
