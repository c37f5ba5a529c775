"""Lets systemd-analyze read the unit, and compares it with the manual."""

import re

from machines import INSTALLED
from support import DEPLOY, PROGRAM, ROOT, Check, attempt

UNIT = (DEPLOY / "tercet.service").read_text()


class Unit(Check):
    def analyze(self, text, *arguments):
        self.need("systemd-analyze")
        # systemd-analyze looks for the program.
        (self.dir / "tercet.service").write_text(text.replace(INSTALLED, str(PROGRAM)))
        return attempt("systemd-analyze", *arguments, self.dir / "tercet.service")

    def complaints(self, text):
        # An unknown key is only a warning. Other lines are about the units of this machine.
        done = self.analyze(text, "verify")
        lines = done.stderr.splitlines()
        return done.returncode, [line for line in lines if "tercet.service" in line]

    def test_systemd_has_no_complaint(self):
        self.assertEqual(self.complaints(UNIT), (0, []))
        _, lines = self.complaints(UNIT.replace("ProtectHome=", "ProtectHouse="))
        self.assertIn("ProtectHouse", "".join(lines))

    def test_the_exposure_is_low(self):
        # The scale ends at 100.
        arguments = ["security", "--offline=true", "--threshold=20"]
        done = self.analyze(UNIT, *arguments)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        without_sandbox = UNIT.split("CapabilityBoundingSet=")[0]
        self.assertNotEqual(self.analyze(without_sandbox, *arguments).returncode, 0)

    def test_restarts_follow_the_documented_exit_codes(self):
        table = (ROOT / "docs/reference/errors.md").read_text().split("## Exit codes of a node")[1]
        final = re.findall(r"^\| (\d+) \|.*\| no \|$", table, re.MULTILINE)
        self.assertIn("\nRestart=on-failure\n", UNIT)
        prevented = re.search(r"^RestartPreventExitStatus=(.*)", UNIT, re.MULTILINE)[1]
        self.assertEqual(["0", *prevented.split()], final)
