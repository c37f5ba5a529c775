"""Installs the unit as the manual says, in a container whose first process is systemd."""

import os
import shutil
from pathlib import Path

from kcat import Kcat
from machines import Machine, OnMachines
from support import DEPLOY, attempt, documented, output_of, until

# The container knows only these units, so that it starts nothing of this machine's.
TARGETS = ["sysinit", "basic", "network-online", "multi-user"]
# It has no journal either.
OUTPUT = "[Service]\nStandardOutput=append:/var/tmp/output\n"


class Service(OnMachines):
    def control_group(self):
        """Returns a new control group below that of this process."""
        mounts = attempt("findmnt", "--noheadings", "--types=cgroup2", "--output=TARGET").stdout
        if not mounts:
            self.not_run("systemd needs cgroup2")
        own = Path("/proc/self/cgroup").read_text().split("0::")[1].strip()
        group = Path(mounts.split()[0] + own) / self.dir.name
        try:
            group.mkdir()
        except OSError as error:
            self.not_run(f"no control group: {error}")

        def remove():
            until("it is empty", lambda: "populated 0" in (group / "cgroup.events").read_text())
            for folder, _, _ in os.walk(group, topdown=False):
                os.rmdir(folder)

        self.addCleanup(remove)
        return group

    def boot(self):
        group = self.control_group()
        self.machine = machine = Machine(self, "systemd", 1)
        units = machine.root / "etc/systemd/system"
        (units / "tercet.service.d").mkdir(parents=True)
        (units / "tercet.service.d/output.conf").write_text(OUTPUT)
        for target in TARGETS:
            (units / f"{target}.target").write_text("[Unit]\nDefaultDependencies=no\n")
        (machine.root / "etc/passwd").write_text("root:x:0:0::/:/bin/sh\n")
        (machine.root / "etc/group").write_text("root:x:0:\n")
        # The settings of the kernel are the whole machine's, so systemd may only read them.
        start = """
            mount --bind -o ro /proc/sys /proc/sys
            mount -t sysfs -o ro sysfs /sys
            mount -t cgroup2 cgroup2 /sys/fs/cgroup
            mount -t tmpfs -o mode=755 tmpfs /dev
            mknod -m 666 /dev/null c 1 3
            mknod -m 666 /dev/urandom c 1 9
            mkdir /dev/pts /dev/shm
            mount -t devpts -o newinstance devpts /dev/pts
            ln -s pts/ptmx /dev/ptmx
            mount --make-rshared /
            exec setpriv --bounding-set=-sys_time,-sys_module,-sys_boot \
                /lib/systemd/systemd --unit=multi-user.target --log-target=null
        """
        env = {"container": "test", "SYSTEMD_UNIT_PATH": "/etc/systemd/system"}
        join = ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', group / "cgroup.procs"]
        machine.start(["sh", "-ec", start], outside=join, env=env, read_only=False)
        until("systemd listens", lambda: self.inside("systemctl show-environment").returncode == 0)

    def inside(self, line):
        # Before systemd runs, the process may still have the root directory of this machine.
        pid = self.machine.pid
        if Path(f"/proc/{pid}/comm").read_text() != "systemd\n":
            raise ProcessLookupError(pid)
        return attempt("nsenter", f"--target={pid}", "--all", "--root", "--wd", "sh", "-ec", line)

    def state(self):
        lines = output_of(self.inside("systemctl show tercet")).splitlines()
        return dict(line.split("=", 1) for line in lines)

    def test_systemd_runs_restarts_and_stops_a_node(self):
        self.need("systemctl", "useradd", "findmnt")
        self.boot()
        machine = self.machine
        # With a name, the resolver has to work in the sandbox.
        self.names["log1"] = machine.address
        self.shell("tercet init tercet log1")
        self.shell(documented("printf", "tercet.toml"))
        shutil.copy(self.dir / "tercet.toml", machine.root)
        shutil.copy(DEPLOY / "tercet.service", machine.root)
        (self.dir / "node.log").symlink_to(machine.root / "var/tmp/output")
        (machine.root / "var/tmp/output").touch()
        for beginning in ("useradd", "install -D", "install -m 644", "systemctl enable"):
            output_of(self.inside(documented(beginning)))

        def is_ready():
            return machine.get("/readyz") == 200

        until("the node is ready", is_ready)
        self.tercet("submit", "a")
        kcat = Kcat(self, self.client, "log1:9092")
        kcat.await_brokers(["log1:9092"])
        kcat.produce("b")
        self.assertEqual(kcat.consume(1), ["b"])
        # Kafka's port is closed while the cluster forms.
        self.assertNotRegex((self.dir / "node.log").read_text(), "WARN (?!Kafka's clients are)")
        pid = self.state()["MainPID"]
        status = output_of(self.inside(f"cat /proc/{pid}/status"))
        self.assertRegex(status, r"(?s)Uid:\t[1-9].*CapBnd:\t0+\n.*NoNewPrivs:\t1\nSeccomp:\t2")
        self.assertIn("Read-only", self.inside(f"touch /proc/{pid}/root/etc/tercet/new").stderr)

        output_of(self.inside(f"kill -KILL {pid}"))
        until("it is restarted", lambda: self.state()["NRestarts"] == "1" and is_ready())
        self.assertEqual(self.tercet("read"), "a")
        output_of(self.inside("systemctl restart tercet"))
        until("the node is ready", is_ready)
        output_of(self.inside("systemctl stop tercet"))
        self.assertEqual(self.state()["Result"], "success")

        # With a restart, the unit would never be `failed`.
        self.inside("chmod o+r /etc/tercet/tercet.toml; systemctl start tercet")
        until("the unit has failed", lambda: self.state()["ActiveState"] == "failed")
        self.assertEqual(self.state()["ExecMainStatus"], "2")
