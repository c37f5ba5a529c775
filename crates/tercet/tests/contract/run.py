"""Checks the answers of three nodes against their OpenAPI document: run.py TERCET SEED."""

import contextlib
import os
import pathlib
import socket
import subprocess
import sys
import tempfile

HERE = pathlib.Path(__file__).resolve().parent
CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
    "unsupported_method",
]


def free_addresses(count):
    with contextlib.ExitStack() as stack:
        sockets = [
            stack.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)
        ]
        return [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]


def main(tercet, seed):
    addresses = free_addresses(6)
    clients, peers = addresses[:3], addresses[3:]
    members = ",".join(f"{slot}={peer}" for slot, peer in enumerate(peers, 1))
    with tempfile.TemporaryDirectory() as place, contextlib.ExitStack() as nodes:
        for slot, client in enumerate(clients, 1):
            flags = [
                f"--id={slot}",
                f"--cluster={members}",
                f"--listen={client}",
                f"--data=n{slot}",
            ]
            serve = [tercet, "serve", "--stop-with-stdin", "--log=error", *flags]
            nodes.enter_context(subprocess.Popen(serve, cwd=place, stdin=subprocess.PIPE))
        # The command fails at once until a node listens.
        first = [tercet, "submit", "--key=first", '{"a":[1]}', f"--node={clients[0]}"]
        subprocess.run(
            [
                "sh",
                "-c",
                'for _ in $(seq 100); do "$@" && exit; sleep 0.1; done; false',
                "-",
                *first,
            ],
            check=True,
            capture_output=True,
        )
        # Nobody guesses the name of a queue, so hooks.py sends most requests to this one.
        for command in (
            ["stream", "create", "jobs"],
            ["submit", "--stream=jobs", *map(str, range(100))],
            ["queue", "create", "workers", "--topic=jobs"],
        ):
            nodes_flag = f"--node={','.join(clients)}"
            subprocess.run([tercet, *command, nodes_flag], check=True, stdout=subprocess.DEVNULL)
        return subprocess.run(
            [
                pathlib.Path(sys.executable).with_name("schemathesis"),
                f"--config-file={HERE / 'schemathesis.toml'}",
                "run",
                f"http://{clients[0]}/openapi.json",
                f"--checks={','.join(CHECKS)}",
                f"--seed={seed}",
                "--max-examples=200",
                # Their answers have no end.
                "--exclude-operation-id=watchCluster",
                "--exclude-operation-id=followEvents",
            ],
            cwd=place,
            env={**os.environ, "SCHEMATHESIS_HOOKS": str(HERE / "hooks.py")},
            check=False,
        ).returncode


if __name__ == "__main__":
    sys.exit(main(str(pathlib.Path(sys.argv[1]).resolve()), sys.argv[2]))
