//! A leader's decisions on offsets and groups.
//!
//! A *consumer* is a name with offsets. It is also a *group* if Kafka's clients use the name. An
//! offset that no group has committed is *native*. One name can have both kinds, even from
//! different clients, but it has one *owner*: the client in whose share of the catalog it counts.
//!
//! `Draft` is the entry that a leader is making. Its catalog is as of the end of the log, and shows
//! each change at once. A *sweep* adds the changes that time has made due.

use std::time::Duration;

use super::ConsumerRow;
use crate::catalog::transactions::decisions::Superseding;
use crate::catalog::{Catalog, Consumer, Feature, Group, Offset};
use crate::format::{BatchContent, Change};
use crate::leader::draft::{Draft, changed_settings};
use crate::leader::sweep::Sweep;
use crate::{
    CONSUMER_BYTES_MAX, ConsumerName, DEFAULT_ID, GroupChange, GroupKind, NewRecord, QueueRefusal,
    QueueSettings, SettingsReach, StreamRefusal,
};

/// The size of an entry's changes from which it expires no more offsets. Each repeats the name of
/// its group.
const EXPIRY_BYTES_MAX: usize = 4 << 20;

/// How long a group without members and offsets stays, so that tools can see and delete it, as in
/// Kafka.
const EMPTY_KEPT: Duration = Duration::from_mins(10);
/// The most groups that one sweep changes.
const SWEPT_MAX: usize = 256;

/// The new offset of a consumer with its note, or `None` to delete it.
pub(crate) type NewOffset<'a> = Option<(u64, &'a str)>;

/// What a sweep does with a group.
enum GroupSweep {
    /// It becomes this consumer, which has no members.
    Empty(Consumer),
    Expire,
}

impl<'a> Draft<'a> {
    fn consumer(&self, name: &ConsumerName) -> Option<&Consumer> {
        self.catalog().consumers.rows.get(name).map(|row| &row.consumer)
    }

    /// Checks that an offset does not belong to a group with members. They would undo a change, or
    /// skip records.
    pub(crate) fn check_no_members(
        &self,
        id: u64,
        name: &ConsumerName,
    ) -> Result<(), StreamRefusal> {
        let has_members = self.consumer(name).is_some_and(|consumer| consumer.members().is_some());
        let is_theirs = self.stream(id).offset(name).is_some_and(|offset| offset.is_of_group);
        if has_members && is_theirs { Err(StreamRefusal::HasMembers) } else { Ok(()) }
    }

    /// Stores the offset of a consumer that is no member of a group. With `expect_seq`, the old
    /// offset must be that one, or 0 for none. `purged_seq` is the number before which compaction
    /// had removed the tombstones, as the consumer has seen it. `None` stands for the present one.
    pub(crate) fn position(
        &mut self,
        id: u64,
        consumer: &ConsumerName,
        new: NewOffset<'_>,
        expect_seq: Option<u64>,
        purged_seq: Option<u64>,
    ) -> Result<u64, StreamRefusal> {
        let stream = self.catalog().get(id).expect("the stream was looked up");
        let present = stream.compacted().outcome.purged_seq;
        let purged_seq = match self.version().has(Feature::PurgedOffsets) {
            true => purged_seq.map_or(present, |seen| seen.min(present)),
            false => 0,
        };
        let old = stream.offset(consumer);
        let next_seq = stream.extent.next_seq;
        let position = old.filter(|old| old.is_position()).map_or(0, |old| old.next_seq);
        if expect_seq.is_some_and(|expected| expected != position) {
            return Err(StreamRefusal::Moved { consumer: consumer.clone(), position });
        }
        if new.is_some_and(|(wanted, _)| wanted > next_seq) {
            return Err(StreamRefusal::Future { next_seq });
        }
        // A reset leaves an offset to its group. Without a group, the flag is only a guess of
        // version 3.
        let is_group = self.consumer(consumer).is_some_and(|known| known.group.is_some());
        let is_of_group = is_group && old.is_some_and(|old| old.is_of_group);
        let new = new.map(|(next_seq, note)| {
            Offset::new(next_seq, note, None, is_of_group).with_purged_seq(purged_seq)
        });
        let is_commit_of_group = false;
        self.offset(id, consumer, new, is_commit_of_group)
    }

    /// Stores the offset of a group, if the client still has the partition.
    pub(crate) fn commit(
        &mut self,
        id: u64,
        name: &ConsumerName,
        generation: Option<i32>,
        new: NewOffset<'_>,
        leader_epoch: Option<u32>,
    ) -> Result<u64, StreamRefusal> {
        self.check_generation(name, generation)?;
        let is_of_group = true;
        let new =
            new.map(|(next_seq, note)| Offset::new(next_seq, note, leader_epoch, is_of_group));
        self.offset(id, name, new, is_of_group)
    }

    /// Checks that a group has this generation, or with `None` no members.
    pub(crate) fn check_generation(
        &self,
        name: &ConsumerName,
        generation: Option<i32>,
    ) -> Result<(), StreamRefusal> {
        let group = self.consumer(name).and_then(|consumer| consumer.group.as_ref());
        let is_current = match generation {
            Some(generation) => group.is_some_and(|group| group.generation == generation),
            None => group.is_none_or(|group| group.members.is_none()),
        };
        is_current.then_some(()).ok_or(StreamRefusal::OtherGeneration)
    }

    /// Stores or deletes an offset in the stream with an id. With `is_group`, a stored one makes a
    /// group of its consumer.
    pub(crate) fn offset(
        &mut self,
        id: u64,
        name: &ConsumerName,
        new: Option<Offset>,
        is_group: bool,
    ) -> Result<u64, StreamRefusal> {
        if new.is_some() {
            self.check_kind(name, GroupKind::Classic)?;
        }
        let before = self.catalog().consumers.bytes_of(name);
        // A deletion does not count as a use. Otherwise the deletion of several offsets, if it is
        // interrupted, would make an idle consumer look busy.
        let is_use = new.is_some();
        let is_native = new.as_ref().is_some_and(|offset| !offset.is_of_group);
        self.change(id, Change::Offset(name.clone(), new));
        if let Some(old) = self.consumer(name).filter(|_| is_use) {
            let group = old.group.clone().or_else(|| is_group.then(Group::default));
            self.settle(name, group, before, is_native)?;
        }
        Ok(id)
    }

    /// Returns a copy of a group, or a new one.
    pub(crate) fn group(&self, name: &ConsumerName) -> Group {
        self.consumer(name).and_then(|consumer| consumer.group.clone()).unwrap_or_default()
    }

    /// Checks that a name is not used for both a queue and a group. One that has only settings can
    /// become either.
    pub(crate) fn check_kind(
        &self,
        name: &ConsumerName,
        kind: GroupKind,
    ) -> Result<(), StreamRefusal> {
        let catalog = self.catalog();
        let is_used = |known: crate::ConsumerInfo<'_>| {
            known.streams().next().is_some()
                || known.group().is_some_and(|group| group.generation != 0)
        };
        match (catalog.queues.contains(name), kind == GroupKind::Share) {
            (true, false) => Err(QueueRefusal::IsQueue.into()),
            (false, true) if catalog.consumer(name.as_str()).is_some_and(is_used) => {
                Err(QueueRefusal::IsGroup.into())
            }
            (true | false, _) => Ok(()),
        }
    }

    pub(crate) fn set_group(
        &mut self,
        name: &ConsumerName,
        group: Group,
    ) -> Result<(), StreamRefusal> {
        let is_native = false;
        self.settle(name, Some(group), self.catalog().consumers.bytes_of(name), is_native)
    }

    pub(crate) fn configure_group(
        &mut self,
        name: &ConsumerName,
        changes: &[(String, Option<String>)],
    ) -> Result<(), StreamRefusal> {
        let old = self.group(name);
        let mut settings = changed_settings(&old.settings, changes)?;
        // The reach of settings is the topics that the client which stored them may use. This sets
        // it, and says whether the client may make these changes.
        let is_allowed = SettingsReach::settle(&mut settings, &old.settings, changes);
        let topics = self.catalog().queue(name.as_str()).map(|queue| queue.topics());
        let is_in_reach =
            topics.iter().flatten().all(|topic| SettingsReach::of(&settings).has(topic));
        // The node that was asked has checked both, but another client may have come first.
        if !is_allowed || !is_in_reach {
            return Err(QueueRefusal::Outdated.into());
        }
        if settings == old.settings {
            return Ok(());
        }
        let before = QueueSettings::of(&old.settings).dead_letters;
        let after = QueueSettings::of(&settings).dead_letters;
        self.check_letter_topic(changes)?;
        self.set_group(name, Group { settings, ..old })?;
        if before != after {
            self.retire_dead_letters(name);
        }
        Ok(())
    }

    /// Makes a group of a name, unless it is one.
    pub(crate) fn ensure_group(&mut self, name: &ConsumerName) -> Result<(), StreamRefusal> {
        self.check_kind(name, GroupKind::Classic)?;
        if self.consumer(name).is_some_and(|known| known.group.is_some()) {
            return Ok(());
        }
        self.set_group(name, Group::default())
    }

    /// Records that a consumer is in use, and gives it this group. If it has grown beyond `before`
    /// bytes, it counts for the client from now on, and must fit into that client's share. But a
    /// name has one owner: if a group shares it with a native consumer, the smaller of the two does
    /// not take it over.
    fn settle(
        &mut self,
        name: &ConsumerName,
        group: Option<Group>,
        before: usize,
        is_native: bool,
    ) -> Result<(), StreamRefusal> {
        let client = self.receipt.client.clone();
        let used_ms = self.log_ms;
        let owner = self.consumer(name).map_or(&client, |old| &old.owner).clone();
        let mut new = Consumer { used_ms, owner, group };
        if new.members().is_some() && self.consumer(name).and_then(Consumer::members).is_none() {
            // The internal stream gets the owner that its group has at this moment.
            self.restate(name, &Consumer { owner: client.clone(), ..new.clone() });
        }
        self.restate(name, &new);
        let consumers = &self.catalog().consumers;
        let bytes = consumers.bytes_of(name);
        if bytes <= before {
            return Ok(());
        }
        let is_mostly_native = 2 * consumers.rows[name].native_bytes > bytes;
        // `is_native` is the kind of this request. Its client takes over if that kind has most
        // bytes.
        if new.group.is_none() || is_native == is_mostly_native {
            new.owner = client.clone();
            self.restate(name, &new);
        }
        let fits = self.catalog().consumers.usage.has_room(&client, 0);
        fits.then_some(()).ok_or(StreamRefusal::TooManyPositions)
    }

    /// Adds a change that gives a consumer this state, unless it has it.
    fn restate(&mut self, name: &ConsumerName, new: &Consumer) {
        if self.consumer(name) != Some(new) {
            self.change(DEFAULT_ID, Change::Consumer(name.clone(), Some(new.clone())));
        }
    }

    /// Checks that a consumer has no members and has been idle for so long, and deletes it if
    /// `deletes` is set. Unless `prefixes` is empty, all its topics must begin with one of them. A
    /// member that joins meanwhile learns its assignment only after that is stored, so it then
    /// finds what this request has left.
    pub(crate) fn require_idle(
        &mut self,
        name: &ConsumerName,
        idle: Duration,
        deletes: bool,
        prefixes: &[String],
    ) -> Result<(), StreamRefusal> {
        self.check_generation(name, None).map_err(|_| StreamRefusal::HasMembers)?;
        let Some(known) = self.catalog().consumer(name.as_str()) else { return Ok(()) };
        let is_foreign = |topic: &str| !prefixes.iter().any(|prefix| topic.starts_with(prefix));
        if known.idle_at(self.log_ms).is_some_and(|so_far| so_far < idle)
            || !prefixes.is_empty()
                && known.streams().any(|(stream, _)| is_foreign(stream.split().0))
        {
            return Err(StreamRefusal::NotIdle);
        }
        if deletes && !idle.is_zero() && known.group().is_some() {
            let why = "the group has too many offsets for its long name: use tercet consumer prune";
            return self.expire_group(name).then_some(()).ok_or(StreamRefusal::Invalid(why));
        }
        if deletes {
            let pending = self.catalog().transactions.pending.streams_of(name);
            self.supersede(pending.map(|id| ((id, name.clone()), Superseding::Deletion)).collect());
            self.change(DEFAULT_ID, Change::Consumer(name.clone(), None));
        }
        Ok(())
    }

    /// Removes an idle group, and leaves the offsets of a native consumer with its name. Returns
    /// false if the entry has no room for all of that.
    pub(crate) fn expire_group(&mut self, name: &ConsumerName) -> bool {
        let row = &self.catalog().consumers.rows[name];
        let rest = (row.native_bytes > 0).then(|| Consumer { group: None, ..row.consumer.clone() });
        if rest.is_some() {
            let offsets = self.catalog().consumer(name.as_str()).expect("it has a row").positions();
            for id in Vec::from_iter(
                offsets.filter(|offset| offset.is_of_group).map(|offset| offset.stream_id),
            ) {
                if self.change_bytes() > EXPIRY_BYTES_MAX {
                    return false;
                }
                self.change(id, Change::Offset(name.clone(), None));
            }
        }
        self.change(DEFAULT_ID, Change::Consumer(name.clone(), rest));
        true
    }

    /// Removes the groups that are idle and whose records are gone, and the members whose record is
    /// lost.
    pub(super) fn sweep_groups(&mut self, sweep: &Sweep<'_>) {
        let catalog = self.catalog();
        let due = catalog.consumers.rows.iter().filter_map(|(name, row)| {
            Some((name.clone(), catalog.sweep_of_group(name, row, sweep)?))
        });
        for (name, action) in Vec::from_iter(due.take(SWEPT_MAX)) {
            match action {
                GroupSweep::Empty(emptied) => {
                    self.change(DEFAULT_ID, Change::Consumer(name, Some(emptied)));
                }
                GroupSweep::Expire => {
                    if !self.expire_group(&name) {
                        break;
                    }
                }
            }
        }
    }

    /// Adds a request of the coordinator.
    pub(crate) fn change_group(&mut self, change: &GroupChange) -> Result<(), StreamRefusal> {
        match change {
            GroupChange::Store { protocol_type, .. }
                if protocol_type.len() > CONSUMER_BYTES_MAX =>
            {
                Err(StreamRefusal::Invalid("the type of the group's protocol is too long"))
            }
            GroupChange::Store { group: name, generation, kind, protocol_type, members } => {
                self.check_kind(name, *kind)?;
                let group = Group {
                    generation: *generation,
                    protocol_type: protocol_type.clone(),
                    kind: *kind,
                    ..self.group(name)
                };
                self.store_group(name, group, members.clone().map(NewRecord::from))
            }
            GroupChange::Delete(name, prefixes) => {
                self.check_generation(name, None)?;
                let deletes = true;
                self.require_idle(name, Duration::ZERO, deletes, prefixes)
            }
        }
    }

    /// Stores a group. The record of its members replaces the last one in its internal stream.
    fn store_group(
        &mut self,
        name: &ConsumerName,
        group: Group,
        members: Option<NewRecord>,
    ) -> Result<(), StreamRefusal> {
        let Some(members) = members else {
            return self.set_group(name, Group { members: None, ..group });
        };
        let had = self.consumer(name).and_then(Consumer::members);
        let id = had.unwrap_or(self.catalog().next_id);
        self.set_group(name, Group { members: Some(id), ..group })?;
        if had.is_none() {
            self.check_room_of(id)?;
        }
        self.trim(id, self.catalog().extent(id).end());
        self.append(id, BatchContent::List(vec![members].into()), None)?;
        Ok(())
    }
}

impl Catalog {
    /// Returns what a sweep must do with a consumer, if that is a group.
    fn sweep_of_group(
        &self,
        name: &ConsumerName,
        row: &ConsumerRow,
        sweep: &Sweep<'_>,
    ) -> Option<GroupSweep> {
        let Sweep { node, lost, .. } = sweep;
        let group = row.consumer.group.as_ref()?;
        if let Some(id) = group.members {
            // The record with the members may have no intact copy, and would then keep the log from
            // being cleaned. It is given up, because the members can join again. `lost` alone does
            // not prove that: a node that is down may have the record, and `lost` is not updated
            // after a repair.
            let is_lost = node.has_unrepairable_entry
                && lost.get(&id).is_some_and(|seqs| seqs.end == self.extent(id).next_seq);
            return is_lost.then(|| GroupSweep::Empty(row.consumer.without_members()));
        }
        let kept = if row.has_group_offsets() {
            node.group_retention?
        } else if group.settings.is_empty() && !row.consumer.is_queue() {
            EMPTY_KEPT
        } else {
            // A queue's workers may wait for months without a trace in the log.
            return None;
        };
        let idle = Duration::from_millis(node.log_ms.saturating_sub(row.consumer.used_ms));
        let has_pending = || self.transactions.pending.streams_of(name).next().is_some();
        let is_due = idle > kept && !has_pending() && !self.needs_group(name);
        is_due.then_some(GroupSweep::Expire)
    }
}
