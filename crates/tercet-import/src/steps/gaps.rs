//! A gap at the end of a compacted partition. Redpanda, and Kafka before 4.0, can remove the last batch:
//!
//! ```text
//!  offsets   5  6  7  8  9 │ 10          the source says that it ends at 10
//!  batches   a  b  ·  ·  · │             but a fetch from 7 on gets nothing, so no copy reaches that end
//! ```
//! Slow tiered storage gives the same empty answer. So a gap needs three things: nothing for the next offset, nothing
//! for the last one either, and the consent of the user.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use futures_util::future::try_join_all;
use tercet_kafka::import::CommittedRecords;

use super::cursor::Cursor;
use super::survey::Partition;
use super::{Failure, Import, OLD_RECORDS_WAIT};
use crate::source::{Cause, Code, Error, FetchLimits, Fetched};

pub(super) const END_GAP: &str = "the source sends nothing for its last offsets. Compaction can leave such a gap, on \
                                  Redpanda and before Kafka 4.0. If a consumer of the source gets nothing there \
                                  either, go on with --accept end-gaps";

/// The limits of a fetch that only asks whether there are records.
const PROBE: FetchLimits =
    FetchLimits { bytes: 4 << 20, partition_bytes: 64 << 10, wait: OLD_RECORDS_WAIT };

/// Returns what an empty answer stands for in a gap.
pub(super) const fn gap_until(next_offset: u64) -> CommittedRecords {
    CommittedRecords { batches: Bytes::new(), next_offset, has_holes: true, obstacle: None }
}

pub(super) fn has_no_records(answer: &Result<Fetched, Code>) -> bool {
    answer.as_ref().is_ok_and(|fetched| fetched.records.is_empty())
}

impl Import<'_> {
    /// Lets each silent cursor cross the gap at its end, or stops it there. Returns whether one has a gap.
    pub(super) async fn settle_end_gaps(&self, cursors: &mut [Cursor]) -> bool {
        let silent = cursors.iter().filter(|cursor| cursor.is_silent);
        // After a failure, the next round asks again.
        let with_gaps = self.with_end_gaps(silent.map(|cursor| &cursor.partition)).await;
        let with_gaps = with_gaps.unwrap_or_default();
        for cursor in cursors {
            if !with_gaps.contains(&cursor.partition.stream()) {
                continue;
            }
            let gap = cursor.wanted()..cursor.partition.stable;
            if self.options.accepted.end_gaps {
                let last = gap.end - 1;
                self.note(&format!(
                    "{}: the offsets {} to {last} count as a gap",
                    cursor.partition, gap.start
                ));
                cursor.track.end_gap = Some(gap);
            } else {
                cursor.track.failure = Some(cursor.partition.stops(gap.start, END_GAP));
            }
        }
        !with_gaps.is_empty()
    }

    /// Returns the streams of the compacted partitions among these whose last offset has no batch on the source.
    pub(super) async fn with_end_gaps<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a Partition>,
    ) -> Result<BTreeSet<String>, Failure> {
        let mut by_leader = BTreeMap::<_, Vec<_>>::new();
        for partition in partitions {
            if partition.topic.is_compacted() && partition.first < partition.stable {
                by_leader.entry(partition.leader).or_default().push(partition);
            }
        }
        let found = try_join_all(by_leader.into_values().map(|led| self.probe_ends(led))).await?;
        Ok(found.into_iter().flatten().map(Partition::stream).collect())
    }

    /// Does the same for the partitions of one leader. They share its wait.
    async fn probe_ends<'a>(
        &self,
        mut suspects: Vec<&'a Partition>,
    ) -> Result<Vec<&'a Partition>, Failure> {
        while let Some(first) = suspects.first() {
            let wants =
                Vec::from_iter(suspects.iter().map(|suspect| suspect.want(suspect.stable - 1)));
            let answers = match self.source.fetch(first.leader, &wants, PROBE).await {
                Ok(answers) => answers,
                // The copy stops at that batch, and names it.
                Err(Error { cause: Cause::TooLarge { .. }, .. }) => return Ok(Vec::new()),
                Err(error) => return Err(error.into()),
            };
            // In any other answer, a partition may have found no room.
            if answers.iter().all(has_no_records) {
                break;
            }
            let mut left = Vec::new();
            for (suspect, answer) in suspects.into_iter().zip(answers) {
                match answer {
                    Ok(fetched) if fetched.records.is_empty() => left.push(suspect),
                    Err(code) if code.is_retriable() => {
                        return Err(Failure::of_code(&suspect.to_string(), code));
                    }
                    // A lasting refusal meets every other fetch, too.
                    Ok(_) | Err(_) => {}
                }
            }
            suspects = left;
        }
        Ok(suspects)
    }
}
