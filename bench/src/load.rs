//! The load on a cluster. `tercet bench` produces it in a process of its own, so that its processor
//! time is counted separately from that of this program.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_client::{Access, ClusterUrl};
use tercet_testkit::Cluster;

/// The time for which a load runs before it is measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// The options of `tercet bench`.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The kind of requests: `submit` or `read`.
    pub(crate) what: &'static str,
    pub(crate) connections: usize,
    /// The number of clients on each connection, or of requests in flight in each stream.
    pub(crate) each: usize,
    pub(crate) stream: bool,
    pub(crate) bytes: usize,
    /// The nodes to ask: `leader`, `followers` or `all`.
    pub(crate) to: &'static str,
}

impl Load {
    /// 64 clients on 8 connections, each with one request at a time.
    pub(crate) const UNARY: Self =
        Self { what: "submit", connections: 8, each: 8, stream: false, bytes: 256, to: "leader" };
    /// 8 streams, each with 8 requests in flight.
    pub(crate) const STREAMS: Self = Self { stream: true, ..Self::UNARY };
}

/// The result of a load.
pub(crate) struct Sample {
    pub(crate) per_second: f64,
    pub(crate) p50_ms: f64,
    pub(crate) p99_ms: f64,
    /// The processor time of each node, of the load, and of this process, in seconds per second.
    pub(crate) nodes_cores: Vec<f64>,
    pub(crate) load_cores: f64,
    pub(crate) own_cores: f64,
}

impl Load {
    /// Runs the load on a cluster for `length` after the warm-up.
    pub(crate) fn run(
        &self,
        program: &Path,
        cluster: &Cluster,
        length: Duration,
    ) -> anyhow::Result<Sample> {
        let mut command = Command::new(program);
        command.args(["bench", self.what, "--json", "--default-stream", "--to", self.to]);
        command.args(["--node", &cluster.addresses().join(",")]);
        command.args(["--size", &self.bytes.to_string()]);
        command.args(["--connections", &self.connections.to_string()]);
        command.args(["--duration", &format!("{}ms", length.as_millis())]);
        command.args(["--warm-up", &format!("{}ms", WARM_UP.as_millis())]);
        if let Some(Access::Token { token, authority }) = cluster.client().access().cloned() {
            let url = ClusterUrl { addresses: cluster.addresses(), token, authority };
            command.env("TERCET_URL", url.to_string());
        }
        if self.stream {
            command.args(["--stream", "--clients", &self.connections.to_string()]);
            command.args(["--in-flight", &self.each.to_string()]);
        } else {
            command.args(["--clients", &(self.connections * self.each).to_string()]);
        }
        let before = Spent::until_now(cluster)?;
        let output = command.output()?;
        let spent = Spent::until_now(cluster)?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        let report: serde_json::Value = serde_json::from_slice(&output.stdout)?;
        let errors = report["errors"].as_object().is_some_and(|errors| !errors.is_empty());
        ensure!(!errors, "the load met errors: {}", report["errors"]);
        let number = |pointer: &str| {
            report.pointer(pointer).and_then(serde_json::Value::as_f64).context(pointer.to_owned())
        };
        let length = spent.at.duration_since(before.at);
        let cores = |until: Duration, since: Duration| {
            until.saturating_sub(since).as_secs_f64() / length.as_secs_f64()
        };
        let nodes = spent.nodes.iter().zip(&before.nodes);
        Ok(Sample {
            per_second: number("/records_per_second")?,
            p50_ms: number("/latency_us/p50")? / 1e3,
            p99_ms: number("/latency_us/p99")? / 1e3,
            nodes_cores: nodes.map(|(until, since)| cores(*until, *since)).collect(),
            load_cores: cores(spent.children, before.children),
            own_cores: cores(spent.own, before.own),
        })
    }
}

/// The processor time that was used up to a moment.
struct Spent {
    at: Instant,
    nodes: Vec<Duration>,
    own: Duration,
    /// The time of child processes that have ended.
    children: Duration,
}

impl Spent {
    fn until_now(cluster: &Cluster) -> anyhow::Result<Self> {
        let node = |id| Ok(processor_time(&format!("/proc/{}/stat", cluster.pid(id)?))?.0);
        let nodes = (1..=cluster.count()).map(node).collect::<anyhow::Result<_>>()?;
        let (own, children) = processor_time("/proc/self/stat")?;
        Ok(Self { at: Instant::now(), nodes, own, children })
    }
}

/// Returns the processor time of a process, and that of its children that have ended.
pub(crate) fn processor_time(path: &str) -> anyhow::Result<(Duration, Duration)> {
    let stat = std::fs::read_to_string(path).context(path.to_owned())?;
    // The name of the program, in parentheses, can contain any character.
    let (_, fields) = stat.rsplit_once(')').context("a name")?;
    // Fields 14 to 17 are the times in clock ticks (proc_pid_stat(5)). The name is field 2.
    let ticks = fields.split_whitespace().skip(11).take(4).map(str::parse);
    let ticks = ticks.collect::<Result<Vec<u64>, _>>()?;
    ensure!(ticks.len() == 4, "{path} is cut off");
    let hertz = rustix::param::clock_ticks_per_second();
    let time = |ticks: u64| Duration::from_micros(ticks * 1_000_000 / hertz);
    Ok((time(ticks[0] + ticks[1]), time(ticks[2] + ticks[3])))
}

/// The size and the number of the measurements.
#[derive(clap::Args)]
pub(crate) struct Settings {
    /// The time for which each load is measured, in seconds
    #[arg(long, default_value_t = 5)]
    seconds: u64,
    /// The number of runs of each measurement
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) runs: u32,
    /// The amount of data to read from a cold cache, to catch up with, or to back up, in MiB
    #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u64).range(64..))]
    pub(crate) mib: u64,
    /// The number of records in a long log
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(10_000..))]
    pub(crate) records: u64,
    /// The `tercet` program; by default the one in the same directory as this program
    #[arg(long)]
    program: Option<PathBuf>,
    /// Another `tercet` program to compare with, such as that of the last release
    #[arg(long, value_name = "PROGRAM")]
    pub(crate) against: Option<PathBuf>,
}

impl Settings {
    pub(crate) const fn length(&self) -> Duration {
        Duration::from_secs(self.seconds)
    }

    pub(crate) fn program(&self) -> anyhow::Result<PathBuf> {
        let program = match &self.program {
            Some(program) => program.clone(),
            None => std::env::current_exe()?.with_file_name("tercet"),
        };
        ensure!(program.is_file(), "{} is not there: cargo build --release", program.display());
        Ok(program)
    }
}
