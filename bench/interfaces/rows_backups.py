"""The commands that make, verify and restore a backup, beside tools that handle the same files."""

import json
import shutil
import socket
from contextlib import ExitStack
from pathlib import Path

import tercet
from shapes import LARGE_BINARY, SMALL
from shell import CommandFailed, Pipeline, output_of
from stage import PATIENCE, Stage, rows, side
from workload import WrongResult, check_equal


def first_backup(stage: Stage) -> Path:
    directory = stage.cluster.dir / f"backup-of-{stage.topic}"
    output_of(stage.tercet("backup", directory))
    return directory


def files_of(directory: Path) -> list[Path]:
    return sorted(directory.iterdir())


@side("tercet backup")
def backup(stage: Stage) -> None:
    directory = stage.cluster.dir / f"new-backup-of-{stage.topic}"
    stage.timed_output(stage.tercet("backup", directory))
    data = stage.cluster.dir / "restored"
    output_of([stage.program, "restore", directory, "--data", data])
    check_restored(stage, data)
    shutil.rmtree(directory)
    shutil.rmtree(data)


@side("tercet restore")
def restore(stage: Stage) -> None:
    data = stage.cluster.dir / "restored"
    stage.timed_output([stage.program, "restore", stage.once(first_backup), "--data", data])
    check_restored(stage, data)
    shutil.rmtree(data)


@side("cp, then sync")
def copy(stage: Stage) -> None:
    source = stage.once(first_backup)
    target = stage.cluster.dir / "copy"
    script = 'cp -r --reflink=never "$1" "$2" && sync "$2"/* "$2"'
    stage.timed_output(["sh", "-c", script, "sh", source, target])
    sizes = [file.stat().st_size for file in files_of(target)]
    check_equal("the size of the copy", sizes, [file.stat().st_size for file in files_of(source)])
    shutil.rmtree(target)


@side("tercet verify")
def verify(stage: Stage) -> None:
    stage.once(check_that_verify_finds_damage)
    output = stage.timed_output([stage.program, "verify", "--json", stage.once(first_backup)])
    records = sum(stream["records"] for stream in json.loads(output)["streams"])
    check_equal("the count of verified records", records, stage.workload.count)


@side("cksum")
def cksum(stage: Stage) -> None:
    stage.timed_output(["cksum", *files_of(stage.once(first_backup))])


def check_that_verify_finds_damage(stage: Stage) -> None:
    damaged = shutil.copytree(stage.once(first_backup), stage.cluster.dir / "damaged")
    file = max(files_of(damaged), key=lambda it: it.stat().st_size)
    content = bytearray(file.read_bytes())
    content[stage.random.randrange(len(content))] ^= 1
    file.write_bytes(content)
    try:
        output_of([stage.program, "verify", damaged])
    except CommandFailed:
        shutil.rmtree(damaged)
    else:
        raise WrongResult("a backup with a flipped bit has passed")


def check_restored(stage: Stage, data: Path) -> None:
    """Reads the workload from a cluster of one node that runs on this directory."""
    peer, address = free_addresses(2)
    options = ["--id=1", f"--data={data}", f"--cluster=1={peer}", f"--listen={address}"]
    with Pipeline([stage.program, "serve", *options]) as node:
        node.start()
        with tercet.Client(f"tercet://{address}", timeout=PATIENCE) as client:
            stage.workload.check([record.value for record in client.topic(stage.topic).read()])


def free_addresses(count: int) -> list[str]:
    with ExitStack() as held:
        sockets = [held.enter_context(socket.create_server(("127.0.0.1", 0))) for _ in range(count)]
        return [f"127.0.0.1:{it.getsockname()[1]}" for it in sockets]


ROWS = [
    *rows(backup, copy, SMALL, LARGE_BINARY),
    *rows(verify, cksum, SMALL, LARGE_BINARY),
    *rows(restore, copy, SMALL, LARGE_BINARY),
]
