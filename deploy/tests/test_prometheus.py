"""Checks the alerts and the dashboard with promtool, and against the metrics of a node."""

import json
import re
import shutil
import subprocess
import urllib.request

import yaml
from support import DEPLOY, PATIENCE, PROGRAM, ROOT, Check, attempt, documented, run

FOLDER = DEPLOY / "prometheus"
(GROUP,) = yaml.safe_load((FOLDER / "alerts.yml").read_text())["groups"]
TESTS = ["alerts.test.yml", "alerts-long.test.yml"]
DASHBOARD = json.loads((DEPLOY / "grafana/tercet.json").read_text())


def dashboard_queries():
    """Returns the queries of the panels and the variables, as Grafana would send them."""
    queries = [each["expr"] for panel in DASHBOARD["panels"] for each in panel.get("targets", [])]
    for variable in DASHBOARD["templating"]["list"]:
        if variable["type"] == "query":
            queries.append(re.fullmatch(r"label_values\((.*), \w+\)", variable["query"])[1])
    values = {"$job": "tercet", "$instance": ".*", "$__rate_interval": "1m"}
    return [re.sub(r"\$\w+", lambda name: values[name[0]], query) for query in queries]


def metrics_in(query):
    """Returns each word of a query that is no label, function, keyword or duration."""
    others = r"\{.*?\}|\[.*?\]|\b(by|on)\s*\(.*?\)|\b(and|or|unless|offset)\b|\w+\s*(?=\(|by\b)"
    return set(re.findall(r"\b[A-Za-z_]\w*", re.sub(others, " ", query)))


class Queries(Check):
    def promtool(self, *arguments):
        self.need("promtool")
        return attempt("promtool", *arguments, cwd=self.dir)

    def passes(self, *arguments):
        done = self.promtool(*arguments)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def copy(self):
        shutil.copytree(FOLDER, self.dir, dirs_exist_ok=True)

    def test_the_alerts_fire_when_they_should(self):
        self.copy()
        self.passes("test", "rules", *TESTS)
        rules = self.dir / "alerts.yml"
        rules.write_text(rules.read_text().replace("tercet_leader == 1", "tercet_leader == 2"))
        done = self.promtool("test", "rules", "alerts.test.yml")
        self.assertNotEqual(done.returncode, 0)
        self.assertIn("TercetCannotAppend", done.stdout + done.stderr)

    def test_each_alert_is_tested_and_documented(self):
        alerts = {rule["alert"]: rule["labels"]["severity"] for rule in GROUP["rules"]}
        tests = "".join((FOLDER / name).read_text() for name in TESTS)
        tested = re.findall(r'alertname="(\w+)"', tests)
        self.assertEqual(set(tested), set(alerts))
        page = (ROOT / "docs/operate/monitoring.md").read_text()
        self.assertEqual(dict(re.findall(r"\| `(Tercet\w+)` \| (\w+) \|", page)), alerts)

    def test_the_configuration_is_valid(self):
        self.copy()
        self.assertNotEqual(self.promtool("check", "config", "prometheus.yml").returncode, 0)
        self.shell(documented("tercet init tercet tercet-1 "))
        self.shell(documented("tercet ca "))
        self.shell(documented("tercet token --config tercet.toml --name prometheus "))
        self.passes("check", "config", "prometheus.yml")

    def test_the_queries_of_the_dashboard_are_valid(self):
        def check(queries):
            rules = [{"record": f"query{n}", "expr": query} for n, query in enumerate(queries)]
            groups = {"groups": [{"name": "dashboard", "rules": rules}]}
            (self.dir / "queries.yml").write_text(yaml.safe_dump(groups))
            return self.promtool("check", "rules", "queries.yml")

        done = check(dashboard_queries())
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        self.assertNotEqual(check(["rate(tercet_records_total)"]).returncode, 0)

    def scrape(self):
        """Returns the names of the series of a node that has a record and a queue."""
        ports = ["--cluster=1=127.0.0.1:7201", "--peer-listen=127.0.0.1:0", "--listen=127.0.0.1:0"]
        command = [PROGRAM, "serve", "--json", "--id=1", f"--data={self.dir / 'data'}", *ports]
        node = self.spawn("node", *command, stdout=subprocess.PIPE)
        address = json.loads(node.stdout.readline())["client"]
        run(PROGRAM, "form", "--node", address)
        run(PROGRAM, "submit", "--node", address, "a")
        run(PROGRAM, "queue", "create", "mailer", "--topic=jobs", "--node", address)
        direct = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        with direct.open(f"http://{address}/metrics", timeout=PATIENCE) as answer:
            # Without a PKI, the gauges of certificates have no series.
            names = r"^\w+|(?<=^# TYPE )\w+(?= gauge$)"
            return set(re.findall(names, answer.read().decode(), re.MULTILINE))

    def test_each_query_names_metrics_that_exist(self):
        # Prometheus itself makes `up`.
        known = self.scrape() | {"up"}
        for query in [rule["expr"] for rule in GROUP["rules"]] + dashboard_queries():
            self.assertTrue(metrics_in(query), query)
            self.assertEqual(metrics_in(query) - known, set(), query)
        wrong = 'sum by (job) (rate(tercet_records{job="a"}[1m])) and on (job) tercet_term > lag'
        self.assertEqual(metrics_in(wrong) - known, {"tercet_records", "lag"})
