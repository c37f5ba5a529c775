//! A Raft core without I/O: it decides what a node does, and the caller (the **driver**) does it.
//!
//! # How to read this crate
//! Raft keeps one log on several nodes. One node, the **leader** of a **term**, appends entries and
//! sends them to the others. An entry that a majority holds *durably* is **committed** and will
//! never be lost. When the leader fails, a node whose log is at least as up-to-date as those of a
//! majority becomes the leader of a later term. The algorithm is that of Ongaro and Ousterhout, "In
//! Search of an Understandable Consensus Algorithm". Section numbers in this crate are those of the
//! extended version of that paper; "thesis" is Ongaro's dissertation.
//!
//! Everything that happens to a node is an [`Input`]. Everything that the node wants done is an
//! [`Output`]:
//!
//! ```text
//!          Timeout, Receive, Durable, Propose, …            Write, Send, SendEntries, Commit, …
//!  driver ────────────── step(now, input) ──────► Raft ────────────── poll_output() ─────► driver
//! ```
//! The core uses no clock (time is a parameter), no socket, no disk, no thread and no randomness.
//! It does not see the bytes of an entry either: it only stores the term of each index
//! ([`TermMap`]). A run is therefore a list of inputs, which can be recorded, replayed, fuzzed and
//! searched.
//!
//! # Guarantees to the driver
//! 1. The driver may act on an output as soon as it has polled it. The core holds back every output
//!    that depends on an unfinished write until [`Input::Durable`]: votes, acknowledgements and the
//!    messages of a campaign.
//! 2. The driver does writes in order. To report one write as durable reports all earlier ones,
//!    too.
//! 3. [`Output::Commit`] means that the entries are committed by a quorum *and* durable on this
//!    node.
//! 4. A leader sends entries while its own disk is still writing them. It counts its own copy only
//!    when that write is durable.
//!
//! # Extensions to the paper
//! - Pre-vote, leader stickiness and check-quorum.
//! - An early pre-vote when the connection to the leader closes.
//! - Conflict hints and pipelined replication.
//! - Election timeouts that grow with the delays of the cluster (`timeouts.rs`).
//! - Leadership transfer and linearizable reads (read barriers).
//! - Protocol RJ: a node that lost its state becomes a voter again, and no acknowledged entry is
//!   lost (docs/internals/rejoin.md).
//! - Repair of corrupt entries from peers (`repair.rs`).
//!
//! [`Profile::Paper`] switches off the first four items.
//!
//! The log can be trimmed: it then begins after a **base**, and a follower whose log ends before it
//! gets a [`Message::Head`]. There are no snapshots.
//!
//! Members can be added, replaced and removed, one at a time (thesis §4.1, `members.rs`).
//!
//! # Cargo features
//! `lab`, which is on by default, adds the modules `abstraction` and `observer`. They serve checks
//! that see a whole cluster.

#[cfg(feature = "lab")]
pub mod abstraction;
mod candidate;
mod event;
mod follower;
pub mod invariants;
mod io;
mod leader;
mod members;
mod message;
#[cfg(feature = "lab")]
pub mod observer;
mod progress;
mod raft;
pub mod random;
mod repair;
mod rules;
mod term_map;
mod timeouts;
mod types;
mod violation;

pub use event::{DropReason, Event};
pub use io::{
    BarrierId, Config, FaultyEntry, Input, Output, PeerStatus, Profile, ProgressKind,
    ProposalRefusal, Recovered, RoleKind, Status, TransferError, Write,
};
pub use members::{Slot, SlotState, Table, quorum};
pub use message::{AppendOutcome, ConflictHint, DenyReason, Envelope, FetchOutcome, Message};
pub use raft::Raft;
pub use random::Random;
pub use rules::Rules;
pub use term_map::TermMap;
pub use types::{
    EntryKind, EntryMeta, HardState, Incarnation, Index, LogPos, NodeId, NodeSet, Term, Time,
    WriteId,
};
pub use violation::{Invariant, Violation, require};
