//! `tercet bench`: puts load on a cluster, and measures its throughput and latency.

pub(crate) mod args;
mod own_stream;
mod report;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use tercet_client::Client;
use tercet_client::v1::StatusResponse;
use tercet_cluster::{Plan, Processes};
use tercet_load::{Load, Measured, Operation, STAMP, Threads};
use tokio::signal::unix::{SignalKind, signal};

use self::args::{BenchArgs, BenchTarget, BenchWhat};
use self::report::Report;
use crate::operate::status::leader_of;
use crate::output::{self, Failure};

/// How long the bench waits for a leader of the cluster that it has started.
const START: Duration = Duration::from_secs(20);

/// How long the bench waits for the end of an election before it starts the load.
const ELECTION: Duration = Duration::from_secs(3);

fn usage(message: impl Into<String>) -> anyhow::Error {
    Failure::new(2, message).into()
}

/// Runs the command, and returns the exit code.
pub(crate) fn run(args: &BenchArgs, json: bool) -> anyhow::Result<u8> {
    let mut load = load_of(args)?;
    let (warm_up, duration) =
        (time("--warm-up", &args.warm_up)?, time("--duration", &args.duration)?);
    if duration < Duration::from_secs(1) {
        return Err(usage("--duration: a second at least"));
    }
    let threads = Threads::start(args.threads.unwrap_or_else(cores).min(load.connections))?;
    let runtime = crate::cli::run::runtime()?;
    let mut own =
        args.start.map(|nodes| TemporaryCluster::start(nodes, args.dir.clone())).transpose()?;
    let (addresses, access) = match &own {
        Some(own) => (own.processes.addresses().to_vec(), None),
        None => args.nodes.resolve()?,
    };
    let result = runtime.block_on(async {
        let client = Client::with_access(&addresses, access.as_ref())
            .map_err(|error| usage(format!("--node: {}", error.message)))?;
        if let Some(own) = &mut own {
            own.await_leader(&client).await?;
        }
        let targets = targets(&client, args.to).await?;
        if !args.default_stream {
            load.named = Some(own_stream::create(&client, warm_up + duration).await?);
        }
        let measured = measure(&client, &load, &targets, &threads, warm_up, duration).await;
        let deleted = match &load.named {
            Some(stream) => own_stream::delete(&client, stream).await,
            None => Ok(()),
        };
        if own.is_some() {
            crate::operate::status::await_applied(&client).await;
        }
        anyhow::Ok((Report::new(&load, &targets, warm_up, measured?), deleted))
    });
    // A node that stops would wait for the connections that this runtime no longer drives.
    drop(runtime);
    if let Some(own) = own {
        own.stop();
    }
    let (report, deleted) = result?;
    if let Some(path) = &args.histogram {
        let text = report.percentiles();
        std::fs::write(path, text).with_context(|| format!("{}", path.display()))?;
    }
    if let Some(path) = &args.html {
        std::fs::write(path, report.html()).with_context(|| format!("{}", path.display()))?;
    }
    output::line(if json { report.json() } else { report.text() })?;
    deleted?;
    if report.is_empty() {
        return Err(Failure::new(1, report.why_empty()).into());
    }
    Ok(0)
}

fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn time(flag: &str, text: &str) -> anyhow::Result<Duration> {
    tercet_text::parse_duration(text).map_err(|why| usage(format!("{flag}: {why}")))
}

fn load_of(args: &BenchArgs) -> anyhow::Result<Load> {
    let size =
        tercet_text::parse_size(&args.size).map_err(|why| usage(format!("--size: {why}")))?;
    let size = usize::try_from(size).ok();
    let size = size.filter(|size| size.saturating_mul(args.records.max(1)) <= 16 << 20);
    let size = size.ok_or_else(|| usage("--size: no node takes a request of more than 16MiB"))?;
    let connections = args.connections.unwrap_or_else(|| args.clients.min(8));
    for (flag, number) in [
        ("--clients", args.clients),
        ("--connections", connections),
        ("--in-flight", args.in_flight),
        ("--records", args.records),
    ] {
        if number == 0 {
            return Err(usage(format!("{flag}: one at least")));
        }
        if number > 1_000_000 {
            return Err(usage(format!("{flag}: at most 1000000")));
        }
    }
    if connections > args.clients {
        return Err(usage(format!(
            "--connections {connections}: there are {} clients",
            args.clients
        )));
    }
    if args.rate.is_some_and(|rate| !rate.is_finite() || rate < 1e-6) {
        return Err(usage("--rate: at least 0.000001"));
    }
    if args.what == BenchWhat::Tail && size < STAMP {
        return Err(usage(format!(
            "--size: a tail wants {STAMP} bytes at least: they tell the time"
        )));
    }
    if args.stream && args.what == BenchWhat::Read && !args.default_stream {
        return Err(usage(
            "--stream: only default can be read over one stream: add --default-stream",
        ));
    }
    if args.submitter && args.what != BenchWhat::Submit {
        return Err(usage("--submitter: it only submits"));
    }
    if args.submitter && args.records != 1 {
        return Err(usage("--records: a submitter makes its requests itself"));
    }
    // Followers need new values. Without `--rate`, they get them at a steady rate.
    let rate = args.rate.or((args.what == BenchWhat::Tail).then_some(1000.0));
    Ok(Load {
        what: match args.what {
            BenchWhat::Submit => Operation::Submit,
            BenchWhat::Read => Operation::Read,
            BenchWhat::Tail => Operation::Tail,
        },
        named: None,
        clients: args.clients,
        connections,
        in_flight: args.in_flight,
        stream: args.stream,
        submitter: args.submitter,
        size,
        records: args.records,
        rate,
    })
}

/// Returns a list of addresses for each node that takes load. That node is the first in its list.
/// The others take its place if it fails.
async fn targets(client: &Client, to: BenchTarget) -> anyhow::Result<Vec<Vec<String>>> {
    let begun = Instant::now();
    let leader = loop {
        let statuses = client.statuses().await;
        if let Some(leader) = leader_of(&statuses) {
            let is_leader = |status: &StatusResponse| status.node == leader.node;
            let mut statuses = statuses.iter();
            let place = statuses.position(|(_, status)| status.as_ref().is_ok_and(is_leader));
            break place.expect("the leader is one of them");
        }
        let mut answers = statuses.iter().map(|(_, status)| status.as_ref());
        let follower = answers.position(|status| status.is_ok_and(|own| own.leader.is_some()));
        if begun.elapsed() > ELECTION {
            if let Some(place) = follower {
                output::note(
                    "note: these addresses have not led to the leader, so followers may take the load",
                );
                break place;
            }
            let said = tercet_client::explain::explain(&statuses);
            let why = format!("there is no leader: {} {}", said.summary, said.findings.join("; "));
            return Err(Failure::new(3, why).into());
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let addresses: Vec<String> = client.addresses().map(str::to_owned).collect();
    let beginning_with = |first: usize| {
        let mut order = addresses.clone();
        order.rotate_left(first);
        order
    };
    let all = 0..addresses.len();
    Ok(match to {
        BenchTarget::Leader => vec![beginning_with(leader)],
        BenchTarget::Followers if addresses.len() > 1 => {
            all.filter(|node| *node != leader).map(beginning_with).collect()
        }
        BenchTarget::Followers => return Err(usage("--to followers: only one node is known")),
        BenchTarget::All => all.map(beginning_with).collect(),
    })
}

/// Runs the load, and collects the measurements every second.
async fn measure(
    client: &Client,
    load: &Load,
    targets: &[Vec<String>],
    threads: &Threads,
    warm_up: Duration,
    duration: Duration,
) -> anyhow::Result<Measured> {
    let begun = Instant::now();
    let from = begun + warm_up;
    let end = from + duration;
    let running = load.start(client, targets, begun, end, threads).await?;
    let (mut interrupted, mut terminated) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    let bar = output::progress(duration.as_secs(), load.what.name());
    let mut measured = Measured::default();
    let mut at = from;
    loop {
        tokio::select! {
            () = tokio::time::sleep_until(at.into()) => {}
            _ = interrupted.recv() => break,
            _ = terminated.recv() => break,
        }
        let seen = threads.take();
        if at > from {
            let second = measured.add(seen, at - from);
            bar.suspend(|| output::note(&report::second(second)));
            bar.set_position((at - from).as_secs());
        }
        if at >= end {
            break;
        }
        at = (at + Duration::from_secs(1)).min(end);
    }
    bar.finish_and_clear();
    running.stop().await;
    Ok(measured)
}

/// A cluster that is started for one bench.
struct TemporaryCluster {
    processes: Processes,
    /// The directory of the cluster, unless the user has named one. It is deleted when this is
    /// dropped.
    _temporary: Option<tempfile::TempDir>,
}

impl TemporaryCluster {
    fn start(nodes: u8, dir: Option<PathBuf>) -> anyhow::Result<Self> {
        let (dir, temporary) = match dir {
            Some(dir) => (dir, None),
            None => {
                // The system's temporary directory may be in memory, where a sync does nothing. So
                // the data goes into the current directory.
                let made = tempfile::Builder::new().prefix("tercet-bench-").tempdir_in(".");
                let made = made.context("no directory can be made here. Give one with --dir")?;
                (made.path().to_owned(), Some(made))
            }
        };
        let program = std::env::current_exe().context("this program cannot be found again")?;
        let plan = Plan::on_free_ports(program, dir, usize::from(nodes))?;
        let mut processes = Processes::new(plan)?;
        processes.start_all()?;
        Ok(Self { processes, _temporary: temporary })
    }

    async fn await_leader(&mut self, client: &Client) -> anyhow::Result<()> {
        let begun = Instant::now();
        loop {
            self.processes.check_alive()?;
            let statuses = client.statuses().await;
            let are_up = statuses.iter().all(|(_, status)| status.is_ok());
            if are_up && leader_of(&statuses).is_some_and(|leader| leader.commit_index > 0) {
                return Ok(());
            }
            if begun.elapsed() > START {
                let said = tercet_client::explain::explain(&statuses);
                anyhow::bail!("no leader after {} s: {}", START.as_secs(), said.summary);
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn stop(mut self) {
        self.processes.stop_all();
    }
}
