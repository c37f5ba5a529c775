//! The sweep: once a second, a leader frees the room of groups and producers that are idle, and
//! ends the transactions and leases whose time is over.
//!
//! Each table of the catalog adds what is due in it to one draft of an entry. The draft sees the
//! catalog as of the end of the log, so it never removes what an uncommitted request has used.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::NodeView;
use super::draft::Draft;
use crate::catalog::TABLES;

/// The time between two sweeps.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// How long leases stay after a time in which workers may have been unable to renew them.
pub const LEASE_GRACE: Duration = Duration::from_secs(10);

/// The inputs of a sweep, besides the catalog.
pub(crate) struct Sweep<'a> {
    pub(crate) node: &'a NodeView,
    /// The records of which no intact copy was found, by the ids of their streams.
    pub(crate) lost: &'a BTreeMap<u64, Range<u64>>,
    /// Whether this leader has taken requests for [`LEASE_GRACE`] without a break.
    pub(crate) ends_leases: bool,
}

impl Sweep<'_> {
    /// Adds what is due to a draft.
    pub(crate) fn add_to(&self, draft: &mut Draft<'_>) {
        for table in TABLES {
            table.sweep(draft, self);
        }
    }
}
