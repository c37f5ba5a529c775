//! The offsets that wait in open transactions. Of all that are committed, the one that was *sent*
//! last counts:
//!
//! ```text
//!  A sends 5,  B sends 10,  B commits,  A commits     10, because B's commit supersedes A's offset
//!  A sends 5,  B sends 10,  B aborts,   A commits      5
//! ```
//! The log's format can replace a pending offset, but can neither remove it nor say when it was
//! sent. So a leader *marks* it, by values of two fields that no client can send. (In a stored
//! offset, `is_of_group` says that a group has committed it.) This file makes and reads the marks,
//! and `decisions.rs` sets them:
//!
//! | mark | set when | `is_of_group` | leader epoch | its commit |
//! | --- | --- | --- | --- | --- |
//! | none | it is sent | true | the client's | stores it |
//! | ranked | it is sent while another is pending | true | `RANKED` + rank | stores it |
//! | superseded | a later offset is stored | false | unchanged | skips it |
//! | deleted | the group's offset is deleted | false | `RANKED` | skips it |
//!
//! A commit supersedes the pending offsets of lower *rank*, which were sent before its own.

use super::Offset;

/// A leader epoch with this bit is a [rank](Offset::rank). Kafka's own have 31 bits. The bit alone
/// marks a deletion.
const RANKED: u32 = 1 << 31;

impl Offset {
    /// Returns whether a commit must skip this pending offset, because a later one was stored or
    /// deleted.
    pub(crate) const fn is_superseded(&self) -> bool {
        !self.is_of_group
    }

    pub(super) fn is_deleted(&self) -> bool {
        self.is_superseded() && self.leader_epoch() == Some(RANKED)
    }

    /// Returns what replaces this pending offset after a later change. It keeps its position,
    /// because a leader of release 0.3.0 still commits it.
    pub(crate) fn superseded(&self, by_deletion: bool) -> Self {
        let epoch = if by_deletion { Some(RANKED) } else { self.leader_epoch() };
        let is_of_group = false;
        Self::new(self.next_seq, self.note(), epoch, is_of_group)
    }

    /// Orders the pending offsets of one group in one stream: a later one has a higher rank.
    pub(crate) fn rank(&self) -> u32 {
        self.leader_epoch().map_or(0, |epoch| epoch.saturating_sub(RANKED))
    }

    /// Returns this pending offset as sent after one of that rank. It loses its leader epoch, which
    /// is optional.
    pub(crate) fn ranked_after(&self, rank: u32) -> Self {
        let is_of_group = true;
        Self::new(self.next_seq, self.note(), Some(RANKED.saturating_add(rank + 1)), is_of_group)
    }

    /// Returns what a commit stores for this pending offset.
    pub(crate) fn without_rank(&self) -> Self {
        let epoch = self.leader_epoch().filter(|epoch| *epoch < RANKED);
        let is_of_group = true;
        Self::new(self.next_seq, self.note(), epoch, is_of_group)
    }
}
