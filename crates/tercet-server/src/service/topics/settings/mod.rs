//! The settings of a topic. They are of three kinds:
//!
//! - Tercet obeys `retention.ms`, `retention.bytes`, `max.message.bytes`, `message.timestamp.*`,
//!   and `cleanup.policy` with the settings of compaction.
//! - Those that tune Kafka's files, or that ask for less than Tercet does, are stored and shown
//!   again.
//! - Unknown ones are refused, and so is a promise that Tercet would not keep.
//!
//! A topic has *texts*, which are its settings as Kafka's clients have sent them, and *limits* of
//! age and size, by which its streams delete records. The *policy* is the text of `cleanup.policy`.
//! `ClusterFacts::plan` turns a client's edits into changes of both:
//!
//! | the policy | `retention.ms` and `retention.bytes` |
//! | --- | --- |
//! | has `delete`, as by default | are stored as texts, and become the limits |
//! | lacks `delete` | are only texts, and the streams have no limits |
//!
//! Other clients can change the limits without the texts. So those two texts are shown only while
//! they agree with the limits.

mod broker;
pub(crate) mod group;
mod known;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_client::v1;
use tercet_kafka::admin::{Setting, SettingEdit, SettingSource, ValueType};
use tercet_kafka::{BATCH_HEAD_BYTES, Code, RECORD_BYTES_MIN, Refusal};
use tercet_raft::quorum;
use tercet_streams::{Action, Retention};

pub(crate) use self::broker::DescribedBroker;
use self::known::{
    Known, MESSAGE_BYTES, MIN_REPLICAS, POLICY, REMOTE, RETENTION_BYTES, RETENTION_MS, items,
};
use crate::command::quoted;
use crate::command::steps::millis;
use crate::config::APPEND_BYTES_MIN;

/// The bytes of a batch with one record, besides the content of that record, at least.
const FRAMING_BYTES: usize = BATCH_HEAD_BYTES + RECORD_BYTES_MIN;

/// In a plan, this value removes a limit, while `None` leaves it as it is.
const REMOVE_LIMIT: Option<u64> = Some(0);

const NO_LIST: &str = "this is no list: set or delete it";

/// The settings that are stored with a topic, by name.
pub(crate) type StoredSettings = BTreeMap<String, String>;

/// The facts about the cluster that the values of settings depend on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClusterFacts {
    pub(crate) voters: usize,
    /// The node's limit for a record.
    pub(crate) record_bytes_max: usize,
}

/// A checked change of a topic's settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct SettingsPlan {
    /// The limits for `Action::Configure`, in which 0 removes one.
    pub(crate) limits: Retention,
    /// The texts to store, by the name of the setting. `None` removes one.
    texts: BTreeMap<String, Option<String>>,
}

impl SettingsPlan {
    /// Returns the plan for a topic that is created with these limits.
    pub(crate) fn of_limits(limits: Retention) -> Self {
        // Without this text, the streams would refuse a batch that exceeds their limit.
        let text = limits.bytes.map(|bytes| (RETENTION_BYTES.to_owned(), Some(bytes.to_string())));
        Self { limits, texts: text.into_iter().collect() }
    }

    /// Returns the action that stores the texts, unless there is nothing to do.
    pub(crate) fn store(&self) -> Option<Action> {
        (!self.texts.is_empty()).then(|| Action::Settings(self.texts.clone().into_iter().collect()))
    }

    /// Returns the limits and the texts of a topic that is created by this plan.
    pub(crate) fn outcome(&self) -> (Retention, StoredSettings) {
        let Retention { age, bytes, records } = self.limits;
        let limits = Retention {
            age: age.filter(|age| !age.is_zero()),
            bytes: bytes.filter(|bytes| *bytes > 0),
            records: records.filter(|records| *records > 0),
        };
        let stored = self.texts.clone().into_iter().filter_map(|(name, text)| Some((name, text?)));
        (limits, stored.collect())
    }
}

/// What becomes of the settings of an imported topic.
pub(crate) struct ImportedSettings {
    /// Gives the topic the settings that are accepted, and no others.
    pub(crate) plan: SettingsPlan,
    /// Those that are left out, with the reasons.
    pub(crate) refused: Vec<v1::RefusedSetting>,
}

/// Checks the settings of an imported topic one by one, so that a refusal does not stop the import.
pub(crate) fn of_import(settings: Vec<v1::ImportSetting>) -> ImportedSettings {
    // Only defaults depend on the two numbers.
    let facts = ClusterFacts { voters: 1, record_bytes_max: 0 };
    let plan = |edits: &[SettingEdit]| {
        let replaces = true;
        facts.plan(edits, Retention::default(), &StoredSettings::new(), replaces)
    };
    let mut edits = Vec::new();
    let mut refused = Vec::new();
    for v1::ImportSetting { name, value } in settings {
        let edit = SettingEdit { name, operation: SettingEdit::SET, value: Some(value) };
        match plan(std::slice::from_ref(&edit)) {
            Ok(_) => edits.push(edit),
            Err(why) => refused.push(v1::RefusedSetting { name: edit.name, why: why.message }),
        }
    }
    ImportedSettings { plan: plan(&edits).expect("each edit was accepted"), refused }
}

/// Returns the limit of a stream for a value of `retention.ms` or `retention.bytes`. A smaller
/// value than a stream can have becomes its least limit, which keeps just as little.
fn limit_of(name: &str, value: &str) -> Option<u64> {
    let least = if name == RETENTION_MS { 1 } else { APPEND_BYTES_MIN };
    value.parse().ok().map(|limit: u64| limit.max(least))
}

/// Returns the stored settings of a topic, with `delete` in the policy if another client has given
/// it limits.
fn with_true_policy(limits: Retention, stored: &StoredSettings) -> StoredSettings {
    let mut stored = stored.clone();
    if limits != Retention::default() && !deletes(stored.get(POLICY)) {
        let policy = if stored[POLICY].is_empty() { "delete" } else { "compact,delete" };
        stored.insert(POLICY.to_owned(), policy.to_owned());
    }
    stored
}

/// Returns whether the limits of age and size apply under a policy.
fn deletes(policy: Option<&String>) -> bool {
    policy.is_none_or(|policy| items(policy).any(|item| item == "delete"))
}

/// Returns whether a topic's policy is `compact` alone, as clients see it.
pub(crate) fn only_compacts(limits: Retention, stored: &StoredSettings) -> bool {
    !deletes(with_true_policy(limits, stored).get(POLICY).filter(|policy| !policy.is_empty()))
}

/// Returns the items of a list that another one lacks.
fn without<'a>(list: &'a str, other: &'a str) -> impl Iterator<Item = &'a str> {
    let other = BTreeSet::from_iter(items(other));
    items(list).filter(move |item| !other.contains(item))
}

fn refuse(code: Code, edit: &SettingEdit, why: &str) -> Refusal {
    let name = quoted(&edit.name);
    let value = quoted(edit.value.as_deref().unwrap_or_default());
    code.because(format!("{name} = {value}: {why}"))
}

fn limit_text(limit: Option<u64>) -> String {
    limit.map_or("-1".to_owned(), |limit| limit.to_string())
}

impl ClusterFacts {
    fn default_of(&self, setting: &Known) -> String {
        match setting.name {
            MIN_REPLICAS => quorum(self.voters).to_string(),
            MESSAGE_BYTES => self.record_bytes_max.to_string(),
            _ => setting.default.to_owned(),
        }
    }

    /// Checks the edits of a topic that has these limits and stored texts now, and returns the
    /// changes of both. With `replaces`, all settings that no edit names get their defaults.
    pub(crate) fn plan(
        &self,
        edits: &[SettingEdit],
        limits: Retention,
        stored: &StoredSettings,
        replaces: bool,
    ) -> Result<SettingsPlan, Refusal> {
        let stored = &with_true_policy(limits, stored);
        // The changes of the limits. `None` leaves one as it is.
        let mut age_ms = None;
        let mut bytes = None;
        let mut records = None;
        let mut texts = BTreeMap::new();
        if replaces {
            age_ms = REMOVE_LIMIT;
            bytes = REMOVE_LIMIT;
            texts.extend(known::ALL.iter().map(|known| (known.name.to_owned(), None)));
        }
        for edit in edits {
            let value = Self::check_edit(edit, stored)?;
            // Both the default and -1 mean that there is no limit.
            let limit =
                || value.as_ref().and_then(|value| limit_of(&edit.name, value)).or(REMOVE_LIMIT);
            match edit.name.as_str() {
                RETENTION_MS => age_ms = limit(),
                RETENTION_BYTES => bytes = limit(),
                _ => {}
            }
            if known::ALL.iter().any(|known| known.name == edit.name) {
                texts.insert(edit.name.clone(), value);
            }
        }

        // The limits depend on the policy, so the plan stores it even if no edit names it. Of two
        // requests that race, the later one then sets both.
        let policy = texts.entry(POLICY.to_owned()).or_insert_with(|| stored.get(POLICY).cloned());
        let will_delete = deletes(policy.as_ref());
        if !will_delete {
            age_ms = REMOVE_LIMIT;
            bytes = REMOVE_LIMIT;
            records = REMOVE_LIMIT;
        } else if !deletes(stored.get(POLICY)) {
            // The policy gains `delete`, so the stored texts become limits.
            let limit = |name| stored.get(name).and_then(|text| limit_of(name, text));
            age_ms = age_ms.or(limit(RETENTION_MS));
            bytes = bytes.or(limit(RETENTION_BYTES));
        }
        // A policy that is not stored need not be removed.
        texts.retain(|name, text| name != POLICY || text.is_some() || stored.contains_key(POLICY));
        let limits = Retention { age: age_ms.map(Duration::from_millis), bytes, records };
        Ok(SettingsPlan { limits, texts })
    }

    /// Returns the value after an edit, or its refusal with Kafka's code.
    fn check_edit(edit: &SettingEdit, stored: &StoredSettings) -> Result<Option<String>, Refusal> {
        let needs_value = !matches!(edit.operation, SettingEdit::SET | SettingEdit::DELETE);
        if needs_value && edit.value.is_none() {
            return Err(refuse(Code::InvalidRequest, edit, "this operation needs a value"));
        }
        Self::value_after(edit, stored).map_err(|why| refuse(Code::InvalidConfig, edit, &why))
    }

    /// Returns the value of a setting after an edit; `None` for its default.
    fn value_after(edit: &SettingEdit, stored: &StoredSettings) -> Result<Option<String>, String> {
        if edit.operation == SettingEdit::DELETE {
            return Ok(None);
        }
        let Some(text) = edit.value.as_deref() else { return Ok(None) };
        let setting = known::ALL
            .iter()
            .find(|known| known.name == edit.name)
            .ok_or("Kafka's topics have no such setting: check its name")?;
        let before = stored.get(setting.name).map_or(setting.default, String::as_str);
        let text = match edit.operation {
            SettingEdit::SET => text.to_owned(),
            SettingEdit::APPEND | SettingEdit::SUBTRACT
                if setting.values.value_type() != ValueType::List =>
            {
                return Err(NO_LIST.to_owned());
            }
            SettingEdit::APPEND => {
                Vec::from_iter(items(before).chain(without(text, before))).join(",")
            }
            SettingEdit::SUBTRACT => Vec::from_iter(without(before, text)).join(","),
            other => return Err(format!("there is no operation {other}")),
        };
        let value = setting.values.parse(&text)?;
        Self::check_promise(setting, &value)?;
        Ok(Some(value))
    }

    /// Returns a warning for each value that asks for more than the cluster has. Programs bring
    /// such values from a larger one. `ceiling` is the most that a record can have.
    pub(crate) fn warnings(
        &self,
        plan: &SettingsPlan,
        ceiling: usize,
    ) -> impl Iterator<Item = String> {
        plan.texts.iter().filter_map(move |(name, text)| {
            match (name.as_str(), text.as_ref()?.parse::<usize>().ok()?) {
                (MIN_REPLICAS, count) if count > self.voters => {
                    Some(format!("{name} is {count}, and the number of voters is {}", self.voters))
                }
                (MESSAGE_BYTES, bytes) if bytes > ceiling + FRAMING_BYTES => Some(format!(
                    "{name} is {bytes}, and limits.value or limits.request allows only {ceiling}"
                )),
                _ => None,
            }
        })
    }

    /// Refuses a value of Kafka that would be false here.
    fn check_promise(setting: &Known, value: &str) -> Result<(), String> {
        if setting.name == REMOTE && value == "true" {
            return Err("Tercet has no remote storage: leave this out".to_owned());
        }
        Ok(())
    }

    /// Returns all settings of a topic with these limits and stored settings.
    pub(crate) fn of_topic(&self, limits: Retention, stored: &StoredSettings) -> Vec<Setting> {
        let stored = with_true_policy(limits, stored);
        known::ALL.iter().map(|setting| self.describe(setting, limits, &stored)).collect()
    }

    fn describe(&self, setting: &Known, limits: Retention, stored: &StoredSettings) -> Setting {
        let Known { name, of_broker, values, .. } = *setting;
        let own = own_value(name, limits, stored);
        let default = self.default_of(setting);
        // Kafka's *synonyms* are all places from which the value could come, the strongest first.
        let mut synonyms = Vec::new();
        if let Some(own) = &own {
            synonyms.push((name, own.clone(), SettingSource::Topic));
        }
        if !of_broker.is_empty() {
            synonyms.push((of_broker, default.clone(), SettingSource::Default));
        }
        Setting {
            name,
            synonyms,
            source: if own.is_some() { SettingSource::Topic } else { SettingSource::Default },
            value: own.unwrap_or(default),
            value_type: values.value_type(),
            is_read_only: false,
        }
    }
}

/// Returns the value that a topic shows for a setting, unless that is the default.
fn own_value(name: &str, limits: Retention, stored: &StoredSettings) -> Option<String> {
    let text = stored.get(name).cloned();
    if !deletes(stored.get(POLICY)) {
        return text;
    }
    let limit = match name {
        RETENTION_MS => limits.age.map(millis),
        RETENTION_BYTES => limits.bytes,
        _ => return text,
    };
    let agreeing = text.filter(|text| limit_of(name, text) == limit);
    agreeing.or_else(|| limit.map(|limit| limit.to_string()))
}

#[cfg(test)]
mod tests {
    use super::known::COMPRESSION;
    use super::*;

    const FACTS: ClusterFacts = ClusterFacts { voters: 3, record_bytes_max: 1 << 20 };
    const THROTTLED: &str = "leader.replication.throttled.replicas";

    fn edit(name: &str, operation: i8, value: &str) -> [SettingEdit; 1] {
        [SettingEdit { name: name.to_owned(), operation, value: Some(value.to_owned()) }]
    }

    fn set(name: &str, value: &str) -> Result<SettingsPlan, Refusal> {
        FACTS.plan(
            &edit(name, SettingEdit::SET, value),
            Retention::default(),
            &StoredSettings::new(),
            false,
        )
    }

    fn shown(limits: Retention, stored: &StoredSettings, name: &str) -> (String, SettingSource) {
        let setting =
            FACTS.of_topic(limits, stored).into_iter().find(|it| it.name == name).unwrap();
        (setting.value, setting.source)
    }

    #[test]
    fn only_a_whole_change_removes_the_other_limit() {
        for (name, operation, value, replaces, (age, bytes)) in [
            (RETENTION_MS, SettingEdit::SET, " 5", false, (Some(5), None)),
            (RETENTION_MS, SettingEdit::SET, "0", true, (Some(1), Some(0))),
            (RETENTION_BYTES, SettingEdit::SET, "-1", false, (None, Some(0))),
            (RETENTION_BYTES, SettingEdit::DELETE, "7", false, (None, Some(0))),
        ] {
            let plan = FACTS
                .plan(
                    &edit(name, operation, value),
                    Retention::default(),
                    &StoredSettings::new(),
                    replaces,
                )
                .unwrap();
            assert_eq!(
                plan.limits,
                Retention { age: age.map(Duration::from_millis), bytes, records: None }
            );
            assert!(plan.store().is_some());
        }
    }

    #[test]
    fn each_setting_that_is_described_is_accepted() {
        for Setting { name, value, .. } in
            FACTS.of_topic(Retention::default(), &StoredSettings::new())
        {
            assert!(set(name, &value).is_ok(), "{name} = {value}");
        }
    }

    #[test]
    fn what_is_stored_is_shown_again() {
        for (name, value, as_shown) in [
            ("segment.bytes", " +52428800", "52428800"),
            ("preallocate", "TRUE", "true"),
            (POLICY, "compact, delete", "compact,delete"),
            (COMPRESSION, "lz4", "lz4"),
            (MIN_REPLICAS, "3", "3"),
            (MESSAGE_BYTES, "1048588", "1048588"),
            (RETENTION_BYTES, "0", "0"),
            ("message.timestamp.type", "LogAppendTime", "LogAppendTime"),
            ("message.timestamp.after.max.ms", "3600000", "3600000"),
            ("message.timestamp.before.max.ms", "0", "0"),
            ("message.format.version", "0.10.0.0", "0.10.0.0"),
            ("min.cleanable.dirty.ratio", "0.01", "0.01"),
            (THROTTLED, "0:1, 1:2", "0:1,1:2"),
        ] {
            let (limits, stored) = set(name, value).unwrap().outcome();
            assert_eq!(shown(limits, &stored, name), (as_shown.to_owned(), SettingSource::Topic));
        }
    }

    #[test]
    fn the_limits_of_the_stream_are_shown_if_they_differ() {
        let (limits, stored) = set(RETENTION_BYTES, "5000").unwrap().outcome();
        let with = |bytes| shown(Retention { bytes, ..limits }, &stored, RETENTION_BYTES);
        assert_eq!(with(Some(7000)), ("7000".to_owned(), SettingSource::Topic));
        assert_eq!(with(None), ("-1".to_owned(), SettingSource::Default));
    }

    #[test]
    fn the_limits_apply_only_with_delete_in_the_policy() {
        let mut limits = Retention::default();
        let mut stored = StoredSettings::new();
        let mut change = |name, value| {
            let plan =
                FACTS.plan(&edit(name, SettingEdit::SET, value), limits, &stored, false).unwrap();
            limits.age = plan.limits.age.or(limits.age).filter(|age| !age.is_zero());
            stored.extend(plan.outcome().1);
            (limits.age.map(millis), shown(limits, &stored, RETENTION_MS).0)
        };
        assert_eq!(change(RETENTION_MS, "5"), (Some(5), "5".to_owned()));
        assert_eq!(change(POLICY, "compact"), (None, "5".to_owned()));
        assert_eq!(change(RETENTION_MS, "7"), (None, "7".to_owned()));
        assert_eq!(change(POLICY, "compact,delete"), (Some(7), "7".to_owned()));
        assert_eq!(change(POLICY, "compact"), (None, "7".to_owned()));
        // `tercet stream set` gives it a limit.
        let limits = Retention { bytes: Some(9000), ..limits };
        assert_eq!(shown(limits, &stored, POLICY).0, "compact,delete");
        let plan =
            FACTS.plan(&edit("segment.ms", SettingEdit::SET, "1"), limits, &stored, false).unwrap();
        assert_eq!(plan.limits, Retention::default(), "the limit stays");
    }

    #[test]
    fn items_are_added_to_a_list_and_taken_from_it() {
        let stored = StoredSettings::from([(THROTTLED.to_owned(), "0:1,1:2".to_owned())]);
        let after = |name, operation, value| {
            ClusterFacts::value_after(&edit(name, operation, value)[0], &stored)
        };
        assert_eq!(
            after(THROTTLED, SettingEdit::APPEND, "1:2,2:3"),
            Ok(Some("0:1,1:2,2:3".into()))
        );
        assert_eq!(after(THROTTLED, SettingEdit::SUBTRACT, "0:1,5:5"), Ok(Some("1:2".into())));
        assert_eq!(after(POLICY, SettingEdit::SUBTRACT, "compact"), Ok(Some("delete".into())));
        assert_eq!(
            after(POLICY, SettingEdit::APPEND, "compact"),
            Ok(Some("delete,compact".into()))
        );
        assert_eq!(after(POLICY, SettingEdit::SUBTRACT, "delete"), Ok(Some(String::new())));
        assert!(after(RETENTION_MS, SettingEdit::APPEND, "1").unwrap_err().contains("no list"));
        for operation in [SettingEdit::APPEND, SettingEdit::SUBTRACT] {
            let null = [SettingEdit { name: THROTTLED.to_owned(), operation, value: None }];
            let refusal = FACTS.plan(&null, Retention::default(), &stored, false).err();
            assert_eq!(refusal.map(|it| it.code), Some(Code::InvalidRequest));
        }
    }

    #[test]
    fn more_than_the_cluster_has_is_accepted_with_a_warning() {
        for (name, fits, exceeds) in
            [(MIN_REPLICAS, "3", "4"), (MESSAGE_BYTES, "8388608", "9000000")]
        {
            let count = |value| FACTS.warnings(&set(name, value).unwrap(), 8 << 20).count();
            assert_eq!([fits, exceeds].map(count), [0, 1]);
        }
    }

    #[test]
    fn what_is_invalid_or_not_kept_is_refused() {
        for (name, value, says) in [
            (POLICY, "keep", "a list of"),
            (REMOTE, "true", "no remote storage"),
            (RETENTION_MS, "7d", "whole number"),
            (RETENTION_MS, "-2", "whole number"),
            ("segment.ms", "0", "from 1 on"),
            ("segment.bytes", "2147483648", "to 2147483647"),
            ("min.cleanable.dirty.ratio", "NaN", "0 to 1"),
            (COMPRESSION, "brotli", "one of"),
            (THROTTLED, "*,0:1", "partition:broker"),
            ("segment.size", "1000", "no such setting"),
        ] {
            let refusal = set(name, value).unwrap_err();
            assert!(
                refusal.code == Code::InvalidConfig && refusal.message.contains(says),
                "{refusal}"
            );
        }
    }
}
