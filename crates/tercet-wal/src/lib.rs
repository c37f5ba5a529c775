//! A write-ahead log: the durable state of one node.
//!
//! The log stores entries, the current term and the vote. It does not know the roles of Raft.
//! Everything that is staged together becomes one frame, which one sync makes durable. An entry
//! keeps the bytes and the checksum that the leader gave it, and every read verifies them.
//! docs/internals/wal-format.md specifies the format and lists every state in which a crash or corruption can
//! leave it.
//!
//! ```text
//!  segment ┌────────┬─────────┬─────────┬───── zeros ─────┬───────────────┬───────────────┐
//!          │ header │ frame 1 │ frame 2 │ →             ← │ descriptors 2 │ descriptors 1 │
//!          └────────┴─────────┴─────────┴─────────────────┴───────────────┴───────────────┘
//! ```
//! The descriptors of a frame are a small second copy of its key facts. They are stored away from
//! the frame and made durable by the same sync. With them, recovery can distinguish a write that a
//! crash interrupted from corruption of acknowledged data.
//!
//! The cargo feature `lab`, which is on by default, adds `MemDisk`: a disk in memory that can fail.

mod cut;
mod disk;
mod dry_run;
mod entry;
mod entry_range;
#[cfg(unix)]
mod file_disk;
mod format;
mod head;
#[cfg(unix)]
pub mod inspect;
#[cfg(feature = "lab")]
mod mem_disk;
#[cfg(unix)]
mod page_cache;
mod recover;
mod segment_index;
mod wal;

pub use cut::cut_at_damage;
pub use disk::{Disk, DiskFile};
pub use dry_run::{DryRun, DryRunFile};
pub use entry::{
    ENTRY_BODY_BYTES_MAX, ENTRY_HEADER_BYTES, Entry, EntryError, EntryHeader, KIND_APPEND,
    KIND_RECORDS, KIND_RELOCATE,
};
pub use entry_range::{EntryRange, StoredEntries};
#[cfg(unix)]
pub use file_disk::{FileDisk, OpenDirError, RealFile};
pub use format::StoredHardState;
pub use head::Head;
#[cfg(feature = "lab")]
pub use mem_disk::{CrashSurvival, MemDisk, MemFile};
pub use wal::{
    CompletedWrite, DiskRoom, EntryPlace, EntrySpan, FreeSpace, LoadedExtent, LoadedScrub,
    PendingScrub, PendingSync, PlannedWrite, RecoveredLog, SegmentEnd, SegmentFiles, TornEntries,
    TornTail, Wal, WalBatch, WalError, WalOptions, WriteResult,
};
