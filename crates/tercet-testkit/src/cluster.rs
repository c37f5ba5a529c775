//! A cluster of real node processes on this machine.

use std::fmt;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use rustix::process::Signal;
use tercet_client::{Access, Client, ClusterUrl, v1};
use tercet_cluster::{Plan, Processes};
pub use tercet_cluster::{StartOptions, free_ports, reserve_port};
use tercet_replica::{escape_value, lines_from};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use crate::checker::{self, History, Violation};
use crate::timeline::LogTimeline;

/// The time within which a cluster must recover.
const HEAL: Duration = Duration::from_secs(30);

/// The configuration of a cluster.
#[derive(Clone, Debug)]
pub struct Options {
    /// The number of nodes. They are numbered from 1.
    pub nodes: usize,
    /// How many of them, the last ones, are no members at the beginning.
    pub spares: usize,
    /// Further arguments of `serve`, for every node.
    pub arguments: Vec<String>,
    /// The command that repeats the test. It is printed if the test fails.
    pub repeat: String,
}

impl Options {
    /// Returns the options for three nodes. `repeat` is the command that repeats the test.
    pub fn three(repeat: impl Into<String>) -> Self {
        Self { nodes: 3, spares: 0, arguments: Vec::new(), repeat: repeat.into() }
    }
}

/// The violations that [`Cluster::check_history`] has found in a history.
#[derive(Clone, Debug)]
pub struct Violations(pub Vec<Violation>);

impl Violations {
    /// Returns how many acknowledged values are not at their sequence number.
    pub fn lost(&self) -> usize {
        self.0.iter().filter(|violation| matches!(violation, Violation::Lost { .. })).count()
    }

    /// Returns how many values are in the log that were never submitted, or that were refused.
    pub fn phantom(&self) -> usize {
        self.0.iter().filter(|violation| matches!(violation, Violation::Phantom { .. })).count()
    }
}

impl fmt::Display for Violations {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} violations:", self.0.len())?;
        self.0.iter().take(10).try_for_each(|violation| write!(f, "\n{violation}"))
    }
}

impl std::error::Error for Violations {}

/// A running cluster. Its processes end when it is dropped.
///
/// If the test panics, the directories are kept, and the command that repeats the test is printed.
#[derive(Debug)]
pub struct Cluster {
    program: PathBuf,
    processes: Processes,
    dir: Option<tempfile::TempDir>,
    options: Options,
    runtime: Runtime,
    client: Client,
    /// The lines that `values.log` had for the records that a test may have trimmed.
    archive: Vec<u8>,
}

impl Cluster {
    /// Creates a cluster without starting its nodes.
    ///
    /// # Errors
    /// Fails if the machine has no directory, port or thread to spare.
    pub fn new(program: &Path, options: Options) -> anyhow::Result<Self> {
        Self::new_in(&std::env::temp_dir(), program, options)
    }

    /// Creates a cluster as [`Self::new`] does, with its directory in `root`.
    ///
    /// # Errors
    /// Fails if the machine has no directory, port or thread to spare.
    pub fn new_in(root: &Path, program: &Path, options: Options) -> anyhow::Result<Self> {
        let dir = tempfile::Builder::new().prefix("tercet-").tempdir_in(root)?;
        let plan = Plan::on_free_ports(program.to_owned(), dir.path().to_owned(), options.nodes)?;
        let founders = options.nodes - options.spares;
        let plan = Plan { arguments: options.arguments.clone(), founders, ..plan };
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let client = {
            let _inside = runtime.enter();
            Client::with_access(&plan.clients, access_of(program, &options)?.as_ref())?
        };
        Ok(Self {
            program: program.to_owned(),
            processes: Processes::new(plan)?,
            dir: Some(dir),
            options,
            runtime,
            client,
            archive: Vec::new(),
        })
    }

    /// Starts a cluster, and waits until it has a leader.
    ///
    /// # Errors
    /// Fails if a node does not start, or if no node becomes leader in time.
    pub fn started(program: &Path, options: Options) -> anyhow::Result<Self> {
        let mut cluster = Self::new(program, options)?;
        cluster.start_all()?;
        cluster.await_leader()?;
        Ok(cluster)
    }

    /// Lets the nodes serve Kafka's clients from their next start on. Returns their addresses.
    ///
    /// # Errors
    /// Fails if the machine has no ports to spare.
    pub fn enable_kafka(&mut self) -> anyhow::Result<Vec<String>> {
        self.processes.enable_kafka()?;
        Ok(self.processes.kafka_addresses().to_vec())
    }

    /// Returns the number of nodes.
    pub const fn count(&self) -> usize {
        self.options.nodes
    }

    /// Returns the directory that contains the directories and logs of all nodes.
    pub fn dir(&self) -> &Path {
        self.processes.dir()
    }

    /// Returns a node's data directory.
    pub fn data(&self, id: usize) -> PathBuf {
        self.processes.data(id)
    }

    /// Returns everything that a node has logged since its first start.
    pub fn log(&self, id: usize) -> String {
        self.processes.log(id)
    }

    /// Returns everything that the nodes have logged, ordered by time.
    pub fn told(&self) -> LogTimeline {
        let logs: Vec<String> = (1..=self.count()).map(|id| self.log(id)).collect();
        LogTimeline::new(logs.iter().map(String::as_str))
    }

    /// Returns the address of a node for clients.
    pub fn address(&self, id: usize) -> String {
        self.processes.addresses()[id - 1].clone()
    }

    /// Returns the addresses of all nodes for clients.
    pub fn addresses(&self) -> Vec<String> {
        self.processes.addresses().to_vec()
    }

    /// Returns the address of a node for its peers.
    pub fn peer_address(&self, id: usize) -> String {
        self.processes.peer_addresses()[id - 1].clone()
    }

    /// Gives a node that is down another address for its peers.
    ///
    /// # Errors
    /// Fails if there is no free port.
    pub fn move_away(&mut self, id: usize) -> anyhow::Result<()> {
        Ok(self.processes.move_away(id)?)
    }

    /// Returns the list of members, in the form that `serve` takes.
    pub fn members(&self) -> String {
        self.processes.members()
    }

    /// Returns a client of all nodes.
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Lets [`Self::client`] use this access from now on.
    ///
    /// # Errors
    /// Fails if the access is not valid.
    pub fn use_access(&mut self, access: Option<&Access>) -> anyhow::Result<()> {
        let _inside = self.runtime.enter();
        self.client = Client::with_access(self.addresses(), access)?;
        Ok(())
    }

    /// Runs a future, such as a client's request, until it completes.
    pub fn run<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Runs a future in the background.
    pub fn spawn<T: Send + 'static>(
        &self,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        self.runtime.spawn(future)
    }

    /// Returns the arguments that start a node, without the program.
    pub fn serve_arguments(&self, id: usize) -> Vec<String> {
        self.processes.serve_arguments(id)
    }

    /// Starts a node.
    ///
    /// # Errors
    /// Fails if the process cannot be started, or if the node is already running.
    pub fn start(&mut self, id: usize) -> anyhow::Result<()> {
        self.start_with(id, &StartOptions::default())
    }

    /// Starts a node with special options.
    ///
    /// # Errors
    /// Fails if the process cannot be started, or if the node is already running.
    pub fn start_with(&mut self, id: usize, options: &StartOptions) -> anyhow::Result<()> {
        Ok(self.processes.start(id, options)?)
    }

    /// Starts all nodes that are not running.
    ///
    /// # Errors
    /// Fails if a process cannot be started.
    pub fn start_all(&mut self) -> anyhow::Result<()> {
        Ok(self.processes.start_all()?)
    }

    /// Returns whether a node's process is running.
    pub fn is_running(&mut self, id: usize) -> bool {
        self.processes.is_running(id)
    }

    /// Returns the process id of a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub fn pid(&self, id: usize) -> anyhow::Result<u32> {
        Ok(self.processes.pid(id)?)
    }

    /// Sends a signal to a node.
    ///
    /// # Errors
    /// Fails if the node is not running.
    pub fn signal(&self, id: usize, signal: Signal) -> anyhow::Result<()> {
        Ok(self.processes.signal(id, signal)?)
    }

    /// Kills a node with SIGKILL, and waits until the process has ended.
    ///
    /// # Errors
    /// Fails if the node was not running.
    pub fn kill(&mut self, id: usize) -> anyhow::Result<()> {
        self.processes.kill(id)?;
        Ok(())
    }

    /// Waits until a node's process ends by itself.
    ///
    /// # Errors
    /// Fails if the node is not running, or if it does not end within `patience`.
    pub fn await_end(&mut self, id: usize, patience: Duration) -> anyhow::Result<ExitStatus> {
        self.processes.pid(id)?;
        let deadline = Instant::now() + patience;
        loop {
            if let Some(status) = self.processes.take_ended(id) {
                return Ok(status);
            }
            ensure!(Instant::now() < deadline, "n{id} still runs after {patience:?}");
            std::thread::sleep(Duration::from_millis(2));
        }
    }

    /// Stops a node with SIGTERM, and waits until the process has ended.
    ///
    /// # Errors
    /// Fails if the node is not running, does not end in time, or ends with an error.
    pub fn stop(&mut self, id: usize) -> anyhow::Result<()> {
        self.signal(id, Signal::TERM)?;
        let status = self.await_end(id, HEAL)?;
        ensure!(status.success(), "n{id} ended with {status}: {}", self.last_words(id));
        Ok(())
    }

    /// Stops all running nodes, one after the other.
    ///
    /// # Errors
    /// Fails if [`Self::stop`] fails for a node.
    pub fn stop_all(&mut self) -> anyhow::Result<()> {
        for id in 1..=self.count() {
            if self.processes.pid(id).is_ok() {
                self.stop(id)?;
            }
        }
        Ok(())
    }

    /// Deletes the data directory of a node that is down.
    ///
    /// # Errors
    /// Fails if the node is running, or if the directory cannot be deleted.
    pub fn wipe(&mut self, id: usize) -> anyhow::Result<()> {
        Ok(self.processes.wipe(id)?)
    }

    /// Returns the last lines that a node logged.
    pub fn last_words(&self, id: usize) -> String {
        let log = self.log(id);
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(5)..].join("\n")
    }

    /// Returns the status of a node, or `None` if it does not answer.
    pub fn status(&self, id: usize) -> Option<v1::StatusResponse> {
        self.statuses().into_iter().nth(id - 1).flatten()
    }

    /// Returns the status of each node, with `None` for a node that does not answer.
    pub fn statuses(&self) -> Vec<Option<v1::StatusResponse>> {
        let statuses = self.run(async { self.client.statuses().await });
        statuses.into_iter().map(|(_, status)| status.ok()).collect()
    }

    /// Returns the value of a metric of a node without TLS.
    ///
    /// # Errors
    /// Returns an error if the node does not answer, or lacks the metric.
    pub fn metric(&self, id: usize, name: &str) -> anyhow::Result<f64> {
        use std::io::{Read as _, Write as _};
        let (address, mut text) = (self.address(id), String::new());
        let mut stream = std::net::TcpStream::connect(&address)?;
        stream.set_read_timeout(Some(Duration::from_secs(30)))?;
        // An answer of HTTP/1.0 has no chunks, and ends with the connection.
        stream.write_all(format!("GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").as_bytes())?;
        stream.read_to_string(&mut text)?;
        let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value.with_context(|| format!("n{id} has no {name}: {text}"))?.trim().parse()?)
    }

    /// Waits until `holds` is true for the status of all nodes. `what` is a description for the
    /// error.
    ///
    /// # Errors
    /// Fails if this takes too long.
    pub fn await_statuses(
        &self,
        what: &str,
        mut holds: impl FnMut(&[Option<v1::StatusResponse>]) -> bool,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + HEAL;
        loop {
            let statuses = self.statuses();
            if holds(&statuses) {
                return Ok(());
            }
            if Instant::now() > deadline {
                bail!("not within {HEAL:?}: {what}. {}", summary(&statuses));
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits until a node leads and has committed an entry. Returns the node.
    ///
    /// # Errors
    /// Fails if this takes too long.
    pub fn await_leader(&self) -> anyhow::Result<usize> {
        let mut leader = 0;
        self.await_statuses("a node leads", |statuses| {
            let leads =
                |status: &&v1::StatusResponse| status.role == "leader" && status.commit_index > 0;
            // An old leader that has not heard of its successor still reports that it leads.
            let found = statuses.iter().flatten().filter(leads).max_by_key(|status| status.term);
            leader = found.map_or(0, |status| usize::try_from(status.node).expect("small"));
            leader > 0
        })?;
        Ok(leader)
    }

    /// Waits until all nodes are running voters that have applied the same log.
    ///
    /// # Errors
    /// Fails if this takes too long.
    pub fn await_healed(&self) -> anyhow::Result<()> {
        self.await_statuses("all nodes are up, vote and hold the same", |statuses| {
            let Some(Some(first)) = statuses.first() else {
                return false;
            };
            statuses.iter().any(|s| s.as_ref().is_some_and(|s| s.role == "leader"))
                && statuses.iter().all(|status| {
                    status.as_ref().is_some_and(|status| {
                        matches!(status.role.as_str(), "leader" | "follower")
                            && status.problems.is_empty()
                            && status.applied_index == first.applied_index
                            && status.applied_index == status.last_index
                    })
                })
        })
    }

    /// Keeps a copy of the records before this one for [`Self::check_history`], so that the log can be
    /// trimmed.
    ///
    /// # Errors
    /// Fails if the records cannot be read.
    pub fn archive(&mut self, before: u64) -> anyhow::Result<()> {
        let next = self.next_to_archive();
        if before > next {
            for record in self.run(self.client.read(next, before - next))? {
                self.archive.extend_from_slice(b"write ");
                escape_value(&record.value, &mut self.archive);
                self.archive.push(b'\n');
            }
        }
        Ok(())
    }

    fn next_to_archive(&self) -> u64 {
        1 + self.archive.iter().filter(|byte| **byte == b'\n').count() as u64
    }

    /// Returns the content of every node's `values.log`, with the records in [`Self::archive`]. First
    /// waits until the files are complete and equal, for a limited time.
    ///
    /// # Errors
    /// Fails if a file cannot be read.
    pub fn values(&self) -> anyhow::Result<Vec<Vec<u8>>> {
        let deadline = Instant::now() + HEAL;
        // A node writes this file some milliseconds after it has applied the entries.
        let applied = self.statuses().into_iter().flatten().map(|status| status.next_seq).max();
        let lines = applied.map_or(0, |next_seq| next_seq.saturating_sub(1));
        let next = self.next_to_archive();
        loop {
            let read = |id| {
                let path = self.data(id).join("values.log");
                let file = fs::read(&path);
                let file = file.with_context(|| format!("{} cannot be read", path.display()))?;
                anyhow::Ok([&self.archive, lines_from(&file, next).unwrap_or(&file)].concat())
            };
            let files = (1..=self.count()).map(read).collect::<anyhow::Result<Vec<_>>>()?;
            let is_whole = files[0].iter().filter(|byte| **byte == b'\n').count() as u64 >= lines;
            let agree = files.iter().all(|file| *file == files[0]);
            if (agree && is_whole) || Instant::now() > deadline {
                return Ok(files);
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Does the checks at the end of a test.
    ///
    /// 1. All nodes start and converge.
    /// 2. The history agrees with the nodes' `values.log`.
    /// 3. All nodes stop without an error, and `verify` finds no wrong checksum on their disks.
    ///
    /// # Errors
    /// Returns the check that failed. The error is [`Violations`] if the history is wrong.
    pub fn check_history(&mut self, history: &History) -> anyhow::Result<()> {
        self.start_all()?;
        self.await_healed()?;
        let files = self.values()?;
        let violations = checker::check(history, &files);
        if !violations.is_empty() {
            return Err(Violations(violations).into());
        }
        self.stop_all()?;
        let dirs: Vec<PathBuf> = (1..=self.count()).map(|id| self.data(id)).collect();
        let verified = Command::new(&self.program).arg("verify").args(&dirs).output()?;
        ensure!(
            verified.status.success(),
            "verify: {}{}",
            String::from_utf8_lossy(&verified.stdout),
            String::from_utf8_lossy(&verified.stderr)
        );
        Ok(())
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        for id in 1..=self.count() {
            // An error means that the process is not running.
            let _ = self.processes.kill(id);
        }
        if std::thread::panicking()
            && let Some(dir) = self.dir.take()
        {
            let kept = dir.keep();
            eprintln!("kept for you: {} (data, and nN.log of each node)", kept.display());
            eprintln!("repeat it:    {}", self.options.repeat);
        }
    }
}

/// Returns the access to the nodes, if their arguments name a configuration file, which has a secret.
fn access_of(program: &Path, options: &Options) -> anyhow::Result<Option<Access>> {
    let Some(config) = options.arguments.iter().find(|word| word.starts_with("--config=")) else {
        return Ok(None);
    };
    let arguments = ["token", config, "--name=test", "--may=operate"];
    let made = Command::new(program).args(arguments).output()?;
    ensure!(made.status.success(), "{}", String::from_utf8_lossy(&made.stderr));
    let url: ClusterUrl = String::from_utf8(made.stdout)?.parse().map_err(anyhow::Error::msg)?;
    Ok(Some(url.access()))
}

fn summary(statuses: &[Option<v1::StatusResponse>]) -> String {
    let one = |(status, id): (&Option<v1::StatusResponse>, usize)| match status {
        None => format!("n{id}: no answer"),
        Some(status) => format!(
            "n{id}: {} in term {}, log {}, durable {}, applied {} {:?}",
            status.role,
            status.term,
            status.last_index,
            status.durable_index,
            status.applied_index,
            status.problems
        ),
    };
    statuses.iter().zip(1..).map(one).collect::<Vec<_>>().join("; ")
}
