"""Runs the commands of setting-up.md on three machines with systemd, and takes their disks away."""

import re
import shlex

from hosts import Host
from machines import SUBNET, OnMachines
from support import PROGRAM, ROOT, Check, attempt, output_of, until

PAGE = (ROOT / "docs/operate/setting-up.md").read_text()
BLOCKS = re.findall(r"^```\w*\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
COMMANDS = "".join(BLOCKS).replace("10.0.0.", f"{SUBNET}.").splitlines()
DISK = "/var/lib/tercet"


def advice_of(host):
    """Returns the commands that a node's warnings have advised since its last start."""
    since_start = host.output.read_text().split("serves clients at")[-1]
    return re.findall(r"WARN .*(tercet form .*)", since_start)


class Page(Check):
    def test_it_has_twelve_commands(self):
        self.assertEqual(len(COMMANDS), 12)
        self.assertIn("These twelve commands", PAGE)
        for line in COMMANDS:
            # No line may hide a second command in a list, a pipe, a loop or a substitution.
            self.assertNotRegex(line, r"[;&|`({]")


class ThreeMachines(OnMachines):
    def setUp(self):
        super().setUp()
        self.need("kcat")
        hosts = [Host(self, f"log{number}", number) for number in (1, 2, 3)]
        self.hosts = {host.address: host for host in hosts}
        (self.dir / "tercet").symlink_to(PROGRAM)

    def type(self, line):
        """Runs a line on the operator's machine."""
        return attempt(*self.client.enter, "bash", "-c", line, cwd=self.dir)

    def follow(self, line):
        """Runs a command of the page, and returns its output."""
        program, *arguments = shlex.split(line)
        if program == "scp":
            *files, target = arguments
            self.hosts[target.removesuffix(":")].scp(*(self.dir / file for file in files))
            return ""
        if program == "ssh":
            _terminal, address, *command = arguments
            return output_of(self.hosts[address].ssh(" ".join(command)))
        return output_of(self.type(line))

    def operate(self, arguments):
        return self.type(f"./tercet {arguments} --config tercet.toml")

    def read_with(self, url):
        return self.type(f"TERCET_URL={shlex.quote(url)} ./tercet read --stream orders")

    def restart_all(self, meanwhile):
        for line in ("systemctl stop tercet", meanwhile, "systemctl start tercet"):
            for host in self.hosts.values():
                host.sudo(line)

    def test_the_page_makes_a_cluster_that_waits_for_its_disks(self):
        outputs = [self.follow(line) for line in COMMANDS]
        self.assertEqual(outputs[-1], "paid")
        self.assertEqual(self.operate("form").returncode, 1)
        self.check_what_production_lacks()
        revoked = self.revoke_a_token()

        self.restart_all(meanwhile=f"mv {DISK} {DISK}.away")
        self.check_that_all_wait(revoked)

        self.restart_all(meanwhile=f"rm -r {DISK}; mv {DISK}.away {DISK}")
        self.await_health()
        self.assertEqual(output_of(self.operate("read --stream orders")), "paid")
        self.assertIn("revoked", self.read_with(revoked).stderr)
        # The group has kept its offset, so it gets only the new record.
        produce, consume = COMMANDS[-2:]
        self.follow(produce.replace("paid", "shipped"))
        self.assertEqual(self.follow(consume), "shipped")

    def check_what_production_lacks(self):
        self.await_health()
        explained = self.follow("./" + re.search(r"`(tercet explain .*?)`", PAGE)[1])
        lacks = re.findall(r"(Machines|TLS and tokens|Limits|A backup|Monitoring):", explained)
        self.assertEqual(lacks, ["Limits", "A backup", "Monitoring"])

    def revoke_a_token(self):
        """Returns a value of TERCET_URL that could read, and is revoked."""
        url = output_of(self.operate("token --name former --may read"))
        self.assertEqual(output_of(self.read_with(url)), "paid")
        output_of(self.operate("token revoke former"))
        return url

    def check_that_all_wait(self, revoked):
        for host in self.hosts.values():
            until("the node is alive", lambda host=host: host.get("/livez") == 200)
        self.await_advice_to_form()
        submitted = self.operate("submit lost --timeout 2s")
        self.assertEqual(submitted.returncode, 3, submitted.stderr)
        read = self.read_with(revoked)
        self.assertEqual((read.returncode, read.stdout), (3, ""), read.stderr)
        for host in self.hosts.values():
            until("the node names the command", lambda host=host: advice_of(host))
            self.assertEqual(advice_of(host), ["tercet form --config /etc/tercet/tercet.toml"])
            self.assertEqual(host.get("/readyz"), 503)
