//! Named streams on the one log: their formats, their catalog and their index.
//!
//! A request becomes one entry with *changes* of the catalog, and with a *batch* of records for each
//! stream. Each node derives two things from the entries that it has applied: the catalog, which says
//! which records each stream holds, and the index, which says where they are. Both can be made again.
//!
//! A trim of a stream only changes the catalog. To free the space, the leader *cleans* the log: it
//! appends copies of the live batches of the oldest segments, and then trims the log.
//!
//! ```text
//!  before     [a1 x x x][x x a2 x][x x b7 b8]             x is dead
//!  relocate   [a1 x x x][x x a2 x][x x b7 b8][a1 a2]
//!  trim                           [x x b7 b8][a1 a2 Trim]
//! ```
//!
//! The first request for a named stream begins the catalog with an entry of its own. A log without that
//! entry has *plain* entries only (`record.rs`), and needs nothing in this module. Afterwards a plain
//! entry counts as a batch of `default`.
//!
//! These files decide and encode. The files in `replica/streams/` connect them to the log.

pub(crate) mod batch;
pub(crate) mod catalog;
pub(crate) mod census;
pub(crate) mod draft;
pub(crate) mod entry;
pub(crate) mod index;
pub(crate) mod index_file;
pub(crate) mod operation;
pub(crate) mod plain_sizes;
#[cfg(test)]
mod producer_tests;
pub(crate) mod producers;
pub(crate) mod replay;
mod runs;
pub(crate) mod salvage;
#[cfg(test)]
mod tests;
pub(crate) mod zones;

/// Whether this build has streams. The lab in a browser has no use for them, and should not load them.
pub(crate) const IS_BUILT: bool = cfg!(not(target_family = "wasm"));
