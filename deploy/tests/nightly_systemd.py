"""Runs `tercet install` and its unit in a container whose first process is systemd."""

from hosts import Host
from kcat import Kcat
from machines import INSTALLED, OnMachines
from support import DEPLOY, PROGRAM, output_of, until

INSTALL = "./tercet install --config tercet.toml"


def settings_in(unit):
    return [line for line in unit.read_text().splitlines() if not line.startswith("#")]


class Service(OnMachines):
    def setUp(self):
        super().setUp()
        self.host = Host(self, "log1", 1)
        # With a name, the resolver has to work in the sandbox.
        self.names["log1"] = self.host.address
        self.shell("tercet init tercet log1 --kafka")
        (self.dir / "tercet").symlink_to(PROGRAM)
        self.host.scp(self.dir / "tercet", self.dir / "tercet.toml")

    def assert_refused(self, line, why):
        done = self.host.ssh(line)
        self.assertEqual(done.returncode, 2, done.stdout + done.stderr)
        self.assertIn(why, done.stderr)

    def test_install_needs_root_can_be_repeated_and_keeps_its_file(self):
        host = self.host
        self.assert_refused(INSTALL, "needs root")
        host.sudo(f"test ! -e {INSTALLED}; test ! -e /etc/tercet")

        self.assertIn("n1 runs", host.sudo(INSTALL))
        unit = host.root / "etc/systemd/system/tercet.service"
        self.assertEqual(settings_in(unit), settings_in(DEPLOY / "tercet.service"))
        self.assertEqual(host.unit()["UnitFileState"], "enabled")
        self.assertEqual(host.sudo("stat -c '%a %U:%G' /etc/tercet/tercet.toml"), "640 root:tercet")
        self.form()
        self.tercet("submit", "a")
        pid = host.unit()["MainPID"]

        self.assertIn("running already", host.sudo(INSTALL))
        self.shell("tercet init other log1")
        host.scp(self.dir / "other.toml")
        self.assert_refused("sudo ./tercet install --config other.toml", "is another file")
        host.sudo("cmp tercet.toml /etc/tercet/tercet.toml")
        self.assertEqual(host.unit()["MainPID"], pid)
        self.assertEqual(self.tercet("read"), "a")

    def test_systemd_runs_restarts_and_stops_a_node(self):
        host = self.host
        host.sudo(INSTALL)
        self.form()
        until("the node is ready", host.is_ready)
        self.tercet("submit", "a")
        kcat = Kcat(self, self.client, "log1:9092")
        kcat.await_brokers(["log1:9092"])
        kcat.produce("b")
        self.assertEqual(kcat.consume(1), ["b"])
        # Until the cluster is formed, the node waits, and Kafka's port is closed.
        self.assertNotRegex(host.output.read_text(), "WARN (?!Kafka's clients are|.*tercet form)")
        pid = host.unit()["MainPID"]
        status = output_of(host.ssh(f"cat /proc/{pid}/status"))
        self.assertRegex(status, r"(?s)Uid:\t[1-9].*CapBnd:\t0+\n.*NoNewPrivs:\t1\nSeccomp:\t2")
        self.assertIn("Read-only", host.ssh(f"sudo touch /proc/{pid}/root/etc/tercet/new").stderr)

        host.sudo(f"kill -KILL {pid}")
        until("it is restarted", lambda: host.unit()["NRestarts"] == "1" and host.is_ready())
        self.assertEqual(self.tercet("read"), "a")
        host.sudo("systemctl restart tercet")
        until("the node is ready", host.is_ready)
        host.sudo("systemctl stop tercet")
        self.assertEqual(host.unit()["Result"], "success")

        # With a restart, the unit would never be `failed`.
        host.ssh("sudo chmod o+r /etc/tercet/tercet.toml; systemctl start tercet")
        until("the unit has failed", lambda: host.unit()["ActiveState"] == "failed")
        self.assertEqual(host.unit()["ExecMainStatus"], "2")
