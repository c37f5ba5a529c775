"""Measures Tercet and Apache Kafka in turns, with Kafka's clients. ../README.md has the method."""

import argparse
import json
import os
import platform
import signal
import sys
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path
from statistics import median
from subprocess import PIPE, CalledProcessError, check_output

import confluent_kafka
import flink
import groups
import imports
from clusters import (
    TIMEOUT,
    Cluster,
    Kafka,
    Process,
    Tercet,
    compile_java,
    fetch_jars,
    java,
    proc_value,
)

HERE = Path(__file__).resolve().parent
SYSTEMS = ["tercet", "other", "kafka", "kafka-synced"]
CLIENTS = ["java", "librdkafka"]
# A JVM is warm while its compiler threads have less than this share of the processor time.
WARM = 0.05
# A cluster with more is cleared before the next turn, which adds less than 2 GB.
DISK_BYTES_MAX = 5e9
UNITS = {"per_second": "records/s", "nodes_us": "µs", "p50_ms": "ms", "longest_ms": "ms"}
ENDINGS = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGALRM)


@dataclass
class Row:
    title: str
    load: str  # A method of `Loads`, and its arguments.
    partitions: int
    figure: str = "per_second"  # The key of a sample that is compared.
    fill: str = ""  # The load that writes the topic first, always under Java's client.
    synced: bool = True  # Whether "kafka-synced" takes part.
    usual: bool = True  # Whether it runs without `--rows`.
    kills: bool = False
    shares: bool = False  # Whether it has a share group, which runs only under Java's client.


def jobs(backlog: int, batch: int) -> Row:
    title, sizes = f"jobs, {batch} at a time, 16 workers", f"{backlog} {batch}"
    return Row(title, f"jobs {sizes}", 0, fill=f"backlog {sizes}", usual=False, shares=True)


LZ4 = "compression.type=lz4 batch.size=262144 linger.ms=20"
# Loads with many requests come first, because they warm Kafka best. A kill leaves it cold.
ROWS = {
    "waiting-16": Row("16 waiting producers, 12 partitions", "waiting 16", 12),
    "waiting-1": Row("1 waiting producer", "waiting 1", 1),
    "default": Row("default producer, 1 KiB, 1 partition", "bulk 500000 1024", 1),
    "spread": Row("default producer, 100 partitions", "bulk 1500000 256", 100, usual=False),
    "lz4": Row("lz4, 1 KiB, 12 partitions", f"bulk 1000000 1024 {LZ4}", 12, usual=False),
    "transactions": Row("transactions of 10 records", "transactions 10", 4, usual=False),
    "replay-batches": Row(
        "replay of batches, 1 KiB, 12 partitions",
        "replay 500000",
        12,
        fill="bulk 500000 1024",
        synced=False,
    ),
    "replay-singles": Row(
        "replay of records that came one by one, 12 partitions",
        "replay 100000",
        12,
        fill="bulk 100000 256 batch.size=0",
        synced=False,
    ),
    "jobs-1": jobs(48_000, 1),
    "jobs-100": jobs(1_920_000, 100),
    "live": Row("delay to a live consumer, 500/s", "live 500", 10, "p50_ms"),
    "wide-10": Row("to a consumer of 10 partitions", "lockstep 10", 10, "nodes_us", synced=False),
    "wide-1000": Row(
        "to a consumer of 1,000 partitions", "lockstep 10", 1000, "nodes_us", synced=False
    ),
    "kill": Row("pause after a kill", "live 100", 10, "longest_ms", synced=False, kills=True),
}


@dataclass
class Scenario:
    """A row with a program and figures of its own. It runs only with `--rows`."""

    title: str
    run: Callable[[Cluster, argparse.Namespace, ExitStack], dict[str, float]]
    systems: tuple[str, ...] = ("tercet", "other")
    repeats: bool = False  # Whether it runs in each round, or once.


WITH_KAFKA = ("tercet", "other", "kafka")
SCENARIOS = {
    "group-join": Scenario("a member joins a group of 50", groups.join, WITH_KAFKA, repeats=True),
    "group-faults": Scenario("a group through transfers and kills", groups.faults),
    "flink": Scenario("Flink is killed and restored", flink.restore, WITH_KAFKA),
    "import": Scenario("an import from Kafka", imports.measure),
}
# Scenarios come first, because the row `kill` must be last.
NAMES = [*SCENARIOS, *ROWS]


@dataclass
class Result:
    row: str
    client: str
    system: str
    warm_up_seconds: float
    samples: list[dict[str, float]] = field(default_factory=list)  # One for each round.

    def values(self, key: str) -> list[float]:
        return [sample[key] for sample in self.samples if key in sample]


class Client(Process):
    """Loads.java or librdkafka.py. One process serves all systems. Times are in nanoseconds.

    it reads   BROKERS TOPIC,... SECONDS LOAD NUMBER [ARGUMENT ...]
    it prints  go                 once it is connected
               [records, time]    as the load ends
               [delay, ...]       once it has checked the records, and closed its connections
    """

    def begin(self, cluster: Cluster, topics: list[str], seconds: float, load: str) -> None:
        print(cluster.brokers, ",".join(topics), seconds, load, file=self.stdin, flush=True)
        self.line(seconds)


@dataclass
class Trial:
    """One row on one system."""

    row: Row
    system: str
    cluster: Cluster
    seconds: float
    topics: list[str] = field(default_factory=list)

    def prepare(self) -> None:
        if not self.row.fill and self.cluster.disk_bytes() > DISK_BYTES_MAX:
            self.cluster.clear()
        synced = self.system == "kafka-synced"
        if self.row.shares and isinstance(self.cluster, Kafka):
            self.cluster.sync_acknowledgements(synced)
        if not set(self.topics) & set(self.cluster.topics):
            settings = {"flush.messages": "1"} if synced and not self.row.fill else {}
            self.topics = self.cluster.create(self.row.partitions, settings)
        self.cluster.until("all replicas are in sync", self.cluster.is_whole)
        # What one system has left in the page cache must not slow the syncs of the next.
        os.sync()

    def fill(self, client: Client) -> None:
        self.prepare()
        client.begin(self.cluster, self.topics, TIMEOUT, self.row.fill)
        client.line(TIMEOUT)
        client.line(0)

    def warm(self, client: Client, most: float) -> float:
        """Repeats the load until the nodes and the client are warm. Returns the seconds taken."""
        began, needed = time.monotonic(), 0 if self.row.kills else 1
        while needed and time.monotonic() - began < most:
            # Compilers work in bursts, so one quiet turn after a cold one proves little.
            needed = 2 if is_cold(self.measure(client)) else needed - 1
        return time.monotonic() - began

    def turn(self, client: Client, most: float) -> dict[str, float]:
        """Returns the first warm sample, or the last one after `most` seconds."""
        if self.row.kills:
            return self.kill(client)
        began, sample = time.monotonic(), self.measure(client)
        while is_cold(sample) and time.monotonic() - began < most:
            sample = self.measure(client)
        return sample

    def measure(self, client: Client) -> dict[str, float]:
        self.prepare()
        client.begin(self.cluster, self.topics, self.seconds, self.row.load)
        before = self.times(client)
        records, nanoseconds = json.loads(client.line(self.seconds))
        used = (after - earlier for earlier, after in zip(before, self.times(client)))
        nodes, nodes_compiler, own, own_compiler = used
        sample = {
            "records": records,
            "per_second": records / nanoseconds * 1e9,
            "nodes_us": nodes / records * 1e6,
            "client_us": own / records * 1e6,
            "compiling": nodes_compiler / nodes,
            "client_compiling": own_compiler / (own + nodes),
            "memory_mib": max(node.peak_mib() for node in self.cluster.nodes.values()),
        }
        if delays := sorted(json.loads(client.line(0))):
            sample["p50_ms"] = median(delays) / 1e6
            sample["p99_ms"] = delays[len(delays) * 99 // 100] / 1e6
        compiling = f"nodes {sample['compiling']:.0%}, client {sample['client_compiling']:.0%}"
        say(f"  {self.system}: {number(sample[self.row.figure])}; compiling: {compiling}")
        return sample

    def times(self, client: Client) -> list[float]:
        self.cluster.check()
        return [
            sum(map(clock, processes))
            for processes in (self.cluster.nodes.values(), [client])
            for clock in (Process.seconds, Process.compiler_seconds)
        ]

    def kill(self, client: Client) -> dict[str, float]:
        self.prepare()
        leader = self.cluster.leader(self.topics[0])
        client.begin(self.cluster, self.topics, self.seconds, self.row.load)
        time.sleep(self.seconds / 3)
        self.cluster.nodes[leader].end()
        client.line(self.seconds)
        longest = max(json.loads(client.line(0))) / 1e6
        say(f"  {self.system}: {number(longest)}")
        self.cluster.start_node(leader)
        self.cluster.until("the killed node is back", self.cluster.is_whole)
        return {"longest_ms": longest}


def main() -> None:
    options = parse_options()
    for ending in ENDINGS:
        signal.signal(ending, interrupt)
    fetch_jars(options.jars, HERE / "pom.xml")
    report = describe(options)
    results: list[Result] = []
    with ExitStack() as stack:
        try:
            clusters, clients = start(options, stack)
            for name in (name for name in NAMES if name in options.rows):
                for cluster in clusters.values():
                    if cluster.topics:
                        cluster.clear()
                if name in SCENARIOS:
                    results += play(name, clusters, options)
                else:
                    results += compare(name, clusters, clients, options)
                if options.json:
                    report["results"] = [asdict(result) for result in results]
                    options.json.write_text(json.dumps(report, indent=2) + "\n")
        finally:
            # A second Ctrl-C must not cut the cleaning up short.
            for ending in ENDINGS:
                signal.signal(ending, signal.SIG_IGN)
            if loads := [each for each in results if each.row in ROWS]:
                print_table(loads)
            if scenarios := [each for each in results if each.row in SCENARIOS]:
                print_scenarios(scenarios)


def parse_options() -> argparse.Namespace:
    def path(text: str) -> Path:
        return Path(text).expanduser().resolve()

    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("--tercet", type=path, default=f"{HERE}/../../../target/release/tercet", help="the program")
    add("--other", type=path, help="a second build of it")
    add("--only", nargs="+", choices=SYSTEMS, help="the systems")
    add("--clients", nargs="+", choices=CLIENTS, default=CLIENTS)
    usual = [name for name, row in ROWS.items() if row.usual]
    add("--rows", nargs="+", choices=NAMES, default=usual, metavar="ROW", help=", ".join(NAMES))
    add("--rounds", type=int, default=3, help="default: %(default)s")
    add("--seconds", type=float, default=3, help="of a turn (default: %(default)s)")
    add("--warm", type=float, default=180, help="most seconds of a warm-up (default: %(default)s)")
    add("--rewarm", type=float, help="most seconds of repeating a cold turn (default: as --warm)")
    add("--job-partitions", type=int, default=1, choices=(1, 3, 8, 16), help="default: 1")
    add("--faults", type=int, default=20, help="of each kind (default: %(default)s)")
    add("--flink-minutes", type=float, default=30, help="before its kill (default: %(default)s)")
    add("--down-minutes", type=float, default=12, help="before its restore (default: %(default)s)")
    add("--json", type=path, help="a file for all samples, the machine and the versions")
    add("--dir", type=path, default=".", help="where the nodes write (default: here)")
    add("--jars", type=path, default="~/.cache/kafka-jars", help="default: %(default)s")
    options = parser.parse_args()
    if options.rounds < 1 or options.seconds < 0.1:
        parser.error("a run needs at least one round of 0.1 seconds")
    if min(options.faults, options.flink_minutes, options.down_minutes) <= 0:
        parser.error("--faults, --flink-minutes and --down-minutes must be above 0")
    options.rewarm = options.warm if options.rewarm is None else options.rewarm
    options.only = options.only or [name for name in SYSTEMS if name != "other" or options.other]
    for name, scenario in SCENARIOS.items():
        if name in options.rows and not set(scenario.systems) & set(options.only):
            parser.error(f"{name} runs only on: {', '.join(scenario.systems)}")
    options.programs = {name: vars(options)[name] for name in SYSTEMS[:2] if name in options.only}
    for name, program in options.programs.items():
        if not (program and program.is_file()):
            parser.error(f"--{name} must name a program")
    return options


def interrupt(ending: int, _frame: object) -> None:
    if ending == signal.SIGALRM:
        raise RuntimeError(f"the client still waits for records or answers after {TIMEOUT} s")
    sys.exit(128 + ending)


def describe(options: argparse.Namespace) -> dict[str, object]:
    def line(index: int, *command: str) -> str:
        return check_output(command, text=True).splitlines()[index]

    versions = {name: line(0, program, "--version") for name, program in options.programs.items()}
    versions["kafka"] = next(options.jars.glob("kafka-clients-*")).stem.split("-")[2]
    versions["java"] = line(0, "java", "--version")
    if "librdkafka" in options.clients:
        versions["librdkafka"] = confluent_kafka.libversion()[0]
        versions["kcat"] = line(3, "kcat", "-V")
    machine = {
        "processor": proc_value("cpuinfo", "model name"),
        "cores": len(os.sched_getaffinity(0)),
        "memory": proc_value("meminfo", "MemTotal"),
        "system": platform.platform(),
        "file_system": line(1, "df", "--output=fstype", options.dir),
    }
    keys = ("rounds", "seconds", "warm", "job_partitions", "flink_minutes", "down_minutes")
    settings = {key: vars(options)[key] for key in keys}
    return {"date": time.strftime("%F"), "machine": machine, "versions": versions, **settings}


def start(
    options: argparse.Namespace, stack: ExitStack
) -> tuple[dict[str, Cluster], dict[str, Client]]:
    temporary = tempfile.TemporaryDirectory(prefix="compare-tercet-", dir=options.dir)
    directory = Path(stack.enter_context(temporary))
    compile_java(options.jars, directory, *HERE.glob("*.java"))
    jvm = java(options.jars, directory)
    commands = [[*jvm, "-Xms1G", "-Xmx1G", "Loads"], [sys.executable, str(HERE / "librdkafka.py")]]
    clients = {}
    for name, command in zip(CLIENTS, commands):
        clients[name] = Client(command, stdin=PIPE, stdout=PIPE)
        stack.callback(clients[name].end)
    clusters: dict[str, Cluster] = {
        name: Tercet(directory / name, [str(program)]) for name, program in options.programs.items()
    }
    kafka = Kafka(directory / "kafka", jvm)
    clusters.update({name: kafka for name in SYSTEMS[2:] if name in options.only})
    for cluster in dict.fromkeys(clusters.values()):
        stack.callback(cluster.stop)
        cluster.allows_hour = "flink" in options.rows
        cluster.start()
    return clusters, clients


def compare(
    name: str, clusters: dict[str, Cluster], clients: dict[str, Client], options: argparse.Namespace
) -> list[Result]:
    row, results = ROWS[name], []
    if row.shares:
        row = replace(row, partitions=options.job_partitions)
    systems = [system for system in clusters if row.synced or system != "kafka-synced"]
    trials = [Trial(row, system, clusters[system], options.seconds) for system in systems]
    if row.fill:
        say(f"{name}: filling")
        for trial in trials:
            trial.fill(clients["java"])
    for kind in ["java"] if row.shares else options.clients:
        say(f"{name}, {kind}: warming up")
        # Kafka is first, because the client gets warm meanwhile.
        ordered = sorted(trials, key=lambda trial: trial.system != "kafka")
        warmed = {trial.system: trial.warm(clients[kind], options.warm) for trial in ordered}
        found = [Result(name, kind, system, warmed[system]) for system in systems]
        say(f"{name}, {kind}: measuring")
        for _ in range(options.rounds):
            for trial, result in zip(trials, found):
                result.samples.append(trial.turn(clients[kind], options.rewarm))
        results += found
    return results


def play(name: str, clusters: dict[str, Cluster], options: argparse.Namespace) -> list[Result]:
    scenario = SCENARIOS[name]
    results = [Result(name, "java", system, 0) for system in clusters if system in scenario.systems]
    for _ in range(options.rounds if scenario.repeats else 1):
        for result in results:
            say(f"{name}, {result.system}: running")
            with ExitStack() as stack:
                result.samples.append(scenario.run(clusters[result.system], options, stack))
    return results


def print_scenarios(results: list[Result]) -> None:
    print("\n| scenario | system | figure | median | range |\n| --- | --- | --- | ---: | ---: |")
    for each in results:
        for figure in each.samples[0]:
            values = each.values(figure)
            spread = f"{number(min(values))}–{number(max(values))}" if len(values) > 1 else ""
            cells = [SCENARIOS[each.row].title, each.system, figure, number(median(values)), spread]
            print("|", " | ".join(cells), "|")


def print_table(results: list[Result]) -> None:
    head = ["load", "client", "system", "median", "range", "tercet ÷ this", "p99, ms"]
    head += ["nodes, µs/record", "client, µs/record", "compiling: nodes", "compiling: client"]
    lines = [head, ["---"] * 3 + ["---:"] * (len(head) - 3)]
    of_tercet: dict[tuple[str, str], float] = {}

    def cells(title: str, client: str, system: str, values: list[float], unit: str) -> list[str]:
        middle, ratio = median(values), ""
        if system == "tercet":
            of_tercet[title, client] = middle
        elif (title, client) in of_tercet:
            ratio = f"{of_tercet[title, client] / middle:.2f}×"
        spread = f"{number(min(values))}–{number(max(values))}"
        return [title, client, system, f"{number(middle)} {unit}", spread, ratio]

    peaks: dict[str, list[list[float]]] = {}
    for each in results:
        row = ROWS[each.row]
        line = cells(
            row.title, each.client, each.system, each.values(row.figure), UNITS[row.figure]
        )
        if not row.kills:
            for values in map(each.values, ("p99_ms", "nodes_us", "client_us")):
                line.append(number(median(values)) if values else "")
            for share in map(max, map(each.values, ("compiling", "client_compiling"))):
                line.append(f"{share:.1%}" + (" **cold**" if share >= WARM else ""))
            peaks.setdefault(each.system.split("-")[0], []).append(each.values("memory_mib"))
        lines.append(line)
    for system, rows in peaks.items():
        by_round = [max(values) for values in zip(*rows)]
        lines.append(cells("peak memory of a node", "", system, by_round, "MiB"))
    for line in lines:
        print("|", " | ".join(line + [""] * (len(head) - len(line))), "|")


def is_cold(sample: dict[str, float]) -> bool:
    return max(sample["compiling"], sample["client_compiling"]) >= WARM


def number(value: float) -> str:
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"


def say(text: str) -> None:
    print(time.strftime("%T"), text, file=sys.stderr)


if __name__ == "__main__":
    try:
        main()
    except (RuntimeError, OSError, CalledProcessError) as error:
        sys.exit(f"error: {error}")
