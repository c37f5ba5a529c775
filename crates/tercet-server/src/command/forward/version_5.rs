//! Operations as release 0.4.0 forwards them to the leader, for a cluster that is not upgraded yet.
//! `WireOperation::of` turns an operation into these protobuf messages, and `into_operation` back.
//!
//! These messages are frozen: a new action is refused before the upgrade, and gets none. This file
//! goes with the next release, which no longer runs cluster version 5.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tercet_client::v1::change_stream_request::Change;
use tercet_client::v1::stream_trim::What;
use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{
    Action, ExpectedSettings, LiveKey, NewRecord, Operation, QueueAction, Reach, SettingChanges,
    TrimTo,
};

use super::unreadable;
use crate::command::steps::{
    append_of, change_action, group_name, header_message, millis, position_action, record_of,
    retention_message, retention_of, trim_action,
};
use crate::command::{Target, of_stream};

#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct WireOperation {
    #[prost(oneof = "WireStep", tags = "1, 2, 3, 4, 5, 6, 7, 8")]
    step: Option<WireStep>,
    /// A leader of release 0.4.0 skips this field, and makes the change anyway.
    #[prost(message, optional, tag = "13")]
    expected: Option<WireExpectedSettings>,
    /// Whether its name stands for the whole topic. A leader of release 0.4.0 skips this field and
    /// the next, and takes the first partition.
    #[prost(bool, tag = "14")]
    is_for_topic: bool,
    /// The partitions that may have the keys of its tombstones, if the sender has searched.
    #[prost(message, optional, tag = "15")]
    searched: Option<WireLiveKeys>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct WireExpectedSettings {
    #[prost(message, required, tag = "1")]
    retention: v1::Retention,
    #[prost(bool, optional, tag = "2")]
    is_compacted: Option<bool>,
}

/// The [`LiveKey`]s of an append, as two lists of the same length.
#[derive(Clone, PartialEq, prost::Message)]
struct WireLiveKeys {
    #[prost(uint32, repeated, tag = "1")]
    records: Vec<u32>,
    #[prost(uint32, repeated, tag = "2")]
    partitions: Vec<u32>,
}

impl WireOperation {
    pub(super) fn of(operation: &Operation) -> Self {
        let searched = match &operation.reach {
            Reach::Stream | Reach::Topic => None,
            Reach::Searched(live_keys) => Some(WireLiveKeys {
                records: live_keys.iter().map(|live| live.record).collect(),
                partitions: live_keys.iter().map(|live| live.partition).collect(),
            }),
        };
        let is_for_topic = operation.reach != Reach::Stream;
        let expected = operation.expected.as_ref().map(|expected| WireExpectedSettings {
            retention: retention_message(expected.retention),
            is_compacted: expected.is_compacted,
        });
        Self { step: Some(operation.into()), expected, is_for_topic, searched }
    }

    pub(super) fn into_operation(self) -> Result<Operation, ApiError> {
        let step = self.step.ok_or_else(|| unreadable("an operation is unknown"))?;
        let operation = step.into_forwarded()?;
        let reach = match self.searched {
            Some(WireLiveKeys { records, partitions }) => {
                let live_key = |(record, partition)| LiveKey { record, partition };
                Reach::Searched(records.into_iter().zip(partitions).map(live_key).collect())
            }
            None if self.is_for_topic => Reach::Topic,
            None => Reach::Stream,
        };
        let expected = self.expected.map(|WireExpectedSettings { retention, is_compacted }| {
            Box::new(ExpectedSettings { retention: retention_of(retention), is_compacted })
        });
        Ok(Operation { reach, expected, ..operation })
    }
}

/// An operation, in the messages of the service `Streams` where it has one.
#[derive(Clone, PartialEq, prost::Oneof)]
enum WireStep {
    #[prost(message, tag = "1")]
    Append(Appending),
    #[prost(message, tag = "2")]
    Position(v1::PositionChange),
    #[prost(message, tag = "3")]
    Trim(v1::StreamTrim),
    #[prost(message, tag = "4")]
    Change(v1::ChangeStreamRequest),
    #[prost(message, tag = "5")]
    Partition(Partitioning),
    #[prost(message, tag = "6")]
    Settings(WireSetting),
    #[prost(message, tag = "7")]
    RequiringIdle(RequiringIdle),
    #[prost(message, tag = "8")]
    Queue(QueueStep),
}

/// A `StreamAppend` whose records are encoded, so that only one at a time has its headers as a
/// list.
#[derive(Clone, PartialEq, prost::Message)]
struct Appending {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    records: Vec<Bytes>,
    #[prost(uint64, optional, tag = "3")]
    expect_next: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    stream_id: Option<u64>,
}

/// An [`Action::Partition`].
#[derive(Clone, PartialEq, prost::Message)]
struct Partitioning {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(uint64, optional, tag = "2")]
    stream_id: Option<u64>,
    #[prost(uint32, tag = "3")]
    count: u32,
    #[prost(message, optional, tag = "4")]
    create: Option<v1::Retention>,
}

/// An [`Action::Settings`] or an [`Action::CreateWith`].
#[derive(Clone, PartialEq, prost::Message)]
struct WireSetting {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(uint64, optional, tag = "2")]
    stream_id: Option<u64>,
    #[prost(message, repeated, tag = "3")]
    changes: Vec<NamedValue>,
    #[prost(message, optional, tag = "4")]
    create: Option<v1::Retention>,
    /// If set, it is an [`Action::GroupSettings`].
    #[prost(string, optional, tag = "5")]
    group: Option<String>,
}

/// An [`Action::RequireIdle`].
#[derive(Clone, PartialEq, prost::Message)]
struct RequiringIdle {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(uint64, optional, tag = "2")]
    stream_id: Option<u64>,
    #[prost(string, tag = "3")]
    group: String,
    #[prost(uint64, tag = "4")]
    idle_ms: u64,
    #[prost(bool, tag = "5")]
    deletes: bool,
    #[prost(string, repeated, tag = "6")]
    prefixes: Vec<String>,
}

/// An [`Action::Queue`].
#[derive(Clone, PartialEq, prost::Message)]
struct QueueStep {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(uint64, optional, tag = "2")]
    stream_id: Option<u64>,
    #[prost(string, tag = "3")]
    queue: String,
    #[prost(bytes = "vec", tag = "4")]
    action: Vec<u8>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct NamedValue {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, optional, tag = "2")]
    value: Option<String>,
}

impl WireStep {
    /// Checks a step that a peer has forwarded. It must accept all that release 0.4.0 does.
    fn into_forwarded(self) -> Result<Operation, ApiError> {
        let (stream, stream_id) = self.stream();
        let stream = Target::parse(stream)?.name;
        let accepts_loss = matches!(
            self,
            Self::Trim(v1::StreamTrim { accept_loss: true, .. })
                | Self::Change(v1::ChangeStreamRequest { accept_loss: true, .. })
                | Self::Position(v1::PositionChange { force: true, .. })
        );
        let action = self.into_action().map_err(|error| of_stream(&stream, error))?;
        Ok(Operation { stream_id, accepts_loss, ..Operation::new(stream, action) })
    }

    /// Returns the name and the id of its stream.
    fn stream(&self) -> (&str, Option<u64>) {
        match self {
            Self::Append(append) => (&append.stream, append.stream_id),
            Self::Position(position) => (&position.stream, position.stream_id),
            Self::Trim(trim) => (&trim.stream, trim.stream_id),
            Self::Change(change) => (&change.stream, change.stream_id),
            Self::Partition(partition) => (&partition.stream, partition.stream_id),
            Self::Settings(setting) => (&setting.stream, setting.stream_id),
            Self::RequiringIdle(check) => (&check.stream, check.stream_id),
            Self::Queue(step) => (&step.stream, step.stream_id),
        }
    }

    fn into_action(self) -> Result<Action, ApiError> {
        let invalid = |why: &str| ApiError::new(Reason::Invalid, why);
        Ok(match self {
            Self::Append(Appending { records, expect_next, .. }) => {
                let record = |encoded| v1::NewRecord::decode(encoded).map(record_of);
                let records: Result<_, _> = records.into_iter().map(record).collect();
                append_of(records.map_err(|error| invalid(&error.to_string()))?, expect_next)?
            }
            Self::Position(change) => position_action(change)?,
            Self::Trim(trim) => trim_action(&trim)?,
            Self::Partition(Partitioning { count, create, .. }) => {
                Action::Partition { count, create: create.map(retention_of) }
            }
            Self::Settings(WireSetting { changes, create, group, .. }) => {
                let changes =
                    changes.into_iter().map(|change| (change.name, change.value)).collect();
                match create {
                    Some(limits) => Action::CreateWith(retention_of(limits), changes),
                    None if let Some(group) = group => {
                        Action::GroupSettings(group_name(&group)?, changes)
                    }
                    None => Action::Settings(changes),
                }
            }
            Self::RequiringIdle(RequiringIdle { group, idle_ms, deletes, prefixes, .. }) => {
                Action::RequireIdle {
                    group: group_name(&group)?,
                    idle: Duration::from_millis(idle_ms),
                    deletes,
                    prefixes,
                }
            }
            Self::Queue(QueueStep { queue, action, .. }) => {
                let action = QueueAction::decode(&action)
                    .ok_or_else(|| invalid("the step of a queue is unknown"))?;
                Action::Queue(group_name(&queue)?, Box::new(action))
            }
            Self::Change(request) => change_action(&request)?,
        })
    }
}

impl From<&Operation> for WireStep {
    fn from(operation: &Operation) -> Self {
        let stream = operation.stream.to_string();
        let stream_id = operation.stream_id;
        let accept_loss = operation.accepts_loss;
        let setting = |changes: &SettingChanges, create, group| {
            let changes = changes.iter().cloned().map(|(name, value)| NamedValue { name, value });
            let stream = operation.stream.to_string();
            let changes = changes.collect();
            Self::Settings(WireSetting { stream, stream_id, changes, create, group })
        };
        let change = match &operation.action {
            Action::Append { records, expect_next } => {
                let record = |record: &NewRecord| v1::NewRecord {
                    value: record.value.clone(),
                    key: record.key.clone(),
                    headers: record.headers.to_vec().into_iter().map(header_message).collect(),
                    time_ms: record.time_ms,
                };
                let records = records.iter().map(|new| record(new).encode_to_vec().into());
                let records = records.collect();
                let expect_next = *expect_next;
                return Self::Append(Appending { stream, records, expect_next, stream_id });
            }
            Action::Position { consumer, next_seq, expect_seq, note, purged_seq } => {
                return Self::Position(v1::PositionChange {
                    stream,
                    consumer: consumer.to_string(),
                    next_seq: *next_seq,
                    expect_seq: *expect_seq,
                    note: note.clone(),
                    purged_seq: *purged_seq,
                    force: accept_loss,
                    stream_id,
                });
            }
            Action::Trim(to) => {
                let what = Some(match *to {
                    TrimTo::Before(seq) => What::Before(seq),
                    TrimTo::Keep(count) => What::Keep(count),
                    TrimTo::OlderThan(age) => What::OlderThanMs(millis(age)),
                });
                return Self::Trim(v1::StreamTrim { stream, stream_id, what, accept_loss });
            }
            Action::Partition { count, create } => {
                let count = *count;
                let create = create.map(retention_message);
                return Self::Partition(Partitioning { stream, stream_id, count, create });
            }
            Action::RequireIdle { group, idle, deletes, prefixes } => {
                let group = group.to_string();
                let idle_ms = millis(*idle);
                let deletes = *deletes;
                return Self::RequiringIdle(RequiringIdle {
                    stream,
                    stream_id,
                    group,
                    idle_ms,
                    deletes,
                    prefixes: prefixes.clone(),
                });
            }
            Action::Queue(queue, step) => {
                let queue = queue.to_string();
                let mut action = Vec::new();
                step.encode(&mut action);
                return Self::Queue(QueueStep { stream, stream_id, queue, action });
            }
            Action::Settings(changes) => return setting(changes, None, None),
            Action::GroupSettings(group, changes) => {
                return setting(changes, None, Some(group.to_string()));
            }
            Action::CreateWith(limits, changes) => {
                return setting(changes, Some(retention_message(*limits)), None);
            }
            Action::Compact => {
                let request = v1::ChangeStreamRequest { stream, stream_id, ..Default::default() };
                return Self::Change(v1::ChangeStreamRequest { compact: true, ..request });
            }
            Action::Produce { .. } | Action::Commit { .. } | Action::Import(_) => {
                unreachable!("it is not forwarded")
            }
            Action::Create(limits) => Change::Create(retention_message(*limits)),
            Action::Configure(limits) => Change::Configure(retention_message(*limits)),
            Action::Delete => Change::Delete(true),
        };
        let change = Some(change);
        Self::Change(v1::ChangeStreamRequest {
            stream,
            stream_id,
            change,
            accept_loss,
            ..Default::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::steps::Append;

    /// Release 0.4.0 forwards a `StreamAppend`.
    #[test]
    fn a_forwarded_append_has_the_bytes_of_the_schema() {
        let records = vec![v1::NewRecord::new("v").with_header("h", ""), v1::NewRecord::default()];
        let (stream, expect_next, stream_id) = ("s".to_owned(), Some(3), Some(4));
        let sent = v1::StreamAppend { stream, records, expect_next, stream_id };
        let operation = Append::from(sent.clone()).into_operation().unwrap();
        let WireStep::Append(forwarded) = WireStep::from(&operation) else { panic!("no append") };
        assert_eq!(forwarded.encode_to_vec(), sent.encode_to_vec());
        assert_eq!(WireStep::Append(forwarded).into_forwarded().unwrap().action, operation.action);
    }
}
