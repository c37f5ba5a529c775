"""Normalises answers, so that two brokers that behave alike give equal ones, and compares them."""

import time
from collections import defaultdict

# Free text, and the layout of the cluster.
IGNORED = {"error_message", "batch_index_error_message", "documentation"}
IGNORED |= {"cluster_id", "brokers", "controller_id", "node_id", "port", "node_endpoints"}
IGNORED |= {"leader_id", "current_leader", "replica_nodes", "isr_nodes", "replication_factor"}
IGNORED |= {"host", "log_dir", "total_bytes", "usable_bytes", "partition_size"}
# The first of these that an element of an array has names it, so the order does not count.
KEYS = ["name", "topic", "partition_index", "index", "member_id", "transactional_id", "user"]
# A broker chooses these, so they are numbered in the order in which they appear.
CHOSEN = {"topic_id": "topic", "producer_id": "producer", "producer_epoch": "epoch"}
CHOSEN |= {"member_id": "member", "leader": "member"}
TIMES = {"timestamp", "log_append_time_ms", "transaction_start_time_ms", "last_timestamp"}


class Normaliser:
    """Serves one broker for one sequence."""

    def __init__(self, prefix):
        self.prefix, self.seen, self.begun = prefix, defaultdict(dict), time.time()

    def value(self, struct, name, path=""):
        value = struct[name]
        if name in CHOSEN and value not in (None, "", -1):
            owner = {"topic_id": path, "producer_epoch": struct.get("producer_id")}.get(name)
            seen = self.seen[CHOSEN[name], owner]
            return seen.setdefault(value, f"{CHOSEN[name]}{len(seen) + 1}")
        if name in TIMES and self.begun - 1 < value / 1000 < time.time() + 1:
            return "now"
        text = str(sorted(value) if isinstance(value, list | set) else value)
        return text.replace(self.prefix, "") or "''"

    def flatten(self, struct, path=""):
        """Returns fields such as `t/0/error_code`. A struct with an error has only that."""
        if struct.get("error_code", "OK") != "OK":
            struct = {name: struct.get(name, []) for name in ["error_code", "record_errors"]}
        flat = {}
        for name, value in struct.items():
            if name in IGNORED:
                continue
            if not (isinstance(value, list) and all(isinstance(it, dict) for it in value)):
                flat[path + name] = self.value(struct, name, path)
                continue
            labels = []
            for index, it in enumerate(value):
                key = next((key for key in KEYS if key in it), None)
                label = self.value(it, key) if key else f"{name}[{index}]"
                rest = {field: it[field] for field in it if field != key}
                flat |= self.flatten(rest, f"{path}{label}{'+' * labels.count(label)}/")
                labels.append(label)
        return flat


def differences(expected, actual):
    """Returns lines of the form `field: Kafka's value -> ours`."""
    names = [name for name in expected | actual if expected.get(name) != actual.get(name)]
    # Where the outcomes differ, the fields that come with them add nothing.
    for code in [name for name in names if name.endswith("error_code")]:
        if code in names:
            inside = code[: code.rfind("/") + 1]
            names = [name for name in names if name == code or not name.startswith(inside)]
    return [f"{it}: {expected.get(it, 'absent')} -> {actual.get(it, 'absent')}" for it in names]
