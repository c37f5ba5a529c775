"""The steps of suite.py with kcat, which cannot manage topics."""

import itertools
import json
import subprocess

import with_confluent
from support import TIMEOUT, Record, isolation, librdkafka
from with_confluent import create  # noqa: F401

COMPRESSIONS = ["gzip", "snappy", "lz4", "zstd"]


def kcat(*arguments, lines=b""):
    settings = [f"-X{name}={value}" for name, value in librdkafka().items()]
    command = ["kcat", *settings, *arguments]
    done = subprocess.run(command, input=lines, capture_output=True, timeout=TIMEOUT, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return done.stdout


def produce(topic, records, compression="none"):
    for (partition, headers), run in itertools.groupby(records, lambda it: (it[0], it.headers)):
        named = [f"-H{name}={value.decode()}" for name, value in headers]
        lines = b"".join((it.key or b"") + b"|" + (it.value or b"") + b"\n" for it in run)
        kcat(
            "-P",
            "-Z",
            "-K|",
            f"-t{topic}",
            f"-p{partition}",
            f"-z{compression}",
            *named,
            lines=lines,
        )


def consume(topic, group, count, is_committed=True):
    def record(it):
        key, value = (it[name] and it[name].encode() for name in ["key", "payload"])
        flat = it.get("headers", [])
        headers = [(name, text.encode()) for name, text in zip(flat[::2], flat[1::2], strict=True)]
        return Record(it["partition"], key, value, headers)

    settings = ["-Xauto.offset.reset=earliest", f"-Xisolation.level={isolation(is_committed)}"]
    lines = kcat("-J", f"-c{count}", *settings, "-G", group, topic)
    return [record(json.loads(line)) for line in lines.splitlines()]


def offset_at(topic, time_ms):
    return int(kcat("-Q", f"-t{topic}:0:{time_ms}").split()[-1])


def transact(name, topic, records, position, commits):
    """It sends no offsets, and aborts only at a signal."""
    if not commits:
        with_confluent.transact(name, topic, records, position, commits)
    for it in records if commits else []:
        kcat("-P", f"-t{topic}", f"-p{it.partition}", f"-Xtransactional.id={name}", lines=it.value)
