"""Runs commands. Their input and output are files in memory, which cost no disk and no reader."""

import os
import subprocess
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from typing import IO, Self

type Command = Sequence[str | os.PathLike[str]]

# In other locales, `grep -i` is many times slower.
ENVIRONMENT = {
    **{name: value for name, value in os.environ.items() if not name.startswith("TERCET_")},
    "LC_ALL": "C",
}


class Pipeline:
    """Commands with pipes between them. Only `run` belongs on the clock."""

    def __init__(self, *commands: Command, stdin: bytes = b"") -> None:
        self._commands = commands
        self._files = ExitStack()
        self._input = self._memory_file()
        self._output = self._memory_file()
        self._errors = self._memory_file()
        self._input.write(stdin)
        self._input.seek(0)
        self._processes: list[subprocess.Popen[bytes]] = []

    def run(self) -> None:
        self.start()
        self.wait()

    def start(self) -> None:
        source = self._input
        for number, command in enumerate(self._commands, 1):
            sink = self._output if number == len(self._commands) else subprocess.PIPE
            process = subprocess.Popen(
                command, stdin=source, stdout=sink, stderr=self._errors, env=ENVIRONMENT
            )
            self._processes.append(process)
            # With this copy of a pipe open, its writer would not notice the end of its reader.
            source.close()
            if process.stdout:
                source = process.stdout

    def wait(self) -> None:
        for command, process in zip(self._commands, self._processes):
            if process.wait() != 0:
                self._errors.seek(0)
                said = self._errors.read().decode(errors="replace").strip()[-1000:]
                raise CommandFailed(f"{command[0]} has ended with {process.returncode}: {said}")

    def output(self) -> bytes:
        self._output.seek(0)
        return self._output.read()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        for process in self._processes:
            process.kill()
            process.wait()
        self._files.close()

    def _memory_file(self) -> IO[bytes]:
        return self._files.enter_context(tempfile.TemporaryFile(dir="/dev/shm"))


class CommandFailed(Exception):
    """A command has ended with another code than 0."""


def output_of(command: Command) -> bytes:
    with Pipeline(command) as pipeline:
        pipeline.run()
        return pipeline.output()
