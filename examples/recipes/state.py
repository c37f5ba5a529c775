"""Rebuilds a map from a stream of JSON objects. A null deletes its name."""

import json
from contextlib import suppress
from typing import Any

import tercet


class Settings:
    def __init__(self, client: tercet.Client) -> None:
        self.values: dict[str, Any] = {}
        self.stream = client.stream("settings")
        self.changes = self.stream.read(1)

    def apply(self, change: Any) -> None:
        if isinstance(change, dict):
            for name, value in change.items():
                if value is None:
                    self.values.pop(name, None)
                else:
                    self.values[name] = value

    def current(self) -> dict[str, Any]:
        for record in self.changes:  # Each loop continues where the last one ended.
            with suppress(ValueError):  # All processes skip what is not JSON.
                self.apply(json.loads(record.value))
        return self.values


print(Settings(tercet.Client()).current())
