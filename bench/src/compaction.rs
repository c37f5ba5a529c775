//! Measures compaction: what it copies, and how large a stream gets.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_client::{Client, v1};
use tercet_testkit::{Cluster, Options};

use crate::load::drive;
use crate::output::{Runs, Table, ratio};
use crate::{REPEAT, mib, per_second};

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

/// Writes so many records to the keys in turn, while the leader compacts by its defaults.
pub(crate) fn steady(program: &Path, records: u64) -> anyhow::Result<()> {
    let columns = &[
        "records/s",
        "copied for each new byte",
        "with cleaning",
        "size before a switch to that of the latest records",
        "at worst",
    ];
    let mut table = Table::new("100,000 keys", columns);
    let times = records.div_ceil(KEYS);
    for rate in [Some(100_000), None] {
        let cluster = Cluster::started(program, Options::three(REPEAT))?;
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
