//! Measures compaction: what it copies, how large a stream gets, and what a pass costs the leader.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use tercet_client::{Client, v1};
use tercet_testkit::{Cluster, documents};

use crate::costs::started_with;
use crate::load::Settings;
use crate::output::{Runs, Table, note, paired_ratio, ratio};
use crate::pulse::Pulse;
use crate::streams::drive;
use crate::{mib, per_second, resident, write_back};

const TABLE: &str = "table";
const KEYS: u64 = 100_000;
const VALUE_BYTES: usize = 100;
const BATCH_RECORDS: u64 = 1000;
/// How often sizes are sampled.
const SAMPLE: Duration = Duration::from_millis(10);

/// Writes each of `keys` keys so many `times`, round by round, with at most `rate` records a second.
fn write(cluster: &Cluster, (keys, times): (u64, u64), rate: Option<u64>) -> anyhow::Result<()> {
    let (value, begun) = (Bytes::from(vec![b'x'; VALUE_BYTES]), Instant::now());
    let append = move |client: Client, batch: u64| {
        let numbers = batch * BATCH_RECORDS..(batch + 1) * BATCH_RECORDS;
        let due =
            begun + Duration::from_micros(rate.map_or(0, |rate| numbers.start * 1_000_000 / rate));
        let record = |number| {
            v1::NewRecord::new(value.clone()).with_key(format!("key-{:08}", number % keys))
        };
        let records: Vec<_> = numbers.map(record).collect();
        async move {
            tokio::time::sleep_until(due.into()).await;
            Ok(client.stream(TABLE).append(records).await.map(drop)?)
        }
    };
    drive(cluster, (4, keys * times / BATCH_RECORDS, Duration::MAX), append).map(drop)
}

fn info(cluster: &Cluster) -> anyhow::Result<v1::StreamInfo> {
    Ok(cluster.run(cluster.client().stream(TABLE).info())?)
}

/// Lets passes run up to the end of the stream, and calls `sample` meanwhile.
fn compact(
    cluster: &Cluster,
    mut sample: impl FnMut() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let stream = cluster.client().stream(TABLE);
    let on = v1::Compaction { enabled: Some(true), ..v1::Compaction::default() };
    cluster.run(stream.configure_compaction(on, v1::Retention::default()))?;
    cluster.run(stream.compact())?;
    while info(cluster)?.compaction.is_some_and(|it| it.pending) {
        sample()?;
        std::thread::sleep(SAMPLE);
    }
    Ok(())
}

/// Writes `--records` to the keys in turn, while the leader compacts by its defaults.
pub(crate) fn steady(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    let columns = &[
        "records/s",
        "copied for each new byte",
        "with cleaning",
        "size before a switch to that of the latest records",
        "at worst",
    ];
    let mut table = Table::new("100,000 keys", columns);
    let times = settings.records.div_ceil(KEYS);
    for rate in [Some(100_000), None] {
        let cluster = started_with(program, &[])?;
        let stream = cluster.client().stream(TABLE);
        cluster
            .run(stream.create_compacted(v1::Compaction::default(), v1::Retention::default()))?;
        // Another stream shows the size of one round as it is appended.
        let round = (0..KEYS / BATCH_RECORDS).try_fold(0, |_, _| {
            let record = v1::NewRecord::new(vec![b'x'; VALUE_BYTES]).with_key("key-00000000");
            let other = cluster.client().stream("round");
            cluster.run(other.append((0..BATCH_RECORDS).map(|_| record.clone())))?;
            anyhow::Ok(cluster.run(other.info())?.bytes)
        })?;
        cluster.run(cluster.client().stream("round").delete())?;
        let (mut sizes, begun) = (Vec::new(), Instant::now());
        std::thread::scope(|scope| {
            let load = scope.spawn(|| write(&cluster, (KEYS, times), rate));
            while !load.is_finished() {
                sizes.push(info(&cluster)?.bytes);
                std::thread::sleep(SAMPLE);
            }
            load.join().expect("the load does not panic")
        })?;
        let rate = per_second((times * KEYS) as f64, begun.elapsed());
        let metric = |name| (1..=3).map(|id| cluster.metric(id, name)).sum::<anyhow::Result<f64>>();
        let (copied, new) = (metric("tercet_compacted_bytes_total")?, (times * round) as f64);
        let cleaned = cluster.metric(cluster.await_leader()?, "tercet_relocated_bytes_total")?;
        let mut peaks = Runs::default();
        sizes.windows(2).filter(|pair| pair[0] > pair[1]).for_each(|pair| peaks.add(mib(pair[0])));
        table.row([
            format!("{rate:.0}").into(),
            ratio(copied, new),
            ratio(copied + cleaned, new),
            ratio(peaks.median(), mib(round)),
            ratio(mib(sizes.into_iter().max().unwrap_or(0)), mib(round)),
        ]);
    }
    table.print();
    Ok(())
}

/// Compacts streams whose keys are each written ten times. Returns the cluster with the larger one.
fn passes(program: &Path) -> anyhow::Result<Cluster> {
    let columns = &["keys", "MiB of the stream", "seconds", "MiB/s", "MiB more in the leader"];
    let (mut table, mut last) = (Table::new("one pass", columns), None);
    for keys in [KEYS, 10 * KEYS] {
        drop(last.take());
        let cluster = started_with(program, &[])?;
        write(&cluster, (keys, 10), None)?;
        write_back(&cluster)?;
        let (pid, size) = (cluster.pid(cluster.await_leader()?)?, mib(info(&cluster)?.bytes));
        let (before, mut peak, begun) = (resident(pid)?, 0, Instant::now());
        compact(&cluster, || resident(pid).map(|now| peak = peak.max(now)))?;
        let time = begun.elapsed();
        let numbers =
            [size, time.as_secs_f64(), per_second(size, time), peak.saturating_sub(before).into()];
        table.row(
            [keys.to_string()]
                .into_iter()
                .chain(numbers.map(|it| format!("{it:.1}")))
                .map(Into::into),
        );
        last = Some(cluster);
    }
    table.print();
    last.context("there are keys")
}

/// Compares the submits to `default` during a pass over a million keys with those before it.
fn neighbours(cluster: &Cluster, settings: &Settings) -> anyhow::Result<()> {
    let mut table = Table::new(
        "submits to another stream",
        &["clients", "during a pass, to before it", "elections"],
    );
    let term = || cluster.statuses().iter().flatten().map(|status| status.term).max().unwrap_or(0);
    for clients in [1, 16, 64] {
        let (mut rates, first_term) = (<[Vec<f64>; 2]>::default(), term());
        for run in 1..=settings.runs {
            note(&format!("{clients} clients, run {run} of {}", settings.runs));
            write(cluster, (KEYS, 1), None)?;
            write_back(cluster)?;
            let pulse = Pulse::start(cluster, cluster.await_leader()?, clients)?;
            std::thread::sleep(Duration::from_millis(500));
            let before = Instant::now();
            std::thread::sleep(settings.length());
            let during = Instant::now();
            compact(cluster, || Ok(()))?;
            let (end, times) = (Instant::now(), pulse.finish(cluster)?);
            for (rates, span) in rates.iter_mut().zip([before..during, during..end]) {
                let count = times.iter().filter(|time| span.contains(time)).count();
                rates.push(per_second(count as f64, span.end - span.start));
            }
        }
        table.row([
            clients.into(),
            paired_ratio(&rates[1], &rates[0]),
            (term() - first_term).to_string().into(),
        ]);
    }
    table.print();
    Ok(())
}

pub(crate) fn pass(program: &Path, settings: &Settings) -> anyhow::Result<()> {
    neighbours(&passes(program)?, settings)
}

/// Compacts similar documents from librdkafka: first with distinct keys, and then with each 20th one replaced, so
/// that the batches are compressed again.
pub(crate) fn codecs(program: &Path) -> anyhow::Result<()> {
    let columns =
        &["codec", "documents", "KiB", "after a pass that removes nothing", "a twentieth"];
    let (mut table, mut is_within) = (Table::new("the size of a stream", columns), true);
    let (cluster, brokers) = crate::kafka::started(program)?;
    let stream = cluster.client().stream(TABLE);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        for (count, fields) in [(20_000, 4), (1_600, 200), (400, 800)] {
            cluster.run(stream.create(v1::Retention::default()))?;
            documents::produce((&brokers, TABLE), codec, (count, fields))?;
            let compacted = || compact(&cluster, || Ok(())).and_then(|()| info(&cluster));
            let (before, unchanged) = (info(&cluster)?.bytes, compacted()?.bytes);
            let emptied = |key: usize| v1::NewRecord::new("").with_key(key.to_string());
            cluster.run(stream.append((0..count).step_by(20).map(emptied)))?;
            let (appended, changed) = (info(&cluster)?.bytes, compacted()?.bytes);
            is_within &= unchanged * 10 <= before * 11;
            table.row([
                codec.into(),
                format!("{count} of {fields} fields").into(),
                (before >> 10).to_string().into(),
                ratio(mib(unchanged), mib(before)),
                ratio(mib(changed), mib(appended)),
            ]);
            cluster.run(stream.delete())?;
        }
    }
    table.print();
    ensure!(is_within, "a pass that removes nothing has left more than 1.1 times the bytes");
    Ok(())
}
