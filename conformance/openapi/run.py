"""Checks the answers of three nodes against their OpenAPI document: run.py TERCET SEED."""

import os
import pathlib
import subprocess
import sys

from tercet.testing import Cluster

HERE = pathlib.Path(__file__).resolve().parent
CHECKS = [
    "not_a_server_error",
    "status_code_conformance",
    "content_type_conformance",
    "response_headers_conformance",
    "response_schema_conformance",
    "unsupported_method",
]


def main(tercet, seed):
    with Cluster(program=tercet) as cluster:
        for command in (
            ["submit", "--key=first", '{"a":[1]}'],
            # Nobody guesses the name of a queue, so hooks.py sends most requests to this one.
            ["stream", "create", "jobs"],
            ["submit", "--stream=jobs", *map(str, range(100))],
            ["queue", "create", "workers", "--topic=jobs"],
        ):
            nodes_flag = f"--node={','.join(cluster.nodes)}"
            subprocess.run([tercet, *command, nodes_flag], check=True, stdout=subprocess.DEVNULL)
        return subprocess.run(
            [
                pathlib.Path(sys.executable).with_name("schemathesis"),
                f"--config-file={HERE / 'schemathesis.toml'}",
                "run",
                f"http://{cluster.nodes[0]}/openapi.json",
                f"--checks={','.join(CHECKS)}",
                f"--seed={seed}",
                "--max-examples=200",
                # Their answers have no end.
                "--exclude-operation-id=watchCluster",
                "--exclude-operation-id=followEvents",
            ],
            cwd=cluster.dir,
            env={**os.environ, "SCHEMATHESIS_HOOKS": str(HERE / "hooks.py")},
            check=False,
        ).returncode


if __name__ == "__main__":
    sys.exit(main(str(pathlib.Path(sys.argv[1]).resolve()), sys.argv[2]))
