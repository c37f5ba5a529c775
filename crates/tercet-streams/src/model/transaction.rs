//! The transactions of Kafka's producers. A producer names itself by a *transactional id*, which one instance of
//! it holds at a time:
//!
//! ```text
//!  Init ──► Add ──► batches, Add, Offsets … ──► End ──► Add ──► …
//!  fences   opens                               commits or aborts, in one entry
//! ```
//! In version 2 of the protocol (KIP-890) the first batch or offset opens a transaction, and its end raises the epoch.
//!
//! An instance is known by its producer id and its *epoch*. To *fence* an instance is to refuse all
//! its later requests, which a higher epoch does.

use std::sync::Arc;
use std::time::Duration;

use super::{ClientName, ConsumerName, Name};

/// The longest time for which a transaction may stay open by default, as in Kafka.
pub const TRANSACTION_TIMEOUT_MAX: Duration = Duration::from_mins(15);

/// An instance of a transactional producer. A newer one has a higher epoch, or another producer id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ProducerEpoch {
    producer: u64,
    epoch: u16,
}

impl ProducerEpoch {
    /// The greatest numbers that an entry can hold. No producer is given either of them.
    const NOBODY: Self = Self { producer: u64::MAX / 2 - 1, epoch: i16::MAX.cast_unsigned() };

    /// Returns the instance that a client names. Numbers that no entry could hold belong to no producer, so they
    /// are replaced by others that belong to none.
    pub const fn new(producer: u64, epoch: u16) -> Self {
        let fits = producer <= Self::NOBODY.producer && epoch <= Self::NOBODY.epoch;
        if fits { Self { producer, epoch } } else { Self::NOBODY }
    }

    /// Returns the id of the producer.
    pub const fn producer(self) -> u64 {
        self.producer
    }

    /// Returns its epoch.
    pub const fn epoch(self) -> u16 {
        self.epoch
    }
}

/// The connection on which a request has come.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct ProducerConnection {
    /// A random number.
    pub id: u64,
    /// An index that was committed before the connection was accepted.
    pub opened_at: u64,
}

/// A request about a transaction. It can be repeated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionRequest {
    /// The transactional id, of at most [`CONSUMER_BYTES_MAX`](super::CONSUMER_BYTES_MAX) bytes. Each client has
    /// its own.
    pub id: Arc<str>,
    /// The request.
    pub step: TransactionStep,
}

/// The kinds of [`TransactionRequest`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum TransactionStep {
    /// Fences all earlier instances, and aborts their transaction. The result is the new [`ProducerEpoch`].
    Init {
        /// The time after which the leader aborts each of its transactions.
        timeout: Duration,
        /// A random number below 2⁶², in case that a producer id is needed.
        new_producer: u64,
        /// If set, the request comes from this instance, and fails if that is fenced.
        holds: Option<ProducerEpoch>,
    },
    /// Opens a transaction unless one is open, and lets it write to these streams.
    Add(ProducerEpoch, ProducerConnection, Vec<Name>),
    /// Adds offsets of a group, which count from the commit on.
    Offsets(ProducerEpoch, ProducerConnection, PendingOffsets),
    /// Commits the transaction if the flag is set, and otherwise aborts it.
    End(ProducerEpoch, ProducerConnection, bool),
    /// Does the same, and makes all requests of this epoch void. The result is the next [`ProducerEpoch`].
    EndEpoch {
        /// The instance.
        by: ProducerEpoch,
        /// Whether it commits.
        commits: bool,
        /// As in [`Self::Init`].
        new_producer: u64,
    },
    /// Aborts the transaction that this instance of this client has open, and fences it. It is for operators.
    Cancel(ClientName, ProducerEpoch),
}

/// Offsets of a group that wait for the commit of a transaction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingOffsets {
    /// The group.
    pub group: ConsumerName,
    /// The generation that must be stored. With `None`, the group must have no members.
    pub generation: Option<i32>,
    /// The offsets.
    pub offsets: Vec<PendingOffset>,
    /// Whether they open a transaction, unless one is open.
    pub opens: bool,
}

/// One of [`PendingOffsets`]. Its fields are those of an [`Action::Commit`](super::Action::Commit).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PendingOffset {
    /// The stream.
    pub stream: Name,
    /// If set, the stream must have this id.
    pub stream_id: Option<u64>,
    /// The next record that the group reads.
    pub next_seq: u64,
    /// A text of the client.
    pub note: String,
    /// A number of the client.
    pub leader_epoch: Option<u32>,
}

/// The state of the latest transaction of a transactional id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TransactionPhase {
    /// The present instance has had none yet.
    Empty,
    /// It is open.
    Open,
    /// Its producer has committed it.
    Committed,
    /// Its producer has aborted it.
    Aborted,
    /// The leader has aborted it at its timeout.
    TimedOut,
    /// An operator has aborted it.
    Cancelled,
    /// It was open in the log from which the cluster was restored or recovered.
    Recovered,
}

/// The reason why a request of a transactional producer is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum TransactionRefusal {
    /// The transactional id has expired, or was never initialised.
    #[error("this transactional id is unknown or has expired: initialise the producer again")]
    UnknownId,
    /// A commit names such an id. It may repeat one that has succeeded.
    #[error(
        "this transactional id has expired, so the outcome of its last transaction is unknown: start the producer again"
    )]
    UnknownOutcome,
    /// Another instance holds the transactional id, or none. The phase says why.
    #[error("the producer is fenced, because {}", why_fenced(*.0))]
    Fenced(TransactionPhase),
    /// The request needs an open transaction, to which its stream was added.
    #[error("the producer has no open transaction with this partition: abort, and begin again")]
    NotOpen,
    /// The transaction has ended, and not as the request asks.
    #[error("the transaction has ended already, and not in this way")]
    Ended,
    /// The producer has used another connection since this one was opened, so the request may be a delayed one.
    #[error("the producer has used a newer connection: send the request on a new one")]
    OldConnection,
    /// The timeout is 0, or too long to be stored.
    #[error("set transaction.timeout.ms to a number from 1 to 2147483647")]
    Timeout,
    /// The catalog has no room for the transactional id, or for more in its transaction.
    #[error(
        "the transactional ids and the open transactions fill their room, or this client's share of it: \
         give each instance of a program the same id at each start"
    )]
    TooMany,
}

const fn why_fenced(phase: TransactionPhase) -> &'static str {
    match phase {
        TransactionPhase::TimedOut => {
            "its transaction was aborted after transaction.timeout.ms: abort, and start it again if that fails"
        }
        TransactionPhase::Cancelled => "an operator has aborted its transaction: start it again",
        TransactionPhase::Recovered => "the cluster was restored or recovered: start it again",
        TransactionPhase::Empty
        | TransactionPhase::Open
        | TransactionPhase::Committed
        | TransactionPhase::Aborted => "a newer instance has its transactional id",
    }
}

/// A transactional id, for people and tools.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct TransactionInfo {
    /// The client that it belongs to.
    pub client: ClientName,
    /// The id.
    pub id: Arc<str>,
    /// The instance that holds it.
    pub holder: ProducerEpoch,
    /// The time after which the leader aborts a transaction.
    pub timeout: Duration,
    /// The state of its latest transaction.
    pub phase: TransactionPhase,
    /// When it entered that state: in log time, and in milliseconds since 1970.
    pub since_ms: (u64, u64),
    /// The streams of the open transaction, each with its first record there if it has one.
    pub streams: Vec<(Name, Option<u64>)>,
    /// The groups and streams in which its commit would move an offset.
    pub offsets: Vec<(ConsumerName, Name)>,
}

/// The records of transactions that a reader sees.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Isolation {
    /// Only those that are committed. The stream ends at the first record of an open transaction.
    Committed,
    /// All, also those of open and of aborted transactions.
    Uncommitted,
}
