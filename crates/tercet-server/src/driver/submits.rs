//! The submits that wait for the replica. A turn takes only so many that heartbeats are not late.

use tercet_kafka::Failure;
use tercet_replica::{
    Action, Fatal, NewRecord, Operation, PARTITIONS_MAX, Request, SubmitError, Submitted,
};

use super::{DRAIN_BYTES, Driver, ReplyTo};
use crate::command::Answered;

/// A leader takes no more submits once this many bytes are staged. If its followers are faster,
/// they commit entries that its disk does not have yet. Without this limit, clients would continue
/// until the staged entries fill the memory.
const STAGED_BYTES_MAX: usize = 4 << 20;
/// A change of one partition takes about as long as so many bytes of records.
const CHANGE_BYTES: usize = 1024;

impl Driver<'_> {
    /// Returns whether submits wait that the replica can take now.
    pub(super) fn has_submits(&self) -> bool {
        let is_outrun = self.leads()
            && (self.replica.is_draining()
                || self.syncer.is_busy() && self.replica.staged_bytes() >= STAGED_BYTES_MAX);
        !self.submits.is_empty() && !is_outrun
    }

    /// Gives the replica's answer to whoever waits for it.
    pub(super) fn answer_submit(&mut self, tag: u64, result: Result<Submitted, SubmitError>) {
        let Some((reply, records)) = self.replies.remove(&tag) else { return };
        let refusal = result.as_ref().err().cloned().inspect(|why| self.log_lack_of_room(why));
        let result = result.map_err(|why| self.submit_error(why));
        self.desk.metrics.count_submit(&result, records);
        match reply {
            ReplyTo::Api(reply) => {
                let at = self.stopwatch.answered(tag, &self.desk.metrics);
                let _ = reply.send(Answered { result, at });
            }
            ReplyTo::Kafka { reply, .. } => {
                self.stopwatch.answered(tag, &self.desk.metrics);
                let _ = reply.send(result.map_err(|error| {
                    let why = refusal.expect("it is an error");
                    // A leader does not catch up past an entry of which no copy is left.
                    let is_stuck =
                        why == SubmitError::CatchingUp && self.unrepairable_error().is_some();
                    let why = if is_stuck { SubmitError::Repairing } else { why };
                    Failure::Refused { why, message: error.message }
                }));
            }
            ReplyTo::Peer { node, id, .. } => self.answer_forwarded(node, id, &result),
        }
    }

    /// Hands the oldest submits to the replica.
    pub(super) fn append_submits(&mut self) -> Result<(), Fatal> {
        if !self.has_submits() {
            return Ok(());
        }
        let submits = take_for_turn(&mut self.submits);
        self.stopwatch.taken(&self.desk.metrics);
        let (now, wall_ms) = (self.now(), self.wall_ms());
        self.replica.request(now, wall_ms, submits)
    }
}

/// Removes the first submits, up to the one with which they have [`DRAIN_BYTES`].
fn take_for_turn(submits: &mut Vec<(u64, Request)>) -> Vec<(u64, Request)> {
    let mut bytes = 0;
    let last = submits.iter().position(|(_, request)| {
        bytes += request.operations().iter().map(bytes_of).sum::<usize>();
        bytes >= DRAIN_BYTES
    });
    let later = last.map_or_else(Vec::new, |last| submits.split_off(last + 1));
    std::mem::replace(submits, later)
}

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
        [] => CHANGE_BYTES,
        records => records.iter().map(NewRecord::bytes).sum(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
