//! Checks the messages of the gRPC service `Streams`, and turns them into *operations*: the steps
//! of an atomic request, each an action on one stream. HTTP makes the same messages, so both
//! protocols get the same checks. The file also checks names, and converts records and limits.

use std::time::Duration;

use tercet_client::v1::change_stream_request::Change;
use tercet_client::v1::stream_trim::What;
use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{
    Action, Compaction, ConsumerName, Header, NOTE_BYTES_MAX, Name, NewRecord, Operation,
    Retention, SettingChanges, TrimTo,
};

use super::{Target, of_stream};
use crate::config::APPEND_BYTES_MIN;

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
    /// Checks it. An error names the stream.
    pub(crate) fn into_operation(self) -> Result<Operation, ApiError> {
        let Self { stream, records, expect_next, stream_id } = self;
        let target = Target::parse(&stream)?;
        let action =
            append_of(records, expect_next).map_err(|error| of_stream(&target.name, error))?;
        Ok(target.operation(stream_id, action))
    }
}

pub(super) fn append_of(
    records: Vec<NewRecord>,
    expect_next: Option<u64>,
) -> Result<Action, ApiError> {
    if records.is_empty() {
        return Err(ApiError::new(Reason::Invalid, "an append has one record at least"));
    }
    Ok(Action::Append { records, expect_next })
}

/// Checks the trim that a client asks for.
pub(crate) fn operation_of_trim(trim: &v1::StreamTrim) -> Result<Operation, ApiError> {
    let target = Target::parse(&trim.stream)?;
    let action = trim_action(trim).map_err(|error| of_stream(&target.name, error))?;
    Ok(Operation { accepts_loss: trim.accept_loss, ..target.operation(trim.stream_id, action) })
}

pub(super) fn trim_action(trim: &v1::StreamTrim) -> Result<Action, ApiError> {
    let to = match trim.what {
        Some(What::Before(seq)) => TrimTo::Before(seq),
        Some(What::Keep(count)) => TrimTo::Keep(count),
        Some(What::OlderThanMs(ms)) => TrimTo::OlderThan(Duration::from_millis(ms)),
        None => return Err(super::invalid("a trim needs one of before, keep and older_than_ms")),
    };
    Ok(Action::Trim(to))
}

/// Checks the change of a position that a client asks for.
pub(crate) fn operation_of_position(change: v1::PositionChange) -> Result<Operation, ApiError> {
    let target = Target::parse(&change.stream)?;
    let v1::PositionChange { stream_id, force, .. } = change;
    let action = position_action(change).map_err(|error| of_stream(&target.name, error))?;
    Ok(Operation { accepts_loss: force, ..target.operation(stream_id, action) })
}

pub(super) fn position_action(change: v1::PositionChange) -> Result<Action, ApiError> {
    let v1::PositionChange { consumer, next_seq, expect_seq, note, purged_seq, .. } = change;
    if note.len() > NOTE_BYTES_MAX {
        let why = format!("a note of {} bytes; {NOTE_BYTES_MAX} are allowed", note.len());
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    // A deletion may also name the consumer with the empty name.
    let consumer = match next_seq {
        None => group_name(&consumer)?,
        Some(_) => consumer_name(&consumer)?,
    };
    Ok(Action::Position { consumer, next_seq, expect_seq, note, purged_seq })
}

/// Checks a change of a stream, apart from its compaction and its partitions.
fn operation_of_change(request: &v1::ChangeStreamRequest) -> Result<Operation, ApiError> {
    let target = Target::parse(&request.stream)?;
    let names_partition_0 = target.has_number && target.name.split().1 == 0;
    if names_partition_0 {
        let why =
            "it is a partition: name the topic without a number, which changes all partitions";
        return Err(super::invalid(format!("stream {target}: {why}")));
    }
    let action = change_action(request).map_err(|error| of_stream(&target.name, error))?;
    if let Action::Create(limits) | Action::Configure(limits) = &action {
        check_size_limit(limits.bytes)
            .map_err(|why| of_stream(&target.name, super::invalid(why)))?;
    }
    Ok(Operation {
        stream_id: request.stream_id,
        accepts_loss: request.accept_loss,
        ..Operation::new(target.name, action)
    })
}

pub(super) fn change_action(request: &v1::ChangeStreamRequest) -> Result<Action, ApiError> {
    match request.change {
        None if request.compact => Ok(Action::Compact),
        Some(_) if request.compact => {
            Err(super::invalid("compact stands alone: send the change first"))
        }
        Some(Change::Create(limits)) => {
            let unless_zero = |limit: Option<u64>| limit.filter(|limit| *limit > 0);
            Ok(Action::Create(retention_of(v1::Retention {
                age_ms: unless_zero(limits.age_ms),
                bytes: unless_zero(limits.bytes),
                records: unless_zero(limits.records),
            })))
        }
        Some(Change::Configure(limits)) => Ok(Action::Configure(retention_of(limits))),
        Some(Change::Delete(true)) => Ok(Action::Delete),
        Some(Change::Delete(false)) | None => {
            Err(super::invalid("say what to change: create, configure, compact or delete"))
        }
    }
}

/// Checks the change of a stream that a client asks for. A compaction and partitions take further
/// operations.
pub(crate) fn operations_of_change(
    mut request: v1::ChangeStreamRequest,
) -> Result<Vec<Operation>, ApiError> {
    let compaction = request.compaction.take();
    let partitions = request.partitions.take();
    let operation = operation_of_change(&request)?;
    let invalid = |why| Err(of_stream(&operation.stream, ApiError::new(Reason::Invalid, why)));
    let is_setting = matches!(operation.action, Action::Create(_) | Action::Configure(_));
    if compaction.is_some() && operation.stream.is_default() {
        return invalid("it cannot be compacted: use a named stream");
    }
    if compaction.is_some() && !is_setting {
        return invalid("a compaction goes with create or configure");
    }
    if partitions.is_some() && !is_setting {
        return invalid("partitions go with create or configure");
    }

    // A new stream gets its compaction in the same operation, and an existing one in a further one.
    let mut first = operation.action.clone();
    let mut settings = None;
    if let Some(compaction) = compaction {
        if let Action::Create(limits) = operation.action {
            let enabled = compaction.enabled.or(Some(true));
            first =
                Action::CreateWith(limits, settings_of(v1::Compaction { enabled, ..compaction }));
        } else {
            settings = Some(Action::Settings(settings_of(compaction)));
        }
    }
    let partitions = partitions.map(|count| Action::Partition { count, create: None });
    let actions = [Some(first), partitions, settings].into_iter().flatten();
    Ok(actions.map(|action| Operation { action, ..operation.clone() }).collect())
}

/// Returns the settings of a topic that stand for a compaction. A field that is not set changes
/// nothing, and a compaction that is turned off removes the policy.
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

/// Checks the name of a consumer that may exist. A Kafka client may have committed under the empty
/// name.
pub(crate) fn group_name(text: &str) -> Result<ConsumerName, ApiError> {
    text.parse().or_else(|_| consumer_name(text))
}

/// Checks the name of a topic, or of a single stream, as `kind` says.
pub(crate) fn name_of(kind: &str, text: &str) -> Result<Name, ApiError> {
    if kind == "stream" && !text.is_empty() {
        return Ok(Target::parse(text)?.name);
    }
    let bad = |why| format!("{kind} {}: {why}", crate::command::quoted(text));
    // The name of a topic has no colon, though the parser takes one for a partition. So a text with
    // a colon is replaced by one that the parser refuses, with the list of allowed characters.
    let checked = if text.contains(':') { ":" } else { text };
    checked.parse().map_err(|why: String| ApiError::new(Reason::Invalid, bad(why)))
}

pub(super) fn record_of(
    v1::NewRecord { value, key, headers, time_ms }: v1::NewRecord,
) -> NewRecord {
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
    use tercet_streams::QueueAction;

    let name: Name = "a.b".parse().expect("it is a name");
    let bytes = |text: &'static str| Some(text.into());
    let header = |value| Header { name: "h".to_owned(), value };
    let headers = vec![header(bytes("")), header(None)];
    let full =
        NewRecord { value: bytes(""), key: bytes("k"), headers: headers.into(), time_ms: Some(0) };
    let age = Duration::from_millis(1500);
    let consumer = "a.b".parse().expect("it is a name");
    let note = "ä".to_owned();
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
