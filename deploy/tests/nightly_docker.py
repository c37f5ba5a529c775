"""Lets Docker Compose read its file, and Prometheus scrape the services."""

import json
import shutil
import signal
import urllib.parse

from support import DEPLOY, ENVIRONMENT, Check, attempt, documented, until
from test_docker import Composed
from test_prometheus import FOLDER, GROUP, dashboard_queries


class Compose(Check):
    def test_the_file_is_valid(self):
        def config(text):
            (self.dir / "compose.yaml").write_text(text)
            return attempt("docker-compose", "config", cwd=self.dir, env={"HOME": str(self.dir)})

        self.need("docker-compose")
        text = (DEPLOY / "compose.yaml").read_text()
        done = config(text)
        self.assertEqual((done.returncode, done.stderr), (0, ""))
        self.assertIn("readonly", config(text.replace("read_only:", "readonly:")).stderr)


class Scraped(Composed):
    def ask(self, path, **parameters):
        url = f"http://127.0.0.1:9090/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        done = attempt(*self.client.enter, "curl", "-fsS", url)
        return json.loads(done.stdout)["data"] if done.returncode == 0 else {}

    def query(self, query):
        return self.ask("query", query=query).get("result")

    def test_each_query_has_data_and_a_lost_quorum_is_an_alert(self):
        self.need("prometheus")
        machines = self.up()
        self.tercet("submit", "a")
        # The panels of queues need one, with a job that waits.
        self.tercet("submit", "--stream", "mails", "a")
        self.tercet("queue", "create", "mailer", "--topic", "mails")
        shutil.copytree(FOLDER, self.dir, dirs_exist_ok=True)
        self.shell(documented("tercet ca "))
        self.shell(documented("tercet token --config tercet.toml --name prometheus "))
        program = shutil.which("prometheus", path=ENVIRONMENT["PATH"])
        mounts = [(program, "/usr/local/bin/prometheus", "ro"), (self.dir, "/etc/prometheus", "ro")]
        options = [
            "--config.file=/etc/prometheus/prometheus.yml",
            "--web.listen-address=127.0.0.1:9090",
        ]
        self.client.start(["prometheus", *options], mounts=mounts, read_only=False)

        until("all nodes are scraped", lambda: self.query("sum(up) == 3"))
        for query in dashboard_queries():
            until(f"{query} has data", lambda query=query: self.query(query))
        self.assertEqual(self.query("tercet_records"), [])
        (group,) = self.ask("rules")["groups"]
        self.assertEqual([rule["health"] for rule in group["rules"]], ["ok"] * len(GROUP["rules"]))
        self.assertEqual(self.query('ALERTS{alertstate="firing"}'), [])

        for machine in machines[1:]:
            machine.stop(signal.SIGKILL)
        alert = 'ALERTS{alertname="TercetCannotAppend", alertstate="firing"}'
        until("the alert fires", lambda: self.query(alert))
