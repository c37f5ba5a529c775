//! Why a stream says no. A refusal is a fact about the stream, such as "the next sequence number is 7", so
//! the same request would get it again. It has changed nothing.

use std::fmt;

use super::{ConsumerName, Name, QueueRefusal, TransactionRefusal};

/// The reason why a stream refuses a request or a read. Nothing was changed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub struct StreamError {
    /// The stream. It is internal if the request is about a group or a producer.
    pub stream: Name,
    /// The reason.
    pub why: StreamRefusal,
}

impl StreamError {
    /// Returns the refusal of a request that names no stream.
    pub fn without_stream(why: StreamRefusal) -> Self {
        Self { stream: Name::internal(0), why }
    }

    /// Returns whether it names a stream that clients know.
    pub fn has_stream(&self) -> bool {
        !self.stream.is_internal()
    }
}

impl fmt::Display for StreamError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stream, why } = self;
        if stream.is_internal() {
            return why.fmt(f);
        }
        write!(f, "stream {stream}: {why}")?;
        if let StreamRefusal::StillNeeded { need, first_seq } = why {
            write!(f, ": {}", remedy_for_need(need, *first_seq, stream))?;
        }
        Ok(())
    }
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
    #[error(
        "it exists with other limits, other partitions or another compaction: change them with tercet stream set"
    )]
    Exists,
    /// The stream has other settings than the request [expects](super::ExpectedSettings).
    #[error("someone else has changed its settings meanwhile: look at them again")]
    Reconfigured,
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
        consumer: ConsumerName,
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
    /// A trim or a new limit would delete what is still needed.
    #[error("{}", describe_need(.need, *.first_seq))]
    StillNeeded {
        /// The reason why the records must stay.
        need: Need,
        /// The first record that is needed. A trim before it loses nothing.
        first_seq: u64,
    },
    /// Retention or compaction waits for this queue, and further records would fill the disks.
    #[error(
        "it takes no records for now, because it would fill the disk. The queue {0} has not finished the \
         oldest jobs, so they cannot be deleted: run its workers (tercet queue show {0}), and trim the jobs \
         that are finished"
    )]
    Backlog(ConsumerName),
    /// The catalog has no room for another stream.
    #[error(
        "the cluster has as many streams as it may have, or as this client may create: delete some \
         (tercet stream delete)"
    )]
    TooManyStreams,
    /// The catalog has no room for another position.
    #[error(
        "the cluster has as many consumer offsets as it may have, or as this client may store: delete \
         those of idle consumers (tercet consumer prune)"
    )]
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
    /// A batch of a Kafka client exceeds the setting `max.message.bytes` of its topic.
    #[error(
        "the batch has {bytes} bytes, and max.message.bytes is {limit}: send smaller ones, or raise it"
    )]
    BatchTooLarge {
        /// The size of the batch as it was sent.
        bytes: usize,
        /// The setting.
        limit: usize,
    },
    /// A record of a Kafka client is further from the leader's time than a setting of its topic allows.
    #[error(
        "a record has the timestamp {time_ms}, the leader's time is {now_ms}, and {setting} allows less \
         between them: check that the producer counts milliseconds and has the right time, or raise it"
    )]
    Untimely {
        /// The time of the record, in milliseconds since 1970.
        time_ms: u64,
        /// That of the leader.
        now_ms: u64,
        /// The name of the setting.
        setting: &'static str,
    },
    /// A record for a compacted stream has no key.
    #[error("it is compacted, and keeps the latest record of each key: give every record a key")]
    KeyMissing,
    /// The topic takes records only from its import.
    #[error("it is being imported, and takes no other records until tercet import finish opens it")]
    Importing,
    /// The group has another generation than a commit names, or has members where it must have none.
    #[error("the group has other members by now")]
    OtherGeneration,
    /// A group must be unused, and has members.
    #[error(
        "the group has members, whose next commit would undo this: stop them first. \
         One that is static or was killed stays until its session timeout"
    )]
    HasMembers,
    /// A group has not been idle for long enough.
    #[error("the group was used lately")]
    NotIdle,
    /// The request needs a later cluster version.
    #[error(
        "the version of this cluster cannot store this: install this program on all nodes, and run tercet upgrade"
    )]
    UpgradeNeeded,
    /// A producer's batch is neither its next one nor one of its last five.
    #[error("the producer's next record has the number {expected}: an earlier batch is missing")]
    OutOfOrder {
        /// The producer's number that the first record must have.
        expected: u32,
    },
    /// A producer's batch has the sequence of an earlier one, but other records or another transaction.
    #[error(
        "the producer has reused the sequence of a batch that was written, as kafkajs does after a failed \
         send: make a new producer"
    )]
    SequenceReused,
    /// A producer has written with a higher epoch.
    #[error("the producer has a higher epoch by now")]
    StaleEpoch,
    /// The catalog has no room for another producer, or for another stream of this one.
    #[error(
        "the idempotent producers that were used lately fill the memory that is meant for them, or this \
         client's share of it: try again later, and keep producers open instead of making new ones"
    )]
    TooManyProducers,
    /// A transactional producer may not do this.
    #[error(transparent)]
    Transaction(#[from] TransactionRefusal),
    /// A queue refuses this.
    #[error(transparent)]
    Queue(#[from] QueueRefusal),
    /// The request names a whole topic, and cannot be carried out for that.
    #[error(transparent)]
    Partition(#[from] PartitionRefusal),
    /// The operation can never succeed.
    #[error("{0}")]
    Invalid(&'static str),
}

/// Why a request cannot be carried out for a topic with several partitions.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum PartitionRefusal {
    /// The request has a sequence number or a count, which only a single partition has.
    #[error(
        "it is a topic with {partitions} partitions, and each has its own sequence numbers: name one, from \
         {topic}:0 to {topic}:{}", partitions - 1
    )]
    Unnamed {
        /// The topic.
        topic: Name,
        /// The number of its partitions.
        partitions: u32,
    },
    /// The keys of one append belong to different partitions.
    #[error(
        "the keys of this append belong to different partitions, and an append goes to one: send an append \
         for each key. An atomic request can hold several"
    )]
    SpreadKeys,
    /// The node that got a tombstone must find out where its key is, and ask again.
    #[error("the key of a tombstone may be in any partition: name the partition")]
    Unsearched,
}

/// The reason why records must stay.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Need {
    /// They are unfinished jobs of this queue.
    Jobs(ConsumerName),
    /// Their topic is only compacted, so each may be the latest record of its key.
    Keys,
}

impl StreamRefusal {
    /// Returns whether a batch that is refused for this lets later ones of its connection pass. A Kafka producer has
    /// all its partitions on one connection, and a deleted topic or a batch that is too large must not stop the others.
    pub const fn concerns_one_partition(&self) -> bool {
        matches!(
            self,
            Self::NotFound
                | Self::TooLarge { .. }
                | Self::BatchTooLarge { .. }
                | Self::Untimely { .. }
                | Self::KeyMissing
                | Self::Importing
                | Self::Invalid(_)
                | Self::Transaction(_)
        )
    }
}

fn describe_need(need: &Need, first_seq: u64) -> String {
    match need {
        Need::Jobs(queue) => {
            format!("the queue {queue} has unfinished jobs from record {first_seq} on")
        }
        Need::Keys => {
            "it keeps the latest record of each key, so this could delete live keys".to_owned()
        }
    }
}

/// Says what to do instead. A number is safe only in the partition that has refused.
fn remedy_for_need(need: &Need, first_seq: u64, stream: &Name) -> String {
    let (topic, partition) = stream.split();
    let safe_way = match need {
        Need::Jobs(_) => {
            format!(
                "let its workers finish them, trim with --stream {topic}:{partition} --before {first_seq}"
            )
        }
        Need::Keys => "free its space with tombstones and tercet stream compact instead".to_owned(),
    };
    format!("{safe_way}, or accept the loss with --accept-loss (in a program: accept_loss)")
}

fn describe_position(consumer: &ConsumerName, position: u64) -> String {
    match position {
        0 => format!("the consumer {consumer} has no position"),
        _ => format!("the consumer {consumer} is at record {position}"),
    }
}
