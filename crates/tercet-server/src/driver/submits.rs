//! The submits that wait for the replica. A turn takes only so many that heartbeats are not late.
//!
//! Submits wait here for two reasons: a small batch waits for the running write, so that it grows
//! (`batch_due`), and all wait while the leader's disk is behind (`is_outrun`). Entries are
//! *staged* from their append until a write takes them.

use std::time::{Duration, Instant};

use tercet_kafka::Failure;
use tercet_replica::{Fatal, Request, SubmitError, Submitted};
use tercet_streams::{Action, NewRecord, Operation, PARTITIONS_MAX};

use super::{AwaitedSubmit, DRAIN_BYTES, Driver, ReplyTo};
use crate::command::Answered;

/// A leader takes no more submits once this many bytes are staged. If its followers are faster,
/// they commit entries that its disk does not have yet. Without this limit, clients would continue
/// until the staged entries fill the memory.
const STAGED_BYTES_MAX: usize = 4 << 20;
/// A change of one partition takes about as long as so many bytes of records.
const CHANGE_BYTES: usize = 1024;

/// Submits stop waiting for the running write at this count, at [`BATCH_BYTES`], or when the write
/// has taken [`BATCH_TIMEOUT`]. A large batch is better prepared and sent during the write, and
/// followers can commit without a slow leader.
const BATCH_COUNT: usize = 32;
const BATCH_BYTES: usize = 64 << 10;
const BATCH_TIMEOUT: Duration = Duration::from_millis(5);

impl Driver<'_> {
    /// Returns until when the submits wait for the running write, if they do (group commit).
    ///
    /// No node could write them sooner, because the followers are writing the same entries.
    /// Together they need one message, and one sync on each follower.
    pub(super) fn batch_due(&self) -> Option<Instant> {
        let raft = self.replica.raft()?;
        let due = self.syncer.begun()? + BATCH_TIMEOUT;
        let is_replicating = self.leads() && raft.commit() < raft.last().index;
        (is_replicating && is_small_batch(&self.submits) && !self.is_outrun()).then_some(due)
    }

    /// Returns whether submits wait that the replica can take now.
    pub(super) fn has_submits(&self) -> bool {
        !self.submits.is_empty()
            && !self.is_outrun()
            && self.batch_due().is_none_or(|due| due <= Instant::now())
    }

    /// Returns whether this leader must write what it has before it takes more.
    fn is_outrun(&self) -> bool {
        self.leads()
            // The replica drains while entries arrive faster than segments are made.
            && (self.replica.is_draining()
                || self.syncer.is_busy() && self.replica.staged_bytes() >= STAGED_BYTES_MAX)
    }

    /// Gives the replica's answer to whoever waits for it.
    pub(super) fn answer_submit(&mut self, tag: u64, result: Result<Submitted, SubmitError>) {
        let Some(AwaitedSubmit { reply, records }) = self.replies.remove(&tag) else { return };
        let refusal = result.as_ref().err().cloned();
        if let Some(why) = &refusal {
            self.log_lack_of_room(why);
        }
        let result = result.map_err(|why| self.submit_error(why));
        self.desk.metrics.count_submit(&result, records);
        match reply {
            ReplyTo::Api(reply) => {
                let at = self.stopwatch.answered(tag, &self.desk.metrics);
                let _ = reply.send(Answered { result, at });
            }
            ReplyTo::Kafka { reply, .. } => {
                self.stopwatch.answered(tag, &self.desk.metrics);
                let result = result.map_err(|error| {
                    self.kafka_failure(refusal.expect("it is an error"), error.message)
                });
                let _ = reply.send(result);
            }
            ReplyTo::Peer { node, id, .. } => self.answer_forwarded(node, id, &result),
        }
    }

    fn kafka_failure(&self, why: SubmitError, message: String) -> Failure {
        // A leader does not catch up past an entry of which no copy is left.
        let is_stuck = why == SubmitError::CatchingUp && self.unrepairable_error().is_some();
        let why = if is_stuck { SubmitError::Repairing } else { why };
        Failure::Refused { why, message }
    }

    /// Hands the oldest submits to the replica.
    pub(super) fn append_submits(&mut self) -> Result<(), Fatal> {
        if !self.has_submits() {
            return Ok(());
        }
        let submits = take_for_turn(&mut self.submits);
        self.stopwatch.taken(&self.desk.metrics);
        let now = self.now();
        let wall_ms = self.wall_ms();
        self.replica.request(now, wall_ms, submits)
    }
}

fn is_small_batch(submits: &[(u64, Request)]) -> bool {
    let operations = submits.iter().flat_map(|(_, request)| request.operations());
    (1..BATCH_COUNT).contains(&submits.len())
        && operations.map(bytes_of).sum::<usize>() < BATCH_BYTES
}

/// Removes the first submits, up to the one with which they have [`DRAIN_BYTES`].
fn take_for_turn(submits: &mut Vec<(u64, Request)>) -> Vec<(u64, Request)> {
    let mut bytes = 0;
    let mut count = 0;
    while count < submits.len() && bytes < DRAIN_BYTES {
        let (_, request) = &submits[count];
        bytes += request.operations().iter().map(bytes_of).sum::<usize>();
        count += 1;
    }
    let later = submits.split_off(count);
    std::mem::replace(submits, later)
}

/// Estimates the work for an operation, in bytes of records.
fn bytes_of(operation: &Operation) -> usize {
    if let Action::Produce { batch, .. } = &operation.action {
        return batch.bytes();
    }
    let has_all_partitions = matches!(
        operation.action,
        Action::Partition { .. } | Action::Configure(_) | Action::Compact | Action::Delete
    );
    match operation.records() {
        [] if has_all_partitions => CHANGE_BYTES * PARTITIONS_MAX as usize,
        [] => {
            CHANGE_BYTES
                + operation.imported().iter().map(|imported| imported.bytes()).sum::<usize>()
        }
        records => records.iter().map(NewRecord::bytes).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_few_small_submits_wait_for_the_running_write() {
        for (count, bytes, waits) in [
            (0, 1, false),
            (1, 1, true),
            (BATCH_COUNT - 1, 256, true),
            (BATCH_COUNT, 1, false),
            (2, BATCH_BYTES / 2, false),
        ] {
            let request = |tag| (tag, Request::of_values(vec![vec![0; bytes].into()], None));
            assert_eq!(
                is_small_batch(&Vec::from_iter((0..).map(request).take(count))),
                waits,
                "{count} of {bytes} bytes"
            );
        }
    }

    #[test]
    fn a_turn_takes_small_submits_together_and_large_ones_singly() {
        let sizes = [1, 1, 8 * DRAIN_BYTES, DRAIN_BYTES, DRAIN_BYTES / 2, DRAIN_BYTES / 2, 1, 1];
        let request = |bytes| Request::of_values(vec![vec![0; bytes].into()], None);
        let mut submits: Vec<_> = (1..).zip(sizes.map(request)).collect();
        for expected in [&[1, 2, 3][..], &[4], &[5, 6], &[7, 8], &[]] {
            let tags: Vec<_> = take_for_turn(&mut submits).iter().map(|(tag, _)| *tag).collect();
            assert_eq!(tags, expected);
        }
    }
}
