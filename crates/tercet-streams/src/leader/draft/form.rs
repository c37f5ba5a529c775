//! The rules for the form of an operation. They need no catalog, so every leader gives the same
//! answer.
//!
//! In the name `orders:2`, `split` finds the topic `orders` and the partition 2. A name without a
//! number is partition 0, and also stands for the whole topic.

use crate::{
    Action, Compaction, GROUP_NOTE_BYTES_MAX, ImportAction, NOTE_BYTES_MAX, Operation,
    PARTITIONS_MAX,
};

/// Checks what does not depend on the catalog. `earlier` are the operations before this one.
pub(super) fn check(operation: &Operation, earlier: &[Operation]) -> Result<(), &'static str> {
    let appends = |other: &Operation| other.stream == operation.stream && other.appends();
    let names_partition = || operation.stream.split().1 > 0;
    let is_of_topic =
        matches!(operation.import(), Some(ImportAction::Begin(_) | ImportAction::Finish(_)));
    Err(match &operation.action {
        Action::Append { records, .. } if records.is_empty() => "an append has one record at least",
        Action::Position { next_seq: Some(0), .. } | Action::Commit { next_seq: Some(0), .. } => {
            "a position is 1 at least"
        }
        Action::Position { note, .. } if note.len() > NOTE_BYTES_MAX => {
            "a note has at most 255 bytes"
        }
        Action::Commit { note, .. } if note.len() > GROUP_NOTE_BYTES_MAX => {
            "the metadata of an offset has at most 4096 bytes"
        }
        Action::Trim(_) if earlier.iter().any(appends) => "a trim must come before the appends",
        // A follower applies the changes first, and would find a cursor beyond the end of its
        // stream.
        Action::Queue(_, step)
            if step.moves_cursors() && earlier.iter().any(Operation::appends) =>
        {
            "a step that moves a queue's cursor must come before the appends"
        }
        Action::Import(_) if is_of_topic && earlier.iter().any(Operation::appends) => {
            "an import must begin or finish before the appends"
        }
        Action::Import(_) if is_of_topic && names_partition() => {
            "it is a partition: an import begins and finishes for the whole topic"
        }
        Action::CreateWith(..) | Action::Compact if operation.stream.is_default() => {
            "it cannot be compacted: use a named stream"
        }
        Action::Settings(changes)
            if operation.stream.is_default()
                && changes.iter().any(|(name, _)| name == Compaction::POLICY) =>
        {
            "it cannot be compacted: use a named stream"
        }
        Action::Create(_) | Action::Configure(_) if operation.stream.is_default() => {
            "it always exists, and its limits are in [retention] of the nodes' configuration"
        }
        Action::Delete if operation.stream.is_default() => "it cannot be deleted: trim it instead",
        Action::Partition { create: None, .. } if operation.stream.is_default() => {
            "it has one partition"
        }
        Action::Partition { count, .. } if !(1..=PARTITIONS_MAX).contains(count) => {
            "a stream has 1 to 1000 partitions"
        }
        Action::Configure(_)
        | Action::Settings(_)
        | Action::Compact
        | Action::Delete
        | Action::Partition { .. }
            if names_partition() =>
        {
            "it is a partition: name the stream without its number, which changes all partitions"
        }
        Action::Partition { .. }
        | Action::Append { .. }
        | Action::Produce { .. }
        | Action::Commit { .. }
        | Action::RequireIdle { .. }
        | Action::GroupSettings(..)
        | Action::Queue(..)
        | Action::Import(_)
        | Action::Settings(_)
        | Action::Position { .. }
        | Action::Trim(_)
        | Action::Create(_)
        | Action::CreateWith(..)
        | Action::Compact
        | Action::Configure(_)
        | Action::Delete => return Ok(()),
    })
}
