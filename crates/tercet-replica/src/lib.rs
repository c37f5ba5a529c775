//! One node's replica: Raft, its write-ahead log, its identity, the values file and the table of
//! known requests as one synchronous struct, generic over the disk.
//!
//! The server runs exactly this code behind sockets, and the simulator runs exactly this code over
//! a virtual network and disk. Every decision between a message's arrival and its answer is made
//! here or in `tercet-raft`. The driver of a [`Replica`] carries messages, supplies the time,
//! and does what waits for the disk: writes of the log ([`begin_flush`](Replica::begin_flush)) and
//! background jobs ([`begin_job`](Replica::begin_job)).
//!
//! ```text
//!  submit ──►┌───────────────────────── Replica ──────────────────────────┐
//!  receive ─►│ Raft: decides    Wal: remembers    values.log: people read │──► Effect
//!  timeout ─►│ DedupTable: requests    Identity: who am I, may I vote?    │    (poll_effect)
//!            └────────────────────────────────────────────────────────────┘
//!                                  flush = one write, one sync
//! ```
//!
//! The crate uses no sockets, threads, clocks or random generators: the driver passes in the time
//! and the random numbers.
//!
//! The cargo feature `lab`, which is on by default, adds the modules `faults`, `gate` and `prepare`.

mod client;
mod compat;
mod config;
mod content;
mod dedup;
mod error;
mod fence;
mod forming;
mod generations;
mod health;
mod identity;
mod io;
#[cfg(feature = "lab")]
mod lab;
mod log_clock;
mod log_head;
mod message_kind;
mod migrate;
mod record;
mod recover;
mod replica;
pub mod report;
mod request;
mod restore;
mod roster;
#[cfg(test)]
mod search;
mod streams;
mod text;
mod values;
mod version;

pub use client::{ClientName, Revoked};
pub use compat::{migrated_entry, request_id_of_key};
pub use config::{ReplicaConfig, Retention};
pub use content::{LoggedContent, LoggedEntry, MemberChange, check_known, meta_of};
pub use error::{Fatal, OpenError, Unsupported, WAS_REMOVED};
pub use fence::Fence;
pub use forming::{Consent, FormMessage, Standing, UnconfirmedGenesis};
pub use health::SlowDisk;
pub use identity::{
    Generation, Identity, IdentityError, IdentityState, Migration, Recovery, RecoveryPlan,
};
pub use io::{
    Alarms, Effect, LabInput, Level, Member, MemberError, MemoryUse, Notice, NoticeKind,
    PeerMessage, ReadError, Record, ReplicaStatus, Submit, SubmitError, Submitted,
};
#[cfg(feature = "lab")]
pub use lab::{faults, gate, prepare};
pub use log_head::head_message;
pub use message_kind::MessageKind;
pub use migrate::MigrationError;
pub use record::{Records, RecordsError, records_body, records_of, time_of_day_ms};
pub use recover::{RecoverError, Survey, recover, recover_without, survey};
pub use replica::{
    CleaningStatus, CommittedEntries, CompletedJob, CompletedRead, FoundRecords, Introduction,
    PendingJob, PendingRead, PendingRecords, Reading, RecordPage, Replica, Route, Routes, Start,
    UNKNOWN_VALUES_ADVICE,
};
pub use request::{
    ADDRESS_BYTES_MAX, KEY_BYTES_MAX, MemberRequest, Numbered, RequestId, Unlisted, session_id,
};
pub use restore::{
    LogEnd, RESTORED_FILE, RestoreError, RestoreState, Restored, Restoring, revoked_in,
};
pub use roster::Roster;
pub use streams::batch::Headers;
pub use streams::operation::{
    Action, DEFAULT_STREAM, Header, NAME_BYTES_MAX, NOTE_BYTES_MAX, Name, NewRecord,
    OPERATIONS_MAX, Operation, PARTITIONS_MAX, Position, StreamError, StreamInfo, StreamRecord,
    StreamRefusal, TrimTo,
};
pub use streams::producers::Sequence;
pub use streams::replay::effects::EntryEffects;
pub use streams::replay::{Replay, batches_of, copied_values, first_seq_after};
pub use streams::salvage::StreamLoss;
pub use values::{escape_line, escape_value, lines_from, unescape_value};
pub use version::{Upgrade, UpgradeError, VERSION_MAX, VERSION_MIN, VERSION_STREAMS, Versions};
