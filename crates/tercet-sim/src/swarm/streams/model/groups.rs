//! The meaning of the requests for groups. A group is a generation and the bytes of its members. Its offsets
//! are with their streams.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use tercet_streams::{ConsumerName, GroupChange, GroupKind, SettingChanges, StreamRefusal};

use super::State;

/// How long a group without members and offsets stays.
const EMPTY_KEPT: Duration = Duration::from_mins(10);

/// A group after some entry of the log.
#[derive(Clone, Default, Debug)]
pub(in crate::swarm::streams) struct Group {
    pub(in crate::swarm::streams) generation: i32,
    pub(in crate::swarm::streams) protocol_type: String,
    pub(in crate::swarm::streams) kind: GroupKind,
    pub(in crate::swarm::streams) settings: BTreeMap<String, String>,
    /// The number of its internal stream among the lists, and the one record there.
    pub(in crate::swarm::streams) members: Option<(usize, Bytes)>,
    /// The log time of its last change.
    used_ms: u64,
}

impl State {
    fn has_offsets(&self, name: &ConsumerName) -> bool {
        self.streams.values().any(|stream| stream.consumers.contains_key(name))
    }

    /// Returns whether a commit may name this generation, or none.
    pub(super) fn admits_commit(&self, name: &ConsumerName, generation: Option<i32>) -> bool {
        match (self.groups.get(name), generation) {
            (Some(group), Some(generation)) => group.generation == generation,
            (Some(group), None) => group.members.is_none(),
            (None, generation) => generation.is_none(),
        }
    }

    /// Records that an offset is stored. A commit makes a group of its consumer.
    pub(super) fn note_offset(&mut self, name: &ConsumerName, is_commit: bool, log_ms: u64) {
        if self.groups.contains_key(name) || is_commit {
            self.groups.entry(name.clone()).or_default().used_ms = log_ms;
        }
    }

    pub(super) fn change_group(
        &mut self,
        change: &GroupChange,
        log_ms: u64,
    ) -> Result<(), StreamRefusal> {
        match change {
            GroupChange::Store { group: name, generation, kind, protocol_type, members } => {
                let had = self.groups.get(name).and_then(|old| Some(old.members.as_ref()?.0));
                let members = members.clone().map(|bytes| (had.unwrap_or(self.list_count), bytes));
                self.list_count += usize::from(had.is_none() && members.is_some());
                let (generation, protocol_type) = (*generation, protocol_type.clone());
                let settings = self.groups.remove(name).unwrap_or_default().settings;
                let group = Group {
                    generation,
                    kind: *kind,
                    settings,
                    protocol_type,
                    members,
                    used_ms: log_ms,
                };
                self.groups.insert(name.clone(), group);
            }
            GroupChange::Delete(name, _) if !self.admits_commit(name, None) => {
                return Err(StreamRefusal::OtherGeneration);
            }
            GroupChange::Delete(name, prefixes) => {
                self.require_idle(name, Duration::ZERO, true, prefixes)?;
            }
        }
        Ok(())
    }

    pub(super) fn configure_group(
        &mut self,
        name: &ConsumerName,
        changes: &SettingChanges,
        log_ms: u64,
    ) -> Result<(), StreamRefusal> {
        let old = self.groups.get(name).cloned().unwrap_or_default();
        let mut settings = old.settings.clone();
        for (name, value) in changes {
            settings.remove(name);
            settings.extend(value.clone().map(|value| (name.clone(), value)));
        }
        if settings != old.settings {
            self.groups.insert(name.clone(), Group { settings, used_ms: log_ms, ..old });
        }
        Ok(())
    }

    /// `idle` is nothing, or longer than any run.
    pub(super) fn require_idle(
        &mut self,
        name: &ConsumerName,
        idle: Duration,
        deletes: bool,
        prefixes: &[String],
    ) -> Result<(), StreamRefusal> {
        let has_foreign = self.streams.iter().any(|(topic, stream)| {
            (stream.consumers.contains_key(name) || stream.parts.has_pending(name))
                && !prefixes.iter().any(|prefix| topic.as_str().starts_with(prefix))
        });
        if !self.admits_commit(name, None) {
            return Err(StreamRefusal::HasMembers);
        } else if !idle.is_zero() && (self.groups.contains_key(name) || self.has_offsets(name))
            || !prefixes.is_empty() && has_foreign
        {
            return Err(StreamRefusal::NotIdle);
        } else if deletes {
            self.remove_consumer(name);
        }
        Ok(())
    }

    fn remove_consumer(&mut self, name: &ConsumerName) {
        self.groups.remove(name);
        for stream in self.streams.values_mut() {
            stream.set_offset(name, None, "", false);
            stream.parts.supersede(name, true);
        }
    }

    /// Removes a group, and leaves the offsets of another consumer with its name.
    pub(in crate::swarm::streams) fn expire_group(&mut self, name: &ConsumerName) {
        self.groups.remove(name);
        for stream in self.streams.values_mut().filter(|it| it.of_groups.contains(name)) {
            stream.set_offset(name, None, "", false);
        }
    }

    /// Returns the groups that a sweep removes at a log time.
    pub(in crate::swarm::streams) fn idle_groups(
        &self,
        retention: Option<Duration>,
        log_ms: u64,
    ) -> Vec<ConsumerName> {
        let is_idle = |(name, group): &(&ConsumerName, &Group)| {
            let has_offsets = self.streams.values().any(|it| it.of_groups.contains(*name));
            let has_pending = self.streams.values().any(|it| it.parts.has_pending(name));
            let kept = if has_offsets {
                retention
            } else {
                group.settings.is_empty().then_some(EMPTY_KEPT)
            };
            let idle = Duration::from_millis(log_ms.saturating_sub(group.used_ms));
            group.members.is_none() && !has_pending && kept.is_some_and(|kept| idle > kept)
        };
        self.groups.iter().filter(is_idle).map(|(name, _)| name.clone()).collect()
    }
}
