//! The use of the disk in a node's status, and the node's answers to `tercet clean`.
//!
//! That command erases deleted records from the disks, in two steps. First the leader names an
//! index. Then each node is asked again and again to get rid of its files up to that index.

use tercet_client::{ApiError, v1};
use tercet_replica::{Fatal, SubmitError};

use super::Driver;
use crate::command::invalid;

impl Driver<'_> {
    /// Returns the use of the disk, or `None` if the log has only plain values of `default`.
    pub(super) fn space(&self) -> Option<v1::SpaceStatus> {
        if !self.replica.uses_streams() {
            return None;
        }
        let sizes = self.replica.cleaning();
        Some(v1::SpaceStatus {
            live_bytes: sizes.live_bytes.min(sizes.used_bytes),
            dead_bytes: sizes.used_bytes.saturating_sub(sizes.live_bytes),
            dead_bytes_max: sizes.dead_bytes_max,
            reserved_bytes: sizes.reserve_bytes.saturating_add(self.config.disk_reserve_bytes),
            discarded_bytes: self.replica.discarded_bytes(),
        })
    }

    /// Makes a step of `tercet clean`. A request without an index asks for the index to clean up
    /// to.
    pub(super) fn clean(
        &mut self,
        request: v1::CleanRequest,
    ) -> Result<Result<v1::CleanResponse, ApiError>, Fatal> {
        let v1::CleanRequest { index, trim_index, needs_entry } = request;
        let node = self.local.node.slot().into();
        if index == 0 {
            return Ok(self.index_to_clean().map(|index| v1::CleanResponse {
                index,
                node,
                ..Default::default()
            }));
        }
        let cleaned = self.replica.clean(self.now(), index, trim_index, needs_entry)?;
        let Some(cleaned) = cleaned else { return Ok(Err(self.no_leader())) };
        let partly_deleted =
            cleaned.partly_deleted.into_iter().map(|(name, seq)| (name.to_string(), seq));
        Ok(Ok(v1::CleanResponse {
            index,
            node,
            left_bytes: cleaned.left_bytes,
            trim_index: cleaned.trim_index,
            partly_deleted: partly_deleted.collect(),
        }))
    }

    /// Returns the index up to which files must go, or 0 if nothing was ever deleted. It is the end
    /// of the leader's log, because uncommitted copies of cleaning may hold deleted records, too.
    fn index_to_clean(&self) -> Result<u64, ApiError> {
        match self.replica.raft().filter(|_| self.leads()) {
            None => Err(self.submit_error(SubmitError::NotLeader)),
            Some(raft) if self.replica.uses_streams() => Ok(raft.last().index.0),
            Some(_) if !self.replica.has_any_trim() => Ok(0),
            Some(_) => Err(invalid(
                "this log is plain, so its trims have freed all but a part of one segment. To erase that \
                 part, too, create any stream (tercet stream create NAME), and repeat this",
            )),
        }
    }
}
