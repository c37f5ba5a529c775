"""A program must bring each number of a steady traffic to "out" exactly once, through faults."""

import subprocess

from cluster import TIMEOUT, until
from confluent_kafka.admin import AdminClient, NewTopic
from faults import PARTITIONS, RECORDS_PER_SECOND


def refusal_of(group):
    """Returns what Java says to a client whose token does not name the group."""
    return f"GroupAuthorizationException: Not authorized to access group: {group}"


class Pipeline:
    """Owns the topics, the traffic and the program's process.

    `login` has the settings with which librdkafka gets into a cluster with a secret.
    """

    def __init__(self, cluster, make_traffic, login=None):
        settings = {"bootstrap.servers": cluster.brokers, "log_level": 0}
        admin = AdminClient(settings | (login or {}))
        topics = [NewTopic(it, len(PARTITIONS)) for it in ["in", "out"]]
        for created in admin.create_topics(topics).values():
            created.result(TIMEOUT)
        self.cluster = cluster
        self.traffic = make_traffic(cluster.brokers, login)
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

    def check_refusal(self, command, group):
        """Runs the program with a token that lacks its group. It must end, and name the group."""
        log = self.cluster.logs / "refused.log"
        with open(log, "wb") as file:
            subprocess.run(command, stdout=file, stderr=file, timeout=TIMEOUT, check=False)
        assert refusal_of(group) in log.read_text(errors="replace"), f"another failure: see {log}"
        assert not self.traffic.arrived, "the program has worked without its group"
        advice = f"--group '{group}'"
        logs_of_nodes = [it.read_text() for it in self.cluster.logs.glob("n?.log")]
        assert any(advice in it for it in logs_of_nodes), f"no node has logged {advice}"
        print(f"refused without {advice}", flush=True)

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
