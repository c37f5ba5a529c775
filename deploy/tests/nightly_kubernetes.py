"""Gives the manifest to a real control plane on loopback, and changes the number of its pods."""

import json
import secrets
import socket

from support import DEPLOY, PATIENCE, Check, attempt, documented, output_of, run, until
from test_kubernetes import Pod, Scheduled

MANIFEST = (DEPLOY / "kubernetes.yaml").read_text()
PODS = ["tercet-1", "tercet-2", "tercet-3"]


def free_addresses(count):
    sockets = [socket.create_server(("127.0.0.1", 0)) for _ in range(count)]
    addresses = [f"127.0.0.1:{each.getsockname()[1]}" for each in sockets]
    for each in sockets:
        each.close()
    return addresses


class ControlPlane(Check):
    """No container runs: the test reports on the pods as a kubelet would."""

    def setUp(self):
        super().setUp()
        self.need("etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "openssl")
        self.env = {"HOME": str(self.dir), "KUBECONFIG": str(self.dir / "kubeconfig")}
        store, peer, api = free_addresses(3)
        self.spawn(
            "etcd",
            "etcd",
            f"--data-dir={self.dir / 'etcd'}",
            f"--listen-client-urls=http://{store}",
            f"--advertise-client-urls=http://{store}",
            f"--listen-peer-urls=http://{peer}",
            f"--initial-advertise-peer-urls=http://{peer}",
            f"--initial-cluster=default=http://{peer}",
        )
        key, token = self.dir / "accounts.key", secrets.token_hex()
        run("openssl", "genrsa", "-out", key, 2048)
        (self.dir / "tokens").write_text(f"{token},test,test,system:masters\n")
        self.spawn(
            "apiserver",
            "kube-apiserver",
            f"--etcd-servers=http://{store}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            f"--secure-port={api.split(':')[1]}",
            "--endpoint-reconciler-type=none",
            f"--cert-dir={self.dir}",
            f"--token-auth-file={self.dir / 'tokens'}",
            "--authorization-mode=RBAC",
            "--service-cluster-ip-range=192.0.2.0/24",
            f"--service-account-issuer=https://{api}",
            f"--service-account-key-file={key}",
            f"--service-account-signing-key-file={key}",
        )
        config = {
            "clusters": [
                {
                    "name": "test",
                    "cluster": {
                        "server": f"https://{api}",
                        "certificate-authority": "apiserver.crt",
                    },
                }
            ],
            "users": [{"name": "test", "user": {"token": token}}],
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "current-context": "test",
        }
        (self.dir / "kubeconfig").write_text(json.dumps(config))
        until("the API is ready", lambda: self.kubectl("get", "--raw=/readyz").returncode == 0)
        (self.dir / "deploy").symlink_to(DEPLOY)
        self.follow("kubectl create namespace")
        levels = [f"pod-security.kubernetes.io/{mode}=restricted" for mode in ("enforce", "warn")]
        output_of(self.kubectl("label", "namespace", "tercet", *levels))

    def kubectl(self, *arguments, **options):
        return attempt("kubectl", "-n", "tercet", *arguments, env=self.env, **options)

    def follow(self, beginning, end=""):
        self.shell(documented(beginning, end), self.env)

    def get(self, *what):
        return json.loads(output_of(self.kubectl("get", *what, "--output=json")))

    def test_a_dry_run_has_no_error_and_no_warning(self):
        def dry_run(text):
            strict = ["--dry-run=server", "--validate=strict", "--warnings-as-errors"]
            return self.kubectl("apply", *strict, "--filename=-", input=text)

        output_of(dry_run(MANIFEST))
        for right, wrong, complaint in [
            ("podManagementPolicy", "podPolicy", "unknown field"),
            ("scheme: HTTPS", "scheme: TLS", "Unsupported value"),
            ("runAsNonRoot: true", "runAsNonRoot: false", "would violate PodSecurity"),
        ]:
            done = dry_run(MANIFEST.replace(right, wrong))
            self.assertNotEqual(done.returncode, 0)
            self.assertIn(complaint, done.stderr)

    def pods(self):
        return {pod["metadata"]["name"]: pod["metadata"] for pod in self.get("pods")["items"]}

    def report_ready(self, name):
        self.report(name, {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]})

    def report(self, name, status):
        patch = json.dumps({"status": status})
        output_of(self.kubectl("patch", "pod", name, "--subresource=status", "--patch", patch))

    def evict(self, name):
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}}
        path = f"/api/v1/namespaces/tercet/pods/{name}/eviction"
        return self.kubectl("create", "--raw", path, "--filename=-", input=json.dumps(eviction))

    def test_the_controllers_make_roll_and_protect_the_pods(self):
        self.spawn(
            "controllers",
            "kube-controller-manager",
            f"--kubeconfig={self.dir / 'kubeconfig'}",
            "--controllers=statefulset,disruption,serviceaccount",
            "--leader-elect=false",
            "--secure-port=0",
        )
        self.shell(documented("tercet init tercet tercet-{1,2,3}.tercet."))
        self.follow("kubectl -n tercet create secret", "tercet.toml")
        self.follow("kubectl -n tercet apply")
        self.follow("kubectl -n tercet wait", "--for=create")
        until("all pods exist, though none is ready", lambda: list(self.pods()) == PODS)
        self.report("tercet-1", {"phase": "Running"})
        self.follow("kubectl -n tercet wait", "--timeout=5m")
        for name, pod in self.pods().items():
            self.assertEqual(f"tercet-{pod['labels']['apps.kubernetes.io/pod-index']}", name)
            self.get("pvc", f"data-{name}")
            self.report_ready(name)
        self.follow("kubectl -n tercet rollout status")

        self.follow("kubectl -n tercet create secret", "replace -f -")
        old = {pod["uid"] for pod in self.pods().values()}
        self.follow("kubectl -n tercet rollout restart")

        def renewed():
            return [name for name, pod in self.pods().items() if pod["uid"] not in old]

        for first in (2, 1, 0):
            until("the next pod is new", lambda first=first: PODS[first] in renewed())
            self.assertEqual(renewed(), PODS[first:])
            self.report_ready(PODS[first])
        self.follow("kubectl -n tercet rollout status")

        until("one pod may go", lambda: self.evict("tercet-1").returncode == 0)
        self.assertIn("disruption budget", self.evict("tercet-2").stderr)


class Scaled(Scheduled):
    def test_a_cluster_grows_to_five_and_shrinks(self):
        self.apply_secret()
        pods = [Pod(self, ordinal, ordinal) for ordinal in self.ordinals]
        self.publish(*pods)
        self.form_in(pods[0])
        self.await_health()
        self.submit("three")
        names = {ordinal: pods[0].dns.replace("-1.", f"-{ordinal}.") for ordinal in (4, 5)}
        for ordinal, name in names.items():
            entry = f'id = {ordinal}\npeer = "{name}:7201"\nclient = "{name}:7101"\n'
            entry += f'kafka = "{name}:9092"\n'
            self.edit_secret(r"\Z", f"\n[[cluster.node]]\n{entry}")
        added = {ordinal: Pod(self, ordinal, ordinal) for ordinal in names}
        self.publish(*added.values())
        for ordinal, pod in added.items():
            pod.passes("startup")
            self.assertEqual(pod.probe("readiness"), 503)
            self.tercet("member", "add", ordinal, "--peer", f"{pod.dns}:7201")
            pod.passes("readiness")
        self.submit("five")
        for ordinal, pod in reversed(added.items()):
            self.tercet("member", "remove", ordinal)
            self.assertEqual(pod.process.wait(PATIENCE), 13)
            del self.names[pod.dns]
        self.edit_secret(r"(?s)\n\[\[cluster.node]]\nid = 4.*", "")
        self.await_health()
        self.assertEqual(self.tercet("read").split(), self.values)
