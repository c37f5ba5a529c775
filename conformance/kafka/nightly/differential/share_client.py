"""The steps of `Client` for share groups."""

from . import records
from .wire import GROUP_RESOURCE, error_codes, find, poll, structs

ACCEPT, RELEASE, REJECT, RENEW = range(1, 5)
OPENS, CLOSES = 0, -1


class ShareSteps:
    """An acknowledgement is a first offset, a last one, and one type or one for each offset."""

    def share_beat(self, member="a", topics=None, **more):
        """With topics, the member joins. Kafka assigns in the background, so `await_share` compares that."""
        it = self.members[member]
        fields = {"member_id": member, "member_epoch": it.generation}
        if topics is not None:
            names = [self.prefix + topic for topic in topics]
            fields |= {"member_epoch": 0, "subscribed_topic_names": names}
        answer = self.request("ShareGroupHeartbeat", more, group_id=self.group, **fields)
        if error_codes(answer):
            return answer
        it.id, it.generation = member, answer["member_epoch"]
        if assignment := answer["assignment"]:
            it.owned = {t["topic_id"]: t["partitions"] for t in assignment["topic_partitions"]}
        return {"error_code": "OK", "has_left": it.generation < 0}

    def await_share(self, member="a", partitions=1):
        def beat():
            assert not (codes := error_codes(self.share_beat(member))), f"{member} got {codes}"
            return sum(map(len, self.members[member].owned.values()))

        poll(beat, lambda count: count == partitions)
        return {"owns": self._share(self.members[member].owned)}

    def describe_share(self, **more):
        answer = self.request("ShareGroupDescribe", more, group_ids=[self.group])
        for it in structs(answer):
            for name in ["group_epoch", "assignment_epoch", "member_epoch"]:
                it.pop(name, None)
            if assignment := it.pop("assignment", None):
                it["owns"] = {
                    f"{topic['topic_name']}{sorted(topic['partitions'])}"
                    for topic in assignment["topic_partitions"]
                }
        return answer

    def _in_session(self, api, member, acks, topic, partition, more):
        batches = [
            {"first_offset": first, "last_offset": last, "acknowledge_types": list(types)}
            for first, last, *types in acks
        ]
        fields = {"group_id": self.group, "member_id": member, "partition_index": partition}
        fields |= {"topic_id": self._topic_id(topic), "acknowledgement_batches": batches}
        fields |= {"share_session_epoch": self.share_epochs[member]} | more
        # Kafka ends a session with its connection.
        answer = (
            self.connections[member]
            .send(api, fields.pop("version", self.versions[api]), fields)
            .receive()
        )
        if answer["error_code"] == "OK":
            self.share_epochs[member] = fields["share_session_epoch"] + 1
        for it in answer.get("responses", []):
            it["name"] = self.topic_names.get(it.pop("topic_id"), "?")
        return answer

    def acknowledge(self, *acks, member="a", topic="t", partition=0, **more):
        return self._in_session("ShareAcknowledge", member, acks, topic, partition, more)

    def acquire(self, *acks, member="a", topic="t", partition=0, expects=True, **more):
        """Gives each job with its delivery count. Kafka's first fetches of a partition find none."""
        fields = {"max_wait_ms": 50, "max_records": 100, "batch_size": 100, "min_bytes": 1}
        fields |= {"share_acquire_mode": 1, "forgotten_topics_data": []} | more

        def fetch(acks=()):
            answer = self._in_session("ShareFetch", member, acks, topic, partition, fields)
            fields.pop("share_session_epoch", None)
            jobs, codes = [], set()
            for it in (it for topic in answer.pop("responses") for it in topic["partitions"]):
                counts = {
                    offset: run["delivery_count"]
                    for run in it["acquired_records"]
                    for offset in range(run["first_offset"], run["last_offset"] + 1)
                }
                found = records.consume(it | {"aborted_transactions": []}, 0)
                jobs += [
                    job | {"count": counts[job["offset"]]}
                    for job in found
                    if job["offset"] in counts
                ]
                codes |= {
                    f"{name} {it[name]}"
                    for name in it
                    if name.endswith("error_code") and it[name] != "OK"
                }
            return answer | {"jobs": self._to_counts(topic, partition, jobs), "codes": codes}

        first = fetch(acks)
        if first["jobs"] or first["error_code"] != "OK" or not expects:
            return first
        return poll(fetch, lambda it: it["jobs"]) | {"codes": first["codes"]}

    def share_offsets(self, topic="t", lag=None, **more):
        """Kafka stores its state in the background, so this waits for a lag. Its offset may trail a lag of 0."""
        fields = (
            {"topic_name": self.prefix + topic, "partitions": [0]} if topic else {"topics": None}
        )

        def ask():
            return self.request("DescribeShareGroupOffsets", more, group_id=self.group, **fields)

        answer = poll(ask, lambda it: lag in (None, find(it, "lag")))
        for it in structs(answer if lag == 0 else {}):
            it.pop("start_offset", None)
        return answer

    def alter_share_offset(self, topic="t", **more):
        fields = {"group_id": self.group, "topic_name": self.prefix + topic}
        return self.request("AlterShareGroupOffsets", more, **fields)

    def delete_share_offsets(self, topic="t", **more):
        fields = {"group_id": self.group, "topic_name": self.prefix + topic}
        return self.request("DeleteShareGroupOffsets", more, **fields)

    def name_dead_letters(self, topic):
        name = "errors.deadletterqueue.topic.name"
        return self.alter_config("g", name, self.prefix + topic, resource_type=GROUP_RESOURCE)

    def await_records(self, topic):
        return poll(lambda: self.fetch(topic), lambda it: find(it, "records"))
