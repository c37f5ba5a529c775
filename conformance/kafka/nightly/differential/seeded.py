"""Random sequences. They use few names and small numbers, so that their steps affect each other."""

import random

from .records import CODECS

ACTIONS_PER_SEQUENCE = 30
EXTREMES = [1 - 2**63, -2, -1, 2**31, 2**63 - 2, 2**63 - 1]
CONFIGS = {
    "cleanup.policy": ["delete", "compact", "compact,delete", "never"],
    "max.message.bytes": ["400", "100000", "-1"],
    "retention.ms": ["-1", "86400000", str(2**63 - 1), "soon"],
    "retention.bytes": ["-1", "1000000", str(2**63 - 1), str(2**63)],
}
# Two share an instance id, so the group has two members at most. Of more, Kafka would pick any as
# its next leader.
MEMBERS = {"a": None, "s": "static", "z": "static"}
PRODUCERS = {"p": "x", "q": "y", "r": "x"}


def older_versions(seed, ranges):
    # With a generator for each request, a new request leaves the others' versions as they are.
    generators = {api: random.Random(seed + api) for api in ranges}
    return {api: it.choice(ranges[api]) for api, it in generators.items() if it.random() < 0.3}


def place(rng):
    return rng.choices([("t", 0), ("t", 1), ("u", 0), ("t", 2)], [14, 3, 2, 1])[0]


def offset(rng):
    return rng.choice(EXTREMES) if rng.random() < 0.15 else rng.randrange(8)


def produce(both, rng, where, **more):
    keys = "".join(rng.choices("abcA-", [4, 4, 4, 2, 1], k=rng.randint(1, 3)))
    codecs = CODECS if both.versions["Produce"] >= 7 else CODECS[:-1]
    batch = {"codec": rng.choice(codecs), "time": rng.randrange(1000, 1008)}
    is_taken = both.produce(*where, keys, batch=batch, **more)
    if is_taken and "by" in more and "skip" not in more and rng.random() < 0.2:
        both.retry()


def topics(both, rng):
    topic, name = rng.choice("tuu"), rng.choice(list(CONFIGS))
    value = rng.choice(CONFIGS[name])
    return [
        (2, lambda: both.create(topic, {name: value})),
        (1, lambda: both.delete(topic) and both.create(topic)),
        (1, lambda: both.add_partitions(topic, count=rng.randrange(5))),
        (1, lambda: both.metadata(topic)),
        (2, lambda: both.alter_config(topic, name, value, config_operation=rng.choice([0, 0, 1]))),
        (1, lambda: both.describe_configs(topic, [name])),
    ]


def records(both, rng):
    where, level = place(rng), {"isolation_level": rng.randrange(2)}
    time = rng.choice([-3, -2, -1, 0, rng.randrange(1000, 1010), rng.randrange(1000, 1010)])
    return [
        (4, lambda: produce(both, rng, where)),
        (3, lambda: both.fetch(*where, offset(rng), **level)),
        (4, lambda: both.list_offsets(*where, timestamp=time, **level)),
        (1, lambda: both.delete_records(*where, offset(rng))),
    ]


def idempotence(both, rng):
    where, skip = place(rng), rng.choice([1, -1, -2, -3, -6])
    return [
        (5, lambda: produce(both, rng, where, by="i")),
        (3, lambda: both.produce(*where, by="i") and produce(both, rng, where, by="i", skip=skip)),
        (1, lambda: both.shift_epoch("i", 1)),
    ]


def offsets(both, rng):
    where, more = place(rng), {"committed_metadata": rng.choice(["", "note", None])}
    return [
        (4, lambda: both.commit(*where, offset(rng), **more)),
        (4, lambda: both.committed(rng.choice(["t", None]), require_stable=rng.random() < 0.5)),
        (1, lambda: both.delete_offset(*where)),
        (1, both.delete_group),
    ]


def groups(both, rng):
    member = rng.choice(list(MEMBERS))
    # Before version 5, all members are dynamic.
    member = "s" if member == "z" and both.versions["JoinGroup"] < 5 else member
    return [
        (5, lambda: both.join(member, MEMBERS[member])),
        (4, both.sync),
        (2, lambda: both.heartbeat(member)),
        (2, lambda: both.commit(*place(rng), offset(rng), member=member)),
        (1, lambda: both.leave(member)),
        (1, both.describe_group),
        (1, both.list_groups),
    ]


def transactions(both, rng):
    by, where = rng.choice("pppqqr"), place(rng)
    commit = {"offset": offset(rng), "by": by, "member": rng.choice([None, None, *MEMBERS])}
    # These versions add to the transaction by themselves.
    adds_partition, adds_group = (
        both.versions["Produce"] >= 12,
        both.versions["TxnOffsetCommit"] >= 5,
    )

    def write():
        if adds_partition or both.add_to_txn(*where, by=by):
            produce(both, rng, where, by=by)

    return [
        (6, write),
        (1, lambda: produce(both, rng, where, by=by)),
        (
            4,
            lambda: (adds_group or both.add_group_to_txn(by)) and both.txn_commit(*where, **commit),
        ),
        (6, lambda: both.end_txn(by, committed=rng.random() < 0.6)),
        (1, lambda: both.init(by, PRODUCERS[by], resume=by == "q")),
        (1, lambda: both.describe_txn(by)),
    ]


# Each returns its actions with their weights.
AREAS = [topics, records, idempotence, offsets, groups, transactions]


def sequence(both, rng):
    # A sequence with few areas gets deeper into each.
    areas = rng.sample(AREAS, rng.randint(2, 3))
    both.create()
    both.init("i", None)
    if transactions in areas:
        for by in "rqp":
            both.init(by, PRODUCERS[by])
    for _ in range(ACTIONS_PER_SEQUENCE):
        weights, actions = zip(*(it for area in areas for it in area(both, rng)), strict=True)
        rng.choices(actions, weights)[0]()
    for level in [0, 1]:
        both.fetch(offset=None, isolation_level=level)
    both.committed(None)
