//! The words in which clients speak of streams. They are plain data, and know neither the log nor its bytes.
//!
//! A request is a list of [`Operation`]s, of which all happen or none. This one appends to a stream and
//! stores how far a consumer has read another, so that no input is processed twice:
//!
//! ```text
//!  Operation { stream: "invoices", action: Append { records: [NewRecord …] } }           result: 17
//!  Operation { stream: "orders",   action: Position { consumer: "billing", next_seq: 6 } }   result: 1
//! ```
//! Each operation has one number as its result, or the request fails with a [`StreamError`].

mod client;
mod compaction;
mod consumer;
mod ends;
mod import;
mod name;
mod operation;
mod partitioning;
mod queue;
mod reach;
mod record;
mod refusal;
mod results;
mod transaction;

pub use self::client::ClientName;
pub use self::compaction::{Compaction, CompactionInfo};
pub use self::consumer::{
    CONSUMER_BYTES_MAX, ConsumerName, GroupChange, GroupKind, offset_of_seq, seq_of_offset,
};
pub use self::ends::Ends;
pub use self::import::{
    CaughtUp, IMPORTED_PART_SEQS_MAX, ImportAction, ImportInfo, ImportedPart, SOURCE_BYTES_MAX,
};
pub(crate) use self::name::DEFAULT_NAME;
pub(crate) use self::name::PARTITIONS_MAX_V4;
pub use self::name::{DEFAULT_STREAM, NAME_BYTES_MAX, Name, PARTITIONS_MAX};
pub use self::operation::{
    Action, ExpectedSettings, GROUP_NOTE_BYTES_MAX, NOTE_BYTES_MAX, OPERATIONS_MAX, Operation,
    Position, Retention, SPLIT_OPERATIONS, Sequence, SettingChanges, StreamInfo, TrimTo,
};
pub use self::partitioning::{LiveKey, Reach, partition_of};
pub use self::queue::{
    Acquired, Acquisition, Holder, JobRun, JobState, LEASE_MAX, LetterPlace, PENDING_MAX,
    QueueAction, QueueRefusal, QueueSettings, QueueTotals, Verdict,
};
pub use self::reach::SettingsReach;
pub use self::record::{Header, Headers, NewRecord, StreamRecord};
pub use self::refusal::{Need, PartitionRefusal, StreamError, StreamRefusal};
pub use self::results::{Appended, Placed};
pub use self::transaction::{
    Isolation, PendingOffset, PendingOffsets, ProducerConnection, ProducerEpoch,
    TRANSACTION_TIMEOUT_MAX, TransactionInfo, TransactionPhase, TransactionRefusal,
    TransactionRequest, TransactionStep,
};
