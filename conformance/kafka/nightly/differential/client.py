"""The steps of a sequence, as one broker gets them. A new request is a new method of `Client`.

A step names topics, groups, members and producers by short names. The client remembers the ids that
its broker gave them. Further keywords replace the request's fields of these names.
"""

import copy
import uuid
from collections import Counter, defaultdict
from dataclasses import dataclass, field

from kafka.protocol.consumer.metadata import (
    ConsumerProtocolAssignment,
    ConsumerProtocolSubscription,
)

from . import records
from .share_client import ShareSteps
from .wire import APIS, TOPIC_RESOURCE, Connection, build, error_codes, find, poll, structs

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
FEATURES = {"group.version", "metadata.version", "share.version", "transaction.version"}
# No session or transaction times out during a sequence.
LONG_MS = 600_000


def trend(before, after):
    """A broker chooses the epochs of a group, but for those that mean joining and leaving."""
    if after <= 0:
        return after
    return "rose" if after > before else "same" if after == before else "fell"


def by_topic(assignment):
    topics = assignment["topic_partitions"]
    return {it["topic_id"]: it["partitions"] for it in topics if it["partitions"]}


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
    # Its partitions by topic id, in a group of the new protocol.
    owned: dict = field(default_factory=dict)


@dataclass
class Log:
    """The acknowledged offsets of a partition."""

    offsets: set = field(default_factory=set)
    has_markers: bool = False


class Client(ShareSteps):
    def __init__(self, address, prefix, versions, is_apache):
        self.address, self.prefix, self.versions = address, prefix, versions
        self.is_apache = is_apache
        self.connections = defaultdict(lambda: Connection(address))
        self.producers, self.members = defaultdict(Producer), defaultdict(Member)
        self.logs = defaultdict(lambda: defaultdict(Log))
        self.group, self.leader, self.batches = prefix + "g", None, []
        self.topic_names, self.former_ids, self.is_range = {}, {}, True
        self.share_epochs = Counter()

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

        answer = poll(ask, lambda answer: not error_codes(answer) & RETRIABLE)
        for it in structs(answer):
            if "topic_id" in it and "name" not in it:
                it["name"] = self.topic_names.get(it["topic_id"], "?")
        return answer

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
        """The name `former t` has the id under which `t` was deleted."""
        known = self.former_ids.get(topic) or find(self.metadata(topic, version=12), "topic_id")
        return known or uuid.UUID(int=7)

    def _topic(self, topic):
        return {"name": self.prefix + topic, "topic_id": self._topic_id(topic)}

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
        if not error_codes(answer) and not more.get("validate_only"):
            self.topic_names[self._topic_id(topic)] = topic
        return answer

    def delete(self, topic="t", **more):
        for log in self.logs[topic].values():
            log.offsets.clear()
        self.former_ids[f"former {topic}"] = self._topic_id(topic)
        return self._change("DeleteTopics", more, name=self.prefix + topic, timeout_ms=LONG_MS)

    def by_id(self, api, topic="t", **more):
        """Sends `Metadata` or `DeleteTopics` without the name."""
        return self._change(api, more, name=None, topic_id=self._topic_id(topic))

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
        if producer.transactional_id and self.versions["Produce"] >= 12:
            self.logs[topic][partition].has_markers = True
        fields = self._topic(topic) | {"index": partition, "acks": -1, "timeout_ms": LONG_MS}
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
        fields |= self._topic(topic) | {"partition_index": partition}
        return self.request("OffsetCommit", more, committed_offset=offset, **fields)

    def committed(self, topic="t", member=None, **more):
        """Without a topic, asks for all offsets of the group."""
        fields = {"topics": None, "version": max(2, self.versions["OffsetFetch"])}
        if topic:
            fields = self._topic(topic) | {"partition_indexes": [0, 1]}
        if member:
            it = self.members[member]
            fields |= {"member_id": it.id, "member_epoch": it.generation}
        return self.request("OffsetFetch", more, group_id=self.group, **fields)

    def delete_offset(self, topic="t", partition=0, **more):
        fields = {"name": self.prefix + topic, "partition_index": partition}
        return self.request("OffsetDelete", more, group_id=self.group, **fields)

    # The new group protocol. An answer gives what the member owns afterwards, because a broker may
    # repeat an assignment. Only `range` says which partitions these are, so others are counted.

    def _share(self, owned):
        places = [f"{self.topic_names[topic]}{it}" for topic in owned for it in owned[topic]]
        return " ".join(sorted(places)) if self.is_range else len(places)

    def copy_member(self, member, name, ahead=0):
        """Sends nothing. The copy keeps the present epoch, plus `ahead`."""
        self.members[name] = copy.deepcopy(self.members[member])
        self.members[name].generation += ahead
        return {}

    def enter(self, member="a", topics="t", assignor="range", **more):
        """Sends a first heartbeat. Each character of `topics` is a topic."""
        self.members[member] = Member(member, more.get("instance_id"), generation=0)
        self.is_range &= assignor not in (None, "uniform")
        return self.beat(
            member, topics, assignor=assignor, **{"rebalance_timeout_ms": LONG_MS} | more
        )

    def beat(self, member="a", topics=None, pattern=None, assignor=None, is_lost=False, **more):
        """Confirms the partitions of the last answer that was not lost."""
        it = self.members[member]
        fields = {
            "member_id": it.id,
            "member_epoch": it.generation,
            "instance_id": it.instance,
            "server_assignor": assignor,
            "subscribed_topic_regex": pattern and self.prefix + pattern,
            "topic_partitions": [{"topic_id": id, "partitions": it.owned[id]} for id in it.owned],
        }
        if topics is not None:
            fields["subscribed_topic_names"] = [self.prefix + topic for topic in topics]
        answer = self.request("ConsumerGroupHeartbeat", more, group_id=self.group, **fields)
        if error_codes(answer):
            return answer
        epoch, assignment = answer["member_epoch"], answer["assignment"]
        owned = {} if epoch < 0 else by_topic(assignment) if assignment else it.owned
        after = Member(answer["member_id"] or it.id, it.instance, epoch, owned)
        if epoch > 0 and not is_lost:
            self.members[member] = after
        seen = {"epoch": trend(it.generation, epoch), "owns": self._share(owned)}
        return seen | {"error_code": "OK", "member_id": after.id}

    def settle(self, members="a", partitions=2, **more):
        """Sends heartbeats until the group is stable, and these members have so many partitions."""

        def places():
            owned = [(name, *it) for name in members for it in self.members[name].owned.items()]
            return {(name, topic, it) for name, topic, each in owned for it in each}

        def beat_all():
            for name in members:
                assert not (codes := error_codes(self.beat(name, **more))), f"{name} got {codes}"
                assert len({it[1:] for it in places()}) == len(places()), "two own a partition"
            return find(self.describe_consumers(), "group_state"), len(places())

        before = places()
        poll(beat_all, lambda it: it == ("Stable", partitions))
        shares = {name: self._share(self.members[name].owned) for name in members}
        return shares | {"given_up": len(before - places())}

    def describe_consumers(self, **more):
        answer = self.request("ConsumerGroupDescribe", more, group_ids=[self.group])
        for group in answer["groups"]:
            epoch = group.pop("group_epoch")
            group["is_assigned"] = group.pop("assignment_epoch") == epoch
            for it in group["members"]:
                it["is_current"] = it.pop("member_epoch") == epoch
                it["subscribed_topic_regex"] = it["subscribed_topic_regex"] or None
                for name in ["assignment", "target_assignment"]:
                    it[f"{name}_is_named"] = all(
                        topic["topic_name"] == self.prefix + topic["name"]
                        for topic in it[name]["topic_partitions"]
                    )
                    it[name] = self._share(by_topic(it[name]))
        return answer

    def join_classic(self, member="c", owns=(), protocol="range", user_data=None):
        """Joins and syncs as a classic consumer of `t`. As the leader, it takes both partitions."""
        topic, before = self.prefix + "t", self.members[member].generation
        fields = {"topics": [topic], "topic": topic, "partitions": list(owns)}
        subscription = build(ConsumerProtocolSubscription, fields, 1, set()).encode()

        def join():
            self._send_join(member, {"name": protocol, "metadata": subscription})
            return self._receive_join(member)

        joined = poll(join, lambda it: it["error_code"] != "MEMBER_ID_REQUIRED")
        if error_codes(joined):
            return joined
        joined["generation_id"] = trend(before, joined["generation_id"])
        joined["members"] = len(joined["members"])
        fields |= {"partitions": [0, 1], "user_data": user_data}
        share = {"assignment": build(ConsumerProtocolAssignment, fields, 1, set()).encode()}
        fields = {"protocol_type": "consumer", "protocol_name": protocol}
        fields["assignments"] = [share] * joined["members"]
        answer = self.request("SyncGroup", fields | self._member(member, "generation_id"))
        if data := answer["assignment"]:
            partitions = ConsumerProtocolAssignment.decode(data).partitions()
            answer["assignment"] = {f"{it.topic}{it.partition}" for it in partitions}
        return joined | answer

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

    def copy_producer(self, by, name):
        """Sends nothing. The copy keeps the present epoch and sequences."""
        self.producers[name] = copy.deepcopy(self.producers[by])
        return {}

    def add_to_txn(self, topic="t", partition=0, by="p", **more):
        self.logs[topic][partition].has_markers = True
        fields = self._producer(by, "v3_and_below_") | {"name": self.prefix + topic}
        return self.request("AddPartitionsToTxn", more, partitions=[partition], **fields)

    def add_group_to_txn(self, by="p", **more):
        return self.request("AddOffsetsToTxn", more, group_id=self.group, **self._producer(by))

    def txn_commit(self, topic="t", partition=0, offset=1, by="p", member=None, **more):
        fields = self._producer(by) | self._member(member, "generation_id_or_member_epoch")
        fields |= self._topic(topic) | {"partition_index": partition}
        return self.request("TxnOffsetCommit", more, committed_offset=offset, **fields)

    def end_txn(self, by="p", is_lost=False, **more):
        answer = self.request("EndTxn", more, committed=True, **self._producer(by))
        if "producer_id" in answer and not error_codes(answer) and not is_lost:
            name = self.producers[by].transactional_id
            self.producers[by] = Producer(name, answer["producer_id"], answer["producer_epoch"])
        # Kafka answers before it writes the markers.
        poll(
            lambda: self.describe_txn(by), lambda it: "Prepare" not in find(it, "transaction_state")
        )
        return answer

    def await_timeout(self, by="p"):
        poll(
            lambda: find(self.describe_txn(by), "transaction_state"),
            lambda it: it == "CompleteAbort",
        )
        return {}

    def describe_txn(self, by="p", **more):
        ids = [self.producers[by].transactional_id]
        return self.request("DescribeTransactions", more, transactional_ids=ids)

    def list_txns(self, by="p", **more):
        return self.request("ListTransactions", more, producer_id_filters=[self.producers[by].id])

    def describe_producers(self, topic="t", partition=0, **more):
        fields = {"name": self.prefix + topic, "partition_indexes": [partition]}
        return self._to_counts(topic, partition, self.request("DescribeProducers", more, **fields))

    # Descriptions

    def api_versions(self, apis=(), **more):
        """Gives the highest versions of these requests, and the features that clients act on."""
        software = {"client_software_name": "differential", "client_software_version": "1"}
        answer = self.request("ApiVersions", more, **software)
        highest = {APIS.get(it["api_key"]): it["max_version"] for it in answer.pop("api_keys")}
        for name in ["supported_features", "finalized_features"]:
            answer[name] = [it for it in answer[name] or [] if it["name"] in FEATURES]
        answer["finalized_features_epoch"] = answer["finalized_features_epoch"] >= 0
        return answer | {api: highest.get(api) for api in apis}

    def api_versions_of_node(self, shift=0, **more):
        """Names the cluster, and the node's id plus `shift`."""
        cluster = self.request("DescribeCluster")
        (node,) = (it for it in cluster["brokers"] if self.address.endswith(f":{it['port']}"))
        fields = {"cluster_id": cluster["cluster_id"], "node_id": node["broker_id"] + shift}
        return self.api_versions(**fields | more)

    def about_topic(self, api, name_field, topic="t", **more):
        return self.request(api, more, **{name_field: self.prefix + topic})

    def describe_quorum(self, **more):
        answer = self.request("DescribeQuorum", more, topic_name="__cluster_metadata")
        nodes = answer.pop("nodes", None)
        for it in find(answer, "partitions") or []:
            voters = {voter["replica_id"] for voter in it.pop("current_voters")}
            it["leader_votes"] = it["leader_id"] in voters
            it["voters_are_nodes"] = nodes and voters == {node["node_id"] for node in nodes}
            it |= {name: it[name] > 0 for name in ["leader_epoch", "high_watermark"]}
        return answer

    def describe_partitions(self, topics="t", cursor=None, **more):
        """Each character of `topics` is a topic. The cursor is a topic and a partition."""
        cursor = cursor and {"topic_name": self.prefix + cursor[0], "partition_index": cursor[1]}
        topics = [{"name": self.prefix + it} for it in topics]
        return self.request("DescribeTopicPartitions", more, topics=topics, cursor=cursor)

    def list_resources(self, *types, **more):
        answer = self.request("ListConfigResources", more, resource_types=list(types))
        own = {str(it) for it in answer["config_resources"] if self.prefix in it["resource_name"]}
        return answer | {"config_resources": own}
