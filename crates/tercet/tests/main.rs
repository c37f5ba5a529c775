//! End-to-end tests with real processes, real disks and real kills. Several clients put load on the
//! cluster, and the checker of `tercet-testkit` verifies their answers.
//!
//! `cargo test` runs the few that are not marked `#[ignore]`. These must need no other program than
//! `sh`, and pass on a busy machine and on macOS. `cargo xtask e2e [NAME] [--seed N] [--scale X]`
//! runs all. A test that this machine cannot run calls [`not_run`].
//!
//! A test with repetitions ends with a line for `cargo xtask nightly`:
//! `table: NAME done/asked lost=0 phantom=0 …`, followed by the test's own measurements. Each
//! fault happens once, unless `--scale` asks for a multiple of the test's number of repetitions. No
//! further repetition begins after `TERCET_E2E_SECONDS` seconds. The measured times do not make a
//! test fail.
#![allow(clippy::print_stdout, reason = "tests talk to people")]

mod api;
mod cli;
mod faults;
mod kafka;
mod lab;
mod manual;
mod releases;
mod security;
mod support;

use std::io::{Read as _, Write as _};
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use anyhow::Context as _;
use tercet_testkit::{Cluster, Options, Random, StartOptions, Violations};

use crate::support::program::Program;

const TERCET: Program = Program;

/// How long the clients may wait for the cluster to serve again.
const PATIENCE: Duration = Duration::from_secs(20);

/// Three times the longest election timeout of a node with the default configuration.
const THREE_ELECTION_TIMEOUTS: Duration = Duration::from_millis(900);

/// The random numbers and the repetitions of a test.
struct Run {
    seed: u64,
    random: Random,
    /// The number of repetitions to run.
    asked: u64,
    /// The number of repetitions that have begun.
    begun: u64,
    /// The time after which no repetition begins.
    ends: Option<Instant>,
    /// Whether the test runs more often than in the test command.
    is_full: bool,
    /// The measurements for the test's line.
    figures: Vec<String>,
}

impl Run {
    /// Declares that so many repetitions in a row differ in their fault. Each runs at least once.
    fn variants(&mut self, count: u64) {
        self.asked = self.asked.max(count);
    }

    /// Returns whether to begin another repetition. The first one always begins.
    fn again(&mut self) -> bool {
        let is_over = self.ends.is_some_and(|ends| Instant::now() >= ends);
        let goes_on = self.begun < self.asked && (self.begun == 0 || !is_over);
        self.begun += u64::from(goes_on);
        goes_on
    }

    /// Adds a measurement to the test's line.
    fn note(&mut self, figure: String) {
        self.figures.push(figure);
    }

    /// Notes how many of these times were within a limit, and the longest one. A longer time does
    /// not fail the test, because the machine may be slow.
    fn note_times(&mut self, what: &str, within: Duration, times: &[Duration]) {
        let count = times.iter().filter(|time| **time <= within).count();
        let longest = times.iter().max().copied().unwrap_or_default();
        self.note(format!(
            "{what} within {} ms: {count} of {}, longest {} ms",
            within.as_millis(),
            times.len(),
            longest.as_millis()
        ));
    }
}

/// Runs a test on a cluster of three nodes, with their data in memory (see [`dirs`]). Prints the
/// seed, and keeps the nodes' directories if the test fails.
fn on_three(
    name: &str,
    repetitions: u64,
    body: impl FnOnce(&mut Cluster, &mut Run) -> anyhow::Result<()>,
) {
    on_three_with(name, repetitions, &[], body);
}

/// Runs a test like [`on_three`], with more arguments for every node.
fn on_three_with(
    name: &str,
    repetitions: u64,
    arguments: &[&str],
    body: impl FnOnce(&mut Cluster, &mut Run) -> anyhow::Result<()>,
) {
    let arguments = arguments.iter().map(ToString::to_string).collect();
    let options = Options { arguments, ..Options::three("") };
    on_cluster(name, repetitions, &support::dirs::memory_root(), options, body);
}

/// Runs a test like [`on_three_with`], on the machine's disk. The test must accept an election at
/// any moment.
fn on_disk(
    name: &str,
    repetitions: u64,
    arguments: &[&str],
    body: impl FnOnce(&mut Cluster, &mut Run) -> anyhow::Result<()>,
) {
    let arguments = arguments.iter().map(ToString::to_string).collect();
    let options = Options { arguments, ..Options::three("") };
    on_cluster(name, repetitions, &std::env::temp_dir(), options, body);
}

/// Runs a test like [`on_three`], on any cluster, with its directory in `root`.
fn on_cluster(
    name: &str,
    repetitions: u64,
    root: &Path,
    mut options: Options,
    body: impl FnOnce(&mut Cluster, &mut Run) -> anyhow::Result<()>,
) {
    let seed = variable("TERCET_E2E_SEED").unwrap_or_else(|| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("after 1970");
        u64::from(now.subsec_nanos()) ^ now.as_secs() << 20
    });
    let scale: f64 = variable("TERCET_E2E_SCALE").unwrap_or(0.0);
    let seconds: Option<u64> = variable("TERCET_E2E_SECONDS");
    #[allow(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        clippy::cast_precision_loss,
        reason = "a number of repetitions is small and positive"
    )]
    let asked = ((repetitions as f64 * scale).round() as u64).max(1);
    println!("{name}: seed {seed}");
    options.repeat = format!("cargo xtask e2e {name} --seed {seed}");
    if scale > 0.0 {
        options.repeat += &format!(" --scale {scale}");
    }
    let mut cluster = Cluster::new_in(root, TERCET.path(), options)
        .expect("the machine gives a cluster its place");
    let mut run = Run {
        seed,
        random: Random::new(seed),
        asked,
        begun: 0,
        ends: seconds.map(|seconds| Instant::now() + Duration::from_secs(seconds)),
        is_full: scale > 1.0,
        figures: Vec::new(),
    };
    let result = body(&mut cluster, &mut run);
    let found = result.as_ref().err().and_then(|error| error.downcast_ref::<Violations>());
    if run.begun > 0 {
        println!(
            "table: {name} {}/{} lost={} phantom={} {}",
            run.begun,
            run.asked,
            found.map_or(0, Violations::lost),
            found.map_or(0, Violations::phantom),
            if result.is_err() { "FAILED".to_owned() } else { run.figures.join("; ") }
        );
    }
    // The panic has to happen while the cluster exists, so that its directories are kept.
    if let Err(error) = result {
        let logs: Vec<String> = (1..=cluster.count())
            .map(|id| format!("n{id} said last:\n{}", cluster.last_words(id)))
            .collect();
        panic!("{error:#}\n{}", logs.join("\n"));
    }
}

/// Starts all nodes with a long election timeout, for a client that neither retries nor follows the
/// leader. With the default, a short stall of a busy machine would cause an election.
fn start_with_stable_leader(cluster: &mut Cluster) -> anyhow::Result<()> {
    let options = StartOptions {
        arguments: vec!["--election=1s..1500ms".to_owned()],
        ..StartOptions::default()
    };
    (1..=cluster.count()).try_for_each(|id| cluster.start_with(id, &options))
}

/// Returns the number in an environment variable, if the variable is set.
fn variable<T: std::str::FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok()?;
    Some(text.parse().ok().unwrap_or_else(|| panic!("{name}={text} is not a number")))
}

/// Sends a request such as `GET /metrics`, and returns the body of the answer, which must be a 200.
fn http(address: &str, request: &str, kind: &str, body: &str) -> anyhow::Result<String> {
    let mut stream = std::net::TcpStream::connect(address)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    // An answer of HTTP/1.0 has no chunks, and ends with the connection.
    let head = format!("{request} HTTP/1.0\r\nHost: {address}\r\nContent-Type: {kind}");
    stream
        .write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let parts = answer.split_once("\r\n\r\n").filter(|(head, _)| head.contains(" 200 OK"));
    Ok(parts.with_context(|| format!("{request}: {answer}"))?.1.to_owned())
}

/// Returns a node's `/metrics`.
fn metrics(cluster: &Cluster, id: usize) -> anyhow::Result<String> {
    http(&cluster.address(id), "GET /metrics", "text/plain", "")
}

/// Returns the value of a metric from a node's `/metrics`.
fn metric(cluster: &Cluster, id: usize, name: &str) -> anyhow::Result<f64> {
    cluster.metric(id, name)
}

/// Waits until a metric of a node has this value. The metrics change shortly after the status.
fn await_metric(cluster: &Cluster, id: usize, name: &str, value: f64) -> anyhow::Result<()> {
    let deadline = Instant::now() + PATIENCE;
    loop {
        let found = metric(cluster, id, name)?;
        if (found - value).abs() < 0.5 {
            return Ok(());
        }
        anyhow::ensure!(Instant::now() < deadline, "n{id}: {name} is {found}, not {value}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Waits until a node has logged a text so many times.
fn await_logged(cluster: &Cluster, id: usize, text: &str, times: usize) -> anyhow::Result<()> {
    await_text(|| cluster.log(id), text, times).map_err(|error| error.context(format!("n{id}")))
}

/// Waits until one of the nodes has logged a text.
fn await_logged_anywhere(cluster: &Cluster, text: &str) -> anyhow::Result<()> {
    await_text(|| (1..=cluster.count()).map(|id| cluster.log(id)).collect(), text, 1)
}

/// Waits until a log has a text so many times. A thread of its own writes a node's log, so a line can
/// appear after the answer to the request that caused it.
fn await_text(log: impl Fn() -> String, text: &str, times: usize) -> anyhow::Result<()> {
    eventually(|| {
        anyhow::ensure!(log().matches(text).count() >= times, "the log lacks {text:?}");
        Ok(())
    })
}

/// Repeats a check until it passes. After a minute, it returns the last error.
fn eventually<T>(mut check: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match check() {
            Err(_) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(10)),
            result => return result,
        }
    }
}

/// Reports that a test cannot run on this machine. `cargo xtask` collects these reports in the file
/// `TERCET_SKIPPED`, lists them at its end, and fails if `CI=true`. Without it, the test fails.
fn not_run(name: &str, why: &str) {
    println!("{name}: not run: {why}");
    let Some(path) = std::env::var_os("TERCET_SKIPPED") else {
        panic!("{name} cannot run here: {why}");
    };
    let list = std::fs::File::options().create(true).append(true).open(path);
    let line = format!("{name}: {}\n", why.trim().replace('\n', " "));
    list.and_then(|mut list| list.write_all(line.as_bytes())).expect("the list can be written");
}

/// Returns whether a program is installed.
fn has(program: &str) -> bool {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths)
        .chain(["/sbin".into(), "/usr/sbin".into()])
        .any(|dir| dir.join(program).is_file())
}

fn is_root() -> bool {
    rustix::process::geteuid().is_root()
}

/// Tests start in the order of their names. This is the longest of `cargo test`, so it comes first.
#[test]
fn a_class_walks_through_the_lab_sheet() {
    lab::sheet::walk_through_the_sheet("modern");
}
