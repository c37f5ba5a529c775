"""The cluster that the environment names, and what all clients have in common."""

import json
import os
import ssl
import urllib.request
from typing import NamedTuple

BROKERS = os.environ["KAFKA_BROKERS"]
# With TLS, both are set.
CA = os.environ.get("KAFKA_CA")
TOKEN = os.environ.get("KAFKA_TOKEN")
TIMEOUT = 30


class Record(NamedTuple):
    partition: int
    key: bytes | None
    value: bytes | None
    headers: list


def librdkafka():
    """Returns the settings by which librdkafka finds the cluster and logs in."""
    login = {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": CA,
        "sasl.mechanism": "PLAIN",
        "sasl.username": "token",
        "sasl.password": TOKEN,
    }
    return {"bootstrap.servers": BROKERS, **(login if CA else {})}


def isolation(is_committed):
    return "read_committed" if is_committed else "read_uncommitted"


def http(path, body=None, method=None):
    """Sends a request to the client port, and returns its JSON."""
    headers = {"Content-Type": "application/json"} if body else {}
    if CA:
        headers["Authorization"] = f"Bearer {TOKEN}"
    url = f"{'https' if CA else 'http'}://{os.environ['TERCET_ADDRESS']}{path}"
    request = urllib.request.Request(
        url, body and json.dumps(body).encode(), headers, method=method
    )
    tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=CA))
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), tls)
    with opener.open(request, timeout=TIMEOUT) as answer:
        return json.load(answer)
