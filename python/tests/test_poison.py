"""A job that crashes its process takes no good job with it."""

import subprocess
import sys
from datetime import timedelta

from support import TIMEOUT, eventually

# The process dies as soon as it has the poison, and a good job takes long enough to die with it.
WORKER = """
import os, sys, threading, time, tercet

def work():
    for job in tercet.Client(sys.argv[1]).queue(sys.argv[2]).jobs(wait=3):
        with job:
            if job.value == b"poison":
                time.sleep(0.3)
                os._exit(1)
            time.sleep(1)

for _ in range(4):
    threading.Thread(target=work).start()
"""


def test_only_the_poison_dies_if_one_process_holds_several_jobs(shared, client, stream):
    queue = client.queue(f"of {stream.name}")
    queue.create(stream.name, lease=timedelta(seconds=2), max_deliveries=3)
    stream.append(["a", "poison", "b", "c"])

    def finishes_all_jobs():
        command = [sys.executable, "-c", WORKER, shared.url, queue.name]
        subprocess.run(command, timeout=TIMEOUT, check=False)
        info = queue.describe()
        return info.waiting + info.held == 0

    eventually(finishes_all_jobs)
    letters = client.stream(f"{stream.name}.dead")
    eventually(lambda: queue.describe().oldest_age is None)
    assert [letter.value for letter in letters.read()] == [b"poison"]
