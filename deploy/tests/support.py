"""What all checks of deploy/ share: the files, the program, and the list of skipped checks."""

import os
import shutil
import subprocess
import tempfile
import time
import unittest
from pathlib import Path

import yaml

DEPLOY = Path(__file__).resolve().parents[1]
ROOT = DEPLOY.parent
PROGRAM = Path(os.environ["TERCET_TEST_PROGRAM"]).resolve()
# The seconds after which a test gives up. Only a failure takes so long.
PATIENCE = 60
# The variables of the user must not configure a node, nor send a request to a proxy.
ENVIRONMENT = {"PATH": os.environ["PATH"] + ":/usr/sbin:/sbin"}


def attempt(*command, env=None, **options):
    return subprocess.run(
        [str(word) for word in command],
        env={**ENVIRONMENT, **(env or {})},
        capture_output=True,
        text=True,
        timeout=PATIENCE,
        check=False,
        **options,
    )


def output_of(done):
    assert done.returncode == 0, f"{done.args}: {done.returncode}\n{done.stdout}{done.stderr}"
    return done.stdout.strip()


def run(*command, **options):
    return output_of(attempt(*command, **options))


def until(what, condition):
    """Returns the first true value of a condition. A server that is not there yet gives none."""
    ends, last = time.monotonic() + PATIENCE, None
    while time.monotonic() < ends:
        try:
            if last := condition():
                return last
        except OSError as error:
            last = error
        time.sleep(0.05)
    raise AssertionError(f"waited in vain until {what}: {last!r}")


def documented(beginning, end=""):
    """Returns the one command of the manual that begins and ends so."""
    folder = ROOT / "docs/operate"
    pages = [(folder / name).read_text() for name in ("deploying.md", "monitoring.md")]
    lines = "".join(pages).splitlines()
    (line,) = {line for line in lines if line.startswith(beginning) and line.endswith(end)}
    return line


def manifest():
    """Returns the objects of the manifest, by `Kind/name`."""
    objects = yaml.safe_load_all((DEPLOY / "kubernetes.yaml").read_text())
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects}


class Check(unittest.TestCase):
    """A test with a directory of its own, whose processes end with it."""

    def setUp(self):
        self.dir = Path(tempfile.mkdtemp(prefix="tercet-deploy-"))
        self.addCleanup(shutil.rmtree, self.dir)

    def run(self, result=None):
        self.result, self.before = result, len(result.failures) + len(result.errors)
        return super().run(result)

    def doCleanups(self):
        if len(self.result.failures) + len(self.result.errors) > self.before:
            for log in sorted(self.dir.glob("*.log")):
                print(f"\n-- {log.name}\n{log.read_text(errors='replace')[-4000:]}")
        return super().doCleanups()

    def not_run(self, why):
        """Adds this test to xtask's list of skipped checks. Without that list, it fails."""
        if "TERCET_SKIPPED" not in os.environ:
            self.fail(f"this cannot run here: {why}")
        with open(os.environ["TERCET_SKIPPED"], "a") as skipped:
            skipped.write(f"{self.id()}: {' '.join(why.split())}\n")
        self.skipTest(why)

    def need(self, *tools):
        for tool in tools:
            if not shutil.which(tool, path=ENVIRONMENT["PATH"]):
                self.not_run(f"{tool} is not installed")

    def spawn(self, name, *command, **options):
        with open(self.dir / f"{name}.log", "a") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, **options}
            process = subprocess.Popen([str(word) for word in command], env=ENVIRONMENT, **options)
        self.addCleanup(process.communicate)
        self.addCleanup(process.kill)
        return process

    def shell(self, line, env=None):
        """Runs a line of the manual in this test's directory."""
        script = f'tercet() {{ "$0" "$@"; }}; {line}'
        return run("bash", "-eo", "pipefail", "-c", script, PROGRAM, cwd=self.dir, env=env)

    def token(self, *options):
        config = self.dir / "tercet.toml"
        return run(PROGRAM, "token", "--config", config, "--name=test", "--may=operate", *options)
