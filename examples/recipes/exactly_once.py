"""Appends exactly one invoice for each order. With --follow, it waits for new orders."""

import itertools
import os
import sys
import time
from typing import Any

import requests

NODES = os.getenv("TERCET_NODES", "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103").split(",")
FOLLOW = "--follow" in sys.argv


def call(method: str, url: str, **options: Any) -> Any:
    answer = requests.request(method, url, timeout=10, **options)
    if 400 <= answer.status_code < 500 and answer.status_code not in (412, 429):
        sys.exit(answer.text)  # A retry would not help.
    answer.raise_for_status()
    return answer.json()


def process(node: str) -> None:
    orders = f"http://{node}/v1/streams/orders"
    stream = call("GET", orders)
    offset = next((c["next_seq"] for c in stream["consumers"] if c["name"] == "billing"), 0)
    query = {"stream_id": stream["id"], "limit": 100, "wait": 5 if FOLLOW else 0}
    while True:
        page = call("GET", f"{orders}/records", params={**query, "from": offset or None})
        if page["records"]:
            invoices = [{"value": f"invoice for {order['value']}"} for order in page["records"]]
            move = {"stream_id": stream["id"], "expect_seq": offset, "next_seq": page["next_seq"]}
            request = {
                "appends": [{"stream": "invoices", "records": invoices}],
                "positions": [{"stream": "orders", "consumer": "billing", **move}],
            }
            call("POST", f"http://{node}/v1/append", json=request)
            offset = page["next_seq"]
        elif not FOLLOW:
            return


for node in itertools.cycle(NODES):
    try:
        process(node)
        break
    except requests.RequestException as error:
        print("retrying:", error, file=sys.stderr)
        time.sleep(0.2)
