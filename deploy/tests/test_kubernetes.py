"""Runs the pods of the manifest. The test does the work of the kubelet and of the name server."""

import os
import re
import shlex
import shutil
import signal

from kcat import Kcat, exchange
from machines import Machine, OnMachines, as_user, image
from support import PATIENCE, Check, documented, manifest, output_of, run, until

NAMESPACE = "tercet"
FORM = "kubectl -n tercet exec tercet-1 -- tercet form "


class Pod(Machine):
    """A pod of the StatefulSet, with all that the manifest says about its process."""

    def __init__(self, test, ordinal, number):
        super().__init__(test, f"{test.set['metadata']['name']}-{ordinal}", number)
        self.dns = f"{self.name}.{test.set['spec']['serviceName']}.{NAMESPACE}.svc.cluster.local"
        (self.container,) = test.pod["containers"]
        self.ports = {port["name"]: port["containerPort"] for port in self.container["ports"]}
        fields = {
            "metadata.namespace": NAMESPACE,
            "metadata.labels['apps.kubernetes.io/pod-index']": str(ordinal),
        }
        env = {}

        def expanded(text):
            return re.sub(r"\$\((\w+)\)", lambda name: env[name[1]], text)

        for each in self.container["env"]:
            field = each.get("valueFrom", {}).get("fieldRef", {}).get("fieldPath")
            env[each["name"]] = fields[field] if field else expanded(each["value"])
        volumes = {"config": test.secret, "data": test.claim(ordinal)}
        mounts = [
            (volumes[each["name"]], each["mountPath"], "ro" if each.get("readOnly") else "rw")
            for each in self.container["volumeMounts"]
        ]
        who = test.pod["securityContext"]
        user = as_user(who["runAsUser"], who["runAsGroup"], [test.group] if test.group else [])
        command = [*user, *image()[2], *map(expanded, self.container["args"])]
        read_only = self.container["securityContext"]["readOnlyRootFilesystem"]
        self.user, self.options = user, {"mounts": mounts, "env": env, "read_only": read_only}
        self.start(command, **self.options)

    def inside(self, line):
        """Returns the command of a line with `kubectl exec`, with the pod's user and files."""
        command = shlex.split(line.split(" -- ")[1])
        return self.contain(self.user + command, **self.options)

    def probe(self, kind):
        request = self.container[f"{kind}Probe"]["httpGet"]
        return self.get(request["path"], self.ports[request["port"]], request["scheme"])

    def passes(self, kind):
        until(f"{self.name} passes its {kind} probe", lambda: self.probe(kind) == 200)


class Scheduled(OnMachines):
    """Does the work of Kubernetes for the StatefulSet."""

    def setUp(self):
        super().setUp()
        self.set = manifest()["StatefulSet/tercet"]
        self.pod = self.set["spec"]["template"]["spec"]
        first = self.set["spec"]["ordinals"]["start"]
        self.ordinals = range(first, first + self.set["spec"]["replicas"])
        self.secret, self.versions, self.values = self.dir / "secret", 0, []
        self.shell(documented("tercet init tercet tercet-{1,2,3}.tercet."))

    @property
    def group(self):
        return self.pod["securityContext"].get("fsGroup", 0)

    def apply_secret(self):
        """Writes the volume as a kubelet does: a new directory, and then a link to it."""
        self.versions += 1
        version = self.secret / f"..{self.versions}"
        version.mkdir(parents=True)
        file = shutil.copy(self.dir / "tercet.toml", version)
        os.chown(file, 0, self.group)
        (volume,) = self.pod["volumes"]
        os.chmod(file, volume["secret"].get("defaultMode", 0o644) | (0o440 if self.group else 0))
        (self.secret / "..next").symlink_to(version.name)
        (self.secret / "..next").rename(self.secret / "..data")
        if self.versions == 1:
            (self.secret / "tercet.toml").symlink_to("..data/tercet.toml")

    def edit_secret(self, pattern, replacement):
        file = self.dir / "tercet.toml"
        file.write_text(re.sub(pattern, replacement, file.read_text(), count=1))
        self.apply_secret()

    def claim(self, ordinal):
        """Returns the volume of a pod, after a kubelet has given it to fsGroup."""
        volume = self.dir / f"data-{ordinal}"
        is_new = not volume.exists()
        (volume / "lost+found").mkdir(mode=0o700, parents=True, exist_ok=True)
        always = self.pod["securityContext"].get("fsGroupChangePolicy") != "OnRootMismatch"
        for path in [volume, *volume.rglob("*")] if self.group and (is_new or always) else []:
            os.chown(path, -1, self.group)
            path.chmod(path.stat().st_mode | (0o2770 if path.is_dir() else 0o660))
        return volume

    def publish(self, *pods):
        self.names.update({pod.dns: pod.address for pod in pods})

    def submit(self, value):
        self.tercet("submit", value)
        self.values.append(value)

    def form_in(self, pod):
        run(*pod.inside(documented(FORM)))


class Pods(Scheduled):
    def test_a_cluster_lives_through_late_names_and_new_addresses(self):
        self.apply_secret()
        pods = {ordinal: Pod(self, ordinal, ordinal) for ordinal in self.ordinals}
        self.begin(pods)
        self.roll(pods)
        self.exchange_addresses(pods)
        self.lose_a_machine(pods)
        self.miss_all_volumes(pods)
        self.add_a_secret(pods)
        self.await_health()
        explain = documented("kubectl -n tercet exec tercet-1 -- tercet explain ")
        self.assertIn("healthy", run(*pods[1].inside(explain)))
        for pod in pods.values():
            records = self.tercet("read", "--node", f"{pod.dns}:7101")
            self.assertEqual(records.splitlines(), self.values)
            self.assertNotIn("other users may write", pod.said())

    def begin(self, pods):
        # No name resolves yet. A node is alive, and none is ready: the manifest must not wait.
        for pod in pods.values():
            pod.passes("startup")
            self.assertEqual((pod.probe("liveness"), pod.probe("readiness")), (200, 503))
            self.assertEqual(pod.privileges(), (65532, 0))
        self.publish(*pods.values())
        self.check_that_all_wait(pods)
        self.form_in(pods[1])
        for pod in pods.values():
            pod.passes("readiness")
        self.submit("formed")
        service = f"tercet-client.{NAMESPACE}.svc.cluster.local"
        self.names.update(dict.fromkeys([service, "tercet-client", "other"], pods[1].address))
        for name in (service, "tercet-client"):
            self.assertIn("formed", output_of(self.curl(f"https://{name}:7101/v1/records")))
        self.assertIn("certificate", self.curl("https://other:7101/v1/records").stderr)

    def check_that_all_wait(self, pods):
        for pod in pods.values():
            pod.passes("startup")
        self.await_advice_to_form()
        submitted = self.attempt("submit", "--timeout=2s", "lost")
        self.assertEqual(submitted.returncode, 3, submitted.stderr)
        for pod in pods.values():
            self.assertEqual((pod.probe("liveness"), pod.probe("readiness")), (200, 503))

    def roll(self, pods):
        pause = self.pod["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"]
        grace = self.pod["terminationGracePeriodSeconds"] - pause
        for ordinal in reversed(self.ordinals):
            self.assertEqual(pods[ordinal].stop(signal.SIGTERM, grace), 0)
            pods[ordinal].unplug()
            self.submit(f"without {ordinal}")
            pods[ordinal] = Pod(self, ordinal, 10 + ordinal)
            # Its name still leads to the old address.
            pods[ordinal].passes("startup")
            self.publish(pods[ordinal])
            pods[ordinal].passes("readiness")

    def exchange_addresses(self, pods):
        self.delete(pods)
        # Each name now leads to another member.
        pods.update({ordinal: Pod(self, ordinal, 11 + ordinal % 3) for ordinal in self.ordinals})
        for pod in pods.values():
            pod.passes("startup")
        self.publish(*pods.values())
        for pod in pods.values():
            pod.passes("readiness")
        self.submit("exchanged")

    def lose_a_machine(self, pods):
        # Its peers get no end of their connections.
        pods[2].unplug()
        pods[2].stop(signal.SIGKILL)
        shutil.rmtree(self.claim(2))
        pods[2] = Pod(self, 2, 22)
        pods[2].passes("startup")
        self.publish(pods[2])
        pods[2].passes("readiness")
        self.submit("rejoined")

    def miss_all_volumes(self, pods):
        self.delete(pods)
        for ordinal in self.ordinals:
            self.claim(ordinal).rename(self.dir / f"away-{ordinal}")
        self.recreate(pods, 30)
        self.check_that_all_wait(pods)

        self.delete(pods)
        for ordinal in self.ordinals:
            volume = self.claim(ordinal)
            shutil.rmtree(volume)
            (self.dir / f"away-{ordinal}").rename(volume)
        self.recreate(pods, 40)
        for pod in pods.values():
            pod.passes("readiness")
        self.submit("found")

    def delete(self, pods):
        for pod in pods.values():
            pod.stop(signal.SIGKILL)
            pod.unplug()

    def recreate(self, pods, first_address):
        for ordinal in self.ordinals:
            pods[ordinal] = Pod(self, ordinal, first_address + ordinal)
        self.publish(*pods.values())

    def add_a_secret(self, pods):
        self.edit_secret(r'secret = (".*")', rf'secret = ["{self.shell("tercet secret")}", \1]')
        for pod in pods.values():
            url = f"https://{pod.dns}:7101/metrics"
            until("a new token is accepted", lambda url=url: self.curl(url).returncode == 0)

    def test_form_waits_for_the_other_pods(self):
        self.apply_secret()
        first = Pod(self, 1, 1)
        form = self.spawn("form", *first.inside(documented(FORM)))
        first.passes("startup")
        pods = [first, Pod(self, 2, 2), Pod(self, 3, 3)]
        self.assertIsNone(form.poll())
        self.publish(*pods)
        self.assertEqual(form.wait(PATIENCE), 0)
        for pod in pods:
            pod.passes("readiness")

    def test_kafka_serves_other_pods_and_a_load_balancer_for_each(self):
        value = documented('  value: "outside=').split('"')[1]
        self.pod["containers"][0]["env"].append({"name": "TERCET_KAFKA_LISTENERS", "value": value})
        self.apply_secret()
        pods = [Pod(self, ordinal, ordinal) for ordinal in self.ordinals]
        self.publish(*pods)
        self.form_in(pods[0])
        self.names["tercet-client"] = pods[0].address
        listen, advertise = value.split("/")
        public, names = [], {}
        for ordinal, pod in zip(self.ordinals, pods, strict=True):
            public.append(advertise.replace("$(TERCET_ID)", str(ordinal)))
            name, port = public[-1].split(":")
            balancer = Machine(self, name, 100 + ordinal)
            balancer.forward(f"0.0.0.0:{port}", f"{pod.address}:{listen.split(':')[1]}")
            names[name] = balancer.address
        laptop = Machine(self, "laptop", 251)
        laptop.know_only(names)

        # Nothing here translates ports, so a Service must keep the number.
        service = manifest()["Service/tercet-client"]["spec"]["ports"][-1]
        port = pods[0].ports[service["targetPort"]]
        self.assertEqual((service["name"], service["port"]), ("kafka", port))
        inside = Kcat(self, self.client, f"tercet-client:{port}")
        outside = Kcat(self, laptop, public[0])
        self.await_health()
        inside.await_brokers([f"{pod.dns}:{port}" for pod in pods])
        outside.await_brokers(public)
        exchange(self, inside, outside, [2])

    def refusal(self):
        self.apply_secret()
        pod = Pod(self, 1, 1)
        return pod.process.wait(PATIENCE), pod.said()

    def test_the_default_mode_of_a_secret_would_fail(self):
        del self.pod["volumes"][0]["secret"]["defaultMode"]
        self.assertRegex(str(self.refusal()), r"^\(2, .*other users can read this secret")

    def test_a_pod_without_fs_group_would_fail(self):
        del self.pod["securityContext"]["fsGroup"]
        self.assertRegex(str(self.refusal()), r"^\(2, .*Permission denied")

    def test_data_beside_the_volume_would_fail(self):
        self.pod["containers"][0]["volumeMounts"][1]["mountPath"] = "/data"
        self.assertRegex(str(self.refusal()), r"^\(11, .*Read-only file system")

    def test_a_probe_without_tls_would_fail(self):
        self.apply_secret()
        pod = Pod(self, 1, 1)
        pod.passes("startup")
        pod.container["livenessProbe"]["httpGet"]["scheme"] = "HTTP"
        self.assertEqual(pod.probe("liveness"), 400)


class Manifest(Check):
    def test_nothing_waits_for_a_first_ready_pod(self):
        objects = manifest()
        spec = objects["StatefulSet/tercet"]["spec"]
        self.assertEqual(spec["podManagementPolicy"], "Parallel")
        self.assertTrue(
            objects[f"Service/{spec['serviceName']}"]["spec"]["publishNotReadyAddresses"]
        )

    def test_no_pod_forms_a_cluster(self):
        for name, each in manifest().items():
            self.assertNotRegex(str(each), r"\bform\b", name)

    def test_each_selector_finds_the_pods(self):
        objects = manifest()
        template = objects["StatefulSet/tercet"]["spec"]["template"]
        (apart,) = template["spec"]["affinity"]["podAntiAffinity"].values()
        rules = [*apart, *template["spec"]["topologySpreadConstraints"]]
        selectors = [each["spec"]["selector"] for each in objects.values()]
        for selector in selectors + [rule["labelSelector"] for rule in rules]:
            self.assertEqual(selector.get("matchLabels", selector), template["metadata"]["labels"])
