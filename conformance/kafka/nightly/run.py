"""Runs other people's test suites and programs against three nodes: `cargo xtask kafka` calls it.

It installs first. Then it starts itself again in namespaces of its own: no test reaches more than
loopback, and no process outlives the run.
"""

import argparse
import contextlib
import os
import re
import shlex
import signal
import subprocess
import sys
import time
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatchcase
from functools import partial
from pathlib import Path

import install
from cluster import Cluster
from suites import INITIAL_DELAY, SCENARIOS, STABLE_LEADER, SUITES

LOGS = install.TOOLS / "logs" / time.strftime("%Y%m%d-%H%M%S")
# Each program with its installation, and the script that tests it.
PROGRAMS = {
    "quix": (install.quix, "faults.py"),
    "quix-once": (install.quix, "faults.py"),
    "rsyslog": (install.rsyslog, "faults.py"),
    "sarama": (install.sarama, "faults.py"),
    "quix-state": (install.quix, "state.py"),
    "faust": (install.faust, "state.py"),
    "sarama-holes": (install.sarama, "holes.py"),
}
# A JVM keeps two cores busy, so these run one at a time.
JAVA_PROGRAMS = {
    "java": (partial(install.java_program, "clients", "Clients"), "java_clients.py"),
    "java-shares": (partial(install.java_program, "clients", "Shares"), "java_shares.py"),
    "streams": (partial(install.java_program, "streams", "StreamsCount"), "streams.py"),
    "debezium": (install.debezium, "debezium.py"),
    "flink": (partial(install.java_program, "flink", "FlinkCount"), "flink.py"),
    "tools": (partial(install.jars, "tools"), "tools.py"),
    "importing": (install.importing, "importing.py"),
    "moving-out": (install.moving_out, "moving_out.py"),
}
PROGRAMS |= JAVA_PROGRAMS
# Each change runs this part, so it installs no package of Python.
PLAIN_PYTHON = "java"
COMPARISONS = ["differential", "differential-control"]
INSTALLS = {name: installation for name, (installation, _) in PROGRAMS.items()} | {
    "librdkafka": install.librdkafka,
    "librdkafka-consumer": install.librdkafka,
    "kafka-python": install.kafka_python,
    "confluent-kafka": install.confluent_kafka,
    **dict.fromkeys(COMPARISONS, install.apache_kafka),
}
TEST_TIMEOUT = 900
REASONS = tomllib.loads((install.HERE / "expected.toml").read_text())
UNEXPECTED = "NOT LISTED"


def execute(command, log, **options):
    """Returns whether the command succeeds in time, and its output."""
    log.parent.mkdir(parents=True, exist_ok=True)
    with open(log, "wb") as file:
        process = subprocess.Popen(
            command, stdout=file, stderr=file, start_new_session=True, **options
        )
        try:
            process.wait(TEST_TIMEOUT)
        except subprocess.TimeoutExpired:
            os.killpg(process.pid, signal.SIGKILL)
            file.write(f"\nkilled after {TEST_TIMEOUT} s\n".encode())
    return process.wait() == 0, log.read_text(errors="replace")


def matches(name, pattern):
    """Only `*` is special: the names of pytest's tests have brackets."""
    return fnmatchcase(name, pattern.replace("[", "[[]"))


def listed(name, key):
    """Returns the reason under which expected.toml has a test, if it does."""
    names = {name, name.replace("librdkafka-consumer ", "librdkafka ")}
    for reason, entry in REASONS.items():
        if any(matches(it, pattern) for it in names for pattern in entry.get(key, [])):
            return reason
    return None


def run_test(suite, test, variables):
    """Returns the row of the table in which the test counts."""
    name = f"{suite} {test.name}"
    if reason := listed(name, "not_run"):
        return f"not run: {reason}"
    log = LOGS / suite / (re.sub(r"[^\w.-]+", "_", test.name)[:200] + ".log")
    begun = time.monotonic()
    succeeded, output = execute(test.command, log, cwd=test.directory, env=os.environ | variables)
    reason = listed(name, "fail")
    if succeeded and re.search(test.passed, output):
        row, note = "passed", f", but is listed under '{reason}'" if reason else ""
    elif reason and re.search(REASONS[reason]["shows"], output):
        row, note = f"failed: {reason}", ""
    else:
        row = f"failed: {UNEXPECTED}"
        again = shlex.join(["cargo", "xtask", "kafka", suite, "--test", test.name])
        note = f"{' (it skips itself)' if succeeded else ''}\n    log: {log}\n    again: {again}"
    print(f"{time.monotonic() - begun:4.0f} s  {name}: {row}{note}", flush=True)
    return "passed, but listed" if row == "passed" and reason else row


def run_suites(args, suites):
    """Returns whether all went as expected.toml says."""
    tests = [(suite, test) for suite in suites for test in SUITES[suite]()]
    names = [f"{suite} {test.name}" for suite, test in tests]
    stale = [
        pattern
        for entry in REASONS.values()
        for pattern in entry.get("fail", []) + entry.get("not_run", [])
        if pattern.split()[0] in suites and not any(matches(name, pattern) for name in names)
    ]
    if stale:
        sys.exit(f"expected.toml lists tests that do not exist: {stale}")
    tests = [it for it in tests if not args.test or any(part in it[1].name for part in args.test)]
    if not tests:
        sys.exit(f"no test of {', '.join(suites)} has {' or '.join(args.test)} in its name")
    counts = Counter()
    for suite in suites:
        rows = run_suite(args, suite, [test for of, test in tests if of == suite])
        counts.update((suite, row) for row in rows)
    print_table(suites, counts)
    return not any(row == f"failed: {UNEXPECTED}" for _, row in counts)


def run_suite(args, suite, tests):
    """Runs the tests on new clusters, and returns the row of each."""
    with contextlib.ExitStack() as stack:
        clusters = {}
        for index, scenario in enumerate(sorted({test.scenario for test in tests})):
            settings = SCENARIOS[scenario] | INITIAL_DELAY | STABLE_LEADER
            cluster = Cluster(args.tercet, 10000 + 100 * index, LOGS / suite / scenario, settings)
            clusters[scenario] = stack.enter_context(cluster)
        jobs = [(test, test.variables(clusters[test.scenario].brokers)) for test in tests]
        rows = [run_test(suite, *job) for job in jobs if job[0].runs_alone]
        # A test in Python computes for a second or two, and has timeouts of that length.
        at_once = args.jobs if suite.startswith("librdkafka") else -(-args.jobs // 4)
        with ThreadPoolExecutor(at_once) as pool:
            rows += pool.map(
                lambda job: run_test(suite, *job), (it for it in jobs if not it[0].runs_alone)
            )
        for cluster in clusters.values():
            cluster.check()
    return rows


def print_table(suites, counts):
    rows = {row for _, row in counts}
    order = sorted(rows, key=lambda row: ("pfn".index(row[0]), row))
    run = [sum(counts[suite, row] for row in rows if row[0] != "n") for suite in suites]
    lines = [["tests", *suites], ["---"] * (len(suites) + 1), ["run", *run]]
    lines += [[row, *(counts[suite, row] or "–" for suite in suites)] for row in order]
    print()
    for line in lines:
        print(f"| {' | '.join(map(str, line))} |", flush=True)


def run_programs(args, programs):
    """Returns whether each program passes. Each has a cluster of its own."""

    def run(name):
        logs = LOGS / name
        python = sys.executable if name == PLAIN_PYTHON else install.python() / "bin/python"
        port = 11000 + 100 * programs.index(name)
        command = [python, install.HERE / PROGRAMS[name][1], args.tercet, name, str(port), logs]
        succeeded, output = execute(command, logs / "faults.log")
        said = "; ".join(
            re.findall(
                r"^(?:\d+ (?:records|commands), |[\w.]+(?:Error|Expired): ).*", output, re.MULTILINE
            )
        )
        again = f"\n    logs: {logs}\n    again: cargo xtask kafka {name}"
        print(f"{name}: {said}" if succeeded else f"{name}: FAILED: {said}{again}", flush=True)
        return succeeded

    print()
    with ThreadPoolExecutor() as pool:
        results = list(pool.map(run, (it for it in programs if it not in JAVA_PROGRAMS)))
    return all(results + [run(it) for it in programs if it in JAVA_PROGRAMS])


def run_comparison(args, part):
    """Returns whether the answers are those of Apache Kafka."""
    python = install.python() / "bin/python"
    command = [python, "-m", "differential", args.tercet, part, LOGS / part]
    command += [f"--seeds={args.seeds}", *(f"--test={text}" for text in args.test or [])]
    return subprocess.call(command, env=os.environ | {"PYTHONPATH": str(install.HERE)}) == 0


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tercet", type=lambda path: Path(path).resolve(strict=True))
    parser.add_argument("parts", nargs="+", choices=INSTALLS)
    parser.add_argument("--test", action="append", help="only tests with this in their names")
    parser.add_argument("--jobs", type=int, default=12, help="how many tests run at a time")
    parser.add_argument("--seeds", type=int, default=200, help="how many random sequences")
    parser.add_argument("--is-isolated", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args()
    if not args.is_isolated:
        if args.parts != [PLAIN_PYTHON]:
            install.python()
        for part in args.parts:
            INSTALLS[part]()
        namespaces = ["--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"]
        os.execvp("unshare", ["unshare", *namespaces, sys.executable, *sys.argv, "--is-isolated"])
    install.call("ip", "link", "set", "lo", "up")
    # With 127.0.0.1 alone, glibc resolves nothing for a client that asks for IPv4.
    install.call("ip", "address", "add", "127.0.0.2/8", "dev", "lo")
    # The nodes' data ends with the namespace, also if the run is killed.
    install.call("mount", "--types=tmpfs", "tmpfs", "/dev/shm")
    print(f"logs: {LOGS}", flush=True)
    suites = [part for part in args.parts if part in SUITES]
    programs = [part for part in args.parts if part in PROGRAMS]
    results = [
        not suites or run_suites(args, suites),
        not programs or run_programs(args, programs),
        *(run_comparison(args, part) for part in args.parts if part in COMPARISONS),
    ]
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
