//! Measures the memory of the nodes, the time until a cluster answers again after all nodes were
//! killed, and the time until another node takes over from a killed leader.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use tokio::task::JoinSet;

use crate::load::VALUE;
use crate::peers::{Cluster, until};
use crate::{Rest, System};

/// The number of appends in flight while a log is filled, and the number of connections for them.
const IN_FLIGHT: usize = 256;
const CONNECTIONS: usize = 8;
/// The time for which nodes are left alone before a measurement.
const QUIET: Duration = Duration::from_secs(5);
/// The shortest election timeout of all systems when failover is measured.
const MIN_ELECTION_MS: f64 = 150.0;
/// The interval between the attempts of a client. It is longer for restarts, because those need all
/// cores, and the attempts would slow them down.
const PACE_FAILOVER: Duration = Duration::from_millis(5);
const PACE_RESTART: Duration = Duration::from_millis(20);
/// The timeout of an attempt, which may have been lost with the leader.
const ATTEMPT: Duration = Duration::from_secs(5);
/// The longest time for a cluster to answer again.
const LONGEST: Duration = Duration::from_secs(120);

#[derive(clap::Args)]
pub(crate) struct Args {
    /// The number of appends between the two measurements of memory, each a request with 256 bytes
    #[arg(long, default_value_t = 1_000_000, value_name = "N")]
    appends: u64,
    /// The number of entries of 256 bytes in the log when all nodes are killed and started again
    #[arg(long, default_value_t = 500_000, value_name = "N")]
    restart_entries: u64,
    /// The number of such restarts
    #[arg(long, default_value_t = 3, value_name = "N")]
    restarts: u64,
    /// The number of times that the leader is killed
    #[arg(long, default_value_t = 20, value_name = "N")]
    failovers: u64,
}

/// A system whose nodes can be killed and started again one by one.
pub(crate) trait Restartable: System + 'static {
    /// A connection to one node that can carry several requests at the same time.
    type Client: Clone + Send + Sync + 'static;

    /// The arguments that set the shortest election timeout to 150 ms; `None` if the system has no
    /// such arguments.
    const FAILOVER: Option<&'static [&'static str]>;

    /// Starts three nodes with additional arguments.
    fn start(&self, more: &[&str]) -> anyhow::Result<Cluster>;

    /// Waits until a node leads, and returns it, counted from 0.
    fn leader(ports: &[u16]) -> impl Future<Output = anyhow::Result<usize>>;

    /// Starts three nodes, and waits until one leads. Returns them, and the leader's client port.
    fn start_with_leader(&self) -> anyhow::Result<(Cluster, u16)> {
        let cluster = self.start(&[])?;
        let leader = tokio::runtime::Runtime::new()?.block_on(Self::leader(&cluster.ports))?;
        let port = cluster.ports[leader];
        Ok((cluster, port))
    }

    fn connect(port: u16) -> impl Future<Output = anyhow::Result<Self::Client>> + Send;

    /// Appends a value durably. `count` is different in each call.
    fn append(
        client: Self::Client,
        count: u64,
        value: Bytes,
    ) -> impl Future<Output = anyhow::Result<()>> + Send;
}

/// The results of one system for one figure: one value for each node, or for each repetition.
#[derive(Clone, Debug, serde::Serialize)]
pub(crate) struct Figure {
    pub(crate) system: &'static str,
    /// The name of the figure, with its unit.
    pub(crate) what: String,
    pub(crate) values: Vec<f64>,
}

/// Measures one system.
pub(crate) fn measure<S: Restartable>(
    system: &S,
    args: &Args,
    rest: &Rest,
) -> anyhow::Result<Vec<Figure>> {
    let runtime = tokio::runtime::Runtime::new()?;
    let mut figures = Vec::new();
    let mut add = |what: String, values: Vec<f64>| {
        if values.is_empty() {
            return;
        }
        let said: Vec<String> = values.iter().map(|value| format!("{value:.2}")).collect();
        eprintln!("  {what}: {}", said.join(" "));
        figures.push(Figure { system: system.name(), what, values });
    };

    rest.before_next();
    eprintln!("{}", system.name());
    let (idle, filled) = runtime.block_on(memory(system, args.appends))?;
    add("memory idle, MiB".to_owned(), idle);
    add(format!("memory after {} appends, MiB", args.appends), filled);

    rest.before_next();
    let took = runtime.block_on(restart(system, args))?;
    add(format!("restart with {} entries, s", args.restart_entries), took);

    if let Some(more) = S::FAILOVER {
        rest.before_next();
        let took = runtime.block_on(failover(system, more, args.failovers))?;
        let timeouts = took.iter().map(|ms| ms / MIN_ELECTION_MS).collect();
        add(format!("failover, {} times, ms", args.failovers), took);
        add("the same in minimum election timeouts".to_owned(), timeouts);
    }
    Ok(figures)
}

/// Returns the memory of each node, idle and after this number of appends.
async fn memory<S: Restartable>(system: &S, appends: u64) -> anyhow::Result<(Vec<f64>, Vec<f64>)> {
    let cluster = system.start(&[])?;
    let leader = S::leader(&cluster.ports).await?;
    tokio::time::sleep(QUIET).await;
    let idle = cluster.processes.memory()?;
    fill::<S>(cluster.ports[leader], appends).await?;
    tokio::time::sleep(QUIET).await;
    Ok((idle, cluster.processes.memory()?))
}

/// Kills all nodes and starts them again. Returns the seconds until an append is acknowledged, for
/// each restart.
async fn restart<S: Restartable>(system: &S, args: &Args) -> anyhow::Result<Vec<f64>> {
    let mut cluster = system.start(&[])?;
    let leader = S::leader(&cluster.ports).await?;
    fill::<S>(cluster.ports[leader], args.restart_entries).await?;
    let mut took = Vec::new();
    for _ in 0..args.restarts {
        all_answer::<S>(&cluster.ports).await?;
        tokio::time::sleep(QUIET).await;
        cluster.processes.kill_all()?;
        let begun = Instant::now();
        for node in 0..cluster.ports.len() {
            cluster.processes.restart(node)?;
        }
        let ports = cluster.ports.clone();
        acknowledged(PACE_RESTART, |attempt| {
            let port = ports[attempt % ports.len()];
            async move { S::append(S::connect(port).await?, unique(), value()).await }
        })
        .await?;
        took.push(begun.elapsed().as_secs_f64());
    }
    Ok(took)
}

/// Kills the leader repeatedly. Returns the milliseconds until another node acknowledges an append,
/// for each time.
async fn failover<S: Restartable>(
    system: &S,
    more: &[&str],
    times: u64,
) -> anyhow::Result<Vec<f64>> {
    let mut cluster = system.start(more)?;
    let mut took = Vec::new();
    for _ in 0..times {
        all_answer::<S>(&cluster.ports).await?;
        tokio::time::sleep(QUIET / 5).await;
        let leader = S::leader(&cluster.ports).await?;
        let mut others = Vec::new();
        for (node, port) in cluster.ports.iter().enumerate() {
            if node != leader {
                let client = S::connect(*port).await?;
                // This append opens the connection.
                S::append(client.clone(), unique(), value()).await?;
                others.push(client);
            }
        }
        let begun = Instant::now();
        // The leader is gone before the first attempt, so it cannot have acknowledged it.
        cluster.processes.kill(leader)?;
        acknowledged(PACE_FAILOVER, |attempt| {
            let client = others[attempt % others.len()].clone();
            async move { S::append(client, unique(), value()).await }
        })
        .await?;
        took.push(begun.elapsed().as_secs_f64() * 1e3);
        cluster.processes.restart(leader)?;
    }
    Ok(took)
}

/// Makes this number of appends at the leader, each in a request of its own.
async fn fill<S: Restartable>(leader: u16, appends: u64) -> anyhow::Result<()> {
    let mut clients = Vec::new();
    for _ in 0..CONNECTIONS {
        clients.push(S::connect(leader).await?);
    }
    let begun = Instant::now();
    let sent = Arc::new(AtomicU64::new(0));
    let mut tasks = JoinSet::new();
    for number in 0..IN_FLIGHT {
        let (client, sent) = (clients[number % CONNECTIONS].clone(), Arc::clone(&sent));
        tasks.spawn(async move {
            loop {
                let count = sent.fetch_add(1, Ordering::Relaxed);
                if count >= appends {
                    return anyhow::Ok(());
                }
                if count > 0 && count.is_multiple_of(100_000) {
                    eprintln!("  {count} appends, {:.0} s", begun.elapsed().as_secs_f64());
                }
                S::append(client.clone(), unique(), value()).await?;
            }
        });
    }
    while let Some(done) = tasks.join_next().await {
        done?.context("an append failed")?;
    }
    Ok(())
}

/// Waits until each node accepts an append. Then all nodes run and know the leader.
async fn all_answer<S: Restartable>(ports: &[u16]) -> anyhow::Result<()> {
    for port in ports {
        until("an append at each node", || async {
            let append = async { S::append(S::connect(*port).await?, unique(), value()).await };
            tokio::time::timeout(ATTEMPT, append).await?
        })
        .await?;
    }
    Ok(())
}

/// Starts an attempt at each tick until one is acknowledged. It does not wait for earlier attempts,
/// so a lost one costs no more than a tick.
async fn acknowledged<F>(pace: Duration, mut attempt: impl FnMut(usize) -> F) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>> + Send + 'static,
{
    let begun = Instant::now();
    let mut ticks = tokio::time::interval(pace);
    let mut attempts = JoinSet::new();
    let (mut made, mut last) = (0, anyhow::anyhow!("no attempt has ended"));
    while begun.elapsed() < LONGEST {
        tokio::select! {
            _ = ticks.tick() => {
                attempts.spawn(tokio::time::timeout(ATTEMPT, attempt(made)));
                made += 1;
            }
            Some(done) = attempts.join_next() => {
                match done?.map_err(anyhow::Error::from).flatten() {
                    Ok(()) => return Ok(()),
                    Err(error) => last = error,
                }
            }
        }
    }
    Err(last.context(format!("no append was acknowledged for {} s", LONGEST.as_secs())))
}

fn value() -> Bytes {
    const BYTES: [u8; VALUE] = [b'v'; VALUE];
    Bytes::from_static(&BYTES)
}

/// Returns a different number in each call.
fn unique() -> u64 {
    static COUNT: AtomicU64 = AtomicU64::new(0);
    COUNT.fetch_add(1, Ordering::Relaxed)
}
