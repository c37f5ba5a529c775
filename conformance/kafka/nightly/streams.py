"""Kafka Streams counts exactly, through faults.

The cluster has a secret, and the token names only the program's topics and group.

Usage: streams.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import sys
import tempfile
from pathlib import Path

import install
from cluster import SecureCluster
from faults import Traffic
from pipeline import Pipeline

# The application.id is the group, and begins the names of the internal topics.
GROUP = "count"
# Only `operate` creates those topics, and deletes the records of a repartition.
RIGHTS = ["--may=operate", "--prefix=in", "--prefix=out", f"--prefix={GROUP}-"]


def streams(cluster, properties):
    """Returns the command of an instance without local state."""
    directory = Path(tempfile.mkdtemp(dir=cluster.data))
    file = directory / "client.properties"
    file.write_text(properties)
    return [*install.java("streams"), "StreamsCount", file, directory / "state"]


def is_trimmed(cluster, topic):
    partitions = cluster.http(cluster.leader(), f"/v1/topics/{topic}")["partitions"]
    return all(it["first_seq"] > 1 for it in partitions if it["next_seq"] > 1)


def run_faults(cluster, pipeline):
    without_group = cluster.token("count", *RIGHTS, "--format=kafka")
    pipeline.check_refusal(streams(cluster, properties=without_group), GROUP)
    properties = cluster.token("count", *RIGHTS, f"--group={GROUP}", "--format=kafka")
    pipeline.start(streams(cluster, properties=properties))
    pipeline.check("at the start")
    pipeline.transfer_and_kill()
    pipeline.kill()
    left = cluster.compact("count-counts-changelog")
    assert 0 < left < pipeline.checked, f"the changelog has {left} records"
    pipeline.start(streams(cluster, properties=properties))
    pipeline.check("after the restore")
    # Streams goes on if it may not delete these.
    repartition = f"{GROUP}-counts-repartition"
    pipeline.until("a trimmed repartition", lambda: is_trimmed(cluster, repartition))
    pipeline.report("a transfer, a kill and a loss of the state")


def main(tercet, _name, port, logs):
    cluster = SecureCluster(tercet, int(port), logs)
    with cluster, Pipeline(cluster, Traffic, cluster.login()) as pipeline:
        run_faults(cluster, pipeline)


if __name__ == "__main__":
    main(*sys.argv[1:])
