//! The *reach* of a group's settings: the topics to which they apply.
//!
//! A client can store settings before their group reads anything. One of them names the topic for
//! *dead letters*, which are the copies of rejected records. Without a limit, the client b could
//! read the records of the client a:
//!
//! 1. b, which may read only `b.`, sends the dead letters of the group `billing` to `b.loot`.
//! 2. a's consumer joins `billing`, and rejects a record of `a.jobs`.
//! 3. b reads that record.
//!
//! So the settings name the prefixes of the client that stored them, and the group gets no jobs outside of these.

use std::collections::BTreeMap;

use crate::QueueSettings;

/// The prefixes of some topics, or all topics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SettingsReach<'a>(Option<&'a str>);

impl<'a> SettingsReach<'a> {
    /// The name of the setting. Its value has the prefixes, with commas between them.
    pub const SETTING: &'static str = "tercet.topic.prefixes";

    /// Returns the reach of a group's settings.
    pub fn of(settings: &'a BTreeMap<String, String>) -> Self {
        Self(settings.get(Self::SETTING).map(String::as_str))
    }

    /// Returns the change that goes with all other changes by a client with these prefixes. The empty
    /// prefix stands for all topics.
    pub fn change_by(prefixes: &[String]) -> (String, Option<String>) {
        let is_limited = !prefixes.iter().any(String::is_empty);
        (Self::SETTING.to_owned(), is_limited.then(|| prefixes.join(",")))
    }

    fn prefixes(self) -> impl Iterator<Item = &'a str> {
        self.0.unwrap_or("").split(',')
    }

    /// Returns whether it has a topic, or all topics with a prefix.
    pub fn has(self, topic: &str) -> bool {
        self.prefixes().any(|prefix| topic.starts_with(prefix))
    }

    /// Returns whether a client with these prefixes may read some of its topics.
    pub fn meets(self, prefixes: &[String]) -> bool {
        prefixes
            .iter()
            .any(|other| self.has(other) || self.prefixes().any(|own| own.starts_with(other)))
    }

    /// Returns whether a client with these prefixes may change the settings. It must be able to read all
    /// topics to which its changes would apply.
    pub fn is_within(self, prefixes: &[String]) -> bool {
        let is_covered = |own: &str| prefixes.iter().any(|other| own.starts_with(other));
        self.0.is_none() || self.prefixes().all(is_covered)
    }

    /// Gives settings their reach after `changes`, which have made them from `old`. Returns `false` if the
    /// client of the changes may not make them.
    pub(crate) fn settle(
        settings: &mut BTreeMap<String, String>,
        old: &BTreeMap<String, String>,
        changes: &[(String, Option<String>)],
    ) -> bool {
        let wanted = Vec::from_iter(SettingsReach::of(settings).prefixes().map(str::to_owned));
        if !SettingsReach::of(old).is_within(&wanted) {
            return false;
        }
        // A client with more rights does not widen the reach of a topic for dead letters that it has not chosen.
        let keeps_target = old.contains_key(QueueSettings::DEAD_LETTERS)
            && changes.iter().all(|(name, _)| name != QueueSettings::DEAD_LETTERS);
        if let Some(earlier) = old.get(Self::SETTING).filter(|_| keeps_target) {
            settings.insert(Self::SETTING.to_owned(), earlier.clone());
        }
        // A queue that was created for a topic never reads another one.
        // So it needs no reach, and neither does a group that has no other setting.
        if settings.len() == 1 || settings.contains_key(QueueSettings::TOPIC) {
            settings.remove(Self::SETTING);
        }
        true
    }
}
