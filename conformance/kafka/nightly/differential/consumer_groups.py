"""Sequences for the new group protocol (KIP-848). The member `c` speaks the classic one."""

from .client import LONG_MS
from .wire import GROUP_RESOURCE
from .written import sequence

LEAVES, LEAVES_FOR_A_WHILE = -1, -2


def share_topic(both):
    """Gives `a` partition 0, and `b` partition 1. The copy `old` is `a` when it had both."""
    both.create()
    both.enter("a")
    both.settle("a")
    both.copy_member("a", "old")
    both.enter("b")
    both.settle("ab")


@sequence
def consumers_reconcile(both):
    both.create()
    both.enter("a", rack_id="rack")
    both.settle("a")
    both.enter("b")
    both.beat("a")
    # Until `a` confirms that it gave up a partition, `b` does not get it.
    both.beat("a", topic_partitions=None)
    both.beat("b")
    both.describe_consumers()
    both.list_groups()
    for member in "aba":
        both.beat(member)
    both.beat("a", member_epoch=LEAVES)
    both.beat("a")
    both.settle("b")
    both.beat("b", member_epoch=LEAVES)
    both.enter("a", member_id="", version=0)
    both.settle("a")


@sequence
def consumers_lose_answers(both):
    """After a lost answer, a client sends all fields."""
    both.create()
    both.enter("a", is_lost=True)
    both.enter("a")
    both.enter("b")
    for member in "aab":
        both.beat(member, is_lost=True)
        both.beat(member, "t", rebalance_timeout_ms=LONG_MS)
    both.settle("ab")
    for _ in range(2):
        both.beat("b", member_epoch=LEAVES)


@sequence
def consumers_with_wrong_epochs(both):
    for epoch in [1, LEAVES]:
        both.beat(member_id="a", member_epoch=epoch)
    share_topic(both)
    both.beat("old")
    both.beat("old", topic_partitions=None)
    both.copy_member("a", "future", ahead=100)
    both.beat("future")
    both.beat("a", member_id="unknown")
    both.beat("a")
    both.enter("a")
    both.settle("ab")


@sequence
def consumers_with_invalid_requests(both):
    both.create()
    for name in ["group_id", "member_id", "instance_id", "rack_id"]:
        both.enter(**{name: ""})
    both.enter(rebalance_timeout_ms=-1)
    both.enter(topics=None)
    both.enter(topic_partitions=None)
    both.enter(topic_partitions=[{"partitions": [0]}])
    both.enter(assignor="unknown")
    both.enter(topics=None, pattern="(")
    both.enter(topics="")
    for epoch in [LEAVES_FOR_A_WHILE, -3]:
        both.beat(member_epoch=epoch)


@sequence
def consumers_that_keep_partitions(both):
    both.create()
    both.enter("a", rebalance_timeout_ms=500)
    both.enter("b")
    both.beat("a")
    both.settle("b")
    both.beat("a")


@sequence
def consumers_by_range(both):
    for topic in "tu":
        both.create(topic, num_partitions=5)
    for members in ["b", "bd", "bda"]:
        both.enter(members[-1], "tu")
        both.settle(members, 10)
    both.beat("b", "t")
    both.settle("abd", 10)


@sequence
def consumers_by_uniform(both):
    """The third member is outvoted."""
    for topic in "tu":
        both.create(topic, num_partitions=3)
    for members, assignor in [("a", "uniform"), ("ab", "uniform"), ("abd", "range")]:
        both.enter(members[-1], "tu", assignor)
        both.settle(members, 6)
    both.describe_consumers()
    both.beat("d", member_epoch=LEAVES)
    both.settle("ab", 6)


@sequence
def consumers_follow_topics(both):
    both.enter(assignor=None)
    both.create()
    both.settle()
    both.describe_consumers()
    both.add_partitions(count=3)
    both.settle(partitions=3)
    both.delete()
    both.create()
    both.settle()
    both.beat(topics="")
    both.settle(partitions=0)


@sequence
def consumers_with_patterns(both):
    for topic in ["t", "ta", "tab", "u"]:
        both.create(topic)
    both.enter(topics="u")
    # Kafka matches in the background, so the first answer is not compared.
    both.settle(partitions=4, pattern="t[a-z]")
    both.describe_consumers()
    both.delete_offset("ta")
    both.create("tb")
    both.settle(partitions=6)
    both.settle(partitions=2, pattern="")


@sequence
def consumers_that_close_in_a_move(both):
    both.create()
    both.enter("a", instance_id="1")
    both.enter("b")
    both.beat("a")
    both.beat("a", member_epoch=LEAVES_FOR_A_WHILE)
    both.beat("b")
    both.enter("z", instance_id="1")


@sequence
def consumers_with_instance_ids(both):
    both.create()
    both.enter("a", instance_id="2")
    both.enter("b", instance_id="1")
    both.settle("ab")
    both.enter("z", instance_id="2")
    both.beat("a", instance_id="1")
    both.beat("a", instance_id="unknown")
    both.beat("a", member_epoch=LEAVES_FOR_A_WHILE)
    both.beat("b")
    both.describe_consumers()
    both.enter("z", instance_id="2")
    both.beat("b")
    both.beat("a")
    both.commit(member="a")
    # An operator removes it.
    both.leave("z", member_id="")
    both.settle("b")
    both.beat("b", member_epoch=LEAVES)
    both.list_groups()


@sequence
def consumers_commit(both):
    share_topic(both)
    both.copy_member("a", "future", ahead=100)
    for offset, member in enumerate(["a", "old", "future", None]):
        for partition in [0, 1]:
            both.commit("t", partition, offset, member)
        both.committed(member=member)
    both.commit(member="old", partitions=[{}, {"partition_index": 1}])
    both.commit(member="a", version=8)
    both.commit(member="a", member_id="unknown")
    both.committed(member="a", member_id="unknown")
    # The partition comes back, which does not make the old epoch good for it.
    both.beat("b", member_epoch=LEAVES)
    both.settle("a")
    for partition in [0, 1]:
        both.commit("t", partition, 7, "old")
    both.beat("a", member_epoch=LEAVES)
    both.commit(member="a")
    both.commit("t", 1, 8)
    both.committed()


@sequence
def consumers_commit_in_transactions(both):
    both.init()
    share_topic(both)
    both.copy_member("a", "future", ahead=100)
    for version in [5, 6]:
        for offset, member in enumerate([None, "a", "old", "future"]):
            for partition in [0, 1]:
                both.txn_commit("t", partition, offset, member=member, version=version)
        both.txn_commit(member="a", member_id="unknown", version=version)
        both.txn_commit(member="a", group_id="unknown", version=version)
        both.committed(member="a", require_stable=True)
        both.end_txn()
        both.committed()


@sequence
def consumers_are_administered(both):
    both.describe_consumers()
    both.describe_consumers(group_ids=[""])
    share_topic(both)
    both.describe_consumers(include_authorized_operations=True)
    both.describe_consumers(version=0)
    for version in [5, 6]:
        both.describe_group(version=version)
    for kind in ["consumer", "Consumer", "classic"]:
        both.list_groups(types_filter=[kind])
    for state in ["stable", "Empty"]:
        both.list_groups(states_filter=[state])
    both.commit(member="a")
    both.delete_offset()
    both.delete_group()
    for member in "ab":
        both.beat(member, member_epoch=LEAVES)
    for step in [both.describe_consumers, both.list_groups, both.delete_group] * 2:
        step()
    both.committed()


@sequence
def consumers_convert_a_group(both):
    both.create()
    both.join_classic()
    both.describe_consumers()
    # `range` puts it before the classic member, whose id the broker chooses.
    both.enter("a", instance_id="1")
    both.describe_consumers()
    both.list_groups()
    both.heartbeat("c")
    both.commit(member="c")
    both.copy_member("c", "old")
    both.join_classic(owns=[0, 1])
    both.beat("a")
    both.join_classic(owns=[1])
    both.beat("a")
    for member in ["c", "old"]:
        both.heartbeat(member)
        both.commit(member=member)
    both.beat("a", member_epoch=LEAVES)
    both.list_groups()
    both.heartbeat("c")
    both.join_classic()
    both.committed()


@sequence
def consumers_take_a_classic_member(both):
    both.create()
    both.enter("a", instance_id="1")
    both.join_classic()
    both.join_classic("d", protocol="other")
    for _ in range(2):
        both.beat("a")
    both.heartbeat("c")
    both.join_classic()
    both.heartbeat("a")
    both.leave("c")
    both.settle("a")


@sequence
def consumers_take_an_empty_group(both):
    both.create()
    both.commit()
    for _ in range(2):
        both.enter()
        both.beat(member_epoch=LEAVES)
        both.list_groups()
        both.copy_member("new", "c")
        both.join_classic()
        both.leave("c")
        both.list_groups()
    both.committed()


@sequence
def consumers_cannot_convert(both):
    both.create()
    both.join("w", protocol_type="connect")
    both.enter()
    both.leave("w")
    both.join_classic(protocol="stream", user_data=b"tasks")
    both.enter()
    both.heartbeat("c")


@sequence
def consumers_have_settings(both):
    group = {"resource_type": GROUP_RESOURCE}
    settings = {
        "consumer.session.timeout.ms": ["50000", "0", "soon"],
        "consumer.heartbeat.interval.ms": ["6000", "0", "50000"],
        "unknown": ["1"],
    }
    both.describe_configs("g", list(settings), **group)
    for name, values in settings.items():
        for value in values:
            both.alter_config("g", name, value, **group)
    both.alter_config("g", "consumer.session.timeout.ms", "55000", validate_only=True, **group)
    both.describe_configs("g", list(settings), **group)
    both.list_resources(GROUP_RESOURCE)
    both.list_groups()
    both.alter_config("g", "consumer.session.timeout.ms", None, config_operation=1, **group)
    both.describe_configs("g", list(settings), **group)
    both.describe_configs(resource_name="", **group)
