//! The topics as the coordinator knows them, and those that a pattern matches. A newer topic has a
//! higher id, so both only look at the ids that they have not seen.

use std::collections::BTreeMap;

use tercet_streams::{Catalog, Name};

use crate::Pattern;
use crate::coordinator::memory::MemoryCharge;
use crate::coordinator::snapshot::PatternKey;

#[derive(Default, Debug)]
pub(in crate::coordinator) struct KnownTopics {
    /// It grows with each change.
    pub(super) version: u64,
    /// The id of each topic, which is that of the stream of its partition 0.
    pub(super) ids: BTreeMap<Name, u64>,
    pub(super) by_id: BTreeMap<u64, KnownTopic>,
    /// The numbers of created and of deleted streams in the newest catalog that was seen.
    counts: (u64, u64),
}

#[derive(Debug)]
pub(super) struct KnownTopic {
    pub(super) name: Name,
    /// The number of its partitions.
    pub(super) partitions: usize,
}

impl KnownTopics {
    /// Takes the changes of a catalog, unless it is an older one.
    pub(in crate::coordinator) fn follow(&mut self, catalog: &Catalog) {
        if catalog.stream_counts() <= self.counts {
            return;
        }
        let (created_before, deleted_before) = self.counts;
        self.counts = catalog.stream_counts();
        let (_, deleted) = self.counts;
        if deleted > deleted_before {
            self.forget_deleted(catalog);
        }
        for (id, stream) in catalog.streams_from(created_before) {
            let (topic, number) = stream.split();
            if number == 0 {
                self.ids.insert(stream.clone(), id);
                self.by_id.insert(id, KnownTopic { name: stream.clone(), partitions: 1 });
            } else if let Some(known) = self.ids.get(topic).and_then(|id| self.by_id.get_mut(id)) {
                known.partitions = known.partitions.max(number as usize + 1);
            }
            self.version += 1;
        }
    }

    fn forget_deleted(&mut self, catalog: &Catalog) {
        let before = self.by_id.len();
        for (_, topic) in self.by_id.extract_if(.., |id, _| catalog.topic_name(*id).is_none()) {
            self.ids.remove(&topic.name);
        }
        if self.by_id.len() < before {
            self.version += 1;
        }
    }
}

/// The topics that a pattern matches, among those that a client may read.
#[derive(Default, Debug)]
pub(super) struct Matches {
    pub(super) ids: Vec<u64>,
    /// The memory of `ids`.
    pub(super) charge: Option<MemoryCharge>,
    /// The lowest id that it has not looked at.
    next_id: u64,
}

impl Matches {
    /// Looks at further topics until `budget` is spent. Returns whether it has seen all.
    pub(super) fn advance(
        &mut self,
        PatternKey { pattern, rights }: &PatternKey,
        topics: &KnownTopics,
        budget: &mut usize,
    ) -> bool {
        let pattern = Pattern::new(pattern).expect("it was checked when it came, or was loaded");
        for (id, KnownTopic { name, .. }) in topics.by_id.range(self.next_id..) {
            if *budget == 0 {
                return false;
            }
            *budget = budget.saturating_sub(pattern.cost(name.as_str()));
            if rights.may_read(name.as_str()) && pattern.matches(name.as_str()) {
                self.ids.push(*id);
            }
            self.next_id = id + 1;
        }
        self.ids.retain(|id| topics.by_id.contains_key(id));
        true
    }
}
