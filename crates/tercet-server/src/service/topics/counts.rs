//! Counts the records of streams, and the lag of their consumers.
//!
//! A compaction leaves *holes*: sequence numbers without a record. The catalog knows how many
//! records it has kept, but not where the holes are. So a position among them takes a read of one
//! batch, which says how many records follow.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tercet_client::v1;
use tercet_streams::{CompactionInfo, Position, Start, StreamInfo};

use crate::command::steps::{millis, retention_message};
use crate::command::{ReadSource, described_memory};
use crate::service::warnings::warn;
use crate::service::{Cursor, Mode, NodeHandle};

/// How long the reads for one answer may take together. The counts that are left stay upper bounds.
const TIMEOUT: Duration = Duration::from_millis(500);

/// A position in a stream.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct CountedPlace {
    stream_id: u64,
    seq: u64,
}

/// The counts for one answer.
pub(crate) struct Counter<'a> {
    node: &'a NodeHandle,
    deadline: Instant,
    /// The results of the reads, by the place at which they began.
    known: BTreeMap<CountedPlace, u64>,
}

impl<'a> Counter<'a> {
    pub(crate) fn new(node: &'a NodeHandle) -> Self {
        Self { node, deadline: Instant::now() + TIMEOUT, known: BTreeMap::new() }
    }

    /// Returns the messages for streams. Offsets that no answer has room for are left out, with a
    /// warning.
    pub(crate) async fn describe_all(
        &mut self,
        mut streams: Vec<StreamInfo>,
    ) -> Vec<v1::StreamInfo> {
        // Only the first `count` streams have room for their consumers.
        let (_, count) = described_memory(&streams);
        if let Some(StreamInfo { name, .. }) = streams.get(count) {
            warn(format!(
                "the answer is too large, so it lacks the consumers from the partition {name} on: get each \
                 partition from /v1/streams"
            ));
        }
        for stream in &mut streams[count..] {
            stream.consumers = Vec::new();
        }
        let mut messages = Vec::with_capacity(streams.len());
        for info in streams {
            messages.push(self.describe(info).await);
        }
        messages
    }

    /// Returns the message for a stream.
    pub(crate) async fn describe(&mut self, mut info: StreamInfo) -> v1::StreamInfo {
        let mut consumers = Vec::with_capacity(info.consumers.len());
        for (name, Position { next_seq, note, purged_seq }) in std::mem::take(&mut info.consumers) {
            let name = name.to_string();
            let lag = self.records_from(&info, next_seq).await;
            consumers.push(v1::ConsumerInfo {
                name,
                next_seq,
                idle_ms: None,
                lag,
                note,
                purged_seq,
            });
        }
        v1::StreamInfo {
            name: info.name.to_string(),
            id: info.id,
            first_seq: info.first_seq,
            next_seq: info.next_seq,
            stable_seq: Some(info.stable_seq).filter(|seq| *seq < info.next_seq),
            aborted_seq: Some(info.aborted_seq).filter(|seq| *seq > info.first_seq),
            import_finished: info.import.as_ref().map(|import| import.final_seq.is_some()),
            bytes: info.bytes,
            retention: Some(retention_message(info.retention)),
            consumers,
            records: Some(self.records_from(&info, info.first_seq).await),
            compaction: info.compaction.map(compaction_message),
        }
    }

    /// Returns how many records a reader at `seq` has still to read, or an upper bound if the read
    /// fails.
    pub(crate) async fn records_from(&mut self, info: &StreamInfo, seq: u64) -> u64 {
        let bound = info.records_from(seq);
        if !info.needs_read(seq) {
            return bound;
        }
        let from = seq.max(info.first_seq);
        let place = CountedPlace { stream_id: info.id, seq: from };
        if !self.known.contains_key(&place)
            && Instant::now() < self.deadline
            && let Some(count) = Box::pin(self.read(info, from)).await
        {
            self.known.insert(place, count);
        }
        match self.known.get(&place) {
            // The records before the beginning of the stream are deleted, but still count as lag.
            Some(count) => bound.min(from - seq + count),
            None => bound,
        }
    }

    /// Counts the records from `from` on, without those that are newer than `info`.
    async fn read(&self, info: &StreamInfo, from: u64) -> Option<u64> {
        let mut cursor =
            Cursor::new(self.node.clone(), ReadSource::of(info), Start::Seq(from)).with_pages(1, 1);
        let page = cursor.read(Mode { deadline: self.deadline, ..Mode::local() }).await.ok()?;
        let newer = page.end_seq().saturating_sub(info.next_seq);
        Some((page.records.len() as u64 + page.records_left?).saturating_sub(newer))
    }
}

fn compaction_message(info: CompactionInfo) -> v1::CompactionInfo {
    v1::CompactionInfo {
        enabled: info.settings.is_some(),
        tombstone_retention_ms: info
            .settings
            .map_or(0, |settings| millis(settings.tombstone_retention)),
        min_lag_ms: info.settings.map_or(0, |settings| millis(settings.min_lag)),
        compacted_seq: info.compacted_seq,
        purged_seq: info.purged_seq,
        pending: info.is_pending,
    }
}

#[cfg(test)]
mod tests {
    use tercet_streams::Catalog;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::command::NodeProgress;
    use crate::service::warnings;

    #[tokio::test]
    async fn long_names_are_not_repeated_in_all_partitions() {
        let node = NodeHandle::of_stand_in(
            mpsc::unbounded_channel().0,
            watch::channel(NodeProgress::default()).1,
        );
        let offset = (
            "\u{1}".repeat(32_000).parse().unwrap(),
            Position { next_seq: 1, note: String::new(), purged_seq: None },
        );
        let stream = Catalog::plain(0, 1).list("").next().unwrap();
        let streams = vec![StreamInfo { consumers: vec![offset; 15], ..stream }; 100];
        let (memory, _) = described_memory(&streams[..1]);
        let (described, warnings) = warnings::of(Counter::new(&node).describe_all(streams)).await;
        assert_eq!((described[0].consumers.len(), described[99].consumers.len()), (15, 0));
        assert!(serde_json::to_vec(&described[0]).unwrap().len() < memory);
        assert!(warnings[0].contains("lacks the consumers"));
    }
}
