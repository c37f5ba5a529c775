"""Appends each line of standard input once. Its first word is the idempotency key."""

import os
import sys
import time

import requests

NODES = os.getenv("TERCET_NODES", "127.0.0.1:7101,127.0.0.1:7102,127.0.0.1:7103").split(",")


def append(key: str, value: bytes) -> int:
    """Returns the sequence number of the record."""
    deadline = time.monotonic() + 60
    headers = {"Idempotency-Key": key.encode()}
    outcome = "not_appended"
    while True:
        url = f"http://{NODES[0]}/v1/streams/payments/records"
        try:
            answer = requests.post(url, value, headers=headers, timeout=15)
            body = answer.json()
        except requests.RequestException as error:
            problem, outcome = str(error), "unknown"
        else:
            if answer.ok:
                return int(body["first_seq"])
            problem = body["reason"]
            if body["outcome"] == "unknown":
                outcome = "unknown"
            if answer.status_code < 500 and answer.status_code != 429:
                break
        if time.monotonic() > deadline:
            break
        NODES.append(NODES.pop(0))  # Try the next node.
        time.sleep(0.2)
    sys.exit(f"{key} failed: {problem} ({outcome})")


for line in sys.stdin:
    if words := line.split():
        print(words[0], "is record", append(words[0], line.strip().encode()), flush=True)
