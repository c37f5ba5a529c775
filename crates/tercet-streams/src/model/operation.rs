//! What a client can ask of a stream, and what it can learn of one.
//!
//! A request is a list of [`Operation`]s, of which all happen or none. Each names a stream and an
//! [`Action`]. A [`StreamInfo`] describes a stream. The *position* of a consumer, or the *offset*
//! of a Kafka group, is the next record that it reads.

use std::time::Duration;

use bytes::Bytes;

use super::{
    CompactionInfo, ConsumerName, ImportAction, ImportInfo, Name, NewRecord, QueueAction, Reach,
};
use crate::format::kafka::{ImportedBatch, RecordBatch};

/// The maximum length of the note of a position, in bytes.
pub const NOTE_BYTES_MAX: usize = 255;
/// The maximum length of the note of a group's offset, as in Kafka.
pub const GROUP_NOTE_BYTES_MAX: usize = 4096;
/// The maximum number of operations in a request: an append for each partition of the widest topic,
/// and 100 each of positions, trims and acknowledgements.
pub const OPERATIONS_MAX: usize = 1300;
/// The operations in each request, if a node splits a large change. A leader of 0.4.0 takes no more.
pub const SPLIT_OPERATIONS: usize = 300;

/// New values of settings, by their names. `None` removes one.
pub type SettingChanges = Vec<(String, Option<String>)>;

/// One step of an atomic request. Each step has one number as its result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Operation {
    /// The stream.
    pub stream: Name,
    /// If set, the stream must exist with this id.
    pub stream_id: Option<u64>,
    /// Whether the name stands for all partitions of its topic.
    pub reach: Reach,
    /// The step.
    pub action: Action,
    /// Whether a trim or a limit may delete what is [still needed](super::Need).
    pub accepts_loss: bool,
    /// If set, the stream must still have these settings.
    pub expected: Option<Box<ExpectedSettings>>,
}

/// The settings that a client has seen before it decided on a change. A `None` is not checked.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct ExpectedSettings {
    /// The limits, with 0 for one that is not set.
    pub retention: Retention,
    /// Whether the stream is compacted.
    pub is_compacted: Option<bool>,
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
    /// Appends a batch of a Kafka client to a stream that exists, under the settings of its topic. The result is
    /// an [`Appended`](super::Appended).
    Produce {
        /// The records. They are stored as they came, except in `default`.
        batch: Box<RecordBatch>,
        /// The size of the batch as the client has sent it.
        sent_bytes: usize,
    },
    /// Stores or deletes the offset of a group, which may be beyond the end. The result is the id of the stream.
    Commit {
        /// The group.
        group: ConsumerName,
        /// The generation that must be stored. With `None`, the group must have no members.
        generation: Option<i32>,
        /// The next record that the group reads, or a [negative offset](super::seq_of_offset). `None` deletes it.
        next_seq: Option<u64>,
        /// A text of at most [`GROUP_NOTE_BYTES_MAX`] bytes.
        note: String,
        /// A number of the client that is only stored.
        leader_epoch: Option<u32>,
    },
    /// Stores or deletes the position of a consumer. The result is the id of the stream.
    Position {
        /// The consumer.
        consumer: ConsumerName,
        /// The next record that the consumer reads. `None` deletes the position.
        next_seq: Option<u64>,
        /// If set, this position must be stored now. 0 stands for none.
        expect_seq: Option<u64>,
        /// A text of at most [`NOTE_BYTES_MAX`] bytes.
        note: String,
        /// The [`purged_seq`](CompactionInfo::purged_seq) that the consumer has seen. `None` stands for the
        /// present one. It is stored from cluster version 6 on.
        purged_seq: Option<u64>,
    },
    /// Fails if a group or a consumer is in use, so that an operator's request moves nobody's offsets while
    /// they read. Its stream is `default`, whose id is the result.
    RequireIdle {
        /// The group.
        group: ConsumerName,
        /// For how long it must have had no members, and stored no offset.
        idle: Duration,
        /// Whether it is deleted, with all its offsets. Unless `idle` is zero, a group loses only those that
        /// Kafka's clients have committed, as when it expires.
        deletes: bool,
        /// If there are any, each of its offsets must be in a topic with one of these prefixes. So a client deletes
        /// no offset that a neighbour has stored since the client's rights were checked.
        prefixes: Vec<String>,
    },
    /// Removes the oldest records. It must come before an append to its stream. The result is the
    /// number of the first record that is left.
    Trim(TrimTo),
    /// Creates the stream, unless it exists with the same limits. The result is its id.
    Create(Retention),
    /// Creates the stream with settings, unless it exists with the same limits and the same
    /// [compaction](super::Compaction). The result is its id.
    CreateWith(Retention, SettingChanges),
    /// Lets the leader compact all partitions up to their present ends. The result is the id.
    Compact,
    /// Changes the limits that are set here, and removes those that are 0, for all partitions. The result is
    /// the id.
    Configure(Retention),
    /// Stores settings of a topic. `default` holds those of Kafka's brokers. The result is the id.
    Settings(SettingChanges),
    /// Stores settings of a group, which exists from then on. Its stream is `default`, whose id is the result.
    GroupSettings(ConsumerName, SettingChanges),
    /// A step of the queue with this name.
    Queue(ConsumerName, Box<QueueAction>),
    /// A step of the topic's import.
    Import(Box<ImportAction>),
    /// Deletes the stream with its positions and its partitions. The result is its id.
    Delete,
    /// Adds partitions with the limits of the stream. The result is its id. Right after a `Configure` of the
    /// stream, it may have them already. Right after a `Create` of a stream that was there, it must.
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
        Self {
            stream,
            stream_id: None,
            reach: Reach::Stream,
            accepts_loss: false,
            expected: None,
            action,
        }
    }

    /// Returns a step of a queue that is for no single partition.
    pub fn of_queue(queue: &ConsumerName, action: QueueAction) -> Self {
        Self::new(Name::default_stream(), Action::Queue(queue.clone(), Box::new(action)))
    }

    /// Returns a step of a queue in the partition with this name and id.
    pub fn of_jobs(queue: &ConsumerName, stream: (&Name, u64), action: QueueAction) -> Self {
        let stream_id = Some(stream.1);
        let stream = stream.0.clone();
        Self { stream, stream_id, ..Self::of_queue(queue, action) }
    }

    /// Returns the operation that appends these values to `default`, as a submit does.
    pub fn of_values(values: Vec<Bytes>, expect_next: Option<u64>) -> Self {
        let records = values.into_iter().map(NewRecord::from).collect();
        Self::new(Name::default_stream(), Action::Append { records, expect_next })
    }

    /// Returns the operation that removes the records of `default` before this one.
    pub fn trim_default(before: u64) -> Self {
        Self::new(Name::default_stream(), Action::Trim(TrimTo::Before(before)))
    }

    /// Returns the records of an [`Action::Append`].
    pub fn records(&self) -> &[NewRecord] {
        if let Action::Append { records, .. } = &self.action { records } else { &[] }
    }

    /// Returns the number of records that the operation appends.
    pub fn record_count(&self) -> usize {
        if let Action::Produce { batch, .. } = &self.action {
            return batch.count();
        }
        self.records().len() + self.imported().iter().map(ImportedBatch::count).sum::<usize>()
    }

    /// Returns the batches of an [`ImportAction::Append`].
    pub fn imported(&self) -> &[ImportedBatch] {
        if let Some(ImportAction::Append(part)) = self.import() { &part.batches } else { &[] }
    }

    /// Returns the step of an [`Action::Import`].
    pub fn import(&self) -> Option<&ImportAction> {
        if let Action::Import(step) = &self.action { Some(step) } else { None }
    }

    /// Returns whether it may move the end of its stream. An import can do that without records.
    pub fn appends(&self) -> bool {
        if self.record_count() > 0 {
            return true;
        }
        matches!(self.import(), Some(ImportAction::Append(part)) if part.next_seq != part.first_seq)
    }
}

/// The limits of a stream. A leader trims what exceeds one of them. Without limits, all is kept.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Retention {
    /// How long records are kept, in the log's own time, which is paused while no node
    /// runs.
    pub age: Option<Duration>,
    /// The maximum size in bytes. In a plain log, it is that of the segment files together.
    pub bytes: Option<u64>,
    /// The number of the latest records that are kept.
    pub records: Option<u64>,
}

/// The name that a producer gives a batch.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Sequence {
    /// The id of the producer.
    pub producer: u64,
    /// A producer that raises its epoch numbers its records from 0 again.
    pub epoch: u16,
    /// The producer's number for the first record, below 2³¹.
    pub first: u32,
}

/// A stream, for people and tools.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamInfo {
    /// The name.
    pub name: Name,
    /// A number that no other stream of the cluster has had. That of `default` is 0.
    pub id: u64,
    /// The first sequence number that is kept. Compaction may have removed its record.
    pub first_seq: u64,
    /// The sequence number that the next record gets.
    pub next_seq: u64,
    /// The first number of the oldest open transaction, or else `next_seq`. Readers of committed records end here.
    pub stable_seq: u64,
    /// The number after the marker of the last aborted transaction, or after the last gap of an import; at most 1
    /// without either. The counts of records include these holes.
    pub aborted_seq: u64,
    /// The latest time of any record that it has had. It is 0 for `default` until the log has streams.
    pub greatest_ms: u64,
    /// The bytes that the kept records take in the log, with their overhead.
    pub bytes: u64,
    /// The limits. For `default` they are in the configuration, and not here.
    pub retention: Retention,
    /// The stored positions, by the names of their consumers.
    pub consumers: Vec<(ConsumerName, Position)>,
    /// Its compaction, if it is compacted or was.
    pub compaction: Option<CompactionInfo>,
    /// Its import, if it is imported or was.
    pub import: Option<Box<ImportInfo>>,
}

impl StreamInfo {
    /// Returns the number of records that the stream holds, or a bound if that [needs a read](Self::needs_read).
    pub fn records(&self) -> u64 {
        self.records_from(self.first_seq)
    }

    /// Returns the number of records from a position to the end, or an upper bound if that
    /// [needs a read](Self::needs_read). Trimmed records count, because the reader has missed them.
    pub fn records_from(&self, seq: u64) -> u64 {
        let all = self.next_seq.saturating_sub(seq);
        let Some(CompactionInfo { compacted_seq, base_records, .. }) = self.compaction else {
            return all;
        };
        // Of the numbers before `compacted_seq`, at most `base_records` still have a record.
        all - compacted_seq.saturating_sub(seq.max(self.first_seq)).saturating_sub(base_records)
    }

    /// Returns whether only a [read](crate::RecordPage::records_left) can count the records from there on.
    pub fn needs_read(&self, seq: u64) -> bool {
        self.compaction.is_some_and(|info| {
            (info.base_first_seq + 1..info.compacted_seq).contains(&seq.max(self.first_seq))
        })
    }
}

/// The stored position of a consumer.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Position {
    /// The next record that the consumer reads.
    pub next_seq: u64,
    /// The text that was stored with it.
    pub note: String,
    /// The consumer has missed a tombstone if the stream's [`purged_seq`](CompactionInfo::purged_seq) exceeds both
    /// this and `next_seq`. It is `None` without compaction.
    pub purged_seq: Option<u64>,
}
