//! Puts the operations of a request into words, for its audit event. Only what an operator does is
//! audited: appends and the ordinary commits of consumers are not.

use tercet_streams::{Action, Operation, Retention};
use tercet_text::{shortened, visible};

use super::operations::trim_of;
use crate::command::quoted;
use crate::command::steps::millis;
use crate::service::Context;
use crate::service::cluster::admin::{loss_text, which_records};

/// The most offsets of a group that an audit event names.
const AUDITED_OFFSETS_MAX: usize = 8;

impl Context {
    /// Returns the words for each operation that is audited.
    pub(super) fn audit_texts(&self, operations: &[Operation]) -> Vec<String> {
        // A change of a group may have very many offsets, so only the first ones are named.
        if let [Operation { action: Action::RequireIdle { .. }, .. }, offsets @ ..] = operations {
            let named = operations.iter().take(1 + AUDITED_OFFSETS_MAX);
            let mut texts = Vec::from_iter(named.filter_map(audit_text));
            let more = offsets.len().saturating_sub(AUDITED_OFFSETS_MAX);
            if more > 0 {
                texts.push(format!("and {more} more"));
            }
            return texts;
        }
        let audited = operations.iter().filter(|operation| !self.is_commit(operation));
        audited.filter_map(audit_text).collect()
    }

    /// Returns whether an operation is a consumer's ordinary commit. A position that a tool sets
    /// without a condition counts as an operator's change.
    fn is_commit(&self, operation: &Operation) -> bool {
        let Action::Position { next_seq: Some(_), expect_seq, .. } = &operation.action else {
            return false;
        };
        expect_seq.is_some() || !self.node.caller.as_ref().is_some_and(|caller| caller.is_tool())
    }
}

/// Returns the words for the audit event of an operator's action.
fn audit_text(Operation { stream, action, accepts_loss, .. }: &Operation) -> Option<String> {
    let loss = loss_text(*accepts_loss);
    Some(match action {
        Action::Append { .. }
        | Action::Produce { .. }
        | Action::Commit { .. }
        | Action::Import(_)
        | Action::Queue(..) => return None,
        Action::Position { consumer, next_seq, .. } => {
            let name = quoted(consumer.as_str());
            match next_seq {
                Some(seq) => {
                    let offset = seq.saturating_sub(1);
                    format!("move {name} to record {seq} (offset {offset}) of the stream {stream}")
                }
                None => format!("delete the offset of {name} in the stream {stream}"),
            }
        }
        Action::RequireIdle { group, deletes, .. } => {
            let verb = if *deletes { "delete" } else { "change the offsets of" };
            format!("{verb} the group {}", quoted(group.as_str()))
        }
        Action::GroupSettings(group, _) => {
            format!("change the settings of the group {}", quoted(group.as_str()))
        }
        Action::Settings(_) if stream.is_default() => {
            "change the settings of a Kafka broker".into()
        }
        Action::Settings(changes) => {
            let changes = settings_text(changes);
            format!("change the settings of the topic {stream} ({})", visible(&shortened(&changes)))
        }
        Action::Trim(to) => {
            format!("delete {} in the stream {stream}{loss}", which_records(trim_of(*to)))
        }
        Action::Partition { count, create: None } => {
            format!("give the stream {stream} {count} partitions")
        }
        Action::Create(_) | Action::Partition { .. } => format!("create the stream {stream}"),
        Action::CreateWith(..) => format!("create the compacted stream {stream}"),
        Action::Compact => format!("compact the stream {stream}"),
        Action::Configure(retention) => {
            let limits = limits_text(retention);
            format!("change the limits of the stream {stream} ({limits}){loss}")
        }
        Action::Delete => format!("delete the stream {stream}"),
    })
}

/// Lists settings as `name=value`.
fn settings_text(changes: &[(String, Option<String>)]) -> String {
    let mut texts = Vec::new();
    for (name, value) in changes {
        match value {
            Some(value) => texts.push(format!("{name}={}", quoted(value))),
            None => texts.push(format!("{name}=default")),
        }
    }
    texts.join(" ")
}

/// Lists the limits that change, as `name=value`.
fn limits_text(Retention { age, bytes, records }: &Retention) -> String {
    let mut texts = Vec::new();
    for (name, limit) in [("age_ms", age.map(millis)), ("bytes", *bytes), ("records", *records)] {
        match limit {
            None => {}
            Some(0) => texts.push(format!("{name}=none")),
            Some(value) => texts.push(format!("{name}={value}")),
        }
    }
    texts.join(" ")
}
