"""The steps of a sequence, as one broker gets them. A new request is a new method of `Client`.

A step names topics, groups, members and producers by short names. The client remembers the ids that
its broker gave them. Further keywords replace the request's fields of these names.
"""

from __future__ import annotations

import time
import uuid
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from kafka.protocol.consumer.metadata import ConsumerProtocolSubscription

from . import records
from .wire import TIMEOUT, Connection, error_codes, find, structs

# Each client repeats its request after these.
RETRIABLE = {
    "CONCURRENT_TRANSACTIONS",
    "COORDINATOR_LOAD_IN_PROGRESS",
    "COORDINATOR_NOT_AVAILABLE",
    "NOT_COORDINATOR",
    "NOT_LEADER_FOR_PARTITION",
    "NOT_LEADER_OR_FOLLOWER",
}
OFFSETS = {"offset", "base_offset", "log_start_offset", "last_stable_offset"}
OFFSETS |= {"low_watermark", "high_watermark", "current_txn_start_offset"}
TOPIC_RESOURCE = 2
# No session or transaction times out during a sequence.
LONG_MS = 600_000


def poll(ask, is_final):
    deadline = time.monotonic() + TIMEOUT
    while not is_final(answer := ask()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"still {answer}")
        time.sleep(0.005)
    return answer


@dataclass
class Producer:
    transactional_id: str | None = None
    id: int = -1
    epoch: int = -1
    sequences: Counter = field(default_factory=Counter)


@dataclass
class Member:
    id: str = ""
    instance: str | None = None
    generation: int = -1


@dataclass
class Log:
    """The acknowledged offsets of a partition."""

    offsets: set = field(default_factory=set)
    has_markers: bool = False


class Client:
    def __init__(self, address, prefix, versions, is_apache):
        self.address, self.prefix, self.versions = address, prefix, versions
        self.is_apache = is_apache
        self.connections = defaultdict(lambda: Connection(address))
        self.producers, self.members = defaultdict(Producer), defaultdict(Member)
        self.logs = defaultdict(lambda: defaultdict(Log))
        self.group, self.leader, self.batches = prefix + "g", None, []

    def close(self):
        for connection in self.connections.values():
            connection.close()

    def request(self, api, overrides=(), /, *, version=None, **fields):
        """Sends any request, until its answer is final."""
        fields |= dict(overrides)
        version = fields.pop("version", self.versions[api] if version is None else version)

        def ask():
            # A refused batch may end its connection.
            self.connections["batches"].close()
            connection = self.connections["batches" if api == "Produce" else "main"]
            return connection.send(api, version, fields).receive()

        return poll(ask, lambda answer: not error_codes(answer) & RETRIABLE)

    def await_coordinators(self):
        """Kafka creates its coordinators when they are first looked for."""
        for key_type in [0, 1]:
            self.request("FindCoordinator", key_type=key_type, coordinator_keys=["any"])
        self.committed()
        self.init()

    # Topics

    def _change(self, api, overrides, **fields):
        """Kafka answers before its broker has applied a change. Tercet gets no such grace."""
        answer = self.request(api, overrides, **fields)
        if self.is_apache:
            # A broker shows a change as it begins to apply it. So when it shows the second of two
            # more, it is done with ours.
            broker, name = {"resource_type": 4, "resource_name": ""}, "max.connections"
            for value in ["1000001", "1000002"]:
                self.request("IncrementalAlterConfigs", broker, name=name, value=value)
                poll(
                    lambda: self.request("DescribeConfigs", broker, configuration_keys=[name]),
                    lambda it, value=value: find(it, "value") == value,
                )
        return answer

    def _topic_id(self, topic):
        return find(self.metadata(topic, version=12), "topic_id") or uuid.UUID(int=7)

    def _resource(self, topic):
        return {"resource_type": TOPIC_RESOURCE, "resource_name": self.prefix + topic}

    def create(self, topic="t", configs=None, **more):
        configs = [{"name": name, "value": value} for name, value in (configs or {}).items()]
        shape = {"num_partitions": 2, "replication_factor": -1, "assignments": []}
        answer = self._change(
            "CreateTopics", more, name=self.prefix + topic, configs=configs, **shape
        )
        # The defaults are compared once, by `describe_configs`.
        for it in answer.get("topics", []):
            it["configs"] = [each for each in it.get("configs") or [] if each["config_source"] == 1]
        return answer

    def delete(self, topic="t", **more):
        for log in self.logs[topic].values():
            log.offsets.clear()
        return self._change("DeleteTopics", more, name=self.prefix + topic, timeout_ms=LONG_MS)

    def add_partitions(self, topic="t", **more):
        name = self.prefix + topic
        return self._change(
            "CreatePartitions", more, name=name, assignments=None, timeout_ms=LONG_MS
        )

    def metadata(self, topic="t", **more):
        # Earlier versions create the topic, which Kafka does in the background.
        fields = {"version": max(4, self.versions["Metadata"]), "allow_auto_topic_creation": False}
        return self.request("Metadata", more, name=self.prefix + topic, **fields)

    def alter_config(self, topic, name, value, api="IncrementalAlterConfigs", **more):
        return self._change(api, more, name=name, value=value, **self._resource(topic))

    def describe_configs(self, topic="t", names=None, **more):
        return self.request(
            "DescribeConfigs", more, configuration_keys=names, **self._resource(topic)
        )

    # Records. The markers of transactions take other offsets in Kafka. So in a partition that may
    # have any, steps and answers give an offset as the number of records before it.

    def _to_offset(self, topic, partition, count):
        log = self.logs[topic][partition]
        if not log.has_markers or not 0 <= count < 2**31:
            return count
        if count < len(log.offsets):
            return sorted(log.offsets)[count]
        return find(self.raw_offset(topic, partition), "offset") + count - len(log.offsets)

    def _to_counts(self, topic, partition, answer):
        log = self.logs[topic][partition]
        for it in structs(answer):
            for name in OFFSETS & it.keys():
                if log.has_markers and it[name] > 0:
                    it[name] = sum(offset < it[name] for offset in log.offsets)
        return answer

    def produce(self, topic="t", partition=0, keys="ab", by=None, skip=0, batch=None, **more):
        """`skip` is added to the producer's next sequence. `batch` goes to `records.batch`."""
        producer, place = self.producers[by], (topic, partition)
        sequence = max(0, producer.sequences[place] + skip) if by else -1
        head = (bool(producer.transactional_id), producer.id, producer.epoch, sequence)
        fields = {
            "name": self.prefix + topic,
            "index": partition,
            "acks": -1,
            "timeout_ms": LONG_MS,
        }
        fields["records"] = records.batch(len(self.batches), keys, head, **batch or {})
        fields |= {"transactional_id": producer.transactional_id} | more
        self.batches.append((place, fields))
        answer = self.request("Produce", fields)
        if not error_codes(answer):
            producer.sequences[place] = max(producer.sequences[place], sequence + len(keys)) % 2**31
            first = find(answer, "base_offset")
            self.logs[topic][partition].offsets.update(range(first, first + len(keys)))
        return self._to_counts(*place, answer)

    def retry(self, back=1):
        """Repeats the request of an earlier `produce`."""
        place, fields = self.batches[-back]
        return self._to_counts(*place, self.request("Produce", fields))

    def fetch(self, topic="t", partition=0, offset=0, **more):
        """The offset None is the first one."""
        if offset is None:
            offset = find(self.list_offsets(topic, partition, timestamp=-2), "offset")
        offset = self._to_offset(topic, partition, offset)
        fields = {"topic": self.prefix + topic, "topic_id": self._topic_id(topic)}
        fields |= {"partition": partition, "fetch_offset": offset, "partition_max_bytes": 2**24}
        answer = self.request("Fetch", more, forgotten_topics_data=[], **fields)
        for it in find(answer, "partitions") or []:
            it["records"] = list(records.consume(it, offset))
            del it["aborted_transactions"]
        return self._to_counts(topic, partition, answer)

    def raw_offset(self, topic="t", partition=0, **more):
        name = self.prefix + topic
        return self.request("ListOffsets", more, name=name, partition_index=partition, timestamp=-1)

    def list_offsets(self, topic="t", partition=0, **more):
        return self._to_counts(topic, partition, self.raw_offset(topic, partition, **more))

    def delete_records(self, topic="t", partition=0, offset=-1, **more):
        fields = {"name": self.prefix + topic, "partition_index": partition, "timeout_ms": LONG_MS}
        fields["offset"] = self._to_offset(topic, partition, offset)
        return self._to_counts(topic, partition, self.request("DeleteRecords", more, **fields))

    # The group, and its offsets

    def _member(self, name, generation=None):
        it = self.members[name]
        fields = {"group_id": self.group, "member_id": it.id, "group_instance_id": it.instance}
        return fields | ({generation: it.generation} if generation else {})

    def _member_ids(self):
        return {it["member_id"] for it in find(self.describe_group(), "members")}

    def _send_join(self, name, more):
        subscription = ConsumerProtocolSubscription(topics=[self.prefix + "t"], version=0)
        fields = {"protocol_type": "consumer", "name": "range", "metadata": subscription.encode()}
        fields |= {"session_timeout_ms": LONG_MS, "rebalance_timeout_ms": LONG_MS}
        fields |= self._member(name) | more
        return self.connections[name].send("JoinGroup", self.versions["JoinGroup"], fields)

    def _receive_join(self, name):
        answer, member = self.connections[name].receive(), self.members[name]
        if answer["error_code"] in ("OK", "MEMBER_ID_REQUIRED"):
            member.id, member.generation = answer["member_id"], answer["generation_id"]
        elif answer["error_code"] in ("UNKNOWN_MEMBER_ID", "FENCED_INSTANCE_ID"):
            member.id, member.generation = "", -1
        if answer["error_code"] == "OK" and answer["leader"] == member.id:
            self.leader = name
        return answer | {"name": name}

    def join(self, member="a", instance=None, **more):
        """If this begins a rebalance, the other members join again, too."""
        self.members[member].instance = instance if self.versions["JoinGroup"] >= 5 else None
        before, own = self._member_ids(), self.members[member].id
        connection = self._send_join(member, more)

        def is_waiting(group):
            ids = {it["member_id"] for it in find(group, "members")}
            return find(group, "group_state") == "PreparingRebalance" and (
                own in ids or ids != before
            )

        group = poll(self.describe_group, lambda it: connection.has_response() or is_waiting(it))
        ids = self._member_ids() - {own} if is_waiting(group) else ()
        others = [name for name, it in self.members.items() if it.id in ids]
        for name in others:
            self._send_join(name, {})
        answers = [self._receive_join(name) for name in [member, *others]]
        if answers[0]["error_code"] == "MEMBER_ID_REQUIRED":
            return self.join(member, instance, **more) | {"needed_id": True}
        return {"joins": answers}

    def sync(self, **more):
        """All members ask for their assignments: the leader first, or the others would wait."""
        members = {name: it.id for name, it in self.members.items() if it.id}
        shares = [{"member_id": it, "assignment": name.encode()} for name, it in members.items()]
        fields = {"protocol_type": "consumer", "protocol_name": "range", "assignments": shares}
        answers = [
            self.request("SyncGroup", more, **fields, **self._member(name, "generation_id"))
            | {"name": name}
            for name in sorted(members, key=lambda name: name != self.leader)
        ]
        return {"syncs": answers}

    def heartbeat(self, member="a", **more):
        return self.request("Heartbeat", more, **self._member(member, "generation_id"))

    def leave(self, member="a", **more):
        return self.request("LeaveGroup", more, **self._member(member))

    def describe_group(self, **more):
        return self.request("DescribeGroups", more, groups=[self.group])

    def list_groups(self, **more):
        answer = self.request("ListGroups", more)
        return answer | {"groups": [it for it in answer["groups"] if it["group_id"] == self.group]}

    def delete_group(self, **more):
        return self.request("DeleteGroups", more, groups_names=[self.group])

    def commit(self, topic="t", partition=0, offset=1, member=None, **more):
        fields = self._member(member, "generation_id_or_member_epoch")
        fields |= {"name": self.prefix + topic, "partition_index": partition}
        return self.request("OffsetCommit", more, committed_offset=offset, **fields)

    def committed(self, topic="t", **more):
        """Without a topic, asks for all offsets of the group."""
        fields = {"topics": None, "version": max(2, self.versions["OffsetFetch"])}
        if topic:
            fields = {"name": self.prefix + topic, "partition_indexes": [0, 1]}
        return self.request("OffsetFetch", more, group_id=self.group, **fields)

    def delete_offset(self, topic="t", partition=0, **more):
        fields = {"name": self.prefix + topic, "partition_index": partition}
        return self.request("OffsetDelete", more, group_id=self.group, **fields)

    # Producers and transactions

    def _producer(self, name, prefix=""):
        it = self.producers[name]
        fields = {
            "transactional_id": it.transactional_id,
            "producer_id": it.id,
            "producer_epoch": it.epoch,
        }
        return {prefix + key: value for key, value in fields.items()}

    def init(self, by="p", transactional="x", resume=False, **more):
        """With `resume`, the producer names the id and the epoch that it has."""
        name = self.producers[by].transactional_id = transactional and self.prefix + transactional
        fields = self._producer(by) if resume else {"transactional_id": name}
        answer = self.request("InitProducerId", more, transaction_timeout_ms=LONG_MS, **fields)
        if not error_codes(answer):
            self.producers[by] = Producer(name, answer["producer_id"], answer["producer_epoch"])
        return answer

    def shift_epoch(self, by, step):
        """Sends nothing: an idempotent producer raises its epoch by itself."""
        self.producers[by].epoch += step
        self.producers[by].sequences.clear()
        return {}

    def add_to_txn(self, topic="t", partition=0, by="p", **more):
        self.logs[topic][partition].has_markers = True
        fields = self._producer(by, "v3_and_below_") | {"name": self.prefix + topic}
        return self.request("AddPartitionsToTxn", more, partitions=[partition], **fields)

    def add_group_to_txn(self, by="p", **more):
        return self.request("AddOffsetsToTxn", more, group_id=self.group, **self._producer(by))

    def txn_commit(self, topic="t", partition=0, offset=1, by="p", member=None, **more):
        fields = self._producer(by) | self._member(member, "generation_id")
        fields |= {"name": self.prefix + topic, "partition_index": partition}
        return self.request("TxnOffsetCommit", more, committed_offset=offset, **fields)

    def end_txn(self, by="p", **more):
        answer = self.request("EndTxn", more, committed=True, **self._producer(by))
        # Kafka answers before it writes the markers.
        poll(
            lambda: self.describe_txn(by), lambda it: "Prepare" not in find(it, "transaction_state")
        )
        return answer

    def describe_txn(self, by="p", **more):
        ids = [self.producers[by].transactional_id]
        return self.request("DescribeTransactions", more, transactional_ids=ids)

    def list_txns(self, by="p", **more):
        return self.request("ListTransactions", more, producer_id_filters=[self.producers[by].id])

    def describe_producers(self, topic="t", partition=0, **more):
        fields = {"name": self.prefix + topic, "partition_indexes": [partition]}
        return self._to_counts(topic, partition, self.request("DescribeProducers", more, **fields))
