"""Flink counts exactly with both namings of its transactions, through faults and a restore.

Usage: flink.py TERCET PROGRAM PORT LOGS. The output has a line with the figures of each naming.
"""

import sys
from pathlib import Path

import install
from cluster import Cluster
from faults import Traffic
from pipeline import Pipeline

# Flink's sink asks for an hour.
SETTINGS = {"TERCET_KAFKA_TRANSACTION_TIMEOUT_MAX": "1h"}
CHECKPOINT_MS = 1000


def run_faults(cluster, pipeline, naming):
    job = [cluster.brokers, "in", "out", f"{cluster.data}/checkpoints", naming, str(CHECKPOINT_MS)]
    command = [*install.java("flink"), "FlinkCount", *job]
    pipeline.start(command)
    pipeline.check("at the start")
    pipeline.transfer_and_kill()
    pipeline.kill()
    # A leader that has not served the open transactions must help to abort them.
    cluster.transfer()
    pipeline.start(command)
    pipeline.check("after the restore")
    assert b"Restoring job" in pipeline.log.read_bytes(), "Flink has restored no checkpoint"
    pipeline.report(f"two transfers, a kill and a restore, with the naming {naming}")


def main(tercet, _name, port, logs):
    for naming in ["DEFAULT", "POOLING"]:
        cluster = Cluster(tercet, int(port), Path(logs, naming.lower()), SETTINGS)
        with cluster, Pipeline(cluster, Traffic) as pipeline:
            run_faults(cluster, pipeline, naming)


if __name__ == "__main__":
    main(*sys.argv[1:])
