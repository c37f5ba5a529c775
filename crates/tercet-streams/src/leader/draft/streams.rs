//! The part of a draft that creates streams and partitions, and changes their limits and settings.
//!
//! A *draft* is the entry that a leader is making. [`Draft::change`] adds a change to it, and
//! applies that to the leader's catalog at once. So a check may follow its change: a refusal takes
//! all back.
//!
//! Each partition is a stream of its own. Partition 0 has the name and the settings of the topic.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::Draft;
use crate::catalog::{Feature, ImportChange};
use crate::format::{Change, millis};
use crate::{Action, Compaction, Name, Operation, Retention, StreamRefusal};

/// The most settings of a topic.
const SETTINGS_MAX: usize = 100;
/// The most bytes in the name of a setting.
const SETTING_NAME_BYTES_MAX: usize = 255;
/// The most bytes in its value.
const SETTING_VALUE_BYTES_MAX: usize = 4096;

impl Draft<'_> {
    /// Adds partitions to a stream that exists. `before` is the operation before this one, on that
    /// stream. `is_new` says whether this request has created it.
    pub(super) fn grow(
        &mut self,
        stream: &Name,
        id: u64,
        count: u32,
        before: Option<&Operation>,
        is_new: bool,
    ) -> Result<u64, StreamRefusal> {
        let before = before.map(|operation| &operation.action);
        let creates = matches!(before, Some(Action::Create(_) | Action::CreateWith(..)));
        match (count as usize).cmp(&self.catalog().partitions(stream).len()) {
            // After a creation or a change of limits, the count may only confirm what is there.
            Ordering::Equal if creates || matches!(before, Some(Action::Configure(_))) => Ok(id),
            // The request wanted to create a topic that exists with another count.
            _ if creates && !is_new => Err(StreamRefusal::Exists),
            Ordering::Greater => self.partition(stream, id, count),
            Ordering::Equal | Ordering::Less => Err(StreamRefusal::Invalid(
                "it has as many partitions or more, and none can be removed",
            )),
        }
    }

    /// Creates the partitions that a stream lacks to have `count`. Returns its id.
    pub(super) fn partition(
        &mut self,
        stream: &Name,
        id: u64,
        count: u32,
    ) -> Result<u64, StreamRefusal> {
        let present = self.catalog().partitions(stream).len();
        let retention = self.catalog().extent(id).retention;
        for name in (0..count).skip(present).filter_map(|number| stream.partition(number)) {
            let new = self.create(&name, retention)?;
            // A new partition joins the import of its topic.
            if self.stream(id).is_importing() {
                self.change(new, Change::Import(ImportChange::Begin("".into())));
                self.check_room_of(new)?;
            }
        }
        Ok(id)
    }

    /// Creates a stream with the limits that a client asks for. Returns its id.
    pub(super) fn create_limited(
        &mut self,
        name: &Name,
        limits: &Retention,
    ) -> Result<u64, StreamRefusal> {
        self.create(name, merged(Retention::default(), limits))
    }

    /// Creates a stream or a partition that belongs to the client of the request. Returns its id.
    pub(super) fn create(
        &mut self,
        name: &Name,
        retention: Retention,
    ) -> Result<u64, StreamRefusal> {
        let id = self.change(self.catalog().next_id, Change::Create(name.clone(), retention));
        if !self.receipt.client.is_anonymous() {
            self.change(id, Change::Owner(self.receipt.client.clone()));
        }
        // A topic notes when it was created, so that a retry can tell it from an earlier one.
        if self.version().has(Feature::Creations) && name.split().1 == 0 {
            self.change(id, Change::CreatedAfter(self.catalog().index));
        }
        self.check_room_of(id)
    }

    /// Changes the limits of all partitions of a stream. Returns its id.
    pub(super) fn change_limits(&mut self, stream: &Name, id: u64, limits: &Retention) -> u64 {
        let retention = merged(self.stream(id).extent.retention, limits);
        self.change_all(stream, &Change::Configure(retention));
        id
    }

    /// Returns whether a stream still has the settings that an operation expects.
    pub(super) fn is_as_expected(&self, id: u64, operation: &Operation) -> bool {
        let Some(expected) = &operation.expected else { return true };
        let stream = self.stream(id);
        let is_compacted = self.catalog().policy_of(stream).is_some();
        merged(stream.extent.retention, &expected.retention) == stream.extent.retention
            && expected.is_compacted.is_none_or(|expected| expected == is_compacted)
    }

    /// Checks that a stream to create exists with the same limits and the same compaction.
    pub(super) fn check_same(
        &self,
        id: u64,
        limits: &Retention,
        changes: &[(String, Option<String>)],
    ) -> Result<u64, StreamRefusal> {
        let settings =
            changes.iter().filter_map(|(name, value)| Some((name.clone(), value.clone()?)));
        // The other settings are those that only Kafka's clients can name.
        let named = |policy: Compaction| (policy.tombstone_retention, policy.min_lag);
        let stream = self.stream(id);
        let wanted = Compaction::of(&settings.collect()).map(named);
        let is_same = merged(Retention::default(), limits) == stream.extent.retention
            && self.catalog().policy_of(stream).map(named) == wanted;
        if is_same { Ok(id) } else { Err(StreamRefusal::Exists) }
    }

    /// Checks that a stream that is new or has grown fits into its owner's share of the catalog.
    /// Returns its id.
    pub(crate) fn check_room_of(&self, id: u64) -> Result<u64, StreamRefusal> {
        let owner = &self.stream(id).owner;
        let has_room = self.catalog().stream_usage.has_room(owner, 0);
        if has_room { Ok(id) } else { Err(StreamRefusal::TooManyStreams) }
    }

    /// Changes the settings of a topic. Returns its id.
    pub(super) fn settings(
        &mut self,
        id: u64,
        changes: &[(String, Option<String>)],
    ) -> Result<u64, StreamRefusal> {
        let old = &self.stream(id).settings;
        let new = changed_settings(old, changes)?;
        if new == *old {
            return Ok(id);
        }
        if Compaction::of(old).is_none() && Compaction::of(&new).is_some() {
            self.check_no_letters_in(id)?;
        }
        let before = self.catalog().stream_usage.bytes();
        self.change(id, Change::Settings(new));
        if self.catalog().stream_usage.bytes() > before { self.check_room_of(id) } else { Ok(id) }
    }
}

/// Returns settings after these changes, if they stay within the limits.
pub(crate) fn changed_settings(
    old: &BTreeMap<String, String>,
    changes: &[(String, Option<String>)],
) -> Result<BTreeMap<String, String>, StreamRefusal> {
    let mut new = old.clone();
    for (name, value) in changes {
        match value {
            Some(value) => new.insert(name.clone(), value.clone()),
            None => new.remove(name),
        };
    }
    let fits = |(name, value): (&String, &String)| {
        name.len() <= SETTING_NAME_BYTES_MAX && value.len() <= SETTING_VALUE_BYTES_MAX
    };
    if new.len() > SETTINGS_MAX || !new.iter().all(fits) {
        return Err(StreamRefusal::Invalid(
            "a topic has up to 100 settings of 4096 bytes each, and so have all brokers together",
        ));
    }
    Ok(new)
}

/// Returns limits with those replaced that `new` sets, and those removed that are 0 in it.
fn merged(old: Retention, new: &Retention) -> Retention {
    let limit = |old: Option<u64>, new: Option<u64>| new.or(old).filter(|limit| *limit > 0);
    Retention {
        age: limit(old.age.map(millis), new.age.map(millis)).map(std::time::Duration::from_millis),
        bytes: limit(old.bytes, new.bytes),
        records: limit(old.records, new.records),
    }
}
