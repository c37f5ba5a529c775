"""Kafka's command line tools change a cluster, and describe it after a transfer and after a kill.

Usage: tools.py TERCET PROGRAM PORT LOGS. The last line of the output has the figures.
"""

import json
import re
import subprocess
import sys
from pathlib import Path

import install
from cluster import NODES, TIMEOUT, Cluster
from confluent_kafka import Producer
from suites import STABLE_LEADER

# The class that each script `kafka-NAME.sh` starts.
CLASSES = {
    "acls": "AclCommand",
    "broker-api-versions": "BrokerApiVersionsCommand",
    "cluster": "ClusterTool",
    "configs": "ConfigCommand",
    "console-consumer": "consumer.ConsoleConsumer",
    "console-producer": "ConsoleProducer",
    "console-share-consumer": "consumer.ConsoleShareConsumer",
    "consumer-groups": "consumer.group.ConsumerGroupCommand",
    "delete-records": "DeleteRecordsCommand",
    "features": "FeatureCommand",
    "get-offsets": "GetOffsetShell",
    "groups": "GroupsCommand",
    "log-dirs": "LogDirsCommand",
    "metadata-quorum": "MetadataQuorumCommand",
    "share-groups": "consumer.group.ShareGroupCommand",
    "topics": "TopicCommand",
    "transactions": "TransactionsCommand",
}
NOTHING = r"\A\Z"
# The node gives a reason. The excluded words are the client's, for a request that is not offered.
REFUSAL = r"errors\.\w+Exception: (?!The node does not support)\w+ \w+"


class Tools:
    """Runs commands, and notes the wrong ones, so that one hides no other."""

    def __init__(self, cluster):
        self.cluster, self.count, self.wrong = cluster, 0, []

    def expect(self, line, *patterns, fails=False, stdin=""):
        """Each pattern must be in the output, whose columns are one space apart."""
        name, *words = line.split()
        words.insert(
            len(words) if name == "cluster" else 0, f"--bootstrap-server={self.cluster.brokers}"
        )
        java = [*install.java("tools"), "-Dorg.slf4j.simpleLogger.defaultLogLevel=error"]
        command = [*java, f"org.apache.kafka.tools.{CLASSES[name]}", *words]
        result = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=TIMEOUT, check=False
        )
        print(f"$ {line}\n{result.stdout}{result.stderr}", flush=True)
        # Some tools print an exception and end with 0.
        has_failed = result.returncode != 0 or "Exception" in result.stdout + result.stderr
        lines = (result.stdout + (result.stderr if fails else "")).strip().splitlines()
        text = "\n".join(" ".join(it.split()) for it in lines)
        missing = [it for it in patterns if not re.search(it, text, re.MULTILINE)]
        self.count += 1
        if missing or has_failed != fails:
            print(f"WRONG: status {result.returncode}, missing {missing}\n", flush=True)
            self.wrong.append(line)


def create(expect):
    expect(
        "topics --create --topic orders --config max.message.bytes=2097152", "Created topic orders"
    )
    expect("console-producer --topic orders", NOTHING, stdin="a\nb\nc\n")
    for protocol in ["classic", "consumer"]:
        group = f"--group {protocol} --command-property group.protocol={protocol}"
        consume = "console-consumer --topic orders --from-beginning --max-messages 2"
        expect(f"{consume} {group}", r"\Aa\nb\Z")
    expect(
        "configs --alter --group share --add-config share.auto.offset.reset=earliest", "Completed"
    )
    expect("console-share-consumer --topic orders --group share --max-messages 3", r"\Aa\nb\nc\Z")
    expect(
        "share-groups --reset-offsets --to-earliest --execute --group share --topic orders",
        "^share orders 0 0$",
    )
    expect("topics --alter --topic orders --partitions 2", NOTHING)
    expect("configs --alter --topic orders --add-config retention.ms=86400000", "Completed")
    expect(
        "configs --alter --group consumer --add-config consumer.session.timeout.ms=50000",
        "Completed",
    )


def open_transaction(cluster):
    settings = {"transactional.id": "open", "transaction.timeout.ms": 900_000, "log_level": 0}
    producer = Producer(settings | {"bootstrap.servers": cluster.brokers})
    producer.init_transactions(TIMEOUT)
    producer.begin_transaction()
    producer.produce("orders", "d", partition=1)
    assert producer.flush(TIMEOUT) == 0


def describe_topics(expect, leader):
    expect("topics --list", "^orders$")
    expect(
        "topics --describe --topic orders", "PartitionCount: 2", f"Partition: 1 Leader: {leader} "
    )
    expect(
        "configs --describe --topic orders",
        "^retention.ms=86400000 ",
        "^max.message.bytes=2097152 ",
    )
    expect("get-offsets --topic orders", "^orders:0:3$")
    expect("log-dirs --describe --topic-list orders", '"partition":"orders-0"')


def describe_groups(expect):
    expect("groups --list", "^classic Classic", "^consumer Consumer", "^share Share")
    expect("share-groups --list --state", "^share Empty$")
    expect("share-groups --describe --group share", "^share orders 0 0 3$")
    expect(
        "consumer-groups --describe --all-groups",
        "^classic orders 0 2 3 1 ",
        "^consumer orders 0 2 3 1 ",
    )
    expect("configs --describe --group consumer", "^consumer.session.timeout.ms=50000 ")
    expect("configs --describe --entity-type groups", "^consumer.session.timeout.ms=50000 ")


def describe_transactions(expect, leader):
    expect("transactions list", rf"^open {leader} \d+ Ongoing$")
    expect("transactions describe --transactional-id open", "Ongoing 900000 .* orders-1$")
    # The last column is the offset at which the open transaction begins.
    expect("transactions describe-producers --topic orders --partition 1", r"^\d+ 0 .* 0$")
    # Each open transaction is a candidate, and only the head of the table is left.
    expect(
        f"transactions find-hanging --broker-id {leader} --max-transaction-timeout 0",
        r"\ATopic Partition .*\Z",
    )


def describe_cluster(expect, leader):
    expect("cluster cluster-id", r"^Cluster ID: \S+$")
    expect("broker-api-versions", *(rf"\(id: {it} .* -> \($" for it in NODES))
    voters = "^CurrentVoters:" + "".join(f'(?=.*"id": {it})' for it in NODES)
    expect(
        "metadata-quorum describe --status",
        f"^LeaderId: {leader}$",
        "^HighWatermark: [1-9]",
        voters,
    )
    roles = (f"^{it} .* {'Leader' if it == leader else 'Follower'}$" for it in NODES)
    expect("metadata-quorum describe --replication", *roles)
    expect(
        "features describe",
        "transaction.version .* FinalizedVersionLevel: 2 ",
        "metadata.version .* FinalizedVersionLevel: 4.4-IV2 ",
        "group.version .* FinalizedVersionLevel: 1 ",
    )
    expect("acls --list", "SecurityDisabledException", fails=True)
    expect("configs --describe --entity-type users", NOTHING)
    expect("configs --describe --entity-type clients", NOTHING)


def describe(expect, leader):
    describe_topics(expect, leader)
    describe_groups(expect)
    describe_transactions(expect, leader)
    describe_cluster(expect, leader)


def ask_for_what_is_left_out(expect):
    for line in [
        "acls --add --allow-principal User:ann --operation Read --topic orders",
        "acls --remove --force --topic orders",
        "configs --alter --client app --add-config producer_byte_rate=1024",
        "configs --alter --user ann --add-config SCRAM-SHA-256=[password=example]",
    ]:
        expect(line, REFUSAL, fails=True)


def delete(expect, directory):
    expect("transactions forceTerminateTransaction --transactionalId open", NOTHING)
    expect("transactions describe-producers --topic orders --partition 1", r"\A.*(\n.* None)*\Z")
    file = Path(directory, "offsets.json")
    file.write_text(json.dumps({"partitions": [{"topic": "orders", "partition": 0, "offset": 1}]}))
    expect(f"delete-records --offset-json-file {file}", "orders-0 low_watermark: 1$")
    reset = "consumer-groups --reset-offsets --to-earliest --execute"
    expect(f"{reset} --group consumer --topic orders:0", "^consumer orders 0 1$")
    expect("consumer-groups --delete --group classic --group consumer", "was successful")
    expect("consumer-groups --list", NOTHING)
    expect("share-groups --delete-offsets --group share --topic orders", "^orders Successful$")
    expect("share-groups --delete --group share", "was successful")
    expect("topics --delete --topic orders", NOTHING)
    expect("topics --list", r"\Adefault\Z")


def main(tercet, _name, port, logs):
    with Cluster(tercet, int(port), logs, STABLE_LEADER) as cluster:
        tools = Tools(cluster)
        create(tools.expect)
        open_transaction(cluster)
        ask_for_what_is_left_out(tools.expect)
        cluster.transfer()
        describe(tools.expect, cluster.leader())
        with cluster.without_leader():
            describe_groups(tools.expect)
        describe(tools.expect, cluster.leader())
        delete(tools.expect, cluster.data)
        assert not tools.wrong, f"wrong output of {tools.wrong}"
        print(f"{tools.count} commands, all as expected through a transfer and a kill", flush=True)


if __name__ == "__main__":
    main(*sys.argv[1:])
