"""Runs java/Shares.java, which has the assertions, and changes the leader when it asks.

Usage: java_shares.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import sys
from subprocess import PIPE, Popen

import install
from cluster import Cluster
from suites import STABLE_LEADER


def main(tercet, _name, port, logs):
    with Cluster(tercet, int(port), logs, STABLE_LEADER) as cluster:
        cluster.command("queue", "create", "work", "--topic=jobs", "--lease=1h")
        command, line = [*install.java("clients"), "Shares", cluster.brokers], ""
        with Popen(command, stdin=PIPE, stdout=PIPE, text=True) as program:
            for line in program.stdout:
                if line == "transfer\n":
                    cluster.transfer()
                elif line == "kill\n":
                    cluster.kill(cluster.leader())
                else:
                    continue
                print(file=program.stdin, flush=True)
        cluster.check()
        assert program.returncode == 0, line
        queue = cluster.command("queue", "show", "work")
        assert (queue["waiting"], queue["held"], queue["dead"]) == (0, 0, 0), queue
        print(line, end="")


if __name__ == "__main__":
    main(*sys.argv[1:])
