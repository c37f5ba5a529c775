"""Machines whose first process is systemd, and the work of `ssh`, `sudo` and `scp` on them."""

import os
import shutil
from pathlib import Path

from machines import Machine
from support import attempt, output_of, until

# A host knows only these units, so that it starts nothing of this machine's.
TARGETS = ["sysinit", "basic", "network-online", "multi-user"]
# It has no journal either.
OUTPUT = "[Service]\nStandardOutput=append:/var/tmp/output\n"
# The account with which the operator logs in.
ADMIN = 1000
HOME = "home/admin"
# The settings of the kernel are the whole machine's, so systemd may only read them.
BOOT = """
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


def control_group(test, name):
    """Returns a new control group below that of this process."""
    mounts = attempt("findmnt", "--noheadings", "--types=cgroup2", "--output=TARGET").stdout
    if not mounts:
        test.not_run("systemd needs cgroup2")
    own = Path("/proc/self/cgroup").read_text().split("0::")[1].strip()
    group = Path(mounts.split()[0] + own) / f"{test.dir.name}-{name}"
    try:
        group.mkdir()
    except OSError as error:
        test.not_run(f"no control group: {error}")

    def remove():
        until("it is empty", lambda: "populated 0" in (group / "cgroup.events").read_text())
        for folder, _, _ in os.walk(group, topdown=False):
            os.rmdir(folder)

    test.addCleanup(remove)
    return group


class Host(Machine):
    """A machine that has booted, and has nothing of Tercet. `output` is the file of its node."""

    def __init__(self, test, name, number):
        test.need("systemctl", "useradd", "findmnt")
        super().__init__(test, name, number)
        self.output = test.dir / f"{name}-node.log"
        self.output.symlink_to(self.root / "var/tmp/output")
        self.output.touch()
        self.add_units()
        self.add_accounts()
        self.boot()

    def add_units(self):
        units = self.root / "etc/systemd/system"
        (units / "tercet.service.d").mkdir(parents=True)
        (units / "tercet.service.d/output.conf").write_text(OUTPUT)
        for target in TARGETS:
            (units / f"{target}.target").write_text("[Unit]\nDefaultDependencies=no\n")

    def add_accounts(self):
        users = f"root:x:0:0::/:/bin/sh\nadmin:x:{ADMIN}:{ADMIN}::/{HOME}:/bin/sh\n"
        (self.root / "etc/passwd").write_text(users)
        (self.root / "etc/group").write_text(f"root:x:0:\nadmin:x:{ADMIN}:\n")
        (self.root / HOME).mkdir(mode=0o700, parents=True)
        os.chown(self.root / HOME, ADMIN, ADMIN)

    def boot(self):
        group = control_group(self.test, self.name)
        env = {"container": "test", "SYSTEMD_UNIT_PATH": "/etc/systemd/system"}
        join = ["sh", "-ec", 'echo $$ >"$0"; exec "$@"', group / "cgroup.procs"]
        self.start(["sh", "-ec", BOOT], outside=join, env=env, read_only=False, has_program=False)
        until("systemd listens", lambda: self.ssh("sudo systemctl show").returncode == 0)

    def scp(self, *files):
        """Copies files with their modes into the operator's home directory."""
        for file in files:
            copy = shutil.copy(file, self.root / HOME)
            os.chown(copy, ADMIN, ADMIN)

    def ssh(self, line):
        """Runs a line in that directory: as root if it begins with `sudo`, or as the operator."""
        # Before systemd runs, the process may still have the root directory of this machine.
        if Path(f"/proc/{self.pid}/comm").read_text() != "systemd\n":
            raise ProcessLookupError(self.pid)
        user = 0 if line.startswith("sudo ") else ADMIN
        enter = ["nsenter", f"--target={self.pid}", "--all", "--root", "--wd"]
        account = [f"--setuid={user}", f"--setgid={user}"]
        script = f"cd /{HOME}; {line.removeprefix('sudo ')}"
        return attempt(*enter, *account, "sh", "-ec", script)

    def sudo(self, line):
        return output_of(self.ssh(f"sudo {line}"))

    def unit(self):
        """Returns the properties of tercet.service."""
        lines = self.sudo("systemctl show tercet").splitlines()
        return dict(line.split("=", 1) for line in lines)

    def is_ready(self):
        return self.get("/readyz") == 200
