"""Keeps the requests of Schemathesis on this machine, short, and away from the voters."""

import itertools

import schemathesis

CALLS = itertools.count()


@schemathesis.hook
def before_call(context, case, kwargs):
    query = case.query if isinstance(case.query, dict) else {}
    # The nodes would connect to any address that they are given.
    if ":" in str(query.get("peer", "")):
        query["peer"] = "127.0.0.1:9"
    if case.method.upper() == "POST" and case.path == "/v1/members":
        for change in ("add", "replace", "move", "remove"):
            if change in query and str(query[change]).strip("[]'\"n+0") in ("1", "2", "3"):
                query[change] = "n4"
    if any(c.isdigit() for c in str(query.get("wait", ""))):
        query["wait"] = "1ms"
    # A random cluster or generation is refused before any handler sees the request.
    most = next(CALLS) % 10
    if most and case.headers:
        for name in ("Tercet-Cluster", "Tercet-Generation", "Tercet-Generation-Id"):
            case.headers.pop(name, None)
    path = case.path_parameters or {}
    if case.method.upper() == "DELETE":
        # The queue of run.py and its topic must last.
        path.update({key: "other" for key, name in path.items() if name in ("workers", "jobs")})
    elif most and "queue" in path:
        path["queue"] = "workers"
        if "topic" in query:
            query["topic"] = "jobs"
