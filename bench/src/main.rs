//! Measures clusters of real processes on this machine. bench/README.md has the methods.
//!
//! The program asserts no figure, because a slow machine is no defect. Figures that depend on the
//! disk are printed next to the speed of the disk itself in the same run.
#![allow(clippy::print_stdout, reason = "it prints figures")]

mod against;
mod aged;
mod bad_days;
mod compaction;
mod crowds;
mod expiring;
mod kafka_failover;
mod kafka_groups;
mod kafka_transactions;
mod load;
mod output;
mod pulse;
mod relay;
mod small_disk;

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use clap::{Parser, ValueEnum};
use serde_json::json;
use tercet_testkit::{Cluster, Options};

use output::say;

/// The command that a failed cluster prints.
const REPEAT: &str = "cargo run --profile bench -p tercet-bench";
/// The topic of the measurements that need only one.
const TOPIC: &str = "t";

/// Measure clusters of real processes on this machine.
#[derive(Parser)]
struct Args {
    /// The figures to measure
    #[arg(value_enum, required = true)]
    figures: Vec<Figure>,
    /// Print each figure as a JSON object on a line of its own
    #[arg(long)]
    json: bool,
    /// The `tercet` program; by default the one in the same directory as this program
    #[arg(long)]
    program: Option<PathBuf>,
    /// For `memory`: only the crowds whose names contain this. For `aged`: only the cluster `old`, `disk`, `keys` or `quiet`
    #[arg(long, default_value = "")]
    crowd: String,
    /// For `compaction`: the number of records that are written
    #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(10_000..))]
    records: u64,
    /// For `against`: another `tercet` program, such as that of the last release
    #[arg(long, value_name = "PROGRAM")]
    against: Option<PathBuf>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Figure {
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
    /// A steady load of which 95 % expires, on disks of 1.5 times the live bytes; it needs root and 5 GiB
    Expiring,
    /// Bits flipped beneath cached segments that one pass of the scrubber finds; it needs root
    Scrub,
    /// Latency of one client and failover, next to those of the program in `--against`
    Against,
    /// Time from the loss of the leader to the next record of librdkafka; it needs kcat
    KafkaFailover,
    /// The pause of a consumer group at 20 transfers and 20 kills; it needs Python with confluent-kafka
    KafkaGroups,
    /// The syncs and the time of a transaction's commit, next to the time of a submit
    KafkaTransactions,
    /// The bytes that compaction copies, and the size of a stream whose keys are written again and again
    Compaction,
    /// The latency of a small writer under heavy load, on a log of 5 GiB with 10,000 partitions; it needs root, kcat and 30 GiB
    Aged,
    /// Peak memory with 1,000 readers of large records, and with 48 writers of the most expensive requests
    Memory,
}

impl std::fmt::Display for Figure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let name = self.to_possible_value().expect("none is hidden");
        f.write_str(name.get_name())
    }
}

fn main() -> anyhow::Result<()> {
    let Args { figures, json, program, crowd, records, against } = Args::parse();
    output::choose(json);
    let program = match program {
        Some(program) => program,
        None => std::env::current_exe()?.with_file_name("tercet"),
    };
    ensure!(program.is_file(), "{} is not there: cargo build --release", program.display());
    for figure in figures {
        say(&format!("\n== {figure}"), &json!({ "figure": figure.to_string() }));
        match figure {
            Figure::Saturated => bad_days::saturated(&program)?,
            Figure::Slow => bad_days::slow(&program)?,
            Figure::ThinLink => bad_days::thin_link(&program)?,
            Figure::StalledLeader => bad_days::stalled_leader(&program)?,
            Figure::FullDisks => bad_days::full_disks(&program)?,
            Figure::Expiring => expiring::steady(&program)?,
            Figure::Scrub => bad_days::scrub(&program)?,
            Figure::Against => {
                let other = against.as_deref().context("name the other program with --against")?;
                against::against(&program, other)?;
            }
            Figure::KafkaFailover => kafka_failover::failover(&program)?,
            Figure::KafkaGroups => kafka_groups::changes(&program)?,
            Figure::KafkaTransactions => kafka_transactions::commits(&program)?,
            Figure::Compaction => compaction::steady(&program, records)?,
            Figure::Aged => aged::run(&program, &crowd)?,
            Figure::Memory => crowds::memory(&program, &crowd)?,
        }
    }
    Ok(())
}

fn cluster(program: &Path, nodes: usize) -> anyhow::Result<Cluster> {
    Cluster::new(
        program,
        Options { nodes, spares: 0, arguments: Vec::new(), repeat: REPEAT.to_owned() },
    )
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

fn status_mib(pid: u32, field: &'static str) -> anyhow::Result<u32> {
    let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field)).context(field)?;
    let kib: u32 = line.split_whitespace().nth(1).context("a number")?.parse()?;
    Ok(kib / 1024)
}
