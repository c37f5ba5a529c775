"""A Raft node. The handlers are yours to write; README.md describes what they receive."""

import json
import sys
from typing import Any


class Node:
    def __init__(self, start: dict[str, Any]) -> None:
        """Runs at every start, also after a crash: only what was saved comes back."""
        self.id: str = start["id"]
        self.peers: list[str] = start["peers"]
        self.term: int = start["saved"]["term"]
        self.voted: str | None = start["saved"]["voted"]
        # An entry is [term, value]. The entry with index 1 is self.log[0].
        self.log: list[list[Any]] = start["saved"]["log"]
        self.role = "follower"
        self.commit = 0
        self.output: dict[str, Any] = {}

    def on_election_timeout(self) -> None:
        """Section 5.2: this node has heard from no leader for a while."""

    def on_vote(self, message: dict[str, Any]) -> None:
        """Sections 5.2 and 5.4.1: a candidate asks for a vote (from, term, last, last_term)."""

    def on_vote_reply(self, message: dict[str, Any]) -> None:
        """Section 5.2: a node grants or refuses its vote (from, term, ok)."""

    def on_heartbeat(self) -> None:
        """Section 5.2: it is time for this leader to contact its followers."""

    def on_submit(self, request: int, value: str) -> None:
        """Sections 5.3 and 8: a client wants a value in the log."""

    def on_append(self, message: dict[str, Any]) -> None:
        """Section 5.3: a leader sends entries (from, term, prev, prev_term, entries, commit)."""

    def on_append_reply(self, message: dict[str, Any]) -> None:
        """Sections 5.3 and 5.4.2: a node accepts or refuses them (from, term, ok, prev, last)."""

    # The rest speaks the protocol, and needs no change.

    def send(self, to: str, kind: str, **fields: Any) -> None:
        """Sends a message with the current term: self.send("n2", "VoteReply", ok=True)."""
        message = {"to": to, "type": kind, "term": self.term, **fields}
        self.output.setdefault("send", []).append(message)

    def answer(self, request: int, index: int) -> None:
        """Tells a client that its value is committed at this index."""
        self.output.setdefault("answers", []).append({"id": request, "index": index})

    def redirect(self, request: int, leader: str | None) -> None:
        """Tells a client that this node does not lead, and who does, if it knows."""
        self.output.setdefault("answers", []).append({"id": request, "redirect": leader})

    def save(self) -> None:
        """Stores term, voted and log as they are now, before any message leaves."""
        self.output["save"] = {"term": self.term, "voted": self.voted, "log": list(self.log)}

    def reset_timer(self) -> None:
        """Restarts the election timer."""
        self.output["reset_timer"] = True

    def debug(self, *words: object) -> None:
        """Prints to standard error: a plain print would break the protocol."""
        print(*words, file=sys.stderr, flush=True)

    def handle(self, event: dict[str, Any]) -> dict[str, Any]:
        kind = event["type"]
        if kind == "election_timeout":
            self.on_election_timeout()
        elif kind == "heartbeat":
            self.on_heartbeat()
        elif kind == "submit":
            self.on_submit(event["id"], event["value"])
        elif kind == "Vote":
            self.on_vote(event)
        elif kind == "VoteReply":
            self.on_vote_reply(event)
        elif kind == "Append":
            self.on_append(event)
        elif kind == "AppendReply":
            self.on_append_reply(event)
        output, self.output = self.output, {}
        state = {"role": self.role, "term": self.term, "voted": self.voted}
        return {**state, "commit": self.commit, "log": self.log, **output}


def main() -> None:
    # JSON reads bytes as UTF-8, whatever the locale is.
    for line in sys.stdin.buffer:
        event = json.loads(line)
        if event["type"] == "start":
            node = Node(event)
        print(json.dumps(node.handle(event)), flush=True)


if __name__ == "__main__":
    main()
