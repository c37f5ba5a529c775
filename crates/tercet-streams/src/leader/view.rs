//! All that a leader's background work knows of the world, as plain numbers. So a test can state a
//! situation, such as "ten segments, the disk is nearly full, and one member is behind", without a
//! cluster.
//!
//! Space is freed by whole segments, from the oldest on. The methods here count such segments:
//!
//! ```text
//!  segments   │ 1–90 │ 91–170 │ 171–260 │ 261– (being written)
//!  count 2    ├───────────────┤  a trim up to entry 170 deletes these two files
//! ```
//! Each trim appends a *head*, an entry with the catalog and the requests that are remembered for
//! their retries. So a trim has a cost, and must free enough to be worth it.

use std::time::Duration;

use tercet_wal::SegmentEnd;

use super::account::Sizes;
use crate::Retention;
use crate::catalog::Catalog;
use crate::cuts::LogHeaders;
use crate::format::HEAD_BYTES_MAX;

/// A trim removes at least this part of the log, because each one stores a head.
pub(super) const PART: u64 = 16;
/// A trim removes at least this many times what its head takes, or it would cause the next one.
pub(super) const HEAD_TIMES: u64 = 3;
/// A member that makes no progress for this long no longer holds a trim back.
const STALL_TIMEOUT: Duration = Duration::from_mins(1);
/// No member holds a trim back for longer than this.
const WAIT_MAX: Duration = Duration::from_hours(1);

/// What only the replica knows of a leader and its cluster.
#[derive(Clone, Copy, Default, Debug)]
pub struct NodeView {
    /// The time of a monotonic clock.
    pub now: Duration,
    /// The log time, in milliseconds.
    pub log_ms: u64,
    /// The limits of `default`.
    pub retention: Retention,
    /// How long the offsets of a group without members are kept; `None` for ever.
    pub group_retention: Option<Duration>,
    /// The last index on the disk of the member that is furthest behind, among those worth waiting
    /// for.
    pub slowest: u64,
    /// The size of the remembered requests in bytes. Each head holds them.
    pub request_bytes: usize,
    /// The log time for which requests are remembered, in milliseconds.
    pub request_ms: u64,
    /// Whether this node knows all that a head must hold.
    pub knows_head: bool,
    /// Whether a trim of the log is in progress.
    pub is_trimming: bool,
    /// Whether this node's disk is full.
    pub is_full: bool,
    /// Whether the disk of another node is.
    pub has_full_peers: bool,
    /// Whether new records are refused because of full disks.
    pub refuses_records: bool,
    /// Whether no node that answers has an intact copy of some corrupt entry.
    pub has_lost_entry: bool,
    /// Whether all members have answered that they have none.
    pub has_unrepairable_entry: bool,
    /// The most keys that one pass of a compaction maps, if not [`KEYS_MAX`](crate::KEYS_MAX).
    pub keys_max: Option<usize>,
}

/// A leader's log at one moment.
pub(crate) struct LeaderView<'a> {
    pub(crate) node: NodeView,
    pub(crate) catalog: &'a Catalog,
    pub(crate) log: &'a dyn LogHeaders,
    pub(crate) sizes: Sizes,
    /// The segments that are full and applied, the oldest first.
    pub(crate) segments: Vec<SegmentEnd>,
    /// The entries that are known to be corrupt, in order.
    pub(crate) corrupt: Vec<u64>,
    /// Whether the next entry with copies fits on the disks.
    pub(crate) has_room: bool,
}

impl LeaderView<'_> {
    /// Returns how many segments it takes to have at least so many bytes. There may be fewer.
    pub(super) fn count_with(&self, bytes: u64) -> usize {
        self.segments.partition_point(|end| self.sizes.files - end.bytes_after < bytes) + 1
    }

    /// Returns how many segments end at this entry or before.
    pub(super) fn count_up_to(&self, index: u64) -> usize {
        self.segments.partition_point(|end| end.index <= index)
    }

    /// Returns how many segments are older than `age_ms`.
    pub(super) fn count_older(&self, age_ms: u64) -> usize {
        let is_older = |last_ms: u64| last_ms.saturating_add(age_ms) < self.node.log_ms;
        self.segments
            .partition_point(|end| self.log.latest_time_of(end.index).is_some_and(is_older))
    }

    /// Returns whether a head has room for all remembered requests.
    pub(super) fn head_fits(&self) -> bool {
        self.catalog.bytes() + self.node.request_bytes <= HEAD_BYTES_MAX
    }

    /// Returns how many of the first `count` segments may go. If a head has no room for all
    /// requests, only entries go whose requests are forgotten.
    pub(super) fn count_with_head(&self, count: usize) -> usize {
        if self.head_fits() { count } else { count.min(self.count_older(self.node.request_ms)) }
    }
}

/// The wait of a trim for the member that is furthest behind. If the trim passed it, that member
/// would have to download all live records again.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct MemberWait(Option<WaitForMember>);

#[derive(Clone, Copy, Debug)]
struct WaitForMember {
    since: Duration,
    /// The last index on the member's disk, and when that changed.
    stored: u64,
    moved_at: Duration,
}

impl MemberWait {
    /// Returns how many of the first `count` segments may go now. A leader whose disk is full waits
    /// for nobody.
    pub(super) fn limit(&mut self, view: &LeaderView<'_>, count: usize) -> usize {
        let NodeView { now, slowest: stored, is_full, .. } = view.node;
        // The segments that the slowest member has stored already.
        let unneeded = view.count_up_to(stored);
        if unneeded >= count {
            // The wait ends, unless no trim is due (`count` is 0) and the member has not moved.
            // Otherwise a stalled member would get a new timeout for each trim.
            if count > 0 || self.0.is_some_and(|wait| wait.stored != stored) {
                self.0 = None;
            }
            return count;
        }
        let wait = self.0.get_or_insert(WaitForMember { since: now, stored, moved_at: now });
        if wait.stored != stored {
            wait.stored = stored;
            wait.moved_at = now;
        }
        let is_moving = now.saturating_sub(wait.moved_at) < STALL_TIMEOUT
            && now.saturating_sub(wait.since) < WAIT_MAX;
        if is_moving && !is_full { unneeded } else { count }
    }
}
