//! A small writer and a live reader. They have a thread of their own, so that no load of this program delays them.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use tercet_client::{Client, Start};
use tercet_testkit::Cluster;

use super::await_that;

const STREAM: &str = "witness";
const PAUSE: Duration = Duration::from_millis(5);

/// When each record was sent, acknowledged and read.
#[derive(Default)]
struct Seen {
    sent: Vec<Instant>,
    acknowledged: Vec<Instant>,
    read: Vec<Instant>,
    failure: Option<anyhow::Error>,
}

#[derive(Clone, Default)]
struct Shared(Arc<Mutex<Seen>>);

impl Shared {
    fn with<T>(&self, look: impl FnOnce(&mut Seen) -> T) -> T {
        look(&mut self.0.lock().expect("nobody panics while holding it"))
    }

    async fn write(&self, client: Client) -> anyhow::Result<()> {
        for seq in 1_u64.. {
            self.with(|seen| seen.sent.push(Instant::now()));
            client.stream(STREAM).append([seq.to_string()]).await.context("the small writer")?;
            self.with(|seen| seen.acknowledged.push(Instant::now()));
            tokio::time::sleep(PAUSE).await;
        }
        Ok(())
    }

    async fn read(&self, client: Client, count: u64) -> anyhow::Result<()> {
        let mut reader = client.stream(STREAM).follow(Start::First).await?;
        for seq in 1..=count {
            let record = reader.next().await?.context("the live reader has ended")?;
            ensure!(
                (record.seq, record.value()) == (seq, seq.to_string().as_bytes()),
                "record {seq} is {record:?}"
            );
            self.with(|seen| seen.read.push(Instant::now()));
        }
        Ok(())
    }
}

pub(super) struct Witness {
    seen: Shared,
    _runtime: tokio::runtime::Runtime,
}

impl Witness {
    pub(super) fn start(cluster: &Cluster) -> anyhow::Result<Self> {
        cluster.run(cluster.client().stream(STREAM).create(Default::default()))?;
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build()?;
        let (seen, _inside) = (Shared::default(), runtime.enter());
        let mut addresses = cluster.addresses();
        addresses.rotate_left(cluster.await_leader()? - 1);
        let (own, writer, reader) =
            (seen.clone(), Client::new(&addresses)?, Client::new(&addresses)?);
        runtime.spawn(async move {
            let ended = tokio::try_join!(own.write(writer), own.read(reader, u64::MAX));
            own.with(|seen| seen.failure = ended.err());
        });
        Ok(Self { seen, _runtime: runtime })
    }

    /// Returns the p99 and the longest time from a write to its answer, and from a write to the reader.
    pub(super) fn since(&self, begun: Instant) -> anyhow::Result<[(Duration, Duration); 2]> {
        let end = self.seen.with(|seen| seen.sent.len()) + 1;
        await_that("the witnesses go on", || {
            self.seen.with(|seen| {
                seen.failure
                    .take()
                    .map_or(Ok(seen.acknowledged.len().min(seen.read.len()) >= end), Err)
            })
        })?;
        Ok(self.seen.with(|Seen { sent, acknowledged, read, .. }| {
            [acknowledged, read].map(|done| {
                let mut times = Vec::from_iter(
                    (sent.partition_point(|at| *at < begun)..end).map(|at| done[at] - sent[at]),
                );
                times.sort_unstable();
                (times[times.len() * 99 / 100], times[times.len() - 1])
            })
        }))
    }

    /// Reads all acknowledged records again.
    pub(super) fn check(&self, cluster: &Cluster) -> anyhow::Result<()> {
        let count = self.seen.with(|seen| seen.acknowledged.len()) as u64;
        cluster.run(async {
            tokio::time::timeout(
                super::TIMEOUT,
                Shared::default().read(cluster.client().clone(), count),
            )
            .await
        })?
    }
}
