"""The rows of a group with Kafka 4's protocol. Members.java is the group, and counts."""

import json
import random
from argparse import Namespace
from contextlib import ExitStack
from subprocess import PIPE

from clusters import QUICK_JIT, Cluster, Process, Tercet, java

# Longer than the interval of heartbeats and commits, so that each member meets each leader.
CALM_SECONDS = 6


class Group(Process):
    def __init__(self, cluster: Cluster, options: Namespace, partitions: int) -> None:
        (self.topic,) = cluster.create(partitions, {})
        jvm = [*java(options.jars, cluster.directory.parent), QUICK_JIT]
        command = [*jvm, "Members", cluster.brokers, self.topic, str(partitions)]
        super().__init__(command, stdin=PIPE, stdout=PIPE)

    def observe(self, joining: int = 0, seconds: int = CALM_SECONDS) -> dict[str, float]:
        """Adds members, and returns the figures since the last call."""
        print(joining, seconds, file=self.stdin, flush=True)
        return dict(json.loads(self.line(seconds)))


def faults(cluster: Cluster, options: Namespace, stack: ExitStack) -> dict[str, float]:
    """Three members read 12 partitions through transfers and kills."""
    assert isinstance(cluster, Tercet)
    group, seen = Group(cluster, options, 12), []
    stack.callback(group.end)
    group.observe(joining=3)
    for _ in range(options.faults):
        cluster.transfer()
        seen.append(group.observe())
        leader = cluster.leader(group.topic)
        cluster.nodes[leader].end()
        seen.append(group.observe())
        cluster.start_node(leader)
        cluster.until("the killed node is back", cluster.is_whole)
    return {
        "transfers and kills": len(seen),
        "partitions moved": sum(each["moved"] for each in seen),
        "records twice": sum(each["twice"] for each in seen),
    }


def join(cluster: Cluster, options: Namespace, stack: ExitStack) -> dict[str, float]:
    """A member joins 50 others, which read 100 partitions."""
    group = Group(cluster, options, 100)
    stack.callback(group.end)
    group.observe(joining=50, seconds=20)
    # The join must not always come at the same time between two heartbeats.
    before = group.observe(seconds=CALM_SECONDS + random.randrange(5))
    during = group.observe(joining=1, seconds=1)
    return {
        "until it has its partitions, ms": during["even_ms"],
        "longest pause of the other partitions, ms": during["pause_ms"],
        "longest pause before the join, ms": before["pause_ms"],
        "partitions moved": during["moved"],
        "records twice": during["twice"],
    }
