"""Runs the containers of the compose file, and looks at what an image is built from."""

import os
import re
import shlex
import signal

import yaml
from kcat import Kcat, exchange
from machines import SUBNET, Machine, OnMachines, as_user, image
from support import DEPLOY, PATIENCE, ROOT, Check, attempt, documented, run, until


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

    def publish_ports(self):
        """Makes `host`, which knows no names. As Docker's, its ports accept before the nodes do."""
        self.host = Machine(self, "host", 251)
        self.host.know_only({})
        for number, service in enumerate(self.compose["services"].values(), 1):
            for published in service["ports"]:
                address, port = published.rsplit(":", 1)
                self.host.forward(address, f"{SUBNET}.{number}:{port}")

    def start_all(self):
        self.shell(documented("chmod 640 tercet.toml").replace("sudo ", ""))
        return [self.start(name, number) for number, name in enumerate(self.compose["services"], 1)]

    def up(self):
        self.publish_ports()
        machines = self.start_all()
        self.await_advice_to_form()
        self.assertFalse(any(map(self.is_healthy, machines)))
        run(*self.on_host(documented("tercet form ")))
        until("all are healthy", lambda: all(map(self.is_healthy, machines)))
        return machines

    def on_host(self, line):
        """Returns a command that runs a line of the manual on the host."""
        file = (self.dir / "tercet.toml", "/tercet.toml", "ro")
        return self.host.contain(shlex.split(line), mounts=[file])


class Containers(Composed):
    def test_the_services_form_a_cluster(self):
        machines = self.up()
        # Whichever node leads, each published port takes a record.
        for port in ("7101", "7102", "7103"):
            run(*self.on_host(documented("tercet submit ").replace("7101", port)))
        self.assertEqual(self.tercet("read").split(), ["paid"] * 3)
        for machine in machines:
            self.assertEqual(machine.privileges(), (65532, 0))
            self.assertEqual(machine.stop(signal.SIGTERM), 0)

    def test_form_waits_for_services_that_are_still_starting(self):
        self.publish_ports()
        form = self.spawn("form", *self.on_host(documented("tercet form ")))
        machines = self.start_all()
        self.assertEqual(form.wait(PATIENCE), 0)
        until("all are healthy", lambda: all(map(self.is_healthy, machines)))

    def test_kafka_serves_other_containers_and_the_host(self):
        machines = self.up()
        services = self.compose["services"].values()
        published = [service["ports"][-1].rsplit(":", 1)[0] for service in services]
        # Neither of the two clients could use the addresses of the other.
        names = [f"{machine.name}:9092" for machine in machines]
        inside = Kcat(self, self.client, names[0])
        outside = Kcat(self, self.host, published[0])
        self.await_health()
        inside.await_brokers(names)
        outside.await_brokers(published)
        exchange(self, inside, outside, [1, 2, 3])
        self.assertNotIn("Kafka", self.tercet("explain"))

    def test_the_token_of_prometheus_gets_metrics_and_no_records(self):
        self.up()
        self.tercet("submit", "paid")
        self.shell(documented("tercet token --config tercet.toml --name prometheus "))
        token = (self.dir / "token").read_text().strip()
        metrics = self.curl("https://tercet-1:7101/metrics", token)
        self.assertIn("tercet_health_level", metrics.stdout, metrics.stderr)
        self.assertIn("403", self.curl("https://tercet-1:7101/v1/records", token).stderr)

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
        paths = {path.relative_to(ROOT) for path in read}
        return {str(path) for path in paths if not any(map(path.is_relative_to, kept))}

    def test_it_has_what_the_build_reads(self):
        lines = (ROOT / ".dockerignore").read_text().splitlines()
        kept = {line[1:] for line in lines if line.startswith("!")}
        self.assertEqual(self.lacking(kept), set())
        needed = {"fuzz": "fuzz/Cargo.toml", "deploy/tercet.service": "deploy/tercet.service"}
        for entry, file in needed.items():
            self.assertIn(file, self.lacking(kept - {entry}))

    def test_the_image_has_the_oldest_rust(self):
        version = re.search(r'rust-version = "(.+)"', (ROOT / "Cargo.toml").read_text())[1]
        self.assertIn(f"FROM rust:{version}-", (DEPLOY / "Dockerfile").read_text())
