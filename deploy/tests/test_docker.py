"""Runs the containers of the compose file, and looks at what an image is built from."""

import os
import re
import signal

import yaml
from kcat import Kcat, exchange
from machines import Machine, OnMachines, as_user, image
from support import DEPLOY, PATIENCE, ROOT, Check, attempt, documented, until


class Composed(OnMachines):
    """Does the work of Docker for the services of compose.yaml."""

    def setUp(self):
        super().setUp()
        self.compose = yaml.safe_load((DEPLOY / "compose.yaml").read_text())
        self.shell(documented("tercet init tercet tercet-1 "))

    def start(self, name, number):
        service = self.compose["services"][name]
        user, group, entry = image()
        (volume, path), (secret,) = service["volumes"][0].split(":"), service["secrets"]
        # A new volume is a copy of the image's directory.
        made = f"--owner {user} --group {group} --mode 0700 {path}\n"
        self.assertIn(made, (DEPLOY / "Dockerfile").read_text())
        (self.dir / volume).mkdir(mode=0o700, exist_ok=True)
        os.chown(self.dir / volume, user, group)
        # Compose mounts a secret with the owner and the mode that its file has.
        file = self.dir / self.compose["secrets"][secret]["file"]
        mounts = [(self.dir / volume, path, "rw"), (file, f"/run/secrets/{secret}", "ro")]
        machine = Machine(self, name, number)
        command = [*as_user(user, group), *entry, *service["command"]]
        env, read_only = service["environment"], service["read_only"]
        machine.start(command, mounts=mounts, env=env, read_only=read_only)
        self.names[name] = machine.address
        return machine

    def is_healthy(self, machine):
        _, *command = self.compose["services"][machine.name]["healthcheck"]["test"]
        return attempt(*machine.enter, *command).returncode == 0

    def up(self):
        self.shell(documented("chmod 640 tercet.toml").replace("sudo ", ""))
        first, *others = self.compose["services"]
        machines = [self.start(first, 1)]
        until("the first node is alive", lambda: machines[0].get("/livez") == 200)
        self.assertFalse(self.is_healthy(machines[0]))
        machines += [self.start(name, number) for number, name in enumerate(others, 2)]
        until("all are healthy", lambda: all(map(self.is_healthy, machines)))
        return machines


class Containers(Composed):
    def test_the_services_form_a_cluster(self):
        machines = self.up()
        # The host knows none of the names, and reaches each node only by an address.
        self.client.know_only({})
        for machine in machines:
            self.tercet("submit", "--node", f"{machine.address}:7101", machine.name)
        records = self.tercet("read", "--node", f"{machines[0].address}:7101")
        self.assertEqual(records.split(), list(self.compose["services"]))
        for machine in machines:
            self.assertEqual(machine.privileges(), (65532, 0))
            self.assertEqual(machine.stop(signal.SIGTERM), 0)

    def test_kafka_serves_other_containers_and_the_host(self):
        machines, host, published = self.up(), Machine(self, "host", 251), []
        host.know_only({})
        for machine in machines:
            _, of_kafka = self.compose["services"][machine.name]["ports"]
            address, port = of_kafka.rsplit(":", 1)
            host.forward(address, f"{machine.address}:{port}")
            published.append(address)
        # Neither of the two clients could use the addresses of the other.
        names = [f"{machine.name}:9092" for machine in machines]
        inside, outside = Kcat(self, self.client, names[0]), Kcat(self, host, published[0])
        self.await_health()
        inside.await_brokers(names)
        outside.await_brokers(published)
        exchange(self, inside, outside, [1, 2, 3])
        self.assertNotIn("Kafka", self.tercet("explain"))

    def test_a_secret_without_the_group_would_fail(self):
        machine = self.start("tercet-1", 1)
        self.assertEqual(machine.process.wait(PATIENCE), 2)
        self.assertIn("Permission denied", machine.said())


class Context(Check):
    def lacking(self, kept):
        """Returns the manifests and the included files that a build would not find."""
        workspace = (ROOT / "Cargo.toml").read_text()
        members = re.findall(r'"(.+?)"', re.search(r"^members = .*", workspace, re.MULTILINE)[0])
        read = {path for member in members for path in ROOT.glob(f"{member}/Cargo.toml")}
        for source in ROOT.glob("crates/*/src/**/*.rs"):
            names = re.findall(r'include_\w+!\((?:concat!\()?"(.+?)"', source.read_text())
            read.update((source.parent / name).resolve() for name in names)
        return {path.relative_to(ROOT).parts[0] for path in read} - kept

    def test_it_has_what_the_build_reads(self):
        lines = (ROOT / ".dockerignore").read_text().splitlines()
        kept = {line[1:] for line in lines if line.startswith("!")}
        self.assertEqual(self.lacking(kept), set())
        self.assertEqual(self.lacking(kept - {"web", "fuzz"}), {"web", "fuzz"})

    def test_the_image_has_the_oldest_rust(self):
        version = re.search(r'rust-version = "(.+)"', (ROOT / "Cargo.toml").read_text())[1]
        self.assertIn(f"FROM rust:{version}-", (DEPLOY / "Dockerfile").read_text())
