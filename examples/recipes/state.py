"""Rebuilds a map from a stream of JSON objects. A null deletes its name."""

from __future__ import annotations

import os
import sys
import time
from typing import Any

import requests

NODES = os.getenv("TERCET_NODES", "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103").split(",")


def read(query: dict[str, Any]) -> requests.Response:
    while True:
        url = f"http://{NODES[0]}/v1/streams/settings/records"
        try:
            answer = requests.get(url, query, timeout=10)
            if 400 <= answer.status_code < 500 and answer.status_code != 429:
                sys.exit(answer.text)  # A retry would not help.
            answer.raise_for_status()
            return answer
        except requests.RequestException as error:
            print("retrying:", error, file=sys.stderr)
            NODES.append(NODES.pop(0))  # Try the next node.
            time.sleep(0.2)


class Settings:
    def __init__(self) -> None:
        self.values: dict[str, Any] = {}
        self.query: dict[str, Any] = {"from": 1}

    def apply(self, change: Any) -> None:
        if isinstance(change, dict):
            for name, value in change.items():
                if value is None:
                    self.values.pop(name, None)
                else:
                    self.values[name] = value

    def current(self) -> dict[str, Any]:
        while True:
            answer = read(self.query)
            page = answer.json()
            for record in page["records"]:
                self.apply(record.get("json"))
            self.query = {
                "from": page["next_seq"],
                "stream_id": page["stream_id"],
                "generation": answer.headers["Tercet-Generation"],
            }
            if page["next_seq"] >= page["end_seq"]:
                return self.values


print(Settings().current())
