//! Counts and indexes over the members of a group, so that the request of one need not look at all
//! others.
//!
//! Each number is a sum over the members. So the group calls `add` when it inserts a member, and
//! `subtract` when it takes one out.

use std::collections::{BTreeMap, BTreeSet};

use super::group::GroupMember;

#[derive(PartialEq, Eq, Default, Debug)]
pub(super) struct Totals {
    /// The size of the members' profiles.
    pub(super) bytes: usize,
    /// The number of members that have been in no generation yet.
    pub(super) newcomers: usize,
    /// The number of members that speak the classic protocol.
    pub(super) classic: usize,
    /// The number of members that wait for an answer.
    pub(super) waiting: usize,
    /// The id of each static member, by its instance: the name that it keeps when it restarts.
    pub(super) instances: BTreeMap<String, String>,
    /// The number of members that know each protocol.
    pub(super) protocols: BTreeMap<String, usize>,
    /// The number of members that read each topic.
    pub(super) topics: BTreeMap<String, usize>,
}

impl Totals {
    pub(super) fn add<W>(&mut self, id: &str, member: &GroupMember<W>) {
        if let Some(instance) = &member.profile.instance {
            self.instances.insert(instance.clone(), id.to_owned());
        }
        self.change(id, member, |total, part| total + part);
    }

    pub(super) fn subtract<W>(&mut self, id: &str, member: &GroupMember<W>) {
        if let Some(instance) = &member.profile.instance {
            self.instances.remove(instance);
        }
        self.change(id, member, |total, part| total - part);
    }

    /// Adds a member's part to each number, or subtracts it, as `apply` does.
    fn change<W>(&mut self, id: &str, member: &GroupMember<W>, apply: fn(usize, usize) -> usize) {
        self.bytes = apply(self.bytes, member.profile.bytes(id));
        self.newcomers = apply(self.newcomers, member.is_newcomer.into());
        self.classic = apply(self.classic, member.profile.is_classic().into());
        self.waiting = apply(self.waiting, member.waiter.is_some().into());
        let count = |counts: &mut BTreeMap<String, usize>, name: &String| {
            let (name, before) = counts.remove_entry(name).unwrap_or_else(|| (name.clone(), 0));
            let after = apply(before, 1);
            if after > 0 {
                counts.insert(name, after);
            }
        };
        // A member may offer a protocol twice.
        for name in BTreeSet::from_iter(member.profile.protocols.iter().map(|(name, _)| name)) {
            count(&mut self.protocols, name);
        }
        for name in member.profile.topics.keys() {
            count(&mut self.topics, name);
        }
    }
}
