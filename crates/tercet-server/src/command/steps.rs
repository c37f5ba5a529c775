//! Turns the messages of the service `Streams` into operations, and back. Clients and forwarding peers
//! send the same messages, so both get the same checks.

use std::time::Duration;

use bytes::Bytes;
use prost::Message as _;
use tercet_client::v1::change_stream_request::Change;
use tercet_client::v1::stream_trim::What;
use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{
    Action, Compaction, ConsumerName, Header, NOTE_BYTES_MAX, Name, NewRecord, Operation,
    QueueAction, Retention, SettingChanges, TrimTo,
};

use super::{Target, of_stream};
use crate::config::APPEND_BYTES_MIN;

/// An operation, as a client words it.
#[derive(Clone, PartialEq, prost::Oneof)]
pub(crate) enum WireStep {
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

/// A `StreamAppend` whose records are encoded, so that only one at a time has its headers as a list.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Appending {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(bytes = "bytes", repeated, tag = "2")]
    records: Vec<Bytes>,
    #[prost(uint64, optional, tag = "3")]
    expect_next: Option<u64>,
    #[prost(uint64, optional, tag = "4")]
    stream_id: Option<u64>,
}

/// An append of a client that is not checked yet.
pub(crate) struct Append {
    pub(crate) stream: String,
    pub(crate) records: Vec<NewRecord>,
    pub(crate) expect_next: Option<u64>,
    pub(crate) stream_id: Option<u64>,
}

impl From<v1::StreamAppend> for Append {
    fn from(
        v1::StreamAppend { stream, records, expect_next, stream_id }: v1::StreamAppend,
    ) -> Self {
        let records = records.into_iter().map(record_of).collect();
        Self { stream, records, expect_next, stream_id }
    }
}

impl Append {
    /// Checks it as [`WireStep::into_operation`] does.
    pub(crate) fn into_operation(self) -> Result<Operation, ApiError> {
        let Self { stream, records, expect_next, stream_id } = self;
        let target = Target::parse(&stream)?;
        let action =
            append_of(records, expect_next).map_err(|error| of_stream(&target.name, error))?;
        Ok(target.operation(stream_id, action))
    }
}

fn append_of(records: Vec<NewRecord>, expect_next: Option<u64>) -> Result<Action, ApiError> {
    if records.is_empty() {
        return Err(ApiError::new(Reason::Invalid, "an append has one record at least"));
    }
    Ok(Action::Append { records, expect_next })
}

/// An [`Action::Partition`]. Only peers send this message.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct Partitioning {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(uint64, optional, tag = "2")]
    stream_id: Option<u64>,
    #[prost(uint32, tag = "3")]
    count: u32,
    #[prost(message, optional, tag = "4")]
    create: Option<v1::Retention>,
}

/// An [`Action::Settings`] or an [`Action::CreateWith`], which only peers send, too.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct WireSetting {
    #[prost(string, tag = "1")]
    stream: String,
    #[prost(uint64, optional, tag = "2")]
    stream_id: Option<u64>,
    #[prost(message, repeated, tag = "3")]
    changes: Vec<NamedValue>,
    #[prost(message, optional, tag = "4")]
    create: Option<v1::Retention>,
    /// If set, it is an [`Action::GroupSettings`]. No node sends that before cluster version 5.
    #[prost(string, optional, tag = "5")]
    group: Option<String>,
}

/// An [`Action::RequireIdle`], which only peers send, too.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct RequiringIdle {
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
    /// A leader of release 0.3.0 skips this field, and so relies on the sender's check alone.
    #[prost(string, repeated, tag = "6")]
    prefixes: Vec<String>,
}

/// An [`Action::Queue`]. Only peers send it, and none before cluster version 5.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct QueueStep {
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

/// Checks the change of a stream that a client asks for. A compaction and partitions take further operations.
///
/// # Errors
/// As [`WireStep::into_operation`].
pub(crate) fn operations_of_change(
    mut request: v1::ChangeStreamRequest,
) -> Result<Vec<Operation>, ApiError> {
    let (compaction, partitions) = (request.compaction.take(), request.partitions.take());
    let operation = WireStep::Change(request).into_operation()?;
    let invalid = |why| Err(of_stream(&operation.stream, ApiError::new(Reason::Invalid, why)));
    let is_setting = matches!(operation.action, Action::Create(_) | Action::Configure(_));
    let (first, settings) = match (compaction, &operation.action) {
        (None, _) if partitions.is_some() && !is_setting => {
            return invalid("partitions go with create or configure");
        }
        (None, action) => (action.clone(), None),
        (Some(_), _) if operation.stream.is_default() => {
            return invalid("it cannot be compacted: use a named stream");
        }
        (Some(_), _) if !is_setting => {
            return invalid("a compaction goes with create or configure");
        }
        (Some(compaction), Action::Create(limits)) => {
            let enabled = compaction.enabled.or(Some(true));
            (
                Action::CreateWith(*limits, settings_of(v1::Compaction { enabled, ..compaction })),
                None,
            )
        }
        (Some(compaction), action) => {
            (action.clone(), Some(Action::Settings(settings_of(compaction))))
        }
    };
    let partitions = partitions.map(|count| Action::Partition { count, create: None });
    let actions = [Some(first), partitions, settings].into_iter().flatten();
    Ok(actions.map(|action| Operation { action, ..operation.clone() }).collect())
}

/// Returns the settings of a topic that stand for a compaction.
fn settings_of(compaction: v1::Compaction) -> SettingChanges {
    let v1::Compaction { enabled, tombstone_retention_ms, min_lag_ms } = compaction;
    // Kafka's clients read these as signed numbers.
    let time = |ms: Option<u64>| ms.map(|ms| Some(ms.min(i64::MAX.cast_unsigned()).to_string()));
    let changes = [
        (Compaction::POLICY, enabled.map(|is_on| is_on.then(|| "compact".to_owned()))),
        (Compaction::TOMBSTONE_RETENTION, time(tombstone_retention_ms)),
        (Compaction::MIN_LAG, time(min_lag_ms)),
    ];
    changes.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?))).collect()
}

impl WireStep {
    /// Checks the step of a client.
    ///
    /// # Errors
    /// `INVALID` or `TOO_LARGE`, with the stream.
    pub(crate) fn into_operation(self) -> Result<Operation, ApiError> {
        let (stream, stream_id) = self.stream();
        let target = Target::parse(stream)?;
        let is_change = matches!(self, Self::Change(_));
        if is_change && target.has_number && target.name.split().1 == 0 {
            let why =
                "it is a partition: name the topic without a number, which changes all partitions";
            return Err(ApiError::new(Reason::Invalid, format!("stream {target}: {why}")));
        }
        let operation = self.into_forwarded()?;
        let accepts_loss = operation.accepts_loss;
        let operation = match is_change {
            true => operation,
            false => Operation { accepts_loss, ..target.operation(stream_id, operation.action) },
        };
        if let Action::Create(limits) | Action::Configure(limits) = &operation.action {
            check_size_limit(limits.bytes)
                .map_err(|why| of_stream(&operation.stream, ApiError::new(Reason::Invalid, why)))?;
        }
        Ok(operation)
    }

    /// Checks a step that a peer has forwarded. It must accept all that an earlier release does.
    pub(crate) fn into_forwarded(self) -> Result<Operation, ApiError> {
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
            Self::Position(v1::PositionChange {
                consumer,
                next_seq,
                expect_seq,
                note,
                purged_seq,
                ..
            }) => {
                if note.len() > NOTE_BYTES_MAX {
                    let why =
                        format!("a note of {} bytes; {NOTE_BYTES_MAX} are allowed", note.len());
                    return Err(ApiError::new(Reason::TooLarge, why));
                }
                Action::Position {
                    consumer: match next_seq {
                        None => group_name(&consumer)?,
                        Some(_) => consumer_name(&consumer)?,
                    },
                    next_seq,
                    expect_seq,
                    note,
                    purged_seq,
                }
            }
            Self::Trim(trim) => Action::Trim(match trim.what {
                Some(What::Before(seq)) => TrimTo::Before(seq),
                Some(What::Keep(count)) => TrimTo::Keep(count),
                Some(What::OlderThanMs(ms)) => TrimTo::OlderThan(Duration::from_millis(ms)),
                None => {
                    return Err(invalid("a trim needs one of before, keep and older_than_ms"));
                }
            }),
            Self::Partition(Partitioning { count, create, .. }) => {
                Action::Partition { count, create: create.map(retention_of) }
            }
            Self::Settings(WireSetting { changes, create, group, .. }) => {
                let changes = changes.into_iter().map(|it| (it.name, it.value)).collect();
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
            Self::Change(request) if request.compact => match request.change {
                Some(_) => return Err(invalid("compact stands alone: send the change first")),
                None => Action::Compact,
            },
            Self::Change(request) => match request.change {
                Some(Change::Create(limits)) => {
                    let set = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
                    Action::Create(retention_of(v1::Retention {
                        age_ms: set(limits.age_ms),
                        bytes: set(limits.bytes),
                        records: set(limits.records),
                    }))
                }
                Some(Change::Configure(limits)) => Action::Configure(retention_of(limits)),
                Some(Change::Delete(true)) => Action::Delete,
                Some(Change::Delete(false)) | None => {
                    return Err(invalid(
                        "say what to change: create, configure, compact or delete",
                    ));
                }
            },
        })
    }
}

impl From<&Operation> for WireStep {
    fn from(operation: &Operation) -> Self {
        let (stream, stream_id) = (operation.stream.to_string(), operation.stream_id);
        let accept_loss = operation.accepts_loss;
        let setting = |changes: &SettingChanges, create, group| {
            let changes = changes.iter().cloned().map(|(name, value)| NamedValue { name, value });
            let (stream, changes) = (operation.stream.to_string(), changes.collect());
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
                let records = records.iter().map(|it| record(it).encode_to_vec().into());
                let (records, expect_next) = (records.collect(), *expect_next);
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
                let (count, create) = (*count, create.map(retention_message));
                return Self::Partition(Partitioning { stream, stream_id, count, create });
            }
            Action::RequireIdle { group, idle, deletes, prefixes } => {
                let (group, idle_ms, deletes) = (group.to_string(), millis(*idle), *deletes);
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
                let (queue, mut action) = (queue.to_string(), Vec::new());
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

/// Refuses a limit of size that no append fits into. 0 stands for no limit.
pub(crate) fn check_size_limit(bytes: Option<u64>) -> Result<(), String> {
    let Some(bytes @ 1..APPEND_BYTES_MIN) = bytes else { return Ok(()) };
    Err(format!(
        "a limit of {bytes} bytes would delete all records, and refuse every append (the smallest takes \
         {APPEND_BYTES_MIN} bytes): give a larger size, or empty the stream with a trim"
    ))
}

/// Checks the name of a consumer. It is any text, but an empty one is more likely a mistake.
pub(crate) fn consumer_name(text: &str) -> Result<ConsumerName, ApiError> {
    let name = if text.is_empty() { Err("a name is not empty".to_owned()) } else { text.parse() };
    name.map_err(|why| super::invalid(format!("consumer {}: {why}", super::quoted(text))))
}

/// Checks the name of a consumer that may exist. A Kafka client may have committed under the empty name.
pub(crate) fn group_name(text: &str) -> Result<ConsumerName, ApiError> {
    text.parse().or_else(|_| consumer_name(text))
}

/// Checks the name of a topic, or of a single stream, as `kind` says.
pub(crate) fn name_of(kind: &str, text: &str) -> Result<Name, ApiError> {
    if kind == "stream" && !text.is_empty() {
        return Ok(Target::parse(text)?.name);
    }
    let bad = |why| format!("{kind} {}: {why}", crate::command::quoted(text));
    // Only a stream has partitions. The parser's message lists the characters, without the colon.
    let checked = if text.contains(':') { ":" } else { text };
    checked.parse().map_err(|why: String| ApiError::new(Reason::Invalid, bad(why)))
}

fn record_of(v1::NewRecord { value, key, headers, time_ms }: v1::NewRecord) -> NewRecord {
    let header = |v1::Header { name, value }| Header { name, value };
    NewRecord { value, key, headers: headers.into_iter().map(header).collect(), time_ms }
}

pub(crate) fn header_message(Header { name, value }: Header) -> v1::Header {
    v1::Header { name, value }
}

pub(crate) fn retention_of(v1::Retention { age_ms, bytes, records }: v1::Retention) -> Retention {
    Retention { age: age_ms.map(Duration::from_millis), bytes, records }
}

pub(crate) fn retention_message(Retention { age, bytes, records }: Retention) -> v1::Retention {
    v1::Retention { age_ms: age.map(millis), bytes, records }
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns an operation of each kind, with all of its fields set.
#[cfg(any(test, feature = "fuzzing"))]
pub(crate) fn of_each_kind() -> Vec<Operation> {
    let name: Name = "a.b".parse().expect("it is a name");
    let bytes = |text: &'static str| Some(text.into());
    let header = |value| Header { name: "h".to_owned(), value };
    let headers = vec![header(bytes("")), header(None)];
    let full =
        NewRecord { value: bytes(""), key: bytes("k"), headers: headers.into(), time_ms: Some(0) };
    let age = Duration::from_millis(1500);
    let (consumer, note) = ("a.b".parse().expect("it is a name"), "ä".to_owned());
    [
        Action::Trim(TrimTo::Before(2)),
        Action::Trim(TrimTo::Keep(0)),
        Action::Trim(TrimTo::OlderThan(age)),
        Action::Append { records: vec![full, NewRecord::default()], expect_next: Some(3) },
        Action::Position {
            consumer,
            next_seq: Some(4),
            expect_seq: Some(0),
            note,
            purged_seq: Some(9),
        },
        Action::Create(Retention { age: Some(age), bytes: None, records: Some(5) }),
        Action::Configure(Retention { age: Some(Duration::ZERO), bytes: Some(0), records: None }),
        Action::Delete,
        Action::Compact,
        Action::Queue("q".parse().expect("it is a name"), QueueAction::Revive(vec![1, 3]).into()),
        Action::GroupSettings("g".parse().expect("it is a name"), vec![("a".to_owned(), None)]),
        Action::RequireIdle {
            group: "ä b".parse().expect("it is a name"),
            idle: age,
            deletes: true,
            prefixes: vec![String::new(), "a.".to_owned()],
        },
        Action::CreateWith(Retention::default(), vec![("a".to_owned(), Some("b".to_owned()))]),
        Action::Settings(vec![("a".to_owned(), Some(String::new())), ("b".to_owned(), None)]),
        Action::Partition {
            count: 7,
            create: Some(Retention { bytes: Some(0), ..Retention::default() }),
        },
    ]
    .map(|action| Operation {
        stream_id: Some(6),
        accepts_loss: matches!(action, Action::Trim(_) | Action::Configure(_)),
        ..Operation::new(name.clone(), action)
    })
    .into()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Earlier releases forward a `StreamAppend`.
    #[test]
    fn a_forwarded_append_has_the_bytes_of_the_schema() {
        let records = vec![v1::NewRecord::new("v").with_header("h", ""), v1::NewRecord::default()];
        let (stream, expect_next, stream_id) = ("s".to_owned(), Some(3), Some(4));
        let sent = v1::StreamAppend { stream, records, expect_next, stream_id };
        let operation = Append::from(sent.clone()).into_operation().unwrap();
        let WireStep::Append(forwarded) = WireStep::from(&operation) else { panic!("no append") };
        assert_eq!(forwarded.encode_to_vec(), sent.encode_to_vec());
        assert_eq!(WireStep::Append(forwarded).into_operation(), Ok(operation));
    }
}
