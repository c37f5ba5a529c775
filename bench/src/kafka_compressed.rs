//! Measures compressed batches of JSON lines: their size in the log, and librdkafka's rates with two programs.

use std::path::Path;

use anyhow::Context as _;
use tercet_testkit::{Cluster, Options};

use crate::kafka::{cell, consume, produce_with, start};
use crate::load::Settings;
use crate::output::{Table, note, paired_ratio};

const CODECS: [&str; 4] = ["lz4", "zstd", "gzip", "snappy"];
/// How often each program's records are read in a run.
const READS: usize = 2;

/// The results of one program with one codec, a number for each run.
#[derive(Default)]
struct Results {
    written: Vec<f64>,
    read: Vec<f64>,
    /// The bytes of the log for each byte that the producer has sent.
    growth: Vec<f64>,
}

fn measure(programs: [&Path; 2], codec: &str, runs: usize) -> anyhow::Result<[Results; 2]> {
    let mut results = <[Results; 2]>::default();
    let turns = |round: usize| [round % 2, 1 - round % 2];
    let started = |program: &Path, flags: &[&str]| {
        let arguments = flags.iter().map(ToString::to_string).collect();
        let repeat = "cargo run --profile bench -p tercet-bench";
        start(Cluster::new(program, Options { arguments, ..Options::three(repeat) })?)
    };
    for run in 0..runs {
        note(&format!("{codec}, run {} of {runs}", run + 1));
        let clusters =
            [started(programs[0], &["--kafka-serve-compressed=true"])?, started(programs[1], &[])?];
        let (mut sent, mut means) = ([0.0; 2], [0.0; 2]);
        for at in turns(run) {
            let ((cluster, brokers), setting) =
                (&clusters[at], format!("compression.type={codec}"));
            let (rate, bytes) = produce_with(cluster, brokers, "json", &setting)?;
            sent[at] = bytes;
            results[at].written.push(rate);
        }
        for at in (run..run + READS).flat_map(turns) {
            means[at] += consume(&clusters[at].1)? / READS as f64;
        }
        for (at, (cluster, _)) in clusters.iter().enumerate() {
            let log = cluster.metric(cluster.await_leader()?, "tercet_log_used_bytes")?;
            results[at].read.push(means[at]);
            results[at].growth.push(log / sent[at]);
        }
    }
    Ok(results)
}

pub(crate) fn against(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let other = settings.against.as_deref().context("name the other program with --against")?;
    let mut rates = Table::new("records/s of librdkafka", &["", "this", "the other", "ratio"]);
    let mut sizes = Table::new("bytes of log for each byte sent", &["", "this", "the other"]);
    for codec in CODECS {
        let [this, other] = measure([program, other], codec, settings.runs as usize)?;
        for (who, this, other) in
            [("producer", &this.written, &other.written), ("consumer", &this.read, &other.read)]
        {
            rates.row([
                format!("{codec}, {who}").into(),
                cell(this),
                cell(other),
                paired_ratio(this, other),
            ]);
        }
        let most =
            |it: &Results| format!("{:.3}", it.growth.iter().copied().fold(0.0, f64::max)).into();
        sizes.row([codec.into(), most(&this), most(&other)]);
    }
    rates.print();
    sizes.print();
    Ok(())
}
