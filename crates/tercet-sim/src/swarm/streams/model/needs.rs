//! The model's rules for what must not be deleted: unfinished jobs, a compacted topic's keys, and groups' offsets.
//!
//! The model knows only a range for the first record of a stream. So it demands a refusal only if every number
//! in that range needs one. `queues/history.rs` knows the exact number, and checks each trim again.

use std::collections::BTreeSet;

use tercet_streams::{
    Action, ConsumerName, Name, Need, Operation, Retention, StreamError, StreamRefusal,
};

use super::{NEGATIVE_OFFSET, State, Stream};

/// The jobs that a queue has not finished in one stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct OpenJobs {
    pub(crate) pending: BTreeSet<u64>,
    /// All records from this one on are new.
    pub(crate) cursor: u64,
}

impl OpenJobs {
    /// Returns the first of them in a stream that begins at `first`. It may be beyond the end.
    pub(crate) fn first_from(&self, first: u64) -> u64 {
        self.pending.range(first..).next().map_or(self.cursor.max(first), |seq| *seq)
    }
}

/// The model's one refusal for all that is needed.
pub(crate) const STILL_NEEDED: StreamRefusal =
    StreamRefusal::StillNeeded { need: Need::Keys, first_seq: 0 };

impl Stream {
    pub(crate) fn keeps_keys(&self) -> bool {
        self.is_compacted() && self.limits == Retention::default()
    }

    /// Returns the number before which retention and compaction may delete, if the stream begins at `first`.
    pub(crate) fn done_before(&self, first: u64) -> u64 {
        self.jobs.as_ref().map_or(u64::MAX, |jobs| jobs.first_from(first))
    }

    /// Returns whether a requested pass waits for a queue, if the stream begins at `first`.
    pub(crate) fn request_waits_for_job(&self, first: u64) -> bool {
        self.done_before(first) < self.wanted_seq
    }

    /// Refuses a trim before `seq` that certainly deletes something which is needed.
    pub(super) fn check_unneeded(&self, seq: u64) -> Result<(), StreamRefusal> {
        let safe = if self.keeps_keys() { self.first.1 } else { self.done_before(self.first.1) };
        if seq > safe { Err(STILL_NEEDED) } else { Ok(()) }
    }

    /// Returns the first of the last so many committed records, or 0 if there are fewer.
    pub(super) fn first_of_last(&self, count: u64) -> u64 {
        let mut committed =
            (1..self.stable(self.first.0)).rev().filter(|seq| !self.is_aborted(*seq));
        committed.nth(usize::try_from(count - 1).expect("few")).unwrap_or(0)
    }

    /// Returns whether a group's offset is a place among the records, if the stream begins at `first`.
    pub(crate) fn has_records_for(&self, group: &ConsumerName, first: u64) -> bool {
        let offset = self.consumers.get(group).filter(|_| self.of_groups.contains(group));
        first < self.next
            && offset.is_some_and(|offset| {
                offset.next_seq != NEGATIVE_OFFSET && offset.next_seq >= first
            })
    }
}

impl State {
    /// Returns the streams that are only compacted, and whose limits these operations change.
    pub(super) fn tables_configured_by(&self, operations: &[Operation]) -> Vec<Name> {
        let is_for_table = |operation: &&Operation| {
            matches!(operation.action, Action::Configure(_))
                && !operation.accepts_loss
                && self.streams.get(&operation.stream).is_some_and(Stream::keeps_keys)
        };
        operations.iter().filter(is_for_table).map(|operation| operation.stream.clone()).collect()
    }

    /// Checks that none of these streams is compacted and has a limit.
    pub(super) fn check_keys_stay(&self, tables: &[Name]) -> Result<(), StreamError> {
        let loses_keys = |name: &&Name| {
            self.streams
                .get(*name)
                .is_some_and(|stream| stream.is_compacted() && !stream.keeps_keys())
        };
        match tables.iter().find(loses_keys) {
            Some(name) => Err(StreamError { stream: name.clone(), why: STILL_NEEDED }),
            None => Ok(()),
        }
    }
}
