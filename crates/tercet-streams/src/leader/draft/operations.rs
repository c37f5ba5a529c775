//! The part of a draft that chooses the decision for one operation.
//!
//! A *draft* is the entry that a leader is making for a request. Each decision checks its operation
//! against the catalog as of the end of the log, the *tip*, and adds changes or records to the
//! draft. Its *result* is the number that the client gets, such as an id or a sequence number.
//!
//! An operation on a missing stream creates it, or is refused. Any other has one arm in
//! [`Draft::add_action`].

use super::{Draft, FindCut, form};
use crate::leader::NoEntry;
use crate::{Action, Operation, QueueRefusal, Retention, StreamRefusal, TrimTo};

/// What a decision needs besides its operation and the tip.
pub(super) struct OperationContext<'c> {
    /// The operations of the request before this one.
    pub(super) earlier: &'c [Operation],
    /// The one after it.
    pub(super) next: Option<&'c Operation>,
    /// The request has created the streams from this id on.
    pub(super) first_new_id: u64,
    /// Finds where a trim cuts a stream.
    pub(super) find_cut: &'c FindCut<'c>,
}

impl<'a> Draft<'a> {
    /// Adds one operation and its results.
    pub(super) fn add_operation(
        &mut self,
        operation: &'a Operation,
        context: &OperationContext<'_>,
    ) -> Result<(), NoEntry> {
        let refuse = &NoEntry::of(&operation.stream);
        form::check(operation, context.earlier)
            .map_err(|why| refuse(StreamRefusal::Invalid(why)))?;
        let Some((id, _)) = self.catalog().find(operation.stream.as_str()) else {
            let result = self.create_for(operation).map_err(refuse)?;
            self.results.push(result);
            return Ok(());
        };
        if operation.stream_id.is_some_and(|named| named != id) {
            return Err(refuse(StreamRefusal::Recreated));
        }
        if !self.is_as_expected(id, operation) {
            return Err(refuse(StreamRefusal::Reconfigured));
        }
        self.add_action(id, operation, context)
    }

    /// Carries out an operation whose stream is missing, if it may create it. Returns its result.
    fn create_for(&mut self, operation: &'a Operation) -> Result<u64, StreamRefusal> {
        let Operation { stream, stream_id, action, .. } = operation;
        let is_partition = stream.split().1 > 0;
        match action {
            Action::Create(_) | Action::CreateWith(..) if is_partition => {
                Err(StreamRefusal::Invalid(
                    "this names a partition: choose a name without a colon, and give it partitions",
                ))
            }
            _ if is_partition || stream_id.is_some() => Err(StreamRefusal::NotFound),
            Action::Append { records, expect_next } => {
                let id = self.create(stream, Retention::default())?;
                self.append_if(id, records, *expect_next)
            }
            Action::Create(limits) => self.create_limited(stream, limits),
            Action::CreateWith(limits, changes) => {
                let id = self.create_limited(stream, limits)?;
                self.settings(id, changes)
            }
            Action::Partition { count, create: Some(limits) } => {
                let id = self.create_limited(stream, limits)?;
                self.partition(stream, id, *count)
            }
            Action::Partition { create: None, .. }
            | Action::Produce { .. }
            | Action::Commit { .. }
            | Action::Position { .. }
            | Action::RequireIdle { .. }
            | Action::GroupSettings(..)
            | Action::Queue(..)
            | Action::Import(_)
            | Action::Trim(_)
            | Action::Compact
            | Action::Configure(_)
            | Action::Settings(_)
            | Action::Delete => Err(StreamRefusal::NotFound),
        }
    }

    /// Adds the action of an operation on the stream with an id. Most have one result, or a refusal
    /// that names the stream.
    fn add_action(
        &mut self,
        id: u64,
        operation: &'a Operation,
        context: &OperationContext<'_>,
    ) -> Result<(), NoEntry> {
        let Operation { stream, action, .. } = operation;
        let refuse = &NoEntry::of(stream);
        let result = match action {
            // Records.
            Action::Append { records, expect_next } => self.append_if(id, records, *expect_next),
            Action::Produce { batch, sent_bytes } => {
                let appended = self.produce(id, batch, *sent_bytes).map_err(refuse)?;
                self.results.extend(appended.to_results());
                return Ok(());
            }
            Action::Import(step) => self.step_import(id, stream, step),
            Action::Trim(to) => {
                self.check_trim(id, *to).map_err(refuse)?;
                self.trim_for(operation, id, (context.find_cut)(self.catalog(), id, *to)?)
            }
            Action::Compact => Ok(self.want_pass(stream, context.find_cut).map(|()| id)?),

            // The stream itself.
            // It exists already. Its creation succeeds again if it asks for the same stream.
            Action::Create(limits) => self.check_same(id, limits, &[]),
            Action::CreateWith(limits, changes) => self.check_same(id, limits, changes),
            Action::Configure(limits) => Ok(self.change_limits(stream, id, limits)),
            Action::Settings(changes) => self.settings(id, changes),
            Action::Partition { create: Some(_), .. } => Err(StreamRefusal::Exists),
            Action::Partition { count, create: None } => {
                let before = context.earlier.last().filter(|before| before.stream == *stream);
                let is_new = id >= context.first_new_id;
                self.grow(stream, id, *count, before, is_new)
            }
            Action::Delete => {
                self.delete_topic(stream);
                Ok(id)
            }

            // Its readers.
            Action::Commit { group, generation, next_seq, note, leader_epoch } => {
                let new = next_seq.map(|seq| (seq, &**note));
                self.commit(id, group, *generation, new, *leader_epoch)
            }
            Action::Position { consumer, next_seq, expect_seq, note, purged_seq } => {
                let new = next_seq.map(|seq| (seq, &**note));
                if !operation.accepts_loss {
                    self.check_no_members(id, consumer).map_err(refuse)?;
                }
                self.position(id, consumer, new, *expect_seq, *purged_seq)
            }
            Action::RequireIdle { group, idle, deletes, prefixes } => {
                self.require_idle(group, *idle, *deletes, prefixes).map_err(NoEntry::unnamed)?;
                Ok(id)
            }
            Action::GroupSettings(group, changes) => {
                self.configure_group(group, changes).map_err(NoEntry::unnamed)?;
                Ok(id)
            }
            Action::Queue(queue, step) => {
                // The stream is named only if the refusal is about one of its jobs.
                return self.step_queue(id, queue, step, context.next).map_err(|why| {
                    let is_of_job = matches!(why, StreamRefusal::Queue(QueueRefusal::NotHeld(_)));
                    if is_of_job { refuse(why) } else { NoEntry::unnamed(why) }
                });
            }
        };
        self.results.push(result.map_err(refuse)?);
        Ok(())
    }

    /// Checks that the numbers of a stream tell where a trim cuts it.
    fn check_trim(&self, id: u64, to: TrimTo) -> Result<(), StreamRefusal> {
        let next_seq = self.stream(id).extent.next_seq;
        if matches!(to, TrimTo::Before(before) if before > next_seq) {
            return Err(StreamRefusal::Future { next_seq });
        }
        if matches!(to, TrimTo::Keep(count) if self.may_be_aborted(id, count)) {
            return Err(StreamRefusal::Invalid(
                "its last numbers may belong to aborted transactions, or to gaps of an import: read its last records and trim before the first, as tercet trim --keep does",
            ));
        }
        Ok(())
    }
}
