"""Runs java/Clients.java, which has the assertions, and transfers the leadership when it asks.

Usage: java_clients.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import sys
from subprocess import PIPE, Popen

import install
from cluster import Cluster


def main(tercet, _name, port, logs):
    with Cluster(tercet, int(port), logs, {}) as cluster:
        command, line = [*install.java("clients"), "Clients", cluster.brokers], ""
        with Popen(command, stdin=PIPE, stdout=PIPE, text=True) as program:
            for line in program.stdout:
                if line == "transfer\n":
                    cluster.transfer()
                    print(file=program.stdin, flush=True)
        cluster.check()
        assert program.returncode == 0, line
        print(line, end="")


if __name__ == "__main__":
    main(*sys.argv[1:])
