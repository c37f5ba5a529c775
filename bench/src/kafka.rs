//! Measures librdkafka next to the Rust client, and through the loss of the leader.

use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::{Client, Start};
use tercet_testkit::Cluster;

use crate::load::Settings;
use crate::output::{Cell, Runs, Table, note, paired_ratio, quantiles};
use crate::streams::drive;
use crate::{cluster, per_second, write_back};

const RECORDS: u64 = 1_000_000;
const VALUE_BYTES: usize = 256;
const BATCH_RECORDS: u64 = 1000;
const TOPIC: &str = "t";
const KILLS: u32 = 20;
/// How often each program's records are read in a comparison.
const READS: usize = 4;

/// A client that writes all records, and then reads them.
#[derive(Clone, Copy)]
enum Contender {
    Rust { in_flight: u64 },
    Librdkafka { is_idempotent: bool },
}

/// With idempotence, librdkafka has one batch of a partition in flight, whatever `max.in.flight` says.
const CONTENDERS: [Contender; 4] = [
    Contender::Rust { in_flight: 5 },
    Contender::Librdkafka { is_idempotent: false },
    Contender::Rust { in_flight: 1 },
    Contender::Librdkafka { is_idempotent: true },
];

/// Starts a cluster with an empty topic, and returns it with the list of its brokers.
pub(crate) fn started(program: &Path) -> anyhow::Result<(Cluster, String)> {
    start(cluster(program, 3)?)
}

pub(crate) fn start(mut cluster: Cluster) -> anyhow::Result<(Cluster, String)> {
    let brokers = cluster.enable_kafka()?.join(",");
    cluster.start_all()?;
    cluster.await_healed()?;
    cluster.run(cluster.client().stream(TOPIC).create(Default::default()))?;
    Ok((cluster, brokers))
}

fn kcat(brokers: &str, arguments: &[&str]) -> Command {
    let mut kcat = Command::new("kcat");
    kcat.args(["-q", "-b", brokers, "-t", TOPIC]).args(arguments);
    kcat
}

fn run_kcat(brokers: &str, arguments: &[&str]) -> anyhow::Result<()> {
    let status = kcat(brokers, arguments).status().context("this figure needs the command kcat")?;
    ensure!(status.success(), "kcat ({status})");
    Ok(())
}

fn rate(work: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<f64> {
    let begun = Instant::now();
    work()?;
    Ok(per_second(RECORDS as f64, begun.elapsed()))
}

fn next_seq(cluster: &Cluster) -> anyhow::Result<u64> {
    Ok(cluster.run(cluster.client().stream(TOPIC).info())?.next_seq)
}

/// Returns the records per second that the Rust client writes, and then reads.
fn with_rust(cluster: &Cluster, in_flight: u64) -> anyhow::Result<[f64; 2]> {
    let batch: Vec<Bytes> = (0..BATCH_RECORDS).map(|_| vec![b'x'; VALUE_BYTES].into()).collect();
    let append = move |client: Client, _| {
        let batch = batch.clone();
        async move { Ok(client.stream(TOPIC).append(batch).await.map(drop)?) }
    };
    let written = rate(|| {
        drive(cluster, (in_flight, RECORDS / BATCH_RECORDS, Duration::MAX), append).map(drop)
    })?;
    write_back(cluster)?;
    let leader = cluster.address(cluster.await_leader()?);
    let read = async {
        let (mut reader, mut count) =
            (Client::new([leader])?.stream(TOPIC).read(Start::First).await?, 0);
        while let Some(page) = reader.next_page().await? {
            count += page.len() as u64;
        }
        ensure!(count == RECORDS, "{count} records were read");
        Ok(())
    };
    Ok([written, rate(|| cluster.run(read))?])
}

/// Returns the records per second that librdkafka writes.
fn produce(cluster: &Cluster, brokers: &str, is_idempotent: bool) -> anyhow::Result<f64> {
    let setting = format!("enable.idempotence={is_idempotent}");
    Ok(produce_with(cluster, brokers, &VALUE_BYTES.to_string(), &setting)?.0)
}

/// Returns the records per second that `producer.py` writes with these values, and the bytes that it sends.
pub(crate) fn produce_with(
    cluster: &Cluster,
    brokers: &str,
    values: &str,
    setting: &str,
) -> anyhow::Result<(f64, f64)> {
    let mut producer = Command::new("python3");
    producer.args(["-c", include_str!("producer.py"), TOPIC]);
    producer.args([RECORDS / BATCH_RECORDS, BATCH_RECORDS].map(|it| it.to_string())).arg(values);
    producer.arg(format!("bootstrap.servers={brokers}"));
    producer.arg(format!("batch.num.messages={BATCH_RECORDS}"));
    producer.arg(setting);
    let output = producer.stderr(Stdio::inherit()).output().context("this figure needs python3")?;
    ensure!(
        output.status.success(),
        "the producer ({}); it needs the library of kcat",
        output.status
    );
    let said = String::from_utf8(output.stdout)?;
    let (seconds, bytes) = said.trim().split_once(' ').context("a time and a size")?;
    let (seconds, bytes) = (seconds.parse()?, bytes.parse()?);
    let written = per_second(RECORDS as f64, Duration::from_secs_f64(seconds));
    ensure!(next_seq(cluster)? == RECORDS + 1, "librdkafka has not written all records");
    write_back(cluster)?;
    Ok((written, bytes))
}

/// Returns the records per second that librdkafka reads.
pub(crate) fn consume(brokers: &str) -> anyhow::Result<f64> {
    // With its default queue, the library pauses for up to a second whenever it is ahead of its program.
    let queue = ["-Xqueued.min.messages=10000000", "-Xqueued.max.messages.kbytes=1000000"];
    let count = format!("-c{RECORDS}");
    rate(|| run_kcat(brokers, &[&["-C", "-obeginning", "-f", "", &count], &queue[..]].concat()))
}

pub(crate) fn throughput(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let (mut written, mut read) = <([Vec<f64>; 4], [Vec<f64>; 4])>::default();
    for run in 0..settings.runs {
        note(&format!("run {} of {}", run + 1, settings.runs));
        for at in (0..CONTENDERS.len()).map(|turn| (turn + run as usize) % CONTENDERS.len()) {
            let (cluster, brokers) = started(program)?;
            let rates = match CONTENDERS[at] {
                Contender::Rust { in_flight } => with_rust(&cluster, in_flight),
                Contender::Librdkafka { is_idempotent } => {
                    Ok([produce(&cluster, &brokers, is_idempotent)?, consume(&brokers)?])
                }
            }?;
            written[at].push(rates[0]);
            read[at].push(rates[1]);
        }
    }
    let mut table =
        Table::new("records/s in batches of 1,000", &["", "librdkafka", "Rust", "ratio"]);
    for (what, librdkafka, rust) in [
        ("producer; Rust with five batches in flight", &written[1], &written[0]),
        ("idempotent producer; Rust with one", &written[3], &written[2]),
        ("idempotent producer; Rust with five", &written[3], &written[0]),
        ("consumer", &read[1], &read[0]),
    ] {
        table.row([what.into(), cell(librdkafka), cell(rust), paired_ratio(librdkafka, rust)]);
    }
    table.print();
    Ok(())
}

pub(crate) fn cell(rates: &[f64]) -> Cell {
    let mut runs = Runs::default();
    rates.iter().for_each(|rate| runs.add(*rate));
    runs.cell()
}

/// Compares librdkafka's rates with two programs, in turns.
pub(crate) fn against(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let other = settings.against.as_deref().context("name the other program with --against")?;
    let [mut plain, mut idempotent, mut read] = <[[Vec<f64>; 2]; 3]>::default();
    let turns = |round: usize| [round % 2, 1 - round % 2];
    for run in 0..settings.runs as usize {
        note(&format!("run {} of {}", run + 1, settings.runs));
        for (is_idempotent, written) in [(false, &mut plain), (true, &mut idempotent)] {
            let clusters = [started(program)?, started(other)?];
            for at in turns(run) {
                let (cluster, brokers) = &clusters[at];
                written[at].push(produce(cluster, brokers, is_idempotent)?);
            }
            // A machine's speed can change within seconds, so the reads follow each other closely.
            let mut means = [0.0; 2];
            for at in (run..run + READS).flat_map(turns) {
                means[at] += consume(&clusters[at].1)? / READS as f64;
            }
            read.iter_mut().zip(means).for_each(|(rates, mean)| rates.push(mean));
        }
    }
    let mut table = Table::new("records/s of librdkafka", &["", "this", "the other", "ratio"]);
    for (what, [this, other]) in
        [("producer", plain), ("idempotent producer", idempotent), ("consumer", read)]
    {
        table.row([what.into(), cell(&this), cell(&other), paired_ratio(&this, &other)]);
    }
    table.print();
    Ok(())
}

/// Waits for a record that the leader does not have yet.
fn await_record(cluster: &Cluster) -> anyhow::Result<()> {
    let before = next_seq(cluster)?;
    let has_more = |_: &_| next_seq(cluster).is_ok_and(|seq| seq > before);
    cluster.await_statuses("the producer goes on", has_more).map(drop)
}

/// Kills the leader after a producer has worked for this time, and returns the time to its next record.
fn kill_leader(cluster: &mut Cluster, after: Duration) -> anyhow::Result<Duration> {
    await_record(cluster)?;
    std::thread::sleep(after);
    let (leader, begun) = (cluster.await_leader()?, Instant::now());
    cluster.kill(leader)?;
    await_record(cluster)?;
    Ok(begun.elapsed())
}

/// Each kill meets a new producer. An old one would wait out its backoff for the node that was killed before.
pub(crate) fn failover(program: &Path) -> anyhow::Result<()> {
    let (mut cluster, brokers) = started(program)?;
    let trial = |number| {
        let mut producer = kcat(&brokers, &["-P", "-E", "-Xenable.idempotence=true"]);
        let producer = producer.stdin(Stdio::piped()).stderr(Stdio::null());
        let mut producer = producer.spawn().context("this figure needs the command kcat")?;
        let mut input = producer.stdin.take().context("it is a pipe")?;
        std::thread::spawn(move || {
            while writeln!(input, "{}", "x".repeat(VALUE_BYTES)).is_ok() {
                std::thread::sleep(Duration::from_millis(1));
            }
        });
        // The library looks for lost leaders once a second, so the kills are spread over one.
        let time = kill_leader(&mut cluster, Duration::from_secs(1) * (KILLS + number) / KILLS);
        producer.kill()?;
        producer.wait()?;
        cluster.start_all()?;
        cluster.await_healed()?;
        time
    };
    let times: anyhow::Result<Vec<Duration>> = (0..KILLS).map(trial).collect();
    quantiles("kill -9 of the leader → next record of librdkafka's producer", times?);
    Ok(())
}
