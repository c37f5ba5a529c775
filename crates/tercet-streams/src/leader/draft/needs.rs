//! The part of a draft that refuses to delete what is [still needed](Need), unless the client
//! accepts the loss.
//!
//! A *draft* is the entry that a leader is making for a request. Two things are needed: the jobs
//! that a queue has not finished, and the keys of a *table*, a topic that is compacted and has no
//! other way to delete. A trim or a new limit could delete either.

use super::Draft;
use crate::catalog::Cut;
use crate::leader::NoEntry;
use crate::{Action, Name, Need, Operation, Retention, StreamRefusal};

impl Draft<'_> {
    /// Makes a client's trim of the stream with an id. Returns its first sequence number.
    pub(super) fn trim_for(
        &mut self,
        operation: &Operation,
        id: u64,
        cut: Cut,
    ) -> Result<u64, StreamRefusal> {
        if !operation.accepts_loss {
            self.check_unneeded(id, cut.first_seq)?;
        }
        let queues = self.catalog().queues_using([id]);
        Ok(self.trim_with_jobs(id, cut, &queues))
    }

    /// Checks that nobody needs the records of a stream before `seq`.
    fn check_unneeded(&self, id: u64, seq: u64) -> Result<(), StreamRefusal> {
        let catalog = self.catalog();
        let stream = self.stream(id);
        let first_seq = catalog.seqs_of(stream).start;
        if seq <= first_seq {
            return Ok(());
        }
        if catalog.keeps_keys(stream) {
            return Err(StreamRefusal::StillNeeded { need: Need::Keys, first_seq });
        }
        match catalog.first_unfinished(id) {
            Some(job) if job.seq < seq => Err(StreamRefusal::StillNeeded {
                need: Need::Jobs(job.queue.clone()),
                first_seq: job.seq,
            }),
            Some(_) | None => Ok(()),
        }
    }

    /// Returns the topics that are only compacted, and whose limits these operations change.
    pub(super) fn tables_configured_by<'o>(&self, operations: &'o [Operation]) -> Vec<&'o Name> {
        let catalog = self.catalog();
        let keeps_keys = |name: &&Name| {
            catalog.find(name.as_str()).is_some_and(|(_, stream)| catalog.keeps_keys(stream))
        };
        operations
            .iter()
            .filter(|operation| {
                matches!(operation.action, Action::Configure(_)) && !operation.accepts_loss
            })
            .map(|operation| &operation.stream)
            .filter(keeps_keys)
            .collect()
    }

    /// Checks that such a table has got no limit. A request that also changes its policy intends
    /// the deletions, and passes.
    pub(super) fn check_keys_stay(&self, topic: &Name) -> Result<(), NoEntry> {
        let catalog = self.catalog();
        let Some((_, stream)) = catalog.find(topic.as_str()) else { return Ok(()) };
        let has_limit = stream.extent.retention != Retention::default();
        if has_limit && catalog.has_only_compact_policy(stream) {
            let first_seq = catalog.seqs_of(stream).start;
            let why = StreamRefusal::StillNeeded { need: Need::Keys, first_seq };
            return Err(NoEntry::of(topic)(why));
        }
        Ok(())
    }
}
