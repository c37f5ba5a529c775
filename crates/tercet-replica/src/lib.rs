//! One node's replica: Raft, its write-ahead log, the streams, its identity, the values file and the table of
//! known requests as one synchronous struct, generic over the disk.
//!
//! The server runs exactly this code behind sockets, and the simulator runs exactly this code over
//! a virtual network and disk. Every decision between a message's arrival and its answer is made
//! here, in `tercet-raft` or in `tercet-streams`. The driver of a [`Replica`] carries messages, supplies the time,
//! and does what waits for the disk: writes of the log ([`begin_flush`](Replica::begin_flush)) and
//! background jobs ([`begin_job`](Replica::begin_job)).
//!
//! ```text
//!  request ─►┌───────────────────────── Replica ──────────────────────────┐
//!  receive ─►│ Raft: orders    Wal: remembers    Streams: give it meaning │──► Effect
//!  timeout ─►│ DedupTable: requests    Identity    values.log for people  │    (poll_effect)
//!            └────────────────────────────────────────────────────────────┘
//!                                  flush = one write, one sync
//! ```
//!
//! The crate uses no sockets, threads, clocks or random generators: the driver passes in the time
//! and the random numbers.
//!
//! The cargo feature `lab`, which is on by default, adds the modules `faults`, `gate` and `prepare`.

mod compat;
mod config;
mod content;
mod dedup;
mod error;
mod escape;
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
mod replay;
mod replica;
pub mod report;
mod request;
mod restore;
mod revocations;
mod roster;
#[cfg(test)]
mod search;
mod values;
mod version;

pub use compat::{migrated_entry, request_id_of_key};
pub use config::ReplicaConfig;
pub use content::{LoggedContent, LoggedEntry, MemberChange, check_known, meta_of};
pub use error::{Fatal, OpenError, WAS_REMOVED};
pub use escape::{escape_line, escape_line_as_json, escape_value, unescape_value};
pub use forming::{Consent, FormMessage, Formation, Standing, UnconfirmedGenesis};
pub use health::SlowDisk;
pub use identity::{
    Generation, Identity, IdentityError, IdentityState, Migration, Recovery, RecoveryPlan,
};
pub use io::{
    Alarms, Effect, LabInput, Level, Member, MemberError, MemoryUse, Notice, NoticeKind,
    PeerMessage, Record, ReplicaStatus, SubmitError, Submitted,
};
#[cfg(feature = "lab")]
pub use lab::{faults, gate, prepare};
pub use log_head::{first_seq_after, head_message};
pub use message_kind::MessageKind;
pub use migrate::MigrationError;
pub use record::{Records, records_body, records_of};
pub use recover::{RecoverError, Survey, recover, recover_without, survey};
pub use replay::Replay;
pub use replica::{
    Behind, Cleaned, CommittedEntries, CompletedJob, CompletedRead, Introduction, PendingJob,
    PendingRead, Replica, Route, Routes, UNKNOWN_VALUES_ADVICE,
};
pub use request::{
    ADDRESS_BYTES_MAX, Command, KEY_BYTES_MAX, MemberRequest, Numbered, Order, Request, RequestId,
    RequestName, Unlisted, session_id,
};
pub use restore::{
    LogEnd, RESTORED_FILE, RestoreError, RestoreState, Restored, Restoring, revoked_in,
};
pub use revocations::Revoked;
pub use roster::Roster;
pub use values::lines_from;
pub use version::{Upgrade, UpgradeError, VERSION_FIRST, VERSION_MAX, VERSION_MIN, Versions};
