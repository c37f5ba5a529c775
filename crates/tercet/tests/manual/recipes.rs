//! The programs of docs/recipes and docs/concepts: each page shows its program, and its commands print
//! what it shows.

use std::ffi::OsString;
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use tercet_client::v1::Retention;
use tercet_client::{Start, SubmitOptions};
use tercet_testkit::{Cluster, Options};

use super::documents::{Example, examples};
use crate::api::streams_rust::records;
use crate::support::dirs::memory_root;
use crate::{TERCET, eventually, not_run, on_cluster, on_three};

/// Each page in docs/ that has a program, and its program in examples/recipes.
const RECIPES: [(&str, &str); 11] = [
    ("concepts/retention.md", "table.py"),
    ("concepts/topics.md", "group.py"),
    ("concepts/transactions.md", "transaction.py"),
    ("recipes/consumer.md", "consumer.py"),
    ("recipes/exactly-once.md", "exactly_once.py"),
    ("recipes/grpc-from-python.md", "grpc_client.py"),
    ("recipes/moving-a-kafka-program.md", "kafka_client.py"),
    ("recipes/safe-retries.md", "safe_retries.py"),
    ("recipes/state-from-a-log.md", "state.py"),
    ("recipes/testing.md", "test_shop.py"),
    ("recipes/work-queue.md", "worker.py"),
];

/// How long a program may take. It outlasts a failover on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn page(name: &str) -> String {
    fs::read_to_string(root().join("docs").join(name)).expect("the page is there")
}

fn program(name: &str) -> PathBuf {
    root().join("examples/recipes").join(name)
}

fn python() -> String {
    std::env::var("TERCET_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned())
}

/// Returns the variables with which Python finds the package of this checkout, as if it were installed.
fn package() -> [(&'static str, OsString); 4] {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let programs = TERCET.path().parent().map(Path::to_owned);
    let path = std::env::join_paths(programs.into_iter().chain(std::env::split_paths(&path)));
    [
        ("PATH", path.expect("no directory has a colon")),
        ("PYTHONPATH", root().join("python").into()),
        ("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1".into()),
        ("PYTEST_PLUGINS", "tercet.pytest_plugin".into()),
    ]
}

/// Returns whether Python has these modules, and reports it if not.
fn has_modules(name: &str, modules: &str) -> bool {
    let imported = Command::new(python()).args(["-c", &format!("import {modules}")]).output();
    let has_all = imported.is_ok_and(|output| output.status.success());
    if !has_all {
        not_run(name, &format!("it needs Python with {modules}"));
    }
    has_all
}

#[test]
fn each_page_shows_its_program() {
    for (name, file) in RECIPES {
        let code = fs::read_to_string(program(file)).expect("the program is there");
        assert!(page(name).contains(&format!("```python\n{code}```\n")), "{name} lacks {file}");
    }
    for folder in ["concepts", "recipes"] {
        for entry in fs::read_dir(root().join("docs").join(folder)).expect("the pages are there") {
            let file = entry.expect("an entry").file_name();
            let name = format!("{folder}/{}", file.to_string_lossy());
            let is_run = RECIPES.iter().any(|(listed, _)| *listed == name);
            let is_prose = folder == "concepts" && examples(&page(&name)).is_empty();
            assert!(is_run || is_prose, "{name} must be in RECIPES");
        }
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_commands_of_the_recipes_run() {
    const NAME: &str = "the_commands_of_the_recipes_run";
    if !has_modules(NAME, "grpc_tools, confluent_kafka, pytest") {
        return;
    }
    for (name, file) in RECIPES {
        // A single node has no failover, after which a consumer may print a record twice.
        let options = Options { nodes: 1, ..Options::three("") };
        on_cluster(NAME, 1, &memory_root(), options, |cluster, _| {
            let brokers = cluster.enable_kafka()?.join(",");
            cluster.start_all()?;
            cluster.await_leader()?;
            let schema = root().join("crates/tercet-client/proto/tercet/v1/tercet.proto");
            fs::copy(schema, cluster.dir().join("tercet.proto"))?;
            fs::copy(program(file), cluster.dir().join(file))?;
            let page = page(name);
            let examples = examples(&page);
            ensure!(!examples.is_empty(), "{name} has no commands");
            examples.iter().try_for_each(|example| {
                run_example(cluster, &brokers, example)
                    .with_context(|| format!("{name}: {}", example.command))
            })
        });
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn the_state_is_not_stale_behind_an_open_transaction() {
    const NAME: &str = "the_state_is_not_stale_behind_an_open_transaction";
    const STEPS: &str = r#"```console
$ sed -i s/invoices/settings/ transaction.py
$ tercet submit --stream orders book > /dev/null
$ tercet submit --stream settings '{"a":1}' > /dev/null
$ python3 transaction.py 1 --crash
$ tercet submit --stream settings '{"a":2}' > /dev/null
$ python3 state.py
tercet.errors.Error: DEADLINE: records of settings lie behind an open transaction: try again, or end it with `tercet transactions abort` (not_appended)
$ tercet transactions abort billing-1 > /dev/null
$ python3 state.py
{'a': 2}
```"#;
    if !has_modules(NAME, "confluent_kafka") {
        return;
    }
    let options = Options { nodes: 1, ..Options::three("") };
    on_cluster(NAME, 1, &memory_root(), options, |cluster, _| {
        let brokers = cluster.enable_kafka()?.join(",");
        cluster.start_all()?;
        cluster.await_leader()?;
        for file in ["state.py", "transaction.py"] {
            fs::copy(program(file), cluster.dir().join(file))?;
        }
        examples(STEPS).iter().try_for_each(|example| run_example(cluster, &brokers, example))
    });
}

/// Runs a command in a shell. The page must show its output, and its error if it fails.
fn run_example(cluster: &Cluster, brokers: &str, example: &Example<'_>) -> anyhow::Result<()> {
    let programs = r#"python3() { command "$PYTHON" "$@"; }"#;
    let output = Command::new("timeout")
        .arg(TIMEOUT.as_secs().to_string())
        .args(["bash", "-c", &format!("{programs}; {}", example.command)])
        .current_dir(cluster.dir())
        .envs([("PYTHON", python().as_str()), ("NO_COLOR", "1"), ("COLUMNS", "80")])
        .envs(package())
        .env("TERCET_NODES", cluster.address(1))
        .env("KAFKA_BROKERS", brokers)
        .stdin(Stdio::null())
        .output()?;
    let (printed, errors) = (String::from_utf8(output.stdout)?, String::from_utf8(output.stderr)?);
    let failure = (!output.status.success()).then(|| errors.lines().last().unwrap_or_default());
    let said = printed.lines().chain(failure).map(steady);
    let shown = example.output.iter().copied().map(steady);
    ensure!(said.eq(shown), "{}: {printed}{errors}", output.status);
    Ok(())
}

/// Returns a line without the nodes that had a record first, and without the time that pytest took.
fn steady(line: &str) -> &str {
    let ends = [" (on disk on ", " passed in "];
    ends.iter().find_map(|end| line.split_once(end)).map_or(line, |(rest, _)| rest)
}

#[test]
#[ignore = "run by cargo xtask test"]
fn retries_append_once_through_a_kill_of_the_leader() {
    const NAME: &str = "retries_append_once_through_a_kill_of_the_leader";
    if !has_modules(NAME, "ssl") {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let lines: Vec<_> = (1..=200).map(|order| format!("order-{order} paid")).collect();
        let mut instance = Instance::start(cluster, "safe_retries.py", &[])?;
        // The kill interrupts the first half, unless the test is slow. The second half follows it.
        instance.feed(&lines[..100])?;
        await_records(cluster, "payments", 10)?;
        cluster.kill(cluster.await_leader()?)?;
        instance.feed(&lines[100..])?;
        // The new leader must know the idempotency keys that the old one took.
        instance.feed(&lines[..10])?;
        instance.finish()?;
        has_exactly(cluster, "payments", &lines)
    });
}

#[test]
#[ignore = "run by cargo xtask test"]
fn two_instances_process_once_through_a_kill_of_the_leader() {
    const NAME: &str = "two_instances_process_once_through_a_kill_of_the_leader";
    if !has_modules(NAME, "ssl") {
        return;
    }
    on_three(NAME, 1, |cluster, _| {
        cluster.start_all()?;
        cluster.await_healed()?;
        let orders = cluster.client().stream("orders");
        eventually(|| Ok(cluster.run(orders.create(Retention::default()))?))?;
        let start = || Instance::start(cluster, "exactly_once.py", &["--follow"]);
        let instances = [start()?, start()?];
        let values: Vec<_> = (1..=4000).map(|order| format!("order {order}")).collect();
        let options = SubmitOptions { timeout: TIMEOUT, ..SubmitOptions::default() };
        cluster.run(orders.append_with(values[..2000].to_vec(), options.clone()))?;
        await_records(cluster, "invoices", 1)?;
        cluster.kill(cluster.await_leader()?)?;
        cluster.run(orders.append_with(values[2000..].to_vec(), options))?;
        await_records(cluster, "invoices", 4000)?;
        for mut instance in instances {
            ensure!(instance.0.try_wait()?.is_none(), "an instance has ended");
        }
        let invoices: Vec<_> = values.iter().map(|order| format!("invoice for {order}")).collect();
        has_exactly(cluster, "invoices", &invoices)
    });
}

/// Waits until a stream has at least so many records.
fn await_records(cluster: &Cluster, stream: &str, count: u64) -> anyhow::Result<()> {
    eventually(|| {
        let info = cluster.run(cluster.client().stream(stream).info())?;
        ensure!(info.next_seq > count, "fewer than {count} records: {info:?}");
        Ok(())
    })
}

fn has_exactly(cluster: &Cluster, stream: &str, values: &[String]) -> anyhow::Result<()> {
    let handle = cluster.client().stream(stream);
    let found = eventually(|| Ok(cluster.run(records(&handle, Start::First))?))?;
    for (record, value) in found.iter().zip(values) {
        ensure!(record.value() == value.as_bytes(), "{stream} has {record:?} for {value:?}");
    }
    ensure!(found.len() == values.len(), "{stream} has {} records", found.len());
    Ok(())
}

/// A recipe's program. It is killed when this is dropped.
struct Instance(Child);

impl Instance {
    /// Starts a program that asks the leader first, so that a kill of the leader hits its node.
    fn start(cluster: &Cluster, file: &str, arguments: &[&str]) -> anyhow::Result<Self> {
        let mut nodes = cluster.addresses();
        nodes.rotate_left(cluster.await_leader()? - 1);
        let log = cluster.dir().join("instances.log");
        let child = Command::new(python())
            .arg(program(file))
            .args(arguments)
            .envs(package())
            .env("TERCET_NODES", nodes.join(","))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(fs::File::options().create(true).append(true).open(log)?)
            .spawn()?;
        Ok(Self(child))
    }

    fn feed(&mut self, lines: &[String]) -> anyhow::Result<()> {
        Ok(writeln!(self.0.stdin.as_mut().context("it is a pipe")?, "{}", lines.join("\n"))?)
    }

    /// Ends the program's input, and waits for its success.
    fn finish(mut self) -> anyhow::Result<()> {
        drop(self.0.stdin.take());
        let status = eventually(|| self.0.try_wait()?.context("the program does not end"))?;
        ensure!(status.success(), "{status}: see instances.log");
        Ok(())
    }
}

impl Drop for Instance {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
