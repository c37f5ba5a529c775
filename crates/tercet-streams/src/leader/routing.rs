//! Turns the steps that name a whole topic into steps on its partitions.
//!
//! | step | goes to |
//! | --- | --- |
//! | an append | the partition of its keys, or the first one if it has no key |
//! | a tombstone | also each other partition in which its key was found |
//! | a trim of all records, a trim by age, the deletion of an offset | all partitions |
//! | anything with a sequence number or a count | nowhere: it is refused |
//!
//! A *tombstone* is a record that deletes its key. The key may be in several partitions if the
//! topic has grown, so the node that got the request has searched for it (`Reach::Searched`).
//!
//! Only the leader can route, because a follower may not know of new partitions yet. The entry's
//! *receipt* has the results, and the digest of the request as it was sent. So a retry gets the
//! first answer even if the topic has grown since.

use std::collections::BTreeMap;

use super::draft::{Draft, FindCut, Tip};
use super::{Lead, NewEntry, NoEntry, Origin, StreamWrite, receipt_of};
use crate::catalog::Catalog;
use crate::{
    Action, LiveKey, Name, NewRecord, Operation, PARTITIONS_MAX, PartitionRefusal, Reach,
    StreamRefusal, TrimTo, partition_of,
};

/// The most steps that a request may become. The widest topic can be trimmed along with other
/// steps.
const STEPS_MAX: usize = 2 * PARTITIONS_MAX as usize;

/// Returns whether a request names a whole topic that has several partitions.
pub(crate) fn is_needed(catalog: &Catalog, write: &StreamWrite<'_>) -> bool {
    write.operations().iter().any(|operation| spans_partitions(catalog, operation))
}

fn spans_partitions(catalog: &Catalog, operation: &Operation) -> bool {
    operation.reach != Reach::Stream && catalog.has_partitions(&operation.stream)
}

/// Makes the entry of a request for which routing [is needed](is_needed).
pub(crate) fn entry(
    tip: &mut Tip,
    lead: &Lead,
    origin: Origin<'_>,
    write: &StreamWrite<'_>,
    find_cut: &FindCut<'_>,
) -> Result<NewEntry, NoEntry> {
    let mut steps = Vec::new();
    // For each operation of the request, the step whose result answers it.
    let mut answering = Vec::new();
    for operation in write.operations() {
        let refuse = NoEntry::of(&operation.stream);
        answering.push(steps.len());
        steps.extend(route(&tip.catalog, operation).map_err(|why| refuse(why.into()))?);
        if steps.len() > STEPS_MAX {
            let why = "the request is for too many partitions: split it";
            return Err(refuse(StreamRefusal::Invalid(why)));
        }
    }

    let receipt = receipt_of(&tip.catalog, lead, origin, write);
    let mut draft = Draft::new(tip, receipt, lead);
    draft.add_all(&steps, find_cut)?;

    // The receipt gets one result for each operation, and then the partition that each went to.
    let numbers = answering.iter().map(|at| draft.results[*at]);
    let partitions = answering.iter().map(|at| u64::from(steps[*at].stream.split().1));
    draft.results = numbers.chain(partitions).collect();
    draft.finish().map_err(NoEntry::of(&steps[0].stream))
}

/// Returns the steps that stand for an operation. The first one gives its result.
fn route(catalog: &Catalog, operation: &Operation) -> Result<Vec<Operation>, PartitionRefusal> {
    if !spans_partitions(catalog, operation) {
        return Ok(vec![operation.clone()]);
    }
    let topic = PartitionedTopic::of(catalog, &operation.stream);
    match &operation.action {
        Action::Append { records, expect_next: None } => topic.append(records, &operation.reach),
        action @ (Action::Trim(TrimTo::Keep(0) | TrimTo::OlderThan(_))
        | Action::Position { next_seq: None, expect_seq: None, .. }) => {
            let accepts_loss = operation.accepts_loss;
            let step = |number| Operation { accepts_loss, ..topic.step(number, action.clone()) };
            Ok((0..topic.partitions).map(step).collect())
        }
        Action::Append { .. } | Action::Trim(_) | Action::Position { .. } => {
            Err(PartitionRefusal::Unnamed { topic: topic.name, partitions: topic.partitions })
        }
        // These have their own rule for partitions.
        Action::Produce { .. }
        | Action::Commit { .. }
        | Action::RequireIdle { .. }
        | Action::Create(_)
        | Action::CreateWith(..)
        | Action::Compact
        | Action::Configure(_)
        | Action::Settings(_)
        | Action::GroupSettings(..)
        | Action::Queue(..)
        | Action::Import(_)
        | Action::Delete
        | Action::Partition { .. } => Ok(vec![operation.clone()]),
    }
}

/// A topic with several partitions.
struct PartitionedTopic {
    name: Name,
    partitions: u32,
}

impl PartitionedTopic {
    fn of(catalog: &Catalog, name: &Name) -> Self {
        Self { name: name.clone(), partitions: catalog.partition_count(name) }
    }

    fn step(&self, partition: u32, action: Action) -> Operation {
        Operation::new(self.name.partition(partition).expect("the topic has it"), action)
    }

    fn append(
        &self,
        records: &[NewRecord],
        reach: &Reach,
    ) -> Result<Vec<Operation>, PartitionRefusal> {
        let own = self.partition_of_keys(records)?;
        let live_keys = match reach {
            Reach::Searched(live_keys) => &live_keys[..],
            _ if records.iter().any(NewRecord::is_tombstone) => {
                return Err(PartitionRefusal::Unsearched);
            }
            Reach::Stream | Reach::Topic => &[],
        };

        let mut tombstones = self.tombstones_by_partition(records, live_keys);
        // A lone tombstone stays out of a partition that never had its key. A reader of all
        // partitions might meet it there after a later value.
        let is_elsewhere = records.len() == 1 && !tombstones.contains_key(&own);
        let main = match tombstones.first_key_value() {
            Some((found, _)) if is_elsewhere => *found,
            Some(_) | None => own,
        };
        tombstones.remove(&main);

        let appends = [(main, records.to_vec())].into_iter().chain(tombstones);
        let step =
            |(number, records)| self.step(number, Action::Append { records, expect_next: None });
        Ok(appends.map(step).collect())
    }

    /// Returns the one partition of all keys. Records without a key go along with the others.
    fn partition_of_keys(&self, records: &[NewRecord]) -> Result<u32, PartitionRefusal> {
        let keys = records.iter().filter_map(|record| record.key.as_deref());
        let mut numbers = keys.map(|key| partition_of(key, self.partitions));
        let first = numbers.next().unwrap_or(0);
        if numbers.any(|number| number != first) {
            return Err(PartitionRefusal::SpreadKeys);
        }
        Ok(first)
    }

    fn tombstones_by_partition(
        &self,
        records: &[NewRecord],
        live_keys: &[LiveKey],
    ) -> BTreeMap<u32, Vec<NewRecord>> {
        let mut tombstones = BTreeMap::<_, Vec<_>>::new();
        // The topic may have been created again since the search, with fewer partitions.
        for live in live_keys.iter().filter(|live| live.partition < self.partitions) {
            if let Some(record) = records.get(live.record as usize) {
                tombstones.entry(live.partition).or_default().push(record.clone());
            }
        }
        tombstones
    }
}
