//! The topics as the coordinator knows them, and those that a pattern matches. A newer topic has a higher id, so
//! both only look at the ids that they have not seen.

use std::collections::BTreeMap;

use tercet_streams::{Catalog, Name};

use crate::Pattern;
use crate::coordinator::Rights;
use crate::coordinator::memory::MemoryCharge;

#[derive(Default, Debug)]
pub(in crate::coordinator) struct KnownTopics {
    /// It grows with each change.
    pub(super) version: u64,
    pub(super) ids: BTreeMap<Name, u64>,
    /// The name of each topic, and the number of its partitions.
    pub(super) by_id: BTreeMap<u64, (Name, usize)>,
    /// [`Catalog::stream_counts`] of the newest catalog that was seen.
    counts: (u64, u64),
}

impl KnownTopics {
    /// Takes the changes of a catalog, unless it is an older one.
    pub(in crate::coordinator) fn follow(&mut self, catalog: &Catalog) {
        let ((created, deleted), before) = (self.counts, self.by_id.len());
        if catalog.stream_counts() <= self.counts {
            return;
        }
        self.counts = catalog.stream_counts();
        if self.counts.1 > deleted {
            for (_, (name, _)) in
                self.by_id.extract_if(.., |id, _| catalog.topic_name(*id).is_none())
            {
                self.ids.remove(&name);
            }
            self.version += u64::from(self.by_id.len() < before);
        }
        for (id, stream) in catalog.streams_from(created) {
            let (topic, number) = stream.split();
            if number == 0 {
                self.ids.insert(stream.clone(), id);
                self.by_id.insert(id, (stream.clone(), 1));
            } else if let Some((_, count)) =
                self.ids.get(topic).and_then(|id| self.by_id.get_mut(id))
            {
                *count = (*count).max(number as usize + 1);
            }
            self.version += 1;
        }
    }
}

/// The topics that a pattern matches, among those that a client may read.
#[derive(Default, Debug)]
pub(super) struct Matches {
    pub(super) ids: Vec<u64>,
    pub(super) charge: Option<MemoryCharge>,
    next_id: u64,
}

impl Matches {
    /// Looks at further topics until `budget` is spent. Returns whether it has seen all.
    pub(super) fn advance(
        &mut self,
        (pattern, rights): &(String, Rights),
        topics: &KnownTopics,
        budget: &mut usize,
    ) -> bool {
        let pattern = Pattern::new(pattern).expect("it was checked when it came, or was loaded");
        for (id, (name, _)) in topics.by_id.range(self.next_id..) {
            if *budget == 0 {
                return false;
            }
            *budget = budget.saturating_sub(pattern.cost(name.as_str()));
            self.ids.extend(
                (rights.may_read(name.as_str()) && pattern.matches(name.as_str())).then_some(id),
            );
            self.next_id = id + 1;
        }
        self.ids.retain(|id| topics.by_id.contains_key(id));
        true
    }
}
