"""The steps of suite.py with kafkajs, each in a process of steps.cjs. It has only gzip built in."""

import functools
import json
import subprocess
from pathlib import Path

from support import TIMEOUT, Record

COMPRESSIONS = ["gzip"]


def step(name, *arguments):
    command = ["node", Path(__file__).with_name("steps.cjs"), name]
    given = json.dumps(arguments, default=bytes.decode).encode()
    done = subprocess.run(command, input=given, capture_output=True, timeout=TIMEOUT, check=False)
    assert done.returncode == 0, done.stderr.decode()
    return json.loads(done.stdout)


def consume(*arguments):
    return [
        Record(at, key and key.encode(), value and value.encode(), [(n, v.encode()) for n, v in of])
        for at, key, value, of in step("consume", *arguments)
    ]


def __getattr__(name):
    return functools.partial(step, name)
