//! The 10,000 partitions of the old cluster. A *round* appends one record to each partition of a kind, and its value
//! follows from the partition and the round.

use std::ops::Range;
use std::time::Duration;

use anyhow::ensure;
use bytes::Bytes;
use tercet_client::{Client, Start, StreamSettings, v1};
use tercet_testkit::Cluster;

use super::Subject;
use super::replays::Offsets;
use crate::load::drive;

const PARTITIONS: u64 = 100;
/// The keys of a compacted partition.
const KEYS: u64 = 2;
/// How often cleaning copies all kept records.
const CLEANING_ROUNDS: f64 = 3.0;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    Kept,
    Expiring,
    Compacted,
}

impl Kind {
    const ALL: [Self; 3] = [Self::Kept, Self::Expiring, Self::Compacted];

    const fn partitions(self) -> Range<u64> {
        match self {
            Self::Kept => 0..6000,
            Self::Expiring => 6000..9800,
            Self::Compacted => 9800..10_000,
        }
    }

    const fn value_bytes(self) -> usize {
        match self {
            Self::Kept => 32 << 10,
            Self::Expiring | Self::Compacted => 128 << 10,
        }
    }

    fn value(self, partition: u64, seq: u64) -> Bytes {
        (partition << 32 | seq).to_le_bytes().repeat(self.value_bytes() / 8).into()
    }

    fn name(self, partition: u64) -> String {
        format!("{}:{}", self.topic(partition), partition % PARTITIONS)
    }

    fn topic(self, partition: u64) -> String {
        format!("{self:?}-{}", partition / PARTITIONS)
    }
}

/// The rounds so far, of each kind.
pub(super) struct Topics([u64; 3]);

impl Topics {
    pub(super) fn create(cluster: &Cluster) -> anyhow::Result<Self> {
        for kind in Kind::ALL {
            for first in kind.partitions().filter(|it| it % PARTITIONS == 0) {
                let mut settings = StreamSettings::default();
                settings.partitions = Some(PARTITIONS.try_into()?);
                settings.retention.age_ms = (kind == Kind::Expiring).then_some(5_000);
                settings.compaction = (kind == Kind::Compacted)
                    .then(|| v1::Compaction { enabled: Some(true), ..Default::default() });
                cluster.run(cluster.client().stream(kind.topic(first)).create_with(settings))?;
            }
        }
        Ok(Self([0; 3]))
    }

    /// Returns the beginnings of the kept topics.
    pub(super) fn kept() -> Offsets {
        let firsts = Kind::Kept.partitions().filter(|it| it % PARTITIONS == 0);
        firsts
            .map(|first| (Kind::Kept.topic(first), (0..PARTITIONS).map(|_| 0).collect()))
            .collect()
    }

    pub(super) fn write(
        &mut self,
        cluster: &Cluster,
        kind: Kind,
        rounds: u64,
    ) -> anyhow::Result<()> {
        let Range { start, end } = kind.partitions();
        for _ in 0..rounds {
            self.0[kind as usize] += 1;
            let seq = self.0[kind as usize];
            drive(
                cluster,
                (16, end - start, Duration::MAX),
                move |client: Client, at| async move {
                    let record = v1::NewRecord::new(kind.value(start + at, seq))
                        .with_key((seq % KEYS).to_string());
                    Ok(client.stream(kind.name(start + at)).append([record]).await.map(drop)?)
                },
            )?;
        }
        Ok(())
    }

    /// Writes until cleaning has gone through the log several times.
    pub(super) fn age(&mut self, subject: &Subject<'_>) -> anyhow::Result<String> {
        let cluster = &subject.cluster;
        let sum = |name| (1..=3).map(|id| cluster.metric(id, name)).sum::<anyhow::Result<f64>>();
        self.write(cluster, Kind::Kept, 4)?;
        let kept = (self.0[Kind::Kept as usize] * Kind::Kept.partitions().end) as f64
            * Kind::Kept.value_bytes() as f64;
        while sum("tercet_relocated_bytes_total")? < CLEANING_ROUNDS * kept {
            self.write(cluster, Kind::Expiring, 1)?;
            self.write(cluster, Kind::Compacted, 2)?;
        }
        Ok(format!(
            "{CLEANING_ROUNDS} rounds of cleaning, {} passes, {} MiB on each node",
            sum("tercet_compactions_total")?,
            subject.log_bytes() >> 20
        ))
    }

    /// Reads all partitions, from the nodes in turn.
    pub(super) fn check(&self, cluster: &Cluster) -> anyhow::Result<String> {
        let clients = (1..=3)
            .map(|id| crate::pulse::client_of(cluster, &[id]))
            .collect::<anyhow::Result<Vec<_>>>()?;
        let mut count = 0;
        for (kind, last) in Kind::ALL.into_iter().zip(self.0) {
            let first = match kind {
                Kind::Kept => 1,
                Kind::Expiring => last + 1,
                Kind::Compacted => last + 1 - KEYS,
            };
            for (partition, client) in kind.partitions().zip(clients.iter().cycle()) {
                let (name, mut seqs) = (kind.name(partition), Vec::new());
                let mut reader = cluster.run(client.stream(&name).read(Start::First))?;
                while let Some(record) = cluster.run(reader.next())? {
                    ensure!(
                        record.value() == kind.value(partition, record.seq),
                        "record {} of {name} has changed",
                        record.seq
                    );
                    seqs.push(record.seq);
                }
                let is_whole =
                    seqs.ends_with(&Vec::from_iter(first..=last)) && reader.end() == last + 1;
                ensure!(
                    is_whole && seqs.is_empty() == (kind == Kind::Expiring),
                    "{name} has {seqs:?} of {last} records"
                );
                count += seqs.len();
            }
        }
        Ok(format!("{count} records are as they were written"))
    }
}
