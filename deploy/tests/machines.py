"""Machines and containers, made of namespaces.

A test moves into a network namespace of its own, with a bridge and a name server. So no packet
leaves it, and the files of deploy/ can keep their ports.
"""

import contextlib
import ctypes
import http.client
import json
import os
import re
import shlex
import socket
import socketserver
import ssl
import struct
import subprocess
import sys
import threading
from pathlib import Path
from signal import SIGKILL

from support import DEPLOY, PATIENCE, PROGRAM, Check, attempt, output_of, run, until

CLONE_NEWNET = 0x40000000
SUBNET = "192.0.2"
NAME_SERVER = f"{SUBNET}.254"
INSTALLED = "/usr/local/bin/tercet"


def image():
    """Returns the user, the group and the entry point that the Dockerfile gives a container."""
    text = (DEPLOY / "Dockerfile").read_text()
    user, group = re.search(r"^USER (\d+):(\d+)$", text, re.MULTILINE).groups()
    entry = json.loads(re.search(r"^ENTRYPOINT (.*)$", text, re.MULTILINE)[1])
    assert f"/packaged/tercet {INSTALLED}\n" in text
    return int(user), int(group), entry


class Names(socketserver.BaseRequestHandler):
    """Answers a question of DNS (RFC 1035) from the server's table of IPv4 addresses."""

    def handle(self):
        query, sender = self.request
        labels, at = [], 12
        while length := query[at]:
            labels.append(query[at + 1 : at + 1 + length].decode())
            at += 1 + length
        address = self.server.names.get(".".join(labels))
        record = b""
        if address and query[at + 1 : at + 3] == b"\0\1":
            record = struct.pack(">HHHIH", 0xC00C, 1, 1, 0, 4) + socket.inet_aton(address)
        head = struct.pack(">5H", 0x8580 if address else 0x8583, 1, bool(record), 0, 0)
        sender.sendto(query[:2] + head + query[12 : at + 5] + record, self.client_address)


class Machine:
    """A network namespace with an address, and a root directory that has only /usr of this one."""

    def __init__(self, test, name, number):
        self.test, self.name, self.address = test, name, f"{SUBNET}.{number}"
        test.machines += 1
        self.cable, self.root = f"cable{test.machines}", test.dir / f"root{test.machines}"
        # The namespace lives as long as this process.
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        holder = test.spawn(name, "unshare", "--net", "sh", "-c", "echo; exec cat", **pipes)
        holder.stdout.readline()
        self.enter = ["nsenter", f"--net=/proc/{holder.pid}/ns/net"]
        run("ip", "link", "add", self.cable, "type", "veth", "peer", "eth0", "netns", holder.pid)
        run("ip", "link", "set", self.cable, "master", "bridge0", "up")
        # An address keeps its MAC address, so that no neighbour has a stale one.
        links = f"link set eth0 address 02:00:00:00:00:{number:02x} up\nlink set lo up\n"
        run(*self.enter, "ip", "-batch", "-", input=f"{links}addr add {self.address}/24 dev eth0\n")
        self.lay_out()

    def lay_out(self):
        for folder in ("etc", "dev", "proc", "run", "sys", "tmp", "usr", "var/tmp"):
            (self.root / folder).mkdir(parents=True)
        for folder in ("bin", "sbin", "lib", "lib64"):
            (self.root / folder).symlink_to(f"usr/{folder}")
        (self.root / "etc/resolv.conf").write_text(f"nameserver {NAME_SERVER}\n")
        (self.root / "etc/nsswitch.conf").write_text("hosts: files dns\n")
        (self.root / "etc/hosts").write_text("127.0.0.1 localhost\n")

    def unplug(self):
        run("ip", "link", "del", self.cable)

    def forward(self, listen, target):
        """Forwards an address of this machine to another one."""
        command = [*self.enter, sys.executable, DEPLOY / "tests/forward.py", listen, target]
        forwarder = self.test.spawn(self.name, *command, stdout=subprocess.PIPE)
        assert forwarder.stdout.readline(), f"{self.name} cannot listen on {listen}"

    def know_only(self, names):
        """Takes the name server away, and gives this machine these names with their addresses."""
        (self.root / "etc/nsswitch.conf").write_text("hosts: files\n")
        lines = [f"{address} {name}\n" for name, address in names.items()]
        (self.root / "etc/hosts").write_text("".join(lines))

    def contain(self, command, mounts=(), env=None, read_only=True, first="", has_program=True):
        """Returns a command that runs another one as process 1 of a container on this machine.

        Each mount is a source, a path in the container, and `ro` or `rw`.
        The script `first` runs in that process while it still sees the outer file systems.
        """
        root = self.root
        script = [
            ["mount", "--bind", root, root],
            ["mount", "--bind", "-o", "ro", "/usr", root / "usr"],
            ["mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", root / "usr/local"],
            ["mount", "-t", "proc", "proc", root / "proc"],
        ]
        devices = [(f"/dev/{name}", f"/dev/{name}", "rw") for name in ("null", "urandom")]
        program = [(PROGRAM, INSTALLED, "ro")] if has_program else []
        for source, path, mode in [*program, *devices, *mounts]:
            inside = root / path.lstrip("/")
            is_folder = Path(source).is_dir()
            script.append(["mkdir", "-p", inside if is_folder else inside.parent])
            script += [] if is_folder else [["touch", inside]]
            script.append(["mount", "--bind", "-o", mode, source, inside])
        if read_only:
            script.append(["mount", "-o", "remount,bind,ro", root])
        variables = {"PATH": "/usr/local/bin:/usr/bin:/usr/sbin", **(env or {})}
        settings = [f"{name}={value}" for name, value in variables.items()]
        script += [["cd", root], ["mount", "--move", ".", "/"]]
        script.append(["exec", "chroot", ".", "env", "-i", *settings, *command])
        text = "\n".join([first, *(shlex.join(map(str, line)) for line in script)])
        spaces = ["--mount", "--pid", "--ipc", "--uts", "--cgroup", "--kill-child"]
        return [*self.enter, "unshare", *spaces, "sh", "-ec", text]

    def start(self, command, outside=(), **options):
        """Starts a container, through the command `outside`. `pid` is its first process."""
        file = Path(f"{self.root}.pid")
        file.unlink(missing_ok=True)
        first = f"read pid rest </proc/self/stat; echo $pid >{shlex.quote(str(file))}"
        contained = self.contain(command, first=first, **options)
        self.process = self.test.spawn(self.name, *outside, *contained)
        self.pid = int(until("the container has begun", file.read_text))
        self.test.addCleanup(self.stop, SIGKILL)

    def stop(self, signal, seconds=PATIENCE):
        if self.process.poll() is None:
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal)
        return self.process.wait(seconds)

    def said(self):
        return (self.test.dir / f"{self.name}.log").read_text()

    def get(self, path, port=7101, scheme="HTTPS"):
        """Returns the status of a request as a kubelet makes it: any certificate, and no token."""
        assert self.process.poll() is None, f"{self.name} has ended: {self.process.returncode}"
        if scheme == "HTTPS":
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            link = http.client.HTTPSConnection(self.address, port, timeout=5, context=context)
        else:
            link = http.client.HTTPConnection(self.address, port, timeout=5)
        try:
            link.request("GET", path)
            return link.getresponse().status
        finally:
            link.close()

    def privileges(self):
        """Returns the user and the capabilities of the container's first process."""
        status = Path(f"/proc/{self.pid}/status").read_text()
        fields = dict(line.split(":", 1) for line in status.splitlines())
        return int(fields["Uid"].split()[1]), int(fields["CapBnd"], 16)


def as_user(user, group, groups=()):
    """Returns the beginning of a command that has no capabilities, and can get none."""
    more = f"--groups={','.join(map(str, groups))}" if groups else "--clear-groups"
    none = ["--bounding-set=-all", "--inh-caps=-all", "--no-new-privs"]
    return ["setpriv", f"--reuid={user}", f"--regid={group}", more, *none, "--pdeathsig=keep"]


class OnMachines(Check):
    """A test with a network of its own. `names` is the table of its name server."""

    def setUp(self):
        super().setUp()
        self.need("ip", "unshare", "nsenter", "setpriv", "curl")
        if os.geteuid() != 0:
            self.not_run("namespaces need root")
        self.addCleanup(os.umask, os.umask(0o022))
        libc = ctypes.CDLL(None, use_errno=True)
        outer = os.open("/proc/thread-self/ns/net", os.O_RDONLY)
        self.addCleanup(os.close, outer)
        if libc.unshare(CLONE_NEWNET) != 0:
            self.not_run(f"no network namespace: {os.strerror(ctypes.get_errno())}")
        self.addCleanup(lambda: self.assertEqual(libc.setns(outer, CLONE_NEWNET), 0))
        bridge = "link add bridge0 address 02:00:00:00:00:fe up type bridge\n"
        addresses = f"addr add {NAME_SERVER}/24 dev bridge0\nlink set lo up\n"
        run("ip", "-batch", "-", input=bridge + addresses)

        server = socketserver.UDPServer((NAME_SERVER, 53), Names)
        self.names = server.names = {}
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        self.addCleanup(server.server_close)
        self.addCleanup(server.shutdown)
        self.machines = 0
        self.client = Machine(self, "client", 250)

    def attempt(self, *arguments):
        """Runs a command of the program on a machine that is no member."""
        env = {"TERCET_URL": self.token()}
        return attempt(*self.client.contain(["tercet", *arguments], env=env))

    def tercet(self, *arguments):
        return output_of(self.attempt(*arguments))

    def curl(self, url, token=None):
        """Makes a request with a token, and checks the certificate."""
        (self.client.root / "ca.pem").write_text(self.shell("tercet ca --config tercet.toml"))
        header = f"Authorization: Bearer {token or self.token('--bearer')}"
        return attempt(
            *self.client.contain(["curl", "-fsS", "--cacert", "/ca.pem", "-H", header, url])
        )

    def form(self):
        self.tercet("form", "--timeout=30s")

    def await_advice_to_form(self):
        until("the nodes wait", lambda: "tercet form" in self.attempt("explain").stdout)

    def await_health(self):
        def is_healthy():
            explained = self.attempt("explain")
            (self.dir / "explain.log").write_text(explained.stdout + explained.stderr)
            return explained.returncode == 0

        until("the cluster is healthy", is_healthy)
