//! A group commits its offsets in many streams with one entry, which the log takes or refuses as a
//! whole. This finds the *culprits*: all offsets that share the reason for the refusal.
//!
//! The log names only the first. To leave them out one by one, a commit for n partitions would take
//! n attempts.

use std::collections::BTreeMap;

use tercet_streams::{Catalog, ConsumerName, Name, StreamRefusal, seq_of_offset};

use crate::groups::CommittedOffset;

/// The offsets of one entry, which the log has refused.
#[derive(Debug)]
pub(super) struct RefusedEntry {
    pub(super) group: ConsumerName,
    pub(super) offsets: BTreeMap<Name, CommittedOffset>,
    /// The stream that the log has named, and its reason.
    pub(super) named: Name,
    pub(super) why: StreamRefusal,
}

impl RefusedEntry {
    /// Returns the streams that fail, among them the named one. The others may succeed without
    /// them.
    pub(super) fn culprits(&self, catalog: &Catalog) -> Vec<Name> {
        let mut culprits = Vec::new();
        for (stream, committed) in &self.offsets {
            if self.applies_to(catalog, stream, committed) {
                culprits.push(stream.clone());
            }
        }
        if culprits.contains(&self.named) {
            return culprits;
        }
        // The reason lies in the group, such as its name, and not in an offset.
        self.offsets.keys().cloned().collect()
    }

    /// Returns whether the reason holds for one offset. Two reasons can: it lies beyond the end of
    /// its stream, or the table of offsets has no room for it.
    fn applies_to(&self, catalog: &Catalog, stream: &Name, new: &CommittedOffset) -> bool {
        if let StreamRefusal::Future { .. } = self.why {
            let end = catalog.id_of(stream.as_str()).and_then(|id| catalog.next_seq_of(id));
            return new.offset.filter(|offset| *offset >= 0).map(seq_of_offset) > end;
        }
        self.why == StreamRefusal::TooManyPositions && self.takes_more_room(catalog, stream, new)
    }

    fn takes_more_room(&self, catalog: &Catalog, stream: &Name, new: &CommittedOffset) -> bool {
        let extra_bytes =
            |note: &str, epoch: Option<u32>| note.len() + epoch.map_or(0, |_| size_of::<u32>());
        let consumer = catalog.consumer(self.group.as_str());
        consumer.and_then(|consumer| consumer.position(stream.as_str())).is_none_or(|old| {
            extra_bytes(&new.note, new.leader_epoch) > extra_bytes(old.note, old.leader_epoch)
        })
    }
}
