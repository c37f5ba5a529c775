"""Runs each call that a recipe advises in a sentence, or in a fragment of code.

A call finds its names in `world`, so a new one fails until they are there. The whole programs and
the `console` blocks run in crates/tercet/tests/manual/recipes.rs.
"""

import json
import logging
import os
import re
import runpy
import subprocess
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import grpc
import pytest
import tercet
import tercet.testing
from kafka import KafkaConsumer
from support import TIMEOUT, eventually, run, with_secret

ROOT = Path(__file__).parents[2]
PROGRAMS = ROOT / "examples/recipes"
BLOCK = re.compile(r"^```(\w*)\n(.*?)^```$", re.MULTILINE | re.DOTALL)

# What a reader adds to a command that a sentence only names.
ARGUMENTS = {
    "tercet ca": "--config demo.toml",
    "tercet consumer set": "billing first --stream orders",
    # The usual ports may be taken.
    "tercet dev": "--temp",
}
PLACEHOLDERS = {"ID": "1", "OFFSET": "1", "NEXT": "2", "PURGED": "0"}


def advice_in(text):
    """Yields the language and the code of each piece of advice in a page."""
    programs = {path.read_text() for path in PROGRAMS.glob("*.py")}
    for language, code in BLOCK.findall(text):
        if language in ("python", "sh") and code not in programs:
            yield language, code
    for code in re.findall(r"`([^`]+)`", BLOCK.sub("", text)):
        if code.startswith("tercet "):
            yield "sh", code
        elif re.match(r"[A-Z]+ /", code):
            yield "http", code
        elif re.search(r"\w\(", code):
            yield "python", code


def all_advice():
    pages = {}
    for page in sorted((ROOT / "docs/recipes").glob("*.md")):
        for advice in advice_in(page.read_text()):
            pages.setdefault(advice, page)
    return [
        pytest.param(page, language, code, id=f"{page.name}: {code.splitlines()[0]}")
        for (language, code), page in pages.items()
    ]


class EnoughJobs(Exception):
    """Ends a worker's endless loop."""


@pytest.fixture
def cluster():
    """Each call has its own, because the pages use the same names for different things."""
    with tercet.testing.Cluster(1) as cluster, cluster.client(timeout=TIMEOUT) as client:
        client.stream("orders").append(["book", "lamp"])
        client.stream("settings").append("{}")
        yield cluster


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """It has the files of a cluster with a secret."""
    folder = tmp_path_factory.mktemp("recipes")
    config = with_secret(folder).path.rename(folder / "demo.toml")
    (folder / "ca.pem").write_text(run("tercet", "ca", "--config", config) + "\n")
    return folder


def world(cluster):
    """Returns the names that the pages take for granted."""
    client = cluster.client(timeout=TIMEOUT)
    failures = iter([OSError(), EnoughJobs()])

    def send_mail(_):
        raise next(failures)

    def current():
        return runpy.run_path(str(PROGRAMS / "state.py"))["Settings"](client).current()

    def commit():
        servers = cluster.bootstrap_servers
        settings = {"bootstrap_servers": servers, "group_id": "g", "enable_auto_commit": False}
        with closing(KafkaConsumer("orders", auto_offset_reset="earliest", **settings)) as consumer:
            eventually(lambda: consumer.poll(100))
            consumer.commit()

    return {
        "Cluster": tercet.testing.Cluster,
        "OPTIONS": [],
        "client": client,
        "commit": commit,
        "credentials": grpc.ssl_channel_credentials(),
        "current": current,
        "grpc": grpc,
        "logging": logging,
        "name": "reader",
        "node": cluster.nodes[0],
        "os": os,
        "send_mail": send_mail,
        "stream": client.stream("orders"),
        "tercet": tercet,
        "tercet_cluster": cluster,
    }


def run_python(cluster, code):
    names = world(cluster)
    with names["client"], suppress(EnoughJobs):
        exec(f"{code} pass" if code.endswith(":") else code, names)  # noqa: S102 (our own pages)


def run_shell(code):
    # `export` would hide the exit code of a command within it.
    line = code.removeprefix("export ").strip()
    command = ["bash", "-ec", f"{line} {ARGUMENTS.get(code, '')}"]
    done = subprocess.run(
        command, input="", capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == 0, done.stdout + done.stderr


def run_http(cluster, code, page):
    method, target = code.split()
    cluster.client().atomic().position("orders", "mailer", 1).send()
    for placeholder, value in PLACEHOLDERS.items():
        target = target.replace(f"={placeholder}", f"={value}")
    bodies = [body for language, body in BLOCK.findall(page.read_text()) if language == "json"]
    with closing(HTTPConnection(cluster.nodes[0], timeout=TIMEOUT)) as node:
        node.request(method, target, bodies[0] if method == "POST" else None)
        response = node.getresponse()
        assert response.status == 200, json.load(response)


@pytest.mark.parametrize(("page", "language", "code"), all_advice())
def test_the_advice_works(cluster, folder, monkeypatch, page, language, code):
    monkeypatch.chdir(folder)
    monkeypatch.setenv("TERCET_URL", cluster.url)
    monkeypatch.setenv("TOKEN", "a token")
    for queue in re.findall(r'queue(?:\("| \w+ )(\w+)', code):
        cluster.client().queue(queue).create("orders")
    match language:
        case "python":
            run_python(cluster, code)
        case "sh":
            run_shell(code)
        case "http":
            run_http(cluster, code, page)


def test_advice_is_found_in_sentences_links_and_fragments():
    page = """Try `a(1)`, [`b.c()`](d.md), `tercet e` or `GET /f`, but not `g` (or `h`).

```python
i("`j()`")
```
"""
    assert [code for _, code in advice_in(page)] == [
        'i("`j()`")\n',
        "a(1)",
        "b.c()",
        "tercet e",
        "GET /f",
    ]
