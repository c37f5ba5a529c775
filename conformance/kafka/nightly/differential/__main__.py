"""Sends the same sequences of requests to Apache Kafka and to Tercet, and compares the answers."""

import argparse
import contextlib
import functools
import inspect
import random
import re
import secrets
import shlex
import sys
import tomllib
from collections import Counter
from pathlib import Path

from cluster import Cluster
from suites import STABLE_LEADER

from . import consumer_groups, describing, seeded, share_groups, topics, transactions, written
from .answers import Normaliser, differences
from .apache import apache_kafka
from .client import Client
from .wire import common_versions, offered_versions

ACCEPTED = tomllib.loads(Path(__file__).with_name("accepted.toml").read_text())
SETTINGS = STABLE_LEADER | {"TERCET_KAFKA_INITIAL_REBALANCE_DELAY": "0ms"}
# Sequences leave their topics behind, so the brokers are replaced after so many.
SEQUENCES_PER_START = 300
# Later versions of this request are for brokers.
HIGHEST = {"AddPartitionsToTxn": 3}
HIGHEST_OF_KAFKA_3 = HIGHEST | {"Produce": 11, "Fetch": 17, "ListOffsets": 9, "Metadata": 12}
HIGHEST_OF_KAFKA_3 |= {"OffsetCommit": 9, "OffsetFetch": 9, "DescribeGroups": 5, "DeleteGroups": 2}
HIGHEST_OF_KAFKA_3 |= {"EndTxn": 4, "TxnOffsetCommit": 4, "ListTransactions": 1}
# The sequences of these files, and those called `seed4-NUMBER`, have the versions of Kafka 4.
FILES_FOR_KAFKA_4 = [consumer_groups, describing, share_groups, topics, transactions]


class Diverged(Exception):
    """The brokers may have different states now, so further answers would prove nothing."""


class Both:
    """Has the steps of `Client`. It gives each to both brokers, and returns whether Kafka took it."""

    def __init__(self, name, addresses, versions, is_control):
        prefix = secrets.token_hex(4) + "-"
        self.sides = [
            (Client(address, prefix, versions, is_apache), Normaliser(prefix))
            for address, is_apache in zip(addresses, [True, is_control], strict=True)
        ]
        self.name, self.versions = name, versions
        self.accepted = {} if is_control else ACCEPTED
        self.lines, self.seen, self.counts = [], set(), Counter()

    def __getattr__(self, method):
        return functools.partial(self.step, method)

    def step(self, method, /, *args, **fields):
        words = [*map(repr, args), *(f"{name}={value!r}" for name, value in fields.items())]
        step, answers = f"{method}({', '.join(word[:100] for word in words)})", []
        self.lines.append(step)
        self.counts["steps"] += 1
        for client, normaliser in self.sides:
            self.asked = "Kafka" if client.is_apache else "Tercet"
            answers.append(normaliser.flatten(getattr(client, method)(*args, **fields)))
        codes = {code for name, code in answers[0].items() if name.endswith("error_code")} - {"OK"}
        self.lines[-1] += f"  # {' '.join(sorted(codes)) or 'OK'}"
        found = differences(*answers)
        context = "\n".join(self.lines + found)
        entries = {line: self.entry_for(step, line, context) for line in found}
        unlisted = [f"    DIFFERS {line[:300]}" for line, entry in entries.items() if not entry]
        self.lines += unlisted
        self.counts["failed"] |= bool(unlisted)
        # A written sequence goes on, to show the consequences.
        if self.name not in written.SEQUENCES and (
            unlisted or any(it.get("diverges") for it in entries.values())
        ):
            raise Diverged
        return not codes

    def entry_for(self, step, line, context):
        for reason, entry in self.accepted.items():
            if (
                re.match(entry["step"], step)
                and entry.get("sequence", self.name) == self.name
                and re.search(entry.get("context", ""), context)
            ):
                for pattern in entry["shows"]:
                    if re.fullmatch(f"(.*/)?(?:{pattern})", line):
                        self.seen.add((reason, pattern))
                        return entry
        return None


def play(name, addresses, ranges, is_control):
    """A written sequence has the newest versions of its Kafka, a seeded one also older ones."""
    file = inspect.getmodule(written.SEQUENCES.get(name))
    is_new = name.startswith("seed4-") or file in FILES_FOR_KAFKA_4
    highest = HIGHEST if is_new else HIGHEST_OF_KAFKA_3
    ranges = {
        api: [it for it in each if it <= highest.get(api, it)] for api, each in ranges.items()
    }
    versions = {api: each[-1] for api, each in ranges.items()}
    older = {} if name in written.SEQUENCES else seeded.older_versions(name, ranges)
    both = Both(name, addresses, versions | older, is_control)
    both.lines += [f"# with the versions {older}"] * bool(older)
    try:
        if name in written.SEQUENCES:
            written.SEQUENCES[name](both)
        else:
            seeded.sequence(both, random.Random(name))
    except Diverged:
        both.counts["ended early"] = 1
    except Exception as error:  # noqa: BLE001 (an answer that is missing or malformed is a finding)
        both.lines.append(f"    NO VALID ANSWER from {both.asked}: {error!r}")
        both.counts["failed"] = both.counts["stuck"] = 1
    for client, _ in both.sides:
        client.close()
    return both


@contextlib.contextmanager
def brokers(args, is_control):
    """Yields the addresses of the two brokers, and the versions that they share."""
    with contextlib.ExitStack() as stack:
        addresses = [stack.enter_context(apache_kafka(12100, args.logs))]
        if is_control:
            addresses.append(stack.enter_context(apache_kafka(12200, args.logs)))
        else:
            cluster = stack.enter_context(Cluster(args.tercet, 12000, args.logs, SETTINGS))
            addresses.append(cluster.kafka_address(cluster.leader()))
        ranges = common_versions(*addresses)
        for address in addresses:
            Client(
                address, "", {api: it[-1] for api, it in ranges.items()}, False
            ).await_coordinators()
        yield addresses, ranges


def chosen(args):
    names = [*written.SEQUENCES, *(f"seed-{seed}" for seed in range(args.seeds))]
    names += [f"seed4-{seed}" for seed in range(args.seeds // 2)]
    if not args.test:
        return names
    seeds = [text for text in args.test if re.fullmatch(r"seed4?-\d+", text)]
    return [name for name in written.SEQUENCES if any(text in name for text in args.test)] + seeds


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("tercet")
    parser.add_argument("part", choices=["differential", "differential-control"])
    parser.add_argument("logs", type=Path)
    parser.add_argument("--test", action="append")
    parser.add_argument("--seeds", type=int, required=True)
    args = parser.parse_args()
    is_control, names = args.part == "differential-control", chosen(args)
    if not names:
        sys.exit(
            f"no such sequence: choose seed[4]-NUMBER, or one of {', '.join(written.SEQUENCES)}"
        )
    counts, seen, sent = Counter(sequences=len(names)), set(), set()
    while names:
        with brokers(args, is_control) as (addresses, ranges):
            offered = offered_versions(addresses[1])
            for _ in range(min(len(names), SEQUENCES_PER_START)):
                both = play(names.pop(0), addresses, ranges, is_control)
                counts.update(both.counts)
                seen |= both.seen
                sent.update(*(it.sent for it in both.sides[1][0].connections.values()))
                if both.counts["failed"]:
                    again = [args.part, "--test", both.name, "--program", args.tercet]
                    lines = [*both.lines, f"again: cargo xtask kafka {shlex.join(again)}"]
                    print(
                        f"{both.name}: FAILED (Kafka -> the other)",
                        *lines,
                        sep="\n    ",
                        flush=True,
                    )
                if both.counts["stuck"]:
                    break
    if not is_control and not args.test:
        for api, versions in offered.items():
            if (api, versions[-1]) not in sent:
                print(f"FAILED: no sequence sends version {versions[-1]} of the request {api}")
                counts["failed"] += 1
        for reason, entry in ACCEPTED.items():
            for pattern in entry["shows"]:
                if (reason, pattern) not in seen:
                    print(f"accepted.toml lists what did not occur: {reason}: {pattern}")
    totals = [f"{counts[it]} {it}" for it in ["sequences", "steps", "ended early", "failed"]]
    print(f"{args.part}: {', '.join(totals)}")
    sys.exit(counts["failed"] > 0)


if __name__ == "__main__":
    main()
