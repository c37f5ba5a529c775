"""Finds the tests of each suite. A test is one process, so none can spoil another's result."""

import os
import re
import subprocess
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path

import install

ADAPTERS = install.HERE / "adapters"
# The settings that the suites assume of their brokers. The first two have librdkafka's names.
SCENARIOS = {
    "default": {"TERCET_KAFKA_PARTITIONS": "4"},
    "noautocreate": {"TERCET_KAFKA_PARTITIONS": "4", "TERCET_KAFKA_AUTO_CREATE_TOPICS": "false"},
    "confluent": {},
}
# Kafka's default. Tests count on it to get two consumers into the first generation.
INITIAL_DELAY = {"TERCET_KAFKA_INITIAL_REBALANCE_DELAY": "3s"}
# The suites expect their leader to stay, also on a busy machine.
STABLE_LEADER = {"TERCET_HEARTBEAT": "200ms", "TERCET_ELECTION": "3s..5s"}


@dataclass
class Test:
    name: str
    command: list
    directory: Path
    # Returns the variables that point the test at these brokers.
    variables: Callable[[str], dict]
    # A test that ends with 0 has skipped itself, unless its output matches this.
    passed: str
    scenario: str = "default"
    runs_alone: bool = False


# These are run one function at a time: the first obstacle would hide the rest, or they take long.
SPLIT = {"0011", "0081", "0113", "0137", "0171", "0177"}
# The first two saturate the nodes, and the others measure time.
ALONE = {"0038", "0041", "0127", "0137", "0174"}
# Each variation of this function takes minutes, so it is run by itself.
VARIATIONS = {
    "u_multiple_subscription_changes": [
        f"use_rebalance_cb: {callback}, subscription_variation: {variation}"
        for callback in range(2)
        for variation in range(3)
    ]
}


def librdkafka():
    directory = install.librdkafka() / "librdkafka/tests"
    entry = r"^ +_TEST\(((\d{4})_\w+),(.*?)(?=^ +_TEST\(|\{NULL})"
    table = re.findall(entry, read(directory / "test.c"), re.MULTILINE | re.DOTALL)
    # The runner selects by number and scenario, so the first such test stands for all.
    selections = {}
    for name, number, flags in table:
        if not re.search("TEST_F_LOCAL|TEST_F_MANUAL", flags) and not name.endswith("_mock"):
            scenario = "noautocreate" if "noautocreate" in flags else "default"
            selections.setdefault((number, scenario), name)
    for (number, scenario), name in selections.items():
        if number in SPLIT:
            (source,) = directory.glob(f"{number}-*.c*")
            for function in subtests(read(source), name):
                for variation in VARIATIONS.get(function, [""]):
                    yield librdkafka_test(directory, name, scenario, function, variation)
        else:
            yield librdkafka_test(directory, name, scenario)


def librdkafka_consumer():
    """The same tests with the group protocol of Kafka 4."""
    added = {"TEST_CONSUMER_GROUP_PROTOCOL": "consumer"}
    for test in librdkafka():
        yield replace(test, variables=lambda brokers, test=test: test.variables(brokers) | added)


def read(path):
    return path.read_text(errors="replace")


def subtests(source, test):
    """Returns the subtests that the main function of a test calls, but for those on a mock."""
    functions = dict(
        re.findall(
            r"^(?:static )?(?:(?:void|int) )?(\w+)\((.*?)^}", source, re.MULTILINE | re.DOTALL
        )
    )
    called = [f"main_{test}"]
    for function in called:
        names = dict.fromkeys(re.findall(r"(\w+)\(", functions[function]))
        called += [name for name in names if name in functions and name not in called]
    is_subtest = re.compile(r"SUB_TEST(_QUICK)?\(").search
    return [
        it for it in called if is_subtest(functions[it]) and "mock_cluster" not in functions[it]
    ]


def librdkafka_test(directory, name, scenario, function=None, variation=""):
    number = name[:4]

    def variables(brokers):
        settings = directory / f"{scenario}.conf"
        settings.write_text(f"bootstrap.servers={brokers}\ntest.topic.random=true\n")
        return {
            "TESTS": number,
            "TEST_KAFKA_VERSION": install.APACHE_KAFKA,
            "RDKAFKA_TEST_CONF": str(settings),
            "BROKERS": brokers,
            "KAFKA_PATH": str(ADAPTERS),
            "PATH": f"{install.python()}/bin:{os.environ['PATH']}",
            "LD_LIBRARY_PATH": f"{directory}/../src:{directory}/../src-cpp",
            # With it, the suite only warns of what is slow.
            "CI": "true",
        } | ({"SUBTESTS": variation or f"{function}:"} if function else {})

    command = ["./test-runner", "-L", "-p1", "-s", scenario]
    if function:
        passed, name = rf"\[ {function}:.*: PASS ", f"{number}::{function}"
        name += f"[{variation}]" if variation else ""
    else:
        passed = rf"Test {name} PASSED"
    return Test(name, command, directory, variables, passed, scenario, number in ALONE)


def pytest(directory, paths, variables, scenario="default"):
    command = [install.python() / "bin/python", "-m", "pytest", "-p", "no:cacheprovider"]

    def all_variables(brokers):
        return variables(brokers) | {"PYTHONPATH": str(ADAPTERS)}

    command += ["-p", "missing_modules", "--quiet", "-rs", "--tb=short", "--log-level=INFO"]
    listing = subprocess.run(
        [*command, "--collect-only", *paths],
        cwd=directory,
        env=os.environ | all_variables("127.0.0.1:1"),
        stdout=subprocess.PIPE,
        text=True,
        check=False,
    )
    if listing.returncode != 0:
        raise RuntimeError(f"pytest cannot list the tests in {directory}:\n{listing.stdout}")
    for test in re.findall(r"^\S+\.py::.+$", listing.stdout, re.MULTILINE):
        name = re.sub(r"^[^:]*/|\.py", "", test)
        # These share a transactional id, and would fence each other.
        runs_alone, passed = "transaction" in name, r"(?m)^1 passed"
        yield Test(name, [*command, test], directory, all_variables, passed, scenario, runs_alone)


def kafka_python():
    def variables(brokers):
        uri = f"kafka://{brokers.split(',')[0]}"
        return {
            "KAFKA_URI": uri,
            "KAFKA_VERSION": install.APACHE_KAFKA,
            "KAFKA_ROOT": str(ADAPTERS),
            "PYTEST_PLUGINS": "late_topics",
        }

    return pytest(install.kafka_python(), ["test/integration"], variables)


def confluent_kafka():
    def variables(brokers):
        return {"BROKERS": brokers, "MY_BOOTSTRAP_SERVER_ENV": brokers}

    directory = install.confluent_kafka()
    # The rest tests a schema registry.
    paths = [f"tests/integration/{part}" for part in ["consumer", "producer", "serialization"]]
    yield from pytest(directory, paths, variables, "confluent")
    python = [install.python() / "bin/python", ADAPTERS / "old_script.py"]
    script = [*python, "tests/integration/integration_test.py"]
    # The consumers read what the producers of `--performance` write.
    for modes in [["--producer", "--consumer", "--performance"], ["--admin"]]:
        command = [*script, *modes, "tests/integration/testconf.json"]
        name = f"integration_test::{modes[0][2:]}"
        yield Test(
            name, command, directory, variables, "= Done =", "confluent", "--performance" in modes
        )


SUITES = {
    "librdkafka": librdkafka,
    "librdkafka-consumer": librdkafka_consumer,
    "kafka-python": kafka_python,
    "confluent-kafka": confluent_kafka,
}
