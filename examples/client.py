#!/usr/bin/env python3
"""A client for a Tercet cluster, with nothing but Python's standard library.

    client.py [NODE...]                     a menu
    client.py [NODE...] submit VALUE...     append values, in this order
    client.py [NODE...] status              how every node sees the cluster
    client.py [NODE...] log                 all records, from the first on

A NODE is the client address of a node, such as 127.0.0.1:7101; all nodes should be named. If none
is, they are those in TERCET_NODES, or else those of `tercet dev`: 127.0.0.1:7101, :7102 and :7103.
A name such as node2 says which of them is asked first. Any node takes any call; this client asks
the next one if one is down.

For a cluster with a secret, set TERCET_URL to what `tercet token` prints.

Exit codes: 0 done; 1 refused, or no node answers; 2 the arguments are wrong.
"""

import contextlib
import hashlib
import http.client
import os
import re
import socket
import ssl
import sys
import time
import uuid
import xmlrpc.client
from xml.parsers.expat import ExpatError

NODES = ["127.0.0.1:7101", "127.0.0.1:7102", "127.0.0.1:7103"]
COMMANDS = ("submit", "status", "log")
# A node answers within 10 s, if only to say that it could not do it: this is longer.
TIMEOUT_S = 20
# The time for a person to start a node again.
RESTART_S = 600
# A node refuses all votes for an election timeout after it has heard its leader: this is longer.
FORGET_LEADER_S = 2
# Fault codes (docs/reference/xml-rpc.md). NO_LEADER, LEADERSHIP_LOST, DEADLINE, OVERLOADED, QUARANTINED:
# another node, or the same one later, may do what this one could not.
TRY_ANOTHER = {2, 4, 5, 6, 14}
UNKNOWN_METHOD = -32601

# The numbers are released. `tercet do` gives 5 and 6 to the items E and F, so the menu says so.
MENU = """
 A. Normal election
      cut the leader off, until the others have elected a new one
 B. Leader change without any failure (or 1)
      the leader's heartbeat interval becomes 20 s
 C. The leader dies with an entry nobody else has (or 3)
      write a value to the leader only: the replication fails
 D. Deleted log file and back-tracking (or 4)
      delete a node's log file
 E. Rejoin: one round or many?
      crash a follower, write values, and see it rejoin
 F. Which log wins an election?
      let a node with an old log ask for votes, and see it refused
 2  submit values
 5  status (the 5 of `tercet do` is E)
 6  read the log (the 6 of `tercet do` is F)
 0  quit (or: exit)"""


class Failed(Exception):
    """What was asked could not be done; the text says why."""


class Unreachable(Failed):
    """A node gave no answer. Whether it did what it was asked is not known."""


def number_of(name):
    """The number in the name of a node: 2 for node2, n2 and 2. None if it is no such name."""
    found = re.fullmatch(r"(?:node|n)?([1-9][0-9]?)", name)
    return found and int(found[1])


def connect(node, context, name):
    """Opens a connection with TLS to a node, and asks for the certificate with this name."""
    host, port = node.rsplit(":", 1)
    plain = socket.create_connection((host.strip("[]"), int(port)), TIMEOUT_S)
    return context.wrap_socket(plain, server_hostname=name)


class Access:
    """The content of TERCET_URL: a token, the nodes, and the fingerprint of their authority."""

    def __init__(self, url):
        parts = re.fullmatch(r"tercet://(.+)@(.+)/([0-9a-f]{32})", url.strip())
        if not parts:
            raise Failed("TERCET_URL is not what `tercet token` prints")
        self.token, self.nodes, self.fingerprint = parts[1], parts[2].split(","), parts[3]
        self.name = f"node.{self.fingerprint}.tercet"
        self.trusted = None

    def connect(self, node):
        """Connects to a node, which must have a certificate of the authority."""
        self.trusted = self.trusted or ssl.create_default_context(cadata=self.authority(node))
        return connect(node, self.trusted, self.name)

    def authority(self, node):
        """Returns the certificate of the authority. This connection carries nothing else."""
        anybody = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        anybody.check_hostname = False
        anybody.verify_mode = ssl.CERT_NONE
        with connect(node, anybody, self.name) as tls:
            certificate = tls.get_unverified_chain()[-1]
        if not hashlib.sha256(certificate).hexdigest().startswith(self.fingerprint):
            raise Unreachable(f"{node} has another secret than TERCET_URL is for")
        return certificate


class Transport(xmlrpc.client.Transport):
    """The standard one, with a time limit, and with TLS and a token if there is an access."""

    def __init__(self, access, headers):
        token = [("Authorization", f"Bearer {access.token}")] if access else []
        super().__init__(headers=[*headers, *token])
        self.access = access

    def make_connection(self, host):
        connection = super().make_connection(host)
        connection.timeout = TIMEOUT_S
        if self.access and not connection.sock:
            connection.auto_open = False  # It would open a connection without TLS.
            connection.sock = self.access.connect(host)
        return connection


class Cluster:
    """The nodes, by their addresses."""

    def __init__(self, arguments):
        url = os.environ.get("TERCET_URL")
        self.access = Access(url) if url else None
        nodes = [node for node in arguments if ":" in node]
        if not nodes and (known := os.environ.get("TERCET_NODES", "").strip()):
            nodes = [node.strip() for node in known.split(",")]
            if wrong := [node for node in nodes if ":" not in node]:
                raise Failed(f"TERCET_NODES: {wrong[0]!r} is no address, such as 127.0.0.1:7101")
        nodes = nodes or (self.access.nodes if url else NODES)
        self.nodes = [node.removeprefix("http://").rstrip("/") for node in nodes]
        named = [self.address(name) for name in arguments if ":" not in name]
        self.first = named[0] if named else None

    def address(self, name):
        """The address of the node with this name or number."""
        number = number_of(name)
        if not number or number > len(self.nodes):
            raise Failed(f"there is no node {name!r} in the list")
        return self.nodes[number - 1]

    def ask(self, node, method, *params, headers=()):
        """Calls a method of one node. A refusal comes as an xmlrpc.client.Fault."""
        transport = Transport(self.access, headers)
        proxy = xmlrpc.client.ServerProxy(f"http://{node}", transport=transport)
        try:
            with proxy:
                return getattr(proxy, method)(*params)
        except (OSError, http.client.HTTPException) as error:
            raise Unreachable(f"{node} does not answer: {error}") from error
        except xmlrpc.client.ProtocolError as error:
            raise Unreachable(f"{node} refuses: HTTP {error.errcode} {error.errmsg}") from error
        except (ExpatError, xmlrpc.client.ResponseError) as error:
            raise Unreachable(f"{node} does not speak XML-RPC: {error}") from error
        except UnicodeEncodeError as error:
            raise Failed(f"this cannot be sent as text: {error}") from error

    def ask_any(self, method, *params, first=None):
        """Calls a method of the first node that can do it, beginning with the one given."""
        problems = []
        for node in sorted(self.nodes, key=lambda node: node != (first or self.first)):
            try:
                return self.ask(node, method, *params)
            except Unreachable as error:
                problems.append(str(error))
            except xmlrpc.client.Fault as fault:
                if fault.faultCode not in TRY_ANOTHER:
                    raise
                problems.append(f"{node}: {fault.faultString}")
        raise Failed("no node could do it:\n  " + "\n  ".join(problems))

    def leader(self):
        """The leader's address."""
        return self.ask_any("GetLeader")["address"]

    def submit(self, value):
        """Appends a value through the leader. The key makes it one record, whoever is asked how
        often: without it, asking the next node could append the value twice."""
        try:
            leader = self.leader()
        except Failed:
            leader = None  # An election, perhaps. Every node waits for its end.
        return self.ask_any("SubmitValue", value, str(uuid.uuid4()), first=leader)

    def lab(self, node, method, *params):
        """Calls a method that breaks something on purpose."""
        try:
            headers = [] if self.access else [("lab-token", lab_token())]
            return self.ask(node, method, *params, headers=headers)
        except xmlrpc.client.Fault as fault:
            if fault.faultCode != UNKNOWN_METHOD:
                raise
            if "DeleteLogFile" in self.ask(node, "system.listMethods"):
                raise Failed(f"{node} runs an older Tercet, which has no {method}") from fault
            raise Failed(
                f"{node} has no lab mode, so it has no {method}: start the nodes with --lab "
                f"({fault.faultString})"
            )


def lab_token():
    """The secret that nodes with --lab ask for; those of the same user keep it in a file."""
    state = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    token = os.environ.get("TERCET_LAB_TOKEN")
    if token:
        return token
    try:
        with open(os.path.join(state, "tercet", "lab-token"), encoding="ascii") as file:
            return file.read().strip()
    except OSError as error:
        raise Failed(f"the lab's secret is not known: {error}. Set TERCET_LAB_TOKEN") from error


def submit(cluster, values):
    for value in values:
        print(f"{value}: {cluster.submit(value)}")


def status(cluster):
    row = "{:<22} {:<4} {:<13} {:<7} {:>6} {:>8} {:>8}"
    print(row.format("address", "node", "role", "leader", "term", "commit", "records"))
    up = 0
    for node in cluster.nodes:
        try:
            seen = cluster.ask(node, "GetStatus")
        except (Failed, xmlrpc.client.Fault) as problem:
            print(f"{node:<22} {words(problem)}")
            continue
        up += 1
        leader = f"n{seen['leader']}" if seen["leader"] else "-"
        records = seen["next_seq"] - seen["first_seq"]
        print(
            row.format(
                node, f"n{seen['node']}", seen["role"], leader, seen["term"],
                seen["commit_index"], records,
            )
        )
    if up == 0:
        raise Failed("no node answers")


def log(cluster):
    next_seq = 1
    while records := cluster.ask_any("GetLog", next_seq):
        for record in records:
            print(record["seq"], shown(record["value"]))
        next_seq = records[-1]["seq"] + 1


def shown(value):
    """A value on one line. Bytes that are no text come as a Binary."""
    if isinstance(value, xmlrpc.client.Binary):
        return repr(value.data)
    return value if value.isprintable() else repr(value)


def words(problem):
    """An error as a sentence."""
    return problem.faultString if isinstance(problem, xmlrpc.client.Fault) else str(problem)


def statuses(cluster):
    """What the nodes say of themselves, those that answer."""
    seen = []
    for node in cluster.nodes:
        try:
            seen.append(cluster.ask(node, "GetStatus"))
        except (Failed, xmlrpc.client.Fault):
            pass
    return seen


def wait_for(check, seconds=TIMEOUT_S):
    """Waits until a check returns something, and returns that; None if it does not in time."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        if found := check():
            return found
        time.sleep(0.1)
    return None


def prepare(cluster, needs_all=True):
    """Refuses a point of the menu if a node is missing, and heals what an earlier one has left."""
    seen = {}
    for node in cluster.nodes:
        try:
            seen[node] = cluster.ask(node, "GetStatus")
        except Unreachable as error:
            if needs_all:
                raise Failed(f"{error}. This point needs all nodes: start it again") from error
    for node in [node for node, one in seen.items() if "heal" in one.get("lab_remedies", [])]:
        heal(cluster, node)
    if needs_all:
        await_one_leader(cluster)


def await_one_leader(cluster: Cluster) -> None:
    def agree() -> bool:
        now = statuses(cluster)
        seen = {one["role"] for one in now}
        is_led = "leader" in seen and seen <= {"leader", "follower"}
        return is_led and len({(one["term"], one["leader"]) for one in now}) == 1

    if not wait_for(agree):
        raise Failed("not all nodes follow one leader: `tercet explain` says why")


def await_new_leader(cluster: Cluster, term: int) -> None:
    """Waits until a node leads a later term than this one, and names it. That takes timers."""
    for node in cluster.nodes:
        with contextlib.suppress(Unreachable):
            if "thaw all.timers" in cluster.ask(node, "GetStatus").get("lab_remedies", []):
                tell(cluster, node, "FreezeElectionTimer", False)

    def found() -> list[dict]:
        return [one for one in statuses(cluster) if one["role"] == "leader" and one["term"] > term]

    leaders = wait_for(found)
    if not leaders:
        raise Failed(f"no other node has become the leader within {TIMEOUT_S} s")
    print(f"n{leaders[0]['node']} leads now, in term {leaders[0]['term']}")


def await_same_logs(cluster: Cluster, nodes: list[str]) -> None:
    def are_same() -> bool:
        seen = [cluster.ask(node, "GetStatus") for node in nodes]
        return len({(one["term"], one["last_index"]) for one in seen}) == 1

    if not wait_for(are_same):
        raise Failed("the logs do not come to agree: `tercet explain` says why")


def leader_and_followers(cluster: Cluster) -> tuple[str, list[str]]:
    """The addresses of the leader and of its followers, as they are in the list."""
    seen = {node: cluster.ask(node, "GetStatus")["role"] for node in cluster.nodes}
    leaders = [node for node, role in seen.items() if role == "leader"]
    followers = [node for node, role in seen.items() if role == "follower"]
    if len(leaders) != 1 or len(followers) < 2:
        raise Failed("this point needs a leader and two followers: name all nodes, and try again")
    return leaders[0], followers


def tell(cluster: Cluster, node: str, method: str, *params: object) -> None:
    """Calls a method of the lab, and prints its answer."""
    print(f"{node}: {cluster.lab(node, method, *params)}")


def is_up(cluster: Cluster, node: str) -> bool:
    with contextlib.suppress(Unreachable):
        return bool(cluster.ask(node, "GetStatus"))
    return False


def crash(cluster: Cluster, node: str) -> None:
    with contextlib.suppress(Unreachable):  # A node that crashes does not answer.
        cluster.lab(node, "CrashNode")
    print(f"{node} has crashed")


def await_restart(cluster: Cluster, node: str, name: str) -> None:
    print(
        f"now start {name} again in its window, with the same command as before "
        f"(at the prompt of `tercet dev`: restart {name})",
        flush=True,
    )
    if not wait_for(lambda: is_up(cluster, node), RESTART_S):
        raise Failed(f"{node} was not started within {RESTART_S} s")
    await_one_leader(cluster)


def hold_election(cluster: Cluster) -> None:
    """Cuts the leader off instead of crashing it, so that nobody has to restart a node."""
    prepare(cluster)
    leader, _ = leader_and_followers(cluster)
    term = cluster.ask(leader, "GetStatus")["term"]
    print(f"{leader} leads in term {term}")
    tell(cluster, leader, "SimulateReplicationFailure", True)
    try:
        await_new_leader(cluster, term)
    finally:
        heal(cluster, leader)
    await_one_leader(cluster)
    status(cluster)


def crash_follower(cluster: Cluster) -> None:
    answer = input("shall it come back to the [s]ame leader, or to a [n]ew one? ").strip().lower()
    if answer[:1] not in ("", "s", "n"):
        raise Failed(f"{answer!r} is none of the answers: same, new")
    prepare(cluster)
    leader, (node, *others) = leader_and_followers(cluster)
    name = f"n{cluster.ask(node, 'GetStatus')['node']}"
    crash(cluster, node)
    submit(cluster, ["d", "e", "f"])
    if answer.startswith("n"):
        await_same_logs(cluster, [leader, *others])
        tell(cluster, leader, "TransferLeadership")
        print("the new leader does not know where the log of the follower ends")
    else:
        print("the leader remembers what the follower has: one round is enough")
    await_restart(cluster, node, name)
    await_same_logs(cluster, cluster.nodes)
    print(f"{node} holds everything again")
    status(cluster)


def refuse_old_log(cluster: Cluster) -> None:
    """Shows the election restriction. The node with the old log can ask the others for votes, but
    gets nothing from them. The leader falls silent, because nodes that hear one refuse for that."""
    prepare(cluster)
    leader, (node, *voters) = leader_and_followers(cluster)
    number = cluster.ask(node, "GetStatus")["node"]
    with contextlib.ExitStack() as undo:
        for one in cluster.nodes:
            tell(cluster, one, "FreezeElectionTimer", True)
            undo.callback(tell, cluster, one, "FreezeElectionTimer", False)
        for one in [leader, *voters]:
            tell(cluster, one, "CutLink", number)
            undo.callback(heal, cluster, one)
        submit(cluster, ["new"])
        await_same_logs(cluster, [leader, *voters])
        tell(cluster, leader, "SimulateReplicationFailure", True)
        time.sleep(FORGET_LEADER_S)
        tell(cluster, node, "RestartElection")
        # The refusal is in the voter's window. It changes nothing that a status would show.
        time.sleep(0.3)
        print(f"{voters[0]} has a value that {node} lacks, and refuses its vote: see its window")
    await_one_leader(cluster)
    await_same_logs(cluster, cluster.nodes)
    status(cluster)


def restart_election(cluster):
    prepare(cluster)
    before = cluster.leader()
    term = cluster.ask(before, "GetStatus")["term"]
    print(f"{before} leads in term {term}")
    print(f"{before}: {cluster.lab(before, 'SetHeartbeatInterval', 20)}")

    def new_leader():
        leaders = [seen for seen in statuses(cluster) if seen["role"] == "leader"]
        return next((seen for seen in leaders if seen["term"] > term), None)

    seen = None
    try:
        seen = wait_for(new_leader)
    finally:
        if not seen:
            # A node that is down or has stepped down has its usual interval again.
            with contextlib.suppress(Failed, xmlrpc.client.Fault):
                print(f"{before}: {cluster.lab(before, 'SetHeartbeatInterval', 0)}")
    if not seen:
        raise Failed(f"{before} still leads")
    print(f"n{seen['node']} leads now, in term {seen['term']}: the others did not wait for 20 s")
    status(cluster)


def write_to_leader_only(cluster):
    value = input("value: ")
    prepare(cluster)
    leader = cluster.leader()
    before = cluster.ask(leader, "GetStatus")
    print(f"{leader}: {cluster.lab(leader, 'SimulateReplicationFailure', True)}")
    answer, others = "", []
    try:
        others = cut_links_to(cluster, before["node"])
        print(f"{leader} tries to append {shown(value)} ...")
        try:
            print(cluster.ask(leader, "SubmitValue", value, str(uuid.uuid4())))
        except xmlrpc.client.Fault as fault:
            print(f"not acknowledged, as it should be: {fault.faultString}")
        status(cluster)
        answer = input(f"[h]eal {leader}, [c]rash it, or [l]eave it as it is? ").strip().lower()[:1]
        if answer == "c":
            crash(cluster, leader)
    finally:
        for node in others:
            cluster.lab(node, "SimulateReplicationFailure", False)
        if answer not in ("c", "l"):
            heal(cluster, leader)
    if answer == "l":
        print(f"{leader} replicates nothing until one of the points A to F or 2 is chosen")
        return
    if answer == "c":
        await_new_leader(cluster, before["term"])
        # Only another entry at its index removes the value.
        submit(cluster, ["next"])
        await_restart(cluster, leader, f"n{before['node']}")
    tell_fate(cluster, value, leader, before["next_seq"])


def cut_links_to(cluster: Cluster, number: int) -> list[str]:
    """Keeps a new leader from repairing the log of this node. Returns the nodes to heal."""
    others = [node for node in cluster.nodes if cluster.ask(node, "GetStatus")["node"] != number]
    for node in others:
        with contextlib.suppress(Failed):  # Nodes of an older Tercet lack the method.
            cluster.lab(node, "CutLink", number)
    return others


def heal(cluster, node):
    tell(cluster, node, "SimulateReplicationFailure", False)


def tell_fate(cluster, value, silenced, from_seq):
    """What became of a value that nobody acknowledged."""

    def leading():
        seen = statuses(cluster)
        agree = len({(one["term"], one["leader"]) for one in seen}) == 1
        return agree and next((one for one in seen if one["role"] == "leader"), None)

    def ends():
        return {one["last_index"] for one in statuses(cluster)}

    def settled():
        """The leader, once all logs are the same and committed up to their end."""
        one = leading()
        return one and len(ends()) == 1 and one["commit_index"] == one["last_index"] and one

    if not wait_for(leading):
        raise Failed("the nodes do not agree on a leader")
    # The status must be a new one: the value may have been committed just now.
    if leader := wait_for(settled, 3):
        records = cluster.ask_any("GetLog", from_seq) if leader["next_seq"] > from_seq else []
        seqs = [record["seq"] for record in records if record["value"] == value]
        if seqs:
            print(f"{shown(value)} was committed after all: it is record {seqs[0]}")
        else:
            print(f"{shown(value)} is lost: the log of n{leader['node']} took its place")
    elif len(ends()) == 1:
        # In the Raft of the paper, a leader commits no old entry without a new one.
        print(f"{shown(value)} is on all nodes; the next value commits it")
    else:
        # The Raft of the paper cuts it off only when there is a next value.
        print(f"{shown(value)} is in the log of {silenced} only; the next value takes its place")
    status(cluster)


def delete_log(cluster):
    for number, node in enumerate(cluster.nodes, 1):
        print(f" {number}  {node}")
    node = cluster.address(input("which node? ").strip())
    prepare(cluster)
    before = cluster.ask(node, "GetStatus")
    print(f"{node} has {before['last_index']} entries in its log")
    print(f"{node}: {cluster.lab(node, 'DeleteLogFile')}")

    def is_back():
        seen = [one for one in statuses(cluster) if one["node"] == before["node"]]
        roles = [one["role"] for one in seen if one["incarnation"] != before["incarnation"]]
        return roles if roles and roles[0] in ("follower", "leader") else None

    if not wait_for(is_back):
        raise Failed(f"{node} is no voter again within {TIMEOUT_S} s: see its status")
    print(f"{node} lost its memory, got its log from the others, and is a voter again")
    status(cluster)


def write_values(cluster):
    values = input("values, with blanks between them: ").split()
    prepare(cluster, needs_all=False)
    submit(cluster, values)


def menu(cluster):
    actions = {
        "A": hold_election,
        "B": restart_election,
        "C": write_to_leader_only,
        "D": delete_log,
        "E": crash_follower,
        "F": refuse_old_log,
        "1": restart_election,
        "2": write_values,
        "3": write_to_leader_only,
        "4": delete_log,
        "5": status,
        "6": log,
    }
    while True:
        print(MENU)
        try:
            choice = input("> ").strip()
            if choice in ("0", "exit", "quit"):
                return
            if choice.upper() in actions:
                actions[choice.upper()](cluster)
            elif choice:
                print(f"there is no point {choice!r}")
        except (Failed, xmlrpc.client.Fault) as problem:
            print(f"error: {words(problem)}")
        except (EOFError, KeyboardInterrupt):
            print()
            return


def main(arguments):
    if "-h" in arguments or "--help" in arguments:
        print(__doc__)
        return 0
    at = next((at for at, word in enumerate(arguments) if word in COMMANDS), len(arguments))
    nodes, command, values = arguments[:at], arguments[at : at + 1], arguments[at + 1 :]
    wrong = [node for node in nodes if ":" not in node and not number_of(node)]
    if wrong or (command == ["submit"]) != bool(values):
        print(f"{wrong[0]} is no address" if wrong else "wrong arguments", file=sys.stderr)
        print(__doc__, file=sys.stderr)
        return 2
    try:
        cluster = Cluster(nodes)
        if command == ["submit"]:
            submit(cluster, values)
        elif command == ["status"]:
            status(cluster)
        elif command == ["log"]:
            log(cluster)
        else:
            menu(cluster)
    except (Failed, xmlrpc.client.Fault) as problem:
        print(f"error: {words(problem)}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 1
    except BrokenPipeError:
        # Whoever read the output (`| head`) has enough; nothing is left to be flushed into it.
        os.dup2(os.open(os.devnull, os.O_WRONLY), sys.stdout.fileno())
    return 0


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
