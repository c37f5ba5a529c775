"""The FastAPI service of the examples, on uvicorn, through a kill of the leader."""

import os
import signal
import socket
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.request import ProxyHandler, Request, build_opener

from support import TIMEOUT, values

RECIPES = Path(__file__).parents[2] / "examples/recipes"


def test_no_request_fails_and_each_order_is_billed_once(tercet_cluster):
    def place(number):
        if number == 100:
            tercet_cluster.kill(leader)
        request = Request(f"http://127.0.0.1:{port}/orders/{number}?item={number}", method="PUT")
        with build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
            return int(response.read()), b"%d" % number

    # The service asks the leader first, so that the kill hits its connections.
    leader, nodes = tercet_cluster.leader(), tercet_cluster.nodes
    env = {**os.environ, "TERCET_NODES": ",".join(nodes[leader - 1 :] + nodes[: leader - 1])}
    client = tercet_cluster.client(timeout=TIMEOUT)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port, fd = listener.getsockname()[1], listener.fileno()
        command = [sys.executable, "-B", "-m", "uvicorn", "service:app", f"--fd={fd}"]
        service = subprocess.Popen(
            [*command, "--log-level=warning"],
            cwd=RECIPES,
            env=env,
            pass_fds=[fd],
            stderr=subprocess.PIPE,
        )
    with service:
        try:
            with ThreadPoolExecutor(16) as callers:
                placed = dict(callers.map(place, range(200)))
            orders = {record.seq: record.value for record in client.stream("orders").read()}
            assert orders == placed and len(orders) == 200
            reader, invoices = client.stream("invoices").follow(), []
            while len(invoices) < len(orders) and (page := reader.next_page(wait=TIMEOUT)):
                invoices += values(page)
            assert invoices == [b"invoice for " + item for item in orders.values()]
            service.send_signal(signal.SIGINT)
            assert service.communicate(timeout=TIMEOUT)[1] == b""
        finally:
            service.kill()
