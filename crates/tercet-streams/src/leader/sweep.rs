//! The sweep: once a second, a leader frees the room of groups and producers that are idle, and aborts the
//! transactions whose time is over.
//!
//! It looks at the tip, so that it never removes what an uncommitted request has used.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::NodeView;
use super::draft::Draft;
use crate::DEFAULT_ID;
use crate::catalog::ProducerChange;
use crate::format::Change;

/// The time between two sweeps.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// How long a group without members and offsets stays, so that tools can see and delete it, as in Kafka.
const EMPTY_KEPT: Duration = Duration::from_mins(10);
/// The most groups, and the most producers, that one entry removes.
const REMOVED_MAX: usize = 256;

/// Adds what is due to a draft. `lost` has the streams with records of which no intact copy was found.
pub(crate) fn sweep(draft: &mut Draft<'_>, node: &NodeView, lost: &BTreeMap<u64, Range<u64>>) {
    if !draft.catalog().is_extended() {
        return;
    }
    draft.sweep_transactions();
    let catalog = draft.catalog();
    let due = catalog.consumers.rows.iter().filter_map(|(name, row)| {
        if let Some(id) = row.consumer.group.as_ref()?.members {
            // Such a record would keep the log from being cleaned. Its members can join again.
            // But a node that is down may have it, and `lost` is not updated after a repair.
            let is_lost = node.has_unrepairable_entry
                && lost.get(&id).is_some_and(|seqs| seqs.end == catalog.extent(id).next_seq);
            return is_lost.then(|| (name.clone(), Some(row.consumer.without_members())));
        }
        let kept = if row.has_group_offsets() { node.group_retention? } else { EMPTY_KEPT };
        let idle = Duration::from_millis(node.log_ms.saturating_sub(row.consumer.used_ms));
        let is_due = idle > kept && catalog.transactions.pending.streams_of(name).next().is_none();
        is_due.then(|| (name.clone(), None))
    });
    for (name, emptied) in due.take(REMOVED_MAX).collect::<Vec<_>>() {
        if emptied.is_some() {
            draft.change(DEFAULT_ID, Change::Consumer(name, emptied));
        } else if !draft.expire_group(&name) {
            break;
        }
    }
    for _ in 0..REMOVED_MAX {
        let Some(idle) = draft.catalog().producers.next_to_sweep(node.log_ms) else { break };
        draft.change(DEFAULT_ID, Change::Producer(idle, ProducerChange::Forget));
    }
}
