//! A node's part in `tercet clean`, which deletes all files with entries up to some index.
//!
//! The segments of each node end elsewhere, so the command asks all nodes, again and again:
//!
//! ```text
//!  to all:  entries up to 700 must go            each ends its segment: n1 after 700, n2 after 703
//!  to all:  the same, and trim up to 703         the leader copies what is live, and trims
//! ```
//! Each request says all that is wanted. So a new leader and a restarted node need to remember
//! nothing.

use tercet_raft::{Input, Time};
use tercet_streams::Name;
use tercet_wal::Disk;

use super::Replica;
use crate::error::Fatal;

/// The most streams in [`Cleaned::partly_deleted`].
const NAMED_MAX: usize = 100;

/// How far a node is with [`Replica::clean`].
#[derive(Debug)]
pub struct Cleaned {
    /// The length of the segments that still have to go. It is above 0 while any file does.
    pub left_bytes: u64,
    /// The entry up to which the log must be trimmed for that; `None` until this node has written a
    /// later one.
    pub trim_index: Option<u64>,
    /// On a leader: streams whose first batch holds deleted records, each with the number after
    /// that batch.
    pub partly_deleted: Vec<(Name, u64)>,
}

impl<D: Disk> Replica<D> {
    /// Returns whether the log was trimmed or is about to be. A client hears of its trim before the
    /// files change.
    #[must_use]
    pub fn has_any_trim(&self) -> bool {
        self.log().is_some_and(|log| log.raft.base().index.0 > 0 || !log.derived.trims.is_empty())
    }

    /// Works towards files without the entries up to `index`. A leader cleans up to `trim_index`,
    /// and appends a no-op if some node `needs_entry`. Returns `None` until the cluster is formed.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn clean(
        &mut self,
        now: Time,
        index: u64,
        trim_index: u64,
        needs_entry: bool,
    ) -> Result<Option<Cleaned>, Fatal> {
        let Some((log, mut host)) = self.running(now) else { return Ok(None) };
        log.streams.clean_up_to(trim_index);
        let (bytes, trim_index) = log.wal.prepare_deletion(index);
        let has_records = false;
        if needs_entry && log.lead().is_some() && log.wal.has_space_for(1, 0, has_records) {
            log.step(&mut host, Input::AppendNoop)?;
        }
        // After the segments, the trim has to end, and `values.log` has to drop the trimmed lines.
        // That counts as one byte, so that the command asks again.
        let is_busy = bytes == 0 && (log.wal.is_trimming() || log.values.erase_trimmed());
        let partly =
            log.streams.partly_deleted().take(NAMED_MAX).map(|(name, seq)| (name.clone(), seq));
        let left_bytes = bytes + host.disk.discarded_bytes() + u64::from(is_busy);
        Ok(Some(Cleaned { left_bytes, trim_index, partly_deleted: partly.collect() }))
    }
}
