//! The state machine on Tercet's log: it turns one sequence of entries into many streams of records.
//!
//! # How to read this crate
//! Raft gives every node the same entries in the same order. This crate says what they mean. A **stream** is a
//! numbered list of records with a name. The stream `default` always exists, and clients create the others.
//! All streams share the one log, so one entry can change several of them:
//!
//! ```text
//!  entry   5              6                      7               8
//!          orders 1–2     orders 3, invoices 1   default 1       trim orders before 3
//!
//!  catalog after entry 8:   default 1..2    invoices 1..2    orders 3..4
//!  index:                   orders 3 is in entry 6, invoices 1 is in entry 6, …
//! ```
//! Each node derives two things from the entries that it has applied. The **catalog** says which records each
//! stream holds (`catalog/`), and the **index** says where they are (`index/`). The records themselves stay in
//! the log, from which readers get them (`read/`).
//!
//! A trim of a stream only changes the catalog: above, entry 5 is *dead*, but still on the disk. To free the
//! space, a leader **cleans** the log. It appends copies of the *live* batches of the oldest segments, and then
//! trims the log (`leader/cleaner.rs`).
//!
//! A **compacted** stream keeps only the latest record of each key. Its leader appends those to an internal
//! stream, and then trims the stream itself (`leader/compactor/`).
//!
//! The records of a **transaction** are appended at once. Readers wait before them until one entry commits or
//! aborts them in all their streams (`catalog/transactions/`).
//!
//! A **queue** hands each record of a topic to one worker at a time. The catalog has the state of its jobs
//! (`catalog/queues/`), and each node has a [`Dispatcher`] for the workers that wait there (`queues/`).
//!
//! An **imported** topic has the offsets of its source, and holes where that had no committed record
//! (`catalog/imports/`).
//!
//! [`Streams`] holds all this for one node. Its caller, the replica, tells it what happens to the log, and
//! asks it for proposals while the node leads:
//!
//! ```text
//!            note_appended, truncate, apply, trim                find: records
//!  replica ──────────────────────────────────────► Streams ────────────────────────────► replica
//!            decide(request), plan(view)                         Proposal: an entry, or a trim
//! ```
//! The crate knows no role of Raft, no waiting client, no socket and no clock. It only reads the log.
//! Whatever waits for the disk is a [`StreamsJob`], which the caller may run on any thread.
//!
//! # What must stay true
//! 1. The catalog is a function of the log. An entry that does not fit it stops the node
//!    ([`InconsistentEntry`]).
//! 2. Each live batch is in an entry that is not trimmed, as the original or as a copy.
//! 3. No id of a stream is used twice, and no sequence number within a stream.
//! 4. No unfinished job and no live key is trimmed, unless a client accepts the loss (`catalog/needs.rs`).
//! 5. The index and the checkpoint are caches. A node that loses them reads its log again.

mod catalog;
mod cuts;
pub mod format;
mod index;
mod jobs;
mod leader;
mod machine;
mod model;
mod offline;
mod queues;
mod read;
mod runs;
#[cfg(test)]
mod tests;

pub use catalog::*;
pub use format::kafka::{
    IMPORTED_OFFSET_MAX, ImportError, ImportLimits, ImportedBatch, RecordBatch,
};
pub use format::{RecordsError, Unsupported};
pub use index::remove_files;
pub use jobs::StreamsJob;
pub use leader::{
    Backlog, CleaningStatus, Followers, Hold, KEYS_MAX, LEASE_GRACE, Lead, NewEntry, NoEntry,
    NodeView, Obstacle, Origin, PassReport, Proposal, StreamWrite,
};
pub use machine::{MachineFailure, Streams, Ticked};
pub use model::*;
pub use offline::{
    CatalogReplay, EntryEffects, StreamLoss, batches_of, copied_values, salvage, swept_groups,
};
pub use queues::*;
pub use read::{
    AppendTime, EncodedRecords, FoundRecords, Needs, PendingRecords, ReadError, ReadPlan, Reading,
    RecordEncoder, RecordPage, Start, StoredBatch, Undecoded,
};

/// The id of the stream `default`.
pub const DEFAULT_ID: u64 = 0;
