//! The settings of a node under Kafka's names.
//!
//! A setting that Tercet obeys follows from the node's configuration, so no client changes it. One
//! that only tunes Kafka is stored and shown again, for one broker or for all. The stream `default`
//! holds these, because it always exists and has no settings of its own.
//!
//! Kafka shows a setting with its *synonyms*: all places from which its value could come, the
//! strongest first. A `broker` of `None` stands for all brokers.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_kafka::admin::{Setting, SettingEdit, SettingSource, ValueType};
use tercet_kafka::groups::SESSION_TIMEOUTS;
use tercet_kafka::{Code, Refusal};
use tercet_streams::{Action, GROUP_NOTE_BYTES_MAX};

use super::known::{Known, TUNING};
use super::{ClusterFacts, NO_LIST, StoredSettings, known, limit_text, refuse};
use crate::command::steps::millis;
use crate::config::KafkaOptions;

/// The node that describes itself.
#[derive(Debug)]
pub(crate) struct DescribedBroker<'a> {
    pub(crate) id: u8,
    pub(crate) options: &'a KafkaOptions,
    /// The client's listener, as `NAME://HOST:PORT`.
    pub(crate) listener: String,
}

/// Returns the name under which a setting is stored for one broker, or for all.
fn key(broker: Option<u8>, name: &str) -> String {
    broker.map_or_else(|| format!("brokers/{name}"), |id| format!("broker {id}/{name}"))
}

/// Returns the settings that only tune Kafka, with the value of the most specific source.
fn tuning(broker: Option<u8>, stored: &StoredSettings) -> impl Iterator<Item = Setting> {
    TUNING.into_iter().map(move |Known { name, values, default, .. }| {
        let mut synonyms = Vec::new();
        if broker.is_some()
            && let Some(value) = stored.get(&key(broker, name))
        {
            synonyms.push((name, value.clone(), SettingSource::Broker));
        }
        if let Some(value) = stored.get(&key(None, name)) {
            synonyms.push((name, value.clone(), SettingSource::AllBrokers));
        }
        synonyms.push((name, default.to_owned(), SettingSource::Default));
        let (_, value, source) = synonyms[0].clone();
        let value_type = values.value_type();
        Setting { name, value, value_type, source, is_read_only: false, synonyms }
    })
}

/// Explains where to change a setting that no client can change.
fn why_read_only(name: &str) -> String {
    match known::ALL.iter().find(|of_topic| of_topic.of_broker == name && !name.is_empty()) {
        Some(of_topic) => {
            format!("no client can change this default: set {} of each topic", of_topic.name)
        }
        None => "no client can change this: a node's settings are in its configuration file".into(),
    }
}

/// Returns a setting that no client can change.
fn read_only(
    name: &'static str,
    value_type: ValueType,
    value: String,
    source: SettingSource,
) -> Setting {
    let synonyms = vec![(name, value.clone(), source)];
    Setting { name, synonyms, value, value_type, source, is_read_only: true }
}

impl ClusterFacts {
    /// Checks changes of one broker, or of all. With `replaces`, its other stored settings are
    /// removed.
    pub(crate) fn plan_of_broker(
        broker: Option<u8>,
        edits: &[SettingEdit],
        replaces: bool,
    ) -> Result<Option<Action>, Refusal> {
        let mut texts = BTreeMap::new();
        if replaces {
            texts.extend(TUNING.map(|known| (key(broker, known.name), None)));
        }
        for edit in edits {
            let value = Self::value_of_broker(edit)
                .map_err(|why| refuse(Code::InvalidRequest, edit, &why))?;
            texts.insert(key(broker, &edit.name), value);
        }
        Ok((!texts.is_empty()).then(|| Action::Settings(texts.into_iter().collect())))
    }

    fn value_of_broker(edit: &SettingEdit) -> Result<Option<String>, String> {
        let Some(Known { values, .. }) = TUNING.iter().find(|known| known.name == edit.name) else {
            return Err(why_read_only(&edit.name));
        };
        match (edit.operation, &edit.value) {
            (SettingEdit::DELETE, _) | (SettingEdit::SET, None) => Ok(None),
            (SettingEdit::SET, Some(text)) => values.parse(text).map(Some),
            _ => Err(NO_LIST.to_owned()),
        }
    }

    /// Returns the settings that clients have stored for all brokers.
    pub(crate) fn of_all_brokers(stored: &StoredSettings) -> Vec<Setting> {
        tuning(None, stored).filter(|setting| setting.source == SettingSource::AllBrokers).collect()
    }

    /// Returns all settings of a node, by name.
    pub(crate) fn of_broker(
        &self,
        node: DescribedBroker<'_>,
        stored: &StoredSettings,
    ) -> Vec<Setting> {
        let id = node.id;
        let mut all = self.of_configuration(node);
        // The defaults of topics and of groups are settings of the broker, too.
        for known in known::ALL.iter().filter(|known| !known.of_broker.is_empty()) {
            let value_type = known.values.value_type();
            all.push(read_only(
                known.of_broker,
                value_type,
                self.default_of(known),
                SettingSource::Default,
            ));
        }
        for known in super::group::ALL.iter().filter(|known| !known.of_broker.is_empty()) {
            let value_type = known.values.value_type();
            all.push(read_only(
                known.of_broker,
                value_type,
                known.default.to_owned(),
                SettingSource::Node,
            ));
        }
        all.extend(tuning(Some(id), stored));
        all.sort_by_key(|setting| setting.name);
        all
    }

    /// Returns the settings that follow from the node's configuration.
    fn of_configuration(&self, node: DescribedBroker<'_>) -> Vec<Setting> {
        let DescribedBroker { id, options, listener } = node;
        let setting =
            |name, value_type, value| read_only(name, value_type, value, SettingSource::Node);
        let int = |name, value: u64| {
            setting(name, ValueType::Int, value.min(i32::MAX as u64).to_string())
        };
        let flag = |name, value: bool| setting(name, ValueType::Boolean, value.to_string());
        let limit = |name, limit| setting(name, ValueType::Long, limit_text(limit));
        // Kafka has no value for offsets that never expire.
        let kept = options.offsets_retention.unwrap_or(Duration::MAX);
        vec![
            Setting {
                synonyms: Vec::new(),
                ..setting("advertised.listeners", ValueType::String, listener)
            },
            flag("auto.create.topics.enable", options.auto_create_topics),
            int("broker.id", id.into()),
            int("default.replication.factor", self.voters as u64),
            flag("delete.topic.enable", true),
            setting("group.consumer.assignors", ValueType::List, "uniform,range".to_owned()),
            int("group.initial.rebalance.delay.ms", millis(options.initial_rebalance_delay)),
            int("group.max.session.timeout.ms", millis(*SESSION_TIMEOUTS.end())),
            int("group.min.session.timeout.ms", millis(*SESSION_TIMEOUTS.start())),
            limit("log.retention.bytes", options.retention.bytes),
            limit("log.retention.ms", options.retention.age.map(millis)),
            int("node.id", id.into()),
            int("num.partitions", options.partitions.into()),
            int("offset.metadata.max.bytes", GROUP_NOTE_BYTES_MAX as u64),
            int("offsets.retention.minutes", kept.as_secs().div_ceil(60)),
            int("offsets.topic.replication.factor", self.voters as u64),
            int("transaction.max.timeout.ms", millis(options.transaction_timeout_max)),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FACTS: ClusterFacts = ClusterFacts { voters: 3, record_bytes_max: 1 << 20 };
    const THREADS: &str = "num.io.threads";

    fn edit(name: &str, operation: i8, value: &str) -> SettingEdit {
        SettingEdit { name: name.to_owned(), operation, value: Some(value.to_owned()) }
    }

    fn apply(
        stored: &mut StoredSettings,
        broker: Option<u8>,
        edits: &[SettingEdit],
        replaces: bool,
    ) {
        let Ok(Some(Action::Settings(changes))) =
            ClusterFacts::plan_of_broker(broker, edits, replaces)
        else {
            panic!("nothing is stored");
        };
        for (name, value) in changes {
            stored.remove(&name);
            stored.extend(value.map(|value| (name, value)));
        }
    }

    fn threads(id: u8, stored: &StoredSettings) -> (String, SettingSource) {
        let node =
            DescribedBroker { id, options: &KafkaOptions::default(), listener: String::new() };
        let setting = FACTS.of_broker(node, stored).into_iter().find(|it| it.name == THREADS);
        setting.map(|it| (it.value, it.source)).unwrap()
    }

    #[test]
    fn the_value_of_one_broker_hides_that_of_all() {
        let mut stored = StoredSettings::new();
        apply(&mut stored, Some(1), &[edit(THREADS, SettingEdit::SET, "5")], false);
        assert_eq!(threads(2, &stored), ("8".to_owned(), SettingSource::Default));
        assert_eq!(ClusterFacts::of_all_brokers(&stored), []);
        apply(&mut stored, None, &[edit(THREADS, SettingEdit::SET, "6")], true);
        assert_eq!(threads(1, &stored), ("5".to_owned(), SettingSource::Broker));
        assert_eq!(threads(2, &stored), ("6".to_owned(), SettingSource::AllBrokers));
        assert_eq!(ClusterFacts::of_all_brokers(&stored).len(), 1);
        apply(&mut stored, Some(1), &[], true);
        assert_eq!(threads(1, &stored), ("6".to_owned(), SettingSource::AllBrokers));
        apply(&mut stored, None, &[edit(THREADS, SettingEdit::DELETE, "")], false);
        assert_eq!(stored, StoredSettings::new());
    }

    #[test]
    fn a_change_that_would_not_be_obeyed_is_refused() {
        for (edit, says) in [
            (edit("log.retention.ms", SettingEdit::SET, "1"), "configuration file"),
            (edit("", SettingEdit::SET, "1"), "configuration file"),
            (
                edit("message.max.bytes", SettingEdit::SET, "1"),
                "set max.message.bytes of each topic",
            ),
            (edit(THREADS, SettingEdit::SET, "0"), "from 1 to"),
            (edit(THREADS, SettingEdit::APPEND, "1"), "no list"),
        ] {
            let refusal = ClusterFacts::plan_of_broker(None, &[edit], false).unwrap_err();
            assert!(
                refusal.code == Code::InvalidRequest && refusal.message.contains(says),
                "{refusal}"
            );
        }
    }
}
