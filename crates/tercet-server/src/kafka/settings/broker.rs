//! The settings of a node under Kafka's names. They follow from its configuration, so no client changes them.

use std::time::Duration;

use tercet_kafka::admin::{Setting, Source, ValueType};
use tercet_kafka::groups::SESSION_TIMEOUTS;
use tercet_replica::{GROUP_NOTE_BYTES_MAX, NOTE_BYTES_MAX};

use super::{Facts, known, limit_text};
use crate::command::steps::millis;
use crate::config::KafkaOptions;

impl Facts {
    pub(in crate::kafka) fn of_broker(&self, id: u8, options: &KafkaOptions) -> Vec<Setting> {
        let setting = |name, value_type, value: String, source| Setting {
            name,
            synonyms: vec![(name, value.clone(), source)],
            value,
            value_type,
            source,
            is_read_only: true,
        };
        let int = |name, value: u64| {
            setting(name, ValueType::Int, value.min(i32::MAX as u64).to_string(), Source::Node)
        };
        let flag =
            |name, value: bool| setting(name, ValueType::Boolean, value.to_string(), Source::Node);
        let limit = |name, limit| setting(name, ValueType::Long, limit_text(limit), Source::Node);
        // Kafka has no value for offsets that never expire.
        let kept = options.offsets_retention.unwrap_or(Duration::MAX);
        let note_bytes = if self.stores { GROUP_NOTE_BYTES_MAX } else { NOTE_BYTES_MAX };
        let mut all = vec![
            flag("auto.create.topics.enable", options.auto_create_topics),
            int("broker.id", id.into()),
            int("default.replication.factor", self.voters as u64),
            flag("delete.topic.enable", true),
            int("group.initial.rebalance.delay.ms", millis(options.initial_rebalance_delay)),
            int("group.max.session.timeout.ms", millis(*SESSION_TIMEOUTS.end())),
            int("group.min.session.timeout.ms", millis(*SESSION_TIMEOUTS.start())),
            limit("log.retention.bytes", options.retention.bytes),
            limit("log.retention.ms", options.retention.age.map(millis)),
            int("node.id", id.into()),
            int("num.partitions", options.partitions.into()),
            int("offset.metadata.max.bytes", note_bytes as u64),
            int("offsets.retention.minutes", kept.as_secs().div_ceil(60)),
            int("offsets.topic.replication.factor", self.voters as u64),
        ];
        all.extend(known::ALL.iter().filter(|it| !it.of_broker.is_empty()).map(|it| {
            setting(it.of_broker, it.values.value_type(), self.default_of(it), Source::Default)
        }));
        all.sort_by_key(|setting| setting.name);
        all
    }
}
