//! The requests that clients make of streams, and the reasons for which they are refused.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::batch::Headers;
use crate::config::Retention;

/// The maximum length of the name of a stream or a consumer, in bytes.
pub const NAME_BYTES_MAX: usize = 249;
/// The maximum length of the note of a position, in bytes.
pub const NOTE_BYTES_MAX: usize = 255;
/// The maximum number of operations in a request: 100 each of appends, positions and trims.
pub const OPERATIONS_MAX: usize = 300;
/// The maximum number of partitions of a stream.
pub const PARTITIONS_MAX: u32 = 100;
/// The name of the stream that a request without a name is for.
pub const DEFAULT_STREAM: &str = "default";

/// The valid name of a stream or a consumer. Partition 3 of the stream `orders` is the stream `orders:3`, and
/// partition 0 is `orders` itself.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Name(Arc<str>);

impl Name {
    /// Returns [`DEFAULT_STREAM`].
    pub fn default_stream() -> Self {
        Self(DEFAULT_STREAM.into())
    }

    /// Returns whether this is [`DEFAULT_STREAM`].
    pub fn is_default(&self) -> bool {
        self.as_str() == DEFAULT_STREAM
    }

    /// Returns the name as a text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name without the number of its partition, and that number.
    pub fn split(&self) -> (&str, u32) {
        split_partition(&self.0)
    }

    /// Returns the name of another partition of the same stream, or `None` if there can be none.
    pub fn partition(&self, number: u32) -> Option<Self> {
        match (self.split(), number) {
            ((_, own), _) if own == number => Some(self.clone()),
            ((first, _), 0) => Some(Self(first.into())),
            ((first, _), 1..PARTITIONS_MAX) => Some(Self(format!("{first}:{number}").into())),
            _ => None,
        }
    }
}

/// Splits off the number of a partition, if it is written in its one way.
fn split_partition(text: &str) -> (&str, u32) {
    let suffix = text.split_once(':').filter(|(_, digits)| !digits.starts_with(['0', '+']));
    let found = suffix.and_then(|(first, digits)| Some((first, digits.parse().ok()?)));
    found.filter(|(_, number)| *number < PARTITIONS_MAX).unwrap_or((text, 0))
}

impl FromStr for Name {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
        let (first, _) = split_partition(text);
        let fits = (1..=NAME_BYTES_MAX).contains(&first.len());
        if fits && first.bytes().all(is_allowed) && first != "." && first != ".." {
            return Ok(Self(text.into()));
        }
        let hint = if text.contains(':') {
            "; partition 3 of the stream a is a:3, and partition 0 is a"
        } else {
            ""
        };
        Err(format!(
            "a name has 1 to {NAME_BYTES_MAX} of the characters A-Z, a-z, 0-9, '.', '_' and '-', and is \
             neither \".\" nor \"..\"{hint}"
        ))
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A header of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Header {
    /// The name, which other headers of the record may repeat.
    pub name: String,
    /// The value. An absent one differs from an empty one.
    pub value: Option<Bytes>,
}

impl Header {
    /// Returns the size of the name and the value, with their lengths.
    pub(crate) fn bytes(&self) -> usize {
        8 + self.name.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// A record to append.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NewRecord {
    /// The value. An absent one differs from an empty one.
    pub value: Option<Bytes>,
    /// The record key, which only readers interpret.
    pub key: Option<Bytes>,
    /// The headers, in order.
    pub headers: Headers,
    /// The time in milliseconds since 1970. With `None`, the record gets the leader's.
    pub time_ms: Option<u64>,
}

impl From<Bytes> for NewRecord {
    fn from(value: Bytes) -> Self {
        Self { value: Some(value), ..Self::default() }
    }
}

impl NewRecord {
    /// Returns whether the record is a value and nothing else, as those of a plain submit are.
    pub fn is_plain(&self) -> bool {
        self.value.is_some()
            && self.key.is_none()
            && self.headers.is_empty()
            && self.time_ms.is_none()
    }

    /// Returns the size that counts for limits: the value, the key, and the headers with their lengths.
    pub fn bytes(&self) -> usize {
        bytes_of(&self.value, &self.key, &[]) + self.headers.bytes()
    }
}

/// A committed record of a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamRecord {
    /// The sequence number in the stream, from 1.
    pub seq: u64,
    /// The writer's time or else the leader's, in milliseconds since 1970.
    pub time_ms: u64,
    /// The value. An absent one differs from an empty one.
    pub value: Option<Bytes>,
    /// The record key.
    pub key: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

impl StreamRecord {
    /// Returns the size as [`NewRecord::bytes`] counts it.
    pub fn bytes(&self) -> usize {
        bytes_of(&self.value, &self.key, &self.headers)
    }
}

fn bytes_of(value: &Option<Bytes>, key: &Option<Bytes>, headers: &[Header]) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    length(value) + length(key) + headers.iter().map(Header::bytes).sum::<usize>()
}

/// One step of an atomic request. Each step has one number as its result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The stream.
    pub stream: Name,
    /// If set, the stream must exist with this id.
    pub stream_id: Option<u64>,
    /// The step.
    pub action: Action,
}

/// The step of an [`Operation`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// Appends records, and creates the stream if necessary. The result is the number of the first.
    Append {
        /// The records, at least one.
        records: Vec<NewRecord>,
        /// If set, the first record must get this sequence number.
        expect_next: Option<u64>,
    },
    /// Stores or deletes the position of a consumer. The result is the id of the stream.
    Position {
        /// The consumer.
        consumer: Name,
        /// The next record that the consumer reads. `None` deletes the position.
        next_seq: Option<u64>,
        /// If set, this position must be stored now. 0 stands for none.
        expect_seq: Option<u64>,
        /// A text of at most [`NOTE_BYTES_MAX`] bytes.
        note: String,
    },
    /// Removes the oldest records. It must come before an append to its stream. The result is the
    /// number of the first record that is left.
    Trim(TrimTo),
    /// Creates the stream, unless it exists with the same limits. The result is its id.
    Create(Retention),
    /// Changes the limits that are set here, and removes those that are 0, for all partitions. The result is
    /// the id.
    Configure(Retention),
    /// Deletes the stream with its positions and its partitions. The result is its id.
    Delete,
    /// Adds partitions with the limits of the stream. The result is its id.
    Partition {
        /// The number of partitions afterwards.
        count: u32,
        /// If set, the stream must not exist, and is created with these limits.
        create: Option<Retention>,
    },
}

/// The records that a trim removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TrimTo {
    /// The records before this sequence number.
    Before(u64),
    /// All but this many.
    Keep(u64),
    /// The records that are older than this, in log time.
    OlderThan(Duration),
}

impl Operation {
    /// Returns an operation for whichever stream has this name.
    pub const fn new(stream: Name, action: Action) -> Self {
        Self { stream, stream_id: None, action }
    }

    /// Returns the records that the operation appends.
    pub fn records(&self) -> &[NewRecord] {
        if let Action::Append { records, .. } = &self.action { records } else { &[] }
    }
}

/// The reason why a stream refuses a request or a read. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("stream {stream}: {why}")]
pub struct StreamError {
    /// The stream.
    pub stream: Name,
    /// The reason.
    pub why: StreamRefusal,
}

/// The reason in a [`StreamError`].
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum StreamRefusal {
    /// The stream does not exist.
    #[error("there is no such stream: see tercet streams")]
    NotFound,
    /// The stream has another id than the request names.
    #[error(
        "it was deleted and created again, and has other records now: read it from its beginning"
    )]
    Recreated,
    /// The stream to create exists with other limits.
    #[error("it exists with other limits: change them with tercet stream set")]
    Exists,
    /// The first record would not get the number in `expect_next`.
    #[error("the next sequence number is {next_seq}")]
    Conflict {
        /// The number that it would get.
        next_seq: u64,
    },
    /// The consumer is not at the position in `expect_seq`.
    #[error("{}", describe_position(.consumer, *.position))]
    Moved {
        /// The consumer.
        consumer: Name,
        /// Its position, or 0 if it has none.
        position: u64,
    },
    /// A position or a trim lies beyond the end of the stream.
    #[error("the next sequence number is {next_seq}")]
    Future {
        /// The number that the next record gets.
        next_seq: u64,
    },
    /// The wanted record was trimmed.
    #[error("it was trimmed, and begins with record {first_seq}")]
    Trimmed {
        /// The number of the first record that is left.
        first_seq: u64,
    },
    /// The catalog has no room for another stream.
    #[error("the cluster has as many streams as it may have: delete some (tercet stream delete)")]
    TooManyStreams,
    /// The catalog has no room for another position.
    #[error("the cluster has as many consumer positions as it may have: delete some")]
    TooManyPositions,
    /// Retention would delete the records at once.
    #[error(
        "the records take {bytes} bytes, and the stream keeps only {limit}: send fewer at a time, or \
         raise its limit (tercet stream set)"
    )]
    TooLarge {
        /// The size of the records in the log.
        bytes: u64,
        /// The size that the stream keeps.
        limit: u64,
    },
    /// A producer's batch is neither its next one nor one of its last five.
    #[error("the producer's next record has the number {expected}: an earlier batch is missing")]
    OutOfOrder {
        /// The producer's number that the first record must have.
        expected: u32,
    },
    /// A producer has written with a higher epoch.
    #[error("the producer has a higher epoch by now")]
    StaleEpoch,
    /// The catalog has no room for another producer, or for another stream of this one.
    #[error(
        "the idempotent producers of the last ten minutes fill the memory that is meant for them, or this \
         client's share of it: try again later, and keep producers open instead of making new ones"
    )]
    TooManyProducers,
    /// The operation can never succeed.
    #[error("{0}")]
    Invalid(&'static str),
}

fn describe_position(consumer: &Name, position: u64) -> String {
    match position {
        0 => format!("the consumer {consumer} has no position"),
        _ => format!("the consumer {consumer} is at record {position}"),
    }
}

/// A stream, for people and tools.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamInfo {
    /// The name.
    pub name: Name,
    /// A number that no other stream of the cluster has had. That of `default` is 0.
    pub id: u64,
    /// The sequence number of the first record that is kept.
    pub first_seq: u64,
    /// The sequence number that the next record gets.
    pub next_seq: u64,
    /// The bytes that the kept records take in the log, with their overhead.
    pub bytes: u64,
    /// The limits. For `default` they are in the configuration, and not here.
    pub retention: Retention,
    /// The stored positions, by the names of their consumers.
    pub consumers: Vec<(Name, Position)>,
}

/// The stored position of a consumer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    /// The next record that the consumer reads.
    pub next_seq: u64,
    /// The text that was stored with it.
    pub note: String,
}
