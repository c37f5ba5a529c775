"""Measures the longest delay from a producer to a group behind deploy/haproxy.cfg.

The clients have default settings, TLS and tokens, and send 50 records a second.
Exits with 1 after a delay above 2 s or a rebalance. Needs root, HAProxy, a JDK and Maven.
"""

import argparse
import os
import random
import sys
import time
import unittest
from importlib import import_module
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
KAFKA = HERE.parent / "kafka"
sys.path += [str(KAFKA), str(HERE.parents[2] / "deploy/tests")]

from clusters import QUICK_JIT, compile_java, fetch_jars, java

TARGET_SECONDS = 2
# After 10 s librdkafka has reset its backoff, and each member has sent heartbeats.
CALM_SECONDS = 11


def java_flow(cluster: Any, jars: Path) -> list[str]:
    compile_java(jars, cluster.dir, HERE / "Flow.java")
    module = "org.apache.kafka.common.security.plain.PlainLoginModule"
    token = cluster.token("--bearer")
    settings = [
        f'sasl.jaas.config={module} required username="test" password="{token}";',
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={cluster.ca}",
    ]
    return list(cluster.on_client([*java(jars, cluster.dir), QUICK_JIT, "Flow"], settings))


def measure(cluster: Any, flows: dict[str, Any], fault: Any, rounds: int) -> bool:
    """Prints the fault's row for each client, and returns whether all meet the target."""
    before = {name: len(flow.events("assigned")) for name, flow in flows.items()}
    delays: dict[str, list[float]] = {name: [] for name in flows}
    for _ in range(rounds):
        began = time.time()
        with fault(cluster.leader()):
            for flow in flows.values():
                flow.longest_delay()
        cluster.await_health()
        # The next fault must not always come at the same time between two probes.
        time.sleep(CALM_SECONDS + random.random())
        for name, flow in flows.items():
            delays[name].append(flow.longest_delay(began))
    is_met = True
    for name, flow in flows.items():
        rebalances = len(flow.events("assigned")) - before[name]
        each = ", ".join(f"{delay:.2f}" for delay in sorted(delays[name]))
        print(f"| {fault.__name__.replace('_', ' ')} | {name} | {each} | {rebalances} |")
        is_met &= max(delays[name]) <= TARGET_SECONDS and rebalances == 0
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add, default = parser.add_argument, "default: %(default)s"
    add("--program", default="target/release/tercet", help=default)
    add("--jars", type=Path, default="~/.cache/kafka-jars", help=default)
    add("--rounds", type=int, default=5, help=f"of each fault; {default}")
    options = parser.parse_args()
    jars = options.jars.expanduser().resolve()
    fetch_jars(jars, KAFKA / "pom.xml")
    # The import reads this variable.
    os.environ["TERCET_TEST_PROGRAM"] = options.program
    proxy = import_module("proxy")
    cluster = proxy.BehindProxy()
    try:
        cluster.setUp()
        commands = {"java": java_flow(cluster, jars), "librdkafka": cluster.librdkafka("flow")}
        flows = {name: proxy.Flow(cluster, name, command) for name, command in commands.items()}
        for flow in flows.values():
            flow.longest_delay()
        time.sleep(CALM_SECONDS)
        print("| leader | client | longest delay in each round, s | rebalances |")
        print("| --- | --- | --- | --- |")
        met = [measure(cluster, flows, fault, options.rounds) for fault in cluster.faults]
        return 0 if all(met) else 1
    finally:
        unittest.TestCase.doCleanups(cluster)


if __name__ == "__main__":
    sys.exit(main())
