//! Who has each partition of a group, and who is to get it. A partition has room for one owner, and
//! goes to the next only when the last one has given it up:
//!
//! ```text
//!  free ── acquire ──► owned ── revoke ──► being given up ── release ──► free
//! ```
//!
//! A partition's *target* is the member that is to get it. The group's *epoch* rises with each new
//! set of targets, and each member follows it at its own pace.

use std::collections::{BTreeMap, BTreeSet};

use tercet_streams::Name;

use crate::groups::{ConsumerHeartbeat, Partitions};

/// The partitions of a group whose coordinator assigns them.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Assignment {
    /// The group epoch. A member that has it owns nothing outside of its target.
    pub epoch: i32,
    /// The name and the partitions of each topic, by its id. One that nobody reads stays until it
    /// has no owner.
    pub topics: BTreeMap<u64, (Name, Vec<PartitionSlot>)>,
}

/// One partition. Members are named by their [numbers](Epochs::number).
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct PartitionSlot {
    /// The member that is to have it.
    pub target: Option<u16>,
    /// The member that has it.
    pub owner: Option<Owner>,
}

/// The member that has a partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Owner {
    /// Its number.
    pub member: u16,
    /// Its epoch when it got the partition.
    pub since: i32,
    /// Whether it was told to give the partition up.
    pub is_revoking: bool,
}

/// How far a member has followed its group: `previous ≤ current ≤` [`Assignment::epoch`].
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Epochs {
    /// A number that no other member has.
    pub number: u16,
    /// Its member epoch.
    pub current: i32,
    /// The epoch that it still has if the answers since then were lost.
    pub previous: i32,
    /// Whether its target has partitions that it has not got yet.
    pub is_waiting: bool,
    /// Whether it is a static member that has left. The partitions that it was to keep wait for its
    /// successor.
    pub has_left: bool,
}

impl Epochs {
    /// Returns the member epoch for people and tools. As in Kafka, it is −2 after a static member
    /// has left.
    pub const fn shown(&self) -> i32 {
        if self.has_left { ConsumerHeartbeat::RESTARTS } else { self.current }
    }
}

/// The partitions that a member says it has, each with the id of its topic.
pub(super) type ClaimedPartitions = BTreeSet<(u64, i32)>;

pub(super) fn claim_of(partitions: &Partitions) -> ClaimedPartitions {
    partitions
        .iter()
        .flat_map(|(topic, numbers)| numbers.iter().map(|number| (*topic, *number)))
        .collect()
}

/// Returns the memory of a topic in an assignment, and in the matches of patterns.
pub(super) fn topic_bytes(name: &Name, partitions: usize) -> usize {
    128 + name.as_str().len() + partitions * size_of::<PartitionSlot>()
}

impl PartitionSlot {
    /// Returns its owner, if that is this member.
    pub fn owned_by(&self, member: u16) -> Option<Owner> {
        self.owner.filter(|owner| owner.member == member)
    }
}

impl Assignment {
    pub(in crate::coordinator) fn slots(&self) -> impl Iterator<Item = &PartitionSlot> {
        self.topics.values().flat_map(|(_, slots)| slots)
    }

    fn slots_mut(&mut self) -> impl Iterator<Item = &mut PartitionSlot> {
        self.topics.values_mut().flat_map(|(_, slots)| slots)
    }

    pub(in crate::coordinator) fn bytes(&self) -> usize {
        self.topics.values().map(|(name, slots)| topic_bytes(name, slots.len())).sum()
    }

    /// Returns the names of its topics.
    pub fn names(&self) -> impl Iterator<Item = &str> + Clone {
        self.topics.values().map(|(name, _)| name.as_str())
    }

    /// Returns the partitions of each member that `member_of` finds in a slot.
    pub fn by_member(
        &self,
        member_of: impl Fn(&PartitionSlot) -> Option<u16>,
    ) -> BTreeMap<u16, Partitions> {
        let mut all = BTreeMap::<u16, Partitions>::new();
        for (id, (_, slots)) in &self.topics {
            for (number, slot) in (0..).zip(slots) {
                let Some(member) = member_of(slot) else { continue };
                let own = all.entry(member).or_default();
                match own.last_mut() {
                    Some((last, numbers)) if last == id => numbers.push(number),
                    Some(_) | None => own.push((*id, vec![number])),
                }
            }
        }
        all
    }

    /// Returns the partitions that a member must give up, or else those that it may keep.
    pub(super) fn owned(&self, member: u16, is_revoking: bool) -> Partitions {
        let member_of = |slot: &PartitionSlot| {
            (slot.owned_by(member)?.is_revoking == is_revoking).then_some(member)
        };
        self.by_member(member_of).remove(&member).unwrap_or_default()
    }

    pub(super) fn slot(&self, topic: u64, number: i32) -> Option<&PartitionSlot> {
        let (_, slots) = self.topics.get(&topic)?;
        slots.get(usize::try_from(number).ok()?)
    }

    /// Marks the partitions of a member that are not in its target. Returns whether any is new.
    pub(super) fn revoke(&mut self, member: u16) -> bool {
        let others = self.slots_mut().filter(|slot| slot.target != Some(member));
        let own =
            others.filter_map(|slot| slot.owner.as_mut()).filter(|owner| owner.member == member);
        let mut has_new = false;
        for owner in own {
            has_new |= !owner.is_revoking;
            owner.is_revoking = true;
        }
        has_new
    }

    /// Frees the partitions that a member was to give up.
    pub(super) fn release(&mut self, member: u16) {
        for slot in self.slots_mut() {
            slot.owner.take_if(|owner| owner.member == member && owner.is_revoking);
        }
        self.drop_unused();
    }

    /// Gives a member the free partitions of its target. Returns whether it has got any.
    pub(super) fn acquire(&mut self, epochs: &mut Epochs) -> bool {
        let member = epochs.number;
        let mut has_new = false;
        epochs.is_waiting = false;
        for slot in self.slots_mut().filter(|slot| slot.target == Some(member)) {
            if slot.owner.is_none() {
                slot.owner = Some(Owner { member, since: epochs.current, is_revoking: false });
                has_new = true;
            }
            epochs.is_waiting |= slot.owned_by(member).is_none();
        }
        has_new
    }

    pub(in crate::coordinator) fn remove(&mut self, member: u16) {
        for slot in self.slots_mut() {
            slot.target.take_if(|target| *target == member);
            slot.owner.take_if(|owner| owner.member == member);
        }
    }

    pub(super) fn drop_unused(&mut self) {
        self.topics
            .retain(|_, (_, slots)| slots.iter().any(|slot| *slot != PartitionSlot::default()));
    }
}
