//! Measures clusters of real processes on this machine. These are the figures in
//! docs/reference/performance.md.
//!
//! The program asserts no figure, because a slow machine is no defect. Figures that depend on the
//! disk are printed next to the speed of the disk itself in the same run.
#![allow(clippy::print_stdout, reason = "it prints figures")]

mod against;
mod aged;
mod backup;
mod bad_days;
mod catch_up;
mod compaction;
mod costs;
mod crowds;
mod failover;
mod fanout;
mod grow;
mod kafka;
mod kafka_bare;
mod kafka_compressed;
mod kafka_groups;
mod kafka_room;
mod kafka_transactions;
mod load;
mod members;
mod output;
mod pulse;
mod queues;
mod reads;
mod relay;
mod streams;
mod tails;

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use bytes::Bytes;
use clap::{Parser, ValueEnum};
use serde_json::json;
use tercet_client::{Client, SubmitOptions};
use tercet_testkit::{Cluster, Options};

use load::Settings;
use output::{progress, quantiles, say};

/// Measure clusters of real processes on this machine.
#[derive(Parser)]
struct Args {
    /// The figures to measure
    #[arg(value_enum, default_values_t = Figure::USUAL)]
    figures: Vec<Figure>,
    /// Print each figure as a JSON object on a line of its own
    #[arg(long)]
    json: bool,
    /// For `memory`: only the crowds whose names contain this. For `aged`: only the cluster `old`, `disk`, `keys` or `quiet`
    #[arg(long, default_value = "")]
    crowd: String,
    /// For `fanout`: the batches of 100 records that are written per second
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u32).range(1..=1000))]
    rate: u32,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Figure {
    /// Time from the start of the processes until a node leads
    Start,
    /// Time until the next acknowledged submit after `kill -9` of the leader, 50 times, and after a
    /// pause of the leader, twice 25 times
    Failover,
    /// The longest time between two acknowledgements while a leader hands over, 25 times for each
    /// way
    Handover,
    /// Latency of one client with values of 256 bytes, next to that of a sync of the disk
    Latency,
    /// Time from the start of a wiped node until it votes again, with 10,000 records
    Rejoin,
    /// The same with 1 GiB of records
    RejoinGib,
    /// Memory when idle and with a million records, and the time of a restart with them
    Million,
    /// The same with a million requests of one record each
    MillionRequests,
    /// Throughput of submits while 0, 10 and 100 readers follow the log
    Tails,
    /// Processor time of a node with 100 followers of a named stream, next to that with one
    Fanout,
    /// Throughput of reading a whole log that is in no cache, next to that of the disk
    ColdRead,
    /// Speed at which a node that was down catches up under a steady load, next to that of the disk
    CatchUp,
    /// Throughput of linearizable reads at the leader, at followers, and at all nodes
    FollowerReads,
    /// Throughput of submits with values of 16 bytes to 1 MiB, and in clusters of 3, 5 and 7 nodes
    Sweep,
    /// Throughput of submits with a short log and with a long one
    Growth,
    /// Throughput while three nodes become five, and the time until a replaced machine votes
    Members,
    /// The longest time between two acknowledgements while a long log is trimmed
    Trim,
    /// Throughput of submits with TLS and with retention, next to that without
    Costs,
    /// Speed and memory of a backup and a restore, next to `tercet read` of the same log
    Backup,
    /// Throughput of submits during `backup --follow`, next to that without
    Follow,
    /// The number of elections while 5,000 clients begin TLS on each port of the leader
    Handshakes,
    /// The number of elections in 60 s of a load that saturates the disk
    Saturated,
    /// Time until a stable leader, and the commits then, while all syncs or round trips are slow
    Slow,
    /// Bytes sent for each byte that a node lacks, at 10 Mbit/s
    ThinLink,
    /// Time until another node leads when the leader's disk stalls
    StalledLeader,
    /// Time from a trim of full disks until a submit is acknowledged
    FullDisks,
    /// Bits flipped beneath cached segments that one pass of the scrubber finds; it needs root
    Scrub,
    /// Latency of one client and failover, next to those of the program in `--against`
    Against,
    /// Throughput of submits to `default` next to that of the program in `--against`, and of appends to
    /// 1,000 streams next to that of one
    Streams,
    /// Time to read a stream that is 0.1 % of the log, before and after the others grow tenfold
    SparseRead,
    /// Memory and the time of a start with 30,000 streams
    ManyStreams,
    /// Jobs per second and memory with a backlog of `--records`, next to those with a tenth; and 1,000 idle workers
    Queues,
    /// Records per second of librdkafka next to those of the Rust client; it needs kcat and Python
    Kafka,
    /// Time from the loss of the leader to the next record of librdkafka; it needs kcat
    KafkaFailover,
    /// The pause of a consumer group at 20 transfers and 20 kills; it needs Python with confluent-kafka
    KafkaGroups,
    /// Memory with 3,000 groups and 1,000 producers on 100 partitions
    KafkaRoom,
    /// The cost of a commit, and librdkafka's rate with transactions; it needs kcat and Python
    KafkaTransactions,
    /// The memory and the reads of a topic after a million aborts, next to those after as many commits
    KafkaAborts,
    /// Records per second of librdkafka next to those with the program of --against
    KafkaAgainst,
    /// The size in the log of compressed JSON lines, and librdkafka's rates with them next to those with the
    /// program of --against
    KafkaCompressed,
    /// The bytes that compaction copies, and the size of a stream whose keys are written again and again
    Compaction,
    /// The memory and the time of one pass of a compaction, and its effect on other submits
    CompactionPass,
    /// The size of a stream after a pass that removes nothing or little, with each codec
    CompactionCodecs,
    /// The size of a log with a quiet stream and a busy one, next to its bound
    Cleaning,
    /// The latency of a small writer under heavy load, on a log of 5 GiB with 10,000 partitions; it needs root, kcat and 30 GiB
    Aged,
    /// Peak memory with 1,000 readers of large records, and with 48 writers of the most expensive requests
    Memory,
}

impl Figure {
    /// The default figures, which take no more than a few minutes.
    const USUAL: [Self; 8] = [
        Self::Start,
        Self::Failover,
        Self::Handover,
        Self::Latency,
        Self::Rejoin,
        Self::RejoinGib,
        Self::Million,
        Self::MillionRequests,
    ];
}

impl std::fmt::Display for Figure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = self.to_possible_value().expect("none is hidden");
        f.write_str(name.get_name())
    }
}

fn main() -> anyhow::Result<()> {
    let Args { figures, json, crowd, rate, settings } = Args::parse();
    output::choose(json);
    let program = settings.program()?;
    for figure in figures {
        say(&format!("\n== {figure}"), &json!({ "figure": figure.to_string() }));
        match figure {
            Figure::Start => start(&program)?,
            Figure::Failover => failover::failover(&program)?,
            Figure::Handover => failover::handover(&program)?,
            Figure::Latency => latency(&program)?,
            Figure::Rejoin => rejoin(&program, 10_000, 256)?,
            Figure::RejoinGib => rejoin(&program, 16 << 10, 64 << 10)?,
            Figure::Million => million(&program, Filling::batches(256))?,
            Figure::MillionRequests => million(&program, Filling { workers: 256, batch: 1 })?,
            Figure::Tails => tails::tails(&program, &settings)?,
            Figure::Fanout => fanout::fanout(&program, &settings, rate)?,
            Figure::ColdRead => reads::cold(&program, &settings)?,
            Figure::CatchUp => catch_up::catch_up(&program, &settings)?,
            Figure::FollowerReads => reads::at_nodes(&program, &settings)?,
            Figure::Sweep => grow::sweep(&program, &settings)?,
            Figure::Growth => grow::growth(&program, &settings)?,
            Figure::Members => members::members(&program, &settings)?,
            Figure::Costs => costs::costs(&program, &settings)?,
            Figure::Backup => backup::speed(&program, &settings)?,
            Figure::Follow => backup::following(&program, &settings)?,
            Figure::Handshakes => costs::handshakes(&program)?,
            Figure::Trim => members::trim(&program, &settings)?,
            Figure::Saturated => bad_days::saturated(&program)?,
            Figure::Slow => bad_days::slow(&program)?,
            Figure::ThinLink => bad_days::thin_link(&program)?,
            Figure::StalledLeader => bad_days::stalled_leader(&program)?,
            Figure::FullDisks => bad_days::full_disks(&program)?,
            Figure::Scrub => bad_days::scrub(&program)?,
            Figure::Streams => streams::throughput(&program, &settings)?,
            Figure::SparseRead => streams::sparse_read(&program, &settings)?,
            Figure::ManyStreams => streams::many(&program)?,
            Figure::Queues => queues::queues(&program, &settings)?,
            Figure::Kafka => kafka::throughput(&program, &settings)?,
            Figure::KafkaFailover => kafka::failover(&program)?,
            Figure::KafkaGroups => kafka_groups::changes(&program)?,
            Figure::KafkaRoom => kafka_room::room(&program)?,
            Figure::KafkaTransactions => kafka_transactions::costs(&program, &settings)?,
            Figure::KafkaAborts => kafka_transactions::aborts(&program, &settings)?,
            Figure::KafkaAgainst => kafka::against(&program, &settings)?,
            Figure::KafkaCompressed => kafka_compressed::against(&program, &settings)?,
            Figure::Compaction => compaction::steady(&program, &settings)?,
            Figure::CompactionCodecs => compaction::codecs(&program)?,
            Figure::CompactionPass => compaction::pass(&program, &settings)?,
            Figure::Cleaning => streams::cleaning(&program, &settings)?,
            Figure::Aged => aged::run(&program, &crowd)?,
            Figure::Memory => crowds::memory(&program, &crowd)?,
            Figure::Against => against::against(&program, &settings)?,
        }
    }
    Ok(())
}

fn cluster(program: &Path, nodes: usize) -> anyhow::Result<Cluster> {
    let repeat = "cargo run --profile bench -p tercet-bench".to_owned();
    Cluster::new(program, Options { nodes, spares: 0, arguments: Vec::new(), repeat })
}

/// Starts the nodes that do not run, and returns the leader.
fn started(cluster: &mut Cluster) -> anyhow::Result<usize> {
    cluster.start_all()?;
    cluster.await_leader()
}

/// Writes all dirty pages to the disk, so that the next measurement does not wait for them. Nodes
/// do not sync `values.log` with each batch.
fn write_back(cluster: &Cluster) -> anyhow::Result<()> {
    output::note("what was written goes to the disk");
    Ok(rustix::fs::syncfs(File::open(cluster.dir())?)?)
}

#[allow(clippy::cast_precision_loss, reason = "a figure is shown with a few digits")]
fn mib(bytes: u64) -> f64 {
    bytes as f64 / 1_048_576.0
}

fn per_second(amount: f64, time: Duration) -> f64 {
    amount / time.as_secs_f64()
}

fn start(program: &Path) -> anyhow::Result<()> {
    let (mut first, mut again) = (Vec::new(), Vec::new());
    for _ in 0..10 {
        let mut cluster = cluster(program, 3)?;
        for times in [&mut first, &mut again] {
            let begun = Instant::now();
            cluster.start_all()?;
            cluster.await_leader()?;
            times.push(begun.elapsed());
            cluster.stop_all()?;
        }
    }
    quantiles("three processes started → a leader, first start", first);
    quantiles("three processes started → a leader, later starts", again);
    Ok(())
}

/// Measures the latency of one client, in turns with that of the disk: a write of a page and
/// `fdatasync` on a file of zeros.
fn latency(program: &Path) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    let leader = started(&mut cluster)?;
    let path = cluster.dir().join("bare");
    fs::write(&path, vec![0; 16 << 20])?;
    let file = File::options().write(true).open(&path)?;
    file.sync_all()?;
    let value = Bytes::from(vec![b'x'; 256]);
    let mut addresses = cluster.addresses();
    addresses.rotate_left(leader - 1);
    let (to_leader, to_follower) = cluster.run(async {
        let to_leader = Client::new([addresses[0].clone()])?;
        let to_follower = Client::new([addresses[1].clone()])?;
        anyhow::Ok((to_leader, to_follower))
    })?;
    let page = vec![b'y'; 4096];
    let (mut bare, mut direct, mut forwarded) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..2000_u64 {
        let begun = Instant::now();
        file.write_all_at(&page, round % 4096 * 4096)?;
        file.sync_data()?;
        bare.push(begun.elapsed());
        for (client, times) in [(&to_leader, &mut direct), (&to_follower, &mut forwarded)] {
            let begun = Instant::now();
            cluster.run(client.submit([value.clone()]))?;
            times.push(begun.elapsed());
        }
    }
    quantiles("fdatasync alone", bare);
    quantiles("submit at the leader", direct);
    quantiles("submit at a follower", forwarded);
    Ok(())
}

/// The requests with which a log is filled.
#[derive(Clone, Copy)]
struct Filling {
    /// The number of concurrent requests.
    workers: u64,
    /// The number of records in each request.
    batch: u64,
}

impl Filling {
    /// Returns a few large requests at a time.
    fn batches(bytes: usize) -> Self {
        Self { workers: 8, batch: (256 * 1024 / bytes as u64).clamp(1, 1000) }
    }
}

/// Fills the log with `count` records of `bytes` bytes.
fn fill(cluster: &Cluster, count: u64, bytes: usize, filling: Filling) -> anyhow::Result<()> {
    let client = cluster.client().clone();
    let value = Bytes::from(vec![b'x'; bytes]);
    let Filling { workers, batch } = filling;
    let bar = progress(count, "filling the log");
    let begun = Instant::now();
    cluster.run(async {
        let tasks: Vec<_> = (0..workers)
            .map(|worker| {
                let (client, value, bar) = (client.clone(), value.clone(), bar.clone());
                tokio::spawn(async move {
                    let mut left = count / workers + u64::from(worker < count % workers);
                    while left > 0 {
                        let size = batch.min(left);
                        let records = vec![value.clone(); usize::try_from(size).expect("small")];
                        let timeout = Duration::from_secs(60);
                        let options = SubmitOptions { timeout, ..SubmitOptions::default() };
                        client.submit_with(records, options).await?;
                        left -= size;
                        bar.inc(size);
                    }
                    Ok::<(), tercet_client::ApiError>(())
                })
            })
            .collect();
        for task in tasks {
            task.await??;
        }
        anyhow::Ok(())
    })?;
    let took = begun.elapsed();
    bar.finish_and_clear();
    let rate = per_second(mib(count * bytes as u64), took);
    let text = format!("{count} records of {bytes} bytes written in {took:.1?} ({rate:.0} MiB/s)");
    say(
        &text,
        &json!({ "what": "fill", "records": count, "bytes": bytes, "mib_per_second": rate }),
    );
    Ok(())
}

fn rejoin(program: &Path, count: u64, bytes: usize) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    started(&mut cluster)?;
    fill(&cluster, count, bytes, Filling::batches(bytes))?;
    let mut times = Vec::new();
    for id in 1..=3 {
        cluster.await_healed()?;
        cluster.kill(id)?;
        cluster.await_leader()?;
        cluster.wipe(id)?;
        let begun = Instant::now();
        cluster.start(id)?;
        cluster.await_statuses("the wiped node votes", |statuses| {
            let votes = |role: &str| role == "follower" || role == "leader";
            statuses[id - 1].as_ref().is_some_and(|status| votes(&status.role))
        })?;
        times.push(begun.elapsed());
    }
    quantiles("wiped node started → votes again", times);
    Ok(())
}

/// Returns the resident memory of a process, in MiB.
fn resident(pid: u32) -> anyhow::Result<u32> {
    status_mib(pid, "VmRSS:")
}

fn status_mib(pid: u32, field: &'static str) -> anyhow::Result<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field)).context(field)?;
    let kib: u32 = line.split_whitespace().nth(1).context("a number")?.parse()?;
    Ok(kib / 1024)
}

fn memory(cluster: &Cluster, when: &str) -> anyhow::Result<()> {
    let sizes = (1..=3).map(|id| resident(cluster.pid(id)?)).collect::<anyhow::Result<Vec<_>>>()?;
    let text = format!("memory of n1, n2, n3 {when}: {sizes:?} MiB");
    say(&text, &json!({ "what": "memory", "when": when, "mib": sizes }));
    Ok(())
}

fn million(program: &Path, filling: Filling) -> anyhow::Result<()> {
    let mut cluster = cluster(program, 3)?;
    started(&mut cluster)?;
    memory(&cluster, "idle")?;
    fill(&cluster, 1_000_000, 256, filling)?;
    cluster.await_healed()?;
    memory(&cluster, "after a million records")?;
    let mut times = Vec::new();
    for id in 1..=3 {
        cluster.stop(id)?;
        let begun = Instant::now();
        cluster.start(id)?;
        cluster.await_statuses("the node serves", |statuses| {
            statuses[id - 1].as_ref().is_some_and(|s| s.leader.is_some() && s.role != "forming")
        })?;
        times.push(begun.elapsed());
        cluster.await_healed()?;
    }
    quantiles("restart with a million records → serving", times);
    memory(&cluster, "after the restart")?;
    Ok(())
}
