//! Computes the target assignment after the members, their subscriptions or the topics have
//! changed. The requests of the members drive this, and each does a bounded part.
//!
//! The *target* says which member is to have each partition. `update_target` takes three steps:
//! it matches the members' patterns with the topics, which may take many requests; it collects the
//! subscribers of each topic; and it lets an assignor divide the partitions among them.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_streams::GroupKind;

use super::assignment::{PartitionSlot, topic_bytes};
use super::assignors::{Assignor, Division};
use super::topics::{KnownTopic, KnownTopics, Matches};
use crate::Pattern;
use crate::coordinator::durable::CommonState;
use crate::coordinator::group::{GroupState, LiveGroup, OUT_OF_MEMORY};
use crate::coordinator::memory::GroupMemory;
use crate::coordinator::snapshot::{GROUP_BYTES_MAX, PatternKey};

/// The most pairs of a member and a topic that it reads.
const SUBSCRIPTIONS_MAX: usize = 1 << 19;
/// The most different patterns in a group.
pub(super) const PATTERNS_MAX: usize = 16;
/// A group with more subscriptions and partitions than this pauses before its next target, for a
/// microsecond for each of them.
const UNPACED_MAX: usize = 4096;
const BACKOFF: Duration = Duration::from_secs(1);
const TOO_LARGE: &str =
    "its members read too many topics: divide the group, or narrow its patterns";

/// The work on the target of a group.
#[derive(Default, Debug)]
pub(in crate::coordinator) struct TargetWork {
    /// Whether the members or their subscriptions have changed since it was computed. Only this is
    /// stored.
    pub(in crate::coordinator) is_outdated: bool,
    /// Whether a pattern has not been matched with all topics yet.
    pub(super) is_matching: bool,
    /// The reason why it cannot be computed. The members then keep what they have.
    pub(super) obstacle: Option<&'static str>,
    /// The version of the topics for which it is right.
    version: Option<u64>,
    /// The end of the pause after a large computation, or after a failed one.
    not_before: Duration,
    /// The topics that each pattern has matched so far.
    matches: BTreeMap<PatternKey, Matches>,
}

impl<W> LiveGroup<W> {
    /// Records a change of the members. The epoch rises at once, so that a member which comes back
    /// cannot get the one that it had.
    pub(in crate::coordinator) fn outdate_target(&mut self) {
        if self.state == GroupState::Consumer {
            // A share group needs no target: each member reads all partitions of its topics.
            self.target.is_outdated = self.kind != GroupKind::Share;
            self.raise_epoch();
        }
    }

    /// The epoch of the target is the generation in which it was last changed.
    fn raise_epoch(&mut self) {
        self.raise_fence();
        self.assignment.epoch = self.generation;
    }

    /// Makes the log refuse the commits that were permitted so far, unless they come before this
    /// change. The generation is that fence, and a new revision has the group stored.
    pub(super) const fn raise_fence(&mut self) {
        self.generation = self.generation.saturating_add(1);
        self.revision += 1;
    }

    pub(super) fn update_target(
        &mut self,
        CommonState { now, memory, topics, .. }: &mut CommonState<W>,
    ) {
        let Some(topics) = topics else { return };
        let is_due = self.target.is_outdated || self.target.version != Some(topics.version);
        if !is_due || *now < self.target.not_before {
            return;
        }
        let result = self.try_to_update(topics, memory);
        self.target.obstacle = result.err();
        if result.is_err() {
            self.target.matches.clear();
            self.target.is_matching = false;
        }
        let pause = match result {
            Ok(..=UNPACED_MAX) => Duration::ZERO,
            Ok(work) => Duration::from_micros(work as u64),
            Err(_) => BACKOFF,
        };
        self.target.not_before = *now + pause;
    }

    /// Returns the number of subscriptions and partitions that it has gone through.
    fn try_to_update(
        &mut self,
        topics: &KnownTopics,
        memory: &mut GroupMemory,
    ) -> Result<usize, &'static str> {
        self.match_patterns(topics, memory)?;
        if self.target.is_matching {
            return Ok(0);
        }
        let subscribers = self.subscribers(topics)?;
        let wanted = subscribers.keys().map(|id| (id, topics.by_id[id].partitions));
        let subscriptions: usize = subscribers.values().map(Vec::len).sum();
        let partitions: usize = wanted.clone().map(|(_, count)| count).sum();
        let assigned = self.assignment.topics.iter().filter_map(|(id, (_, slots))| {
            slots.iter().any(|slot| slot.target.is_some()).then_some((id, slots.len()))
        });
        if self.target.is_outdated || !assigned.eq(wanted) {
            self.reserve(&subscribers, topics, memory)?;
            self.assign(subscribers, topics);
        }
        self.target.is_outdated = false;
        self.target.version = Some(topics.version);
        Ok(subscriptions + partitions)
    }

    fn match_patterns(
        &mut self,
        topics: &KnownTopics,
        memory: &mut GroupMemory,
    ) -> Result<(), &'static str> {
        let keys: BTreeMap<_, _> = self
            .members
            .values()
            .filter_map(|member| Some((member.profile.pattern_key()?, &member.profile.rights.name)))
            .collect();
        self.target.matches.retain(|key, _| keys.contains_key(key));
        let mut budget = Pattern::SLICE;
        self.target.is_matching = false;
        for (key, client) in keys {
            let matches = self.target.matches.entry(key.clone()).or_default();
            let has_seen_all = matches.advance(&key, topics, &mut budget);
            self.target.is_matching |= !has_seen_all;
            // The assigned topics are paid for, so a new leader can match them however full the
            // memory is.
            let bytes =
                size_of::<u64>() * matches.ids.len().saturating_sub(self.assignment.topics.len());
            matches.charge =
                Some(memory.take(client, bytes, matches.charge.as_ref()).ok_or(OUT_OF_MEMORY)?);
        }
        Ok(())
    }

    /// Returns the subscribers of each topic. Static members come first, by their instances, so
    /// that a restart moves no range.
    fn subscribers(&self, topics: &KnownTopics) -> Result<BTreeMap<u64, Vec<u16>>, &'static str> {
        let mut members = Vec::from_iter(self.members.values());
        members
            .sort_by_key(|&member| (member.profile.instance.is_none(), &member.profile.instance));
        let mut all = BTreeMap::<u64, Vec<u16>>::new();
        let mut count = 0;
        for member in members {
            let named =
                member.profile.topics.keys().filter_map(|name| topics.ids.get(name.as_str()));
            let matched = member
                .profile
                .pattern_key()
                .into_iter()
                .flat_map(|key| &self.target.matches[&key].ids);
            for id in named.chain(matched) {
                all.entry(*id).or_default().push(member.epochs().number);
                count += 1;
            }
            if count > SUBSCRIPTIONS_MAX {
                return Err(TOO_LARGE);
            }
        }
        all.values_mut().for_each(Vec::dedup);
        Ok(all)
    }

    /// Takes the memory for these topics, and for those that members still own.
    fn reserve(
        &mut self,
        wanted: &BTreeMap<u64, Vec<u16>>,
        topics: &KnownTopics,
        memory: &mut GroupMemory,
    ) -> Result<(), &'static str> {
        let old = self.assignment.topics.iter().filter(|(id, (_, slots))| {
            !wanted.contains_key(id) && slots.iter().any(|slot| slot.owner.is_some())
        });
        let old: usize = old.map(|(_, (name, slots))| topic_bytes(name, slots.len())).sum();
        let new: usize = wanted
            .keys()
            .map(|id| &topics.by_id[id])
            .map(|topic| topic_bytes(&topic.name, topic.partitions))
            .sum();
        if new > GROUP_BYTES_MAX || old + new > 2 * GROUP_BYTES_MAX {
            return Err(TOO_LARGE);
        }
        let oldest = self.members.values().min_by_key(|member| member.rank).expect("a member asks");
        let name = &oldest.profile.rights.name;
        let bytes = old + new;
        let charge = if bytes <= self.assignment.bytes() {
            memory.take_anyway(name, bytes)
        } else {
            memory.take(name, bytes, self.assignments.as_ref()).ok_or(OUT_OF_MEMORY)?
        };
        self.assignments = Some(charge);
        Ok(())
    }

    /// Returns the assignor with more votes. `Uniform` wins a tie.
    fn chosen_assignor(&self) -> Assignor {
        let votes = |assignor| {
            let choices = self.members.values().map(|member| member.profile.options.assignor);
            choices.filter(|choice| *choice == Some(assignor)).count()
        };
        if votes(Assignor::Range) > votes(Assignor::Uniform) {
            Assignor::Range
        } else {
            Assignor::Uniform
        }
    }

    fn assign(&mut self, wanted: BTreeMap<u64, Vec<u16>>, topics: &KnownTopics) {
        let assignor = self.chosen_assignor();
        let all = &mut self.assignment.topics;
        let ids = Vec::from_iter(wanted.keys().copied());
        let mut divisions = Vec::new();
        for (id, subscribers) in wanted {
            let KnownTopic { name, partitions } = &topics.by_id[&id];
            let (_, slots) = all.entry(id).or_insert_with(|| (name.clone(), Vec::new()));
            slots.resize(*partitions, PartitionSlot::default());
            let targets = slots.iter().map(|slot| slot.target).collect();
            divisions.push(Division { subscribers, targets });
        }
        assignor.assign(&mut divisions);
        for (id, (_, slots)) in all {
            let targets = ids.binary_search(id).ok().map(|at| &divisions[at].targets);
            for (number, slot) in slots.iter_mut().enumerate() {
                slot.target = targets.and_then(|targets| targets[number]);
            }
        }
        self.assignment.drop_unused();
        self.protocol = assignor.name().to_owned();
        self.revision += 1;
        // A member looks at its target only when it lacks the group's epoch. So the epoch must rise
        // if any member has it already.
        if self.members.values().any(|member| member.epochs().current == self.assignment.epoch) {
            self.raise_epoch();
        }
    }
}
