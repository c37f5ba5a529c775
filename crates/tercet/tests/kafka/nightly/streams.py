"""Kafka Streams counts exactly, through faults or through an upgrade from TERCET_RELEASE.

Usage: streams.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import os
import re
import sys
import tempfile

import install
from cluster import NODES, Cluster
from faults import Traffic
from pipeline import Pipeline
from suites import AS_STORED

LOG_REQUESTS = "-Dorg.slf4j.simpleLogger.log.org.apache.kafka.clients.NetworkClient=debug"
# Java sends this version of EndTxn only in transactions of version 2.
END_OF_VERSION_2 = 5


def streams(cluster, *options):
    """Returns the command of an instance without local state."""
    state = tempfile.mkdtemp(dir=cluster.data)
    return [*install.java("streams"), *options, "StreamsCount", cluster.brokers, state]


def run_faults(cluster, pipeline):
    pipeline.start(streams(cluster))
    pipeline.check("at the start")
    pipeline.transfer_and_kill()
    pipeline.kill()
    left = cluster.compact("count-counts-changelog")
    assert 0 < left < pipeline.checked, f"the changelog has {left} records"
    pipeline.start(streams(cluster))
    pipeline.report("a transfer, a kill and a loss of the state")


def run_upgrade(cluster, pipeline, tercet):
    def highest_end():
        success = r"Received END_TXN response .*?apiVersion=(\d+).*errorCode=0\b"
        return max(map(int, re.findall(success, pipeline.log.read_text(errors="replace"))))

    pipeline.start(streams(cluster, LOG_REQUESTS))
    pipeline.check("on the release")
    cluster.program = tercet
    for node in NODES:
        cluster.restart(node)
        pipeline.check(f"after the restart of n{node}")
    assert highest_end() < END_OF_VERSION_2, "Java has switched before the upgrade"
    cluster.command("upgrade")
    pipeline.check("after the upgrade")
    pipeline.until("transactions of version 2", lambda: highest_end() >= END_OF_VERSION_2)
    pipeline.transfer_and_kill()
    pipeline.report("an upgrade to transactions of version 2, a transfer and a kill")


def main(tercet, name, port, logs):
    upgrades = name == "streams-upgrade"
    cluster = Cluster(
        os.environ["TERCET_RELEASE"] if upgrades else tercet, int(port), logs, AS_STORED
    )
    with cluster, Pipeline(cluster, Traffic) as pipeline:
        if upgrades:
            run_upgrade(cluster, pipeline, tercet)
        else:
            run_faults(cluster, pipeline)


if __name__ == "__main__":
    main(*sys.argv[1:])
