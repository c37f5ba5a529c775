"""A program must bring each number of a steady traffic to "out" exactly once, through faults."""

import subprocess

from cluster import TIMEOUT, until
from confluent_kafka.admin import AdminClient, NewTopic
from faults import PARTITIONS, RECORDS_PER_SECOND


class Pipeline:
    """Owns the topics, the traffic and the program's process."""

    def __init__(self, cluster, make_traffic):
        admin = AdminClient({"bootstrap.servers": cluster.brokers, "log_level": 0})
        topics = [NewTopic(it, len(PARTITIONS)) for it in ["in", "out"]]
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT)
        self.cluster, self.traffic = cluster, make_traffic(cluster.brokers)
        self.log = cluster.logs / "program.log"
        self.process = None
        # The numbers below this have arrived once.
        self.checked = 0

    def __enter__(self):
        self.traffic.start()
        return self

    def __exit__(self, *_):
        self.traffic.ended.set()
        self.traffic.join()
        if self.process:
            self.kill()

    def start(self, command):
        with open(self.log, "ab") as log:
            self.process = subprocess.Popen(command, stdout=log, stderr=log)

    def kill(self):
        self.process.kill()
        self.process.wait()

    def until(self, what, condition):
        """Waits for the condition, and fails as soon as the program has ended."""

        def checked():
            assert self.process.poll() is None, f"the program has ended: see {self.log}"
            assert not self.traffic.errors, f"the input is refused: {self.traffic.errors[0]}"
            self.cluster.check()
            return condition()

        return until(what, checked)

    def check(self, when):
        """Waits for all numbers so far and those of the next two seconds. None may come twice."""
        numbers, arrived = range(self.traffic.sent + 2 * RECORDS_PER_SECOND), self.traffic.arrived
        self.until(f"all records {when}", lambda: all(arrived[it] for it in numbers))
        twice = [number for number, count in arrived.copy().items() if count > 1]
        assert not twice, f"records come twice {when}: {twice[:20]}"
        self.checked = len(numbers)
        print(f"exact up to {self.checked} {when}", flush=True)

    def transfer_and_kill(self):
        self.cluster.transfer()
        self.check("after a transfer")
        with self.cluster.without_leader():
            self.check("after a kill of the leader")

    def report(self, faults):
        self.check("at the end")
        print(f"{self.checked} records, each once through {faults}", flush=True)
