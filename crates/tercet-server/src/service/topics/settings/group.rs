//! Checks and describes the settings of a group, for Kafka's clients. They apply to the members of
//! Kafka's newer *consumer* protocol, which do not choose their timeouts, and to *share* groups,
//! which are Kafka's queues.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use tercet_client::v1;
use tercet_kafka::admin::{Setting, SettingEdit, SettingSource};
use tercet_kafka::groups::{
    HEARTBEAT_INTERVAL, SESSION_TIMEOUT, SHARE_HEARTBEAT_INTERVAL, SHARE_SESSION_TIMEOUT,
};
use tercet_kafka::{Code, Refusal};
use tercet_streams::{PENDING_MAX, QueueSettings as Queue, SettingChanges};

use super::known::Values::{Bool, Int, OneOf, Start, Topic};
use super::known::{Known, age_of, known};
use super::{NO_LIST, StoredSettings, refuse};
use crate::command::steps::millis;

/// The longest session timeout, and the longest lease.
const TIMEOUT_MS_MAX: i32 = 1_800_000;
const LEASE_MS_MAX: i32 = 43_200_000;

/// Each row has the name, the values, the default, and the broker's setting that gives the default.
/// The intervals between assignments are only stored: they tune Kafka, and nothing here.
#[rustfmt::skip]
pub(super) const ALL: [Known; 14] = [
    known("consumer.assignment.interval.ms", Int(0, TIMEOUT_MS_MAX), "0", "group.consumer.assignment.interval.ms"),
    known(HEARTBEAT_INTERVAL.0, Int(100, TIMEOUT_MS_MAX), "5000", "group.consumer.heartbeat.interval.ms"),
    known(SESSION_TIMEOUT.0, Int(1000, TIMEOUT_MS_MAX), "45000", "group.consumer.session.timeout.ms"),
    known(Queue::COPIES, Bool, "false", ""),
    known(Queue::DEAD_LETTERS, Topic, "", ""),
    known("share.assignment.interval.ms", Int(0, TIMEOUT_MS_MAX), "0", "group.share.assignment.interval.ms"),
    known(Queue::START, Start, "latest", ""),
    known(Queue::DELIVERIES, Int(1, 10_000), "5", "group.share.delivery.count.limit"),
    known(SHARE_HEARTBEAT_INTERVAL, Int(100, TIMEOUT_MS_MAX), "5000", "group.share.heartbeat.interval.ms"),
    known(Queue::ISOLATION, OneOf(&["read_committed", "read_uncommitted"]), "read_uncommitted", ""),
    known(Queue::PENDING, Int(1, PENDING_MAX.cast_signed()), "2000", "group.share.partition.max.record.locks"),
    known(Queue::LEASE, Int(1000, LEASE_MS_MAX), "30000", "group.share.record.lock.duration.ms"),
    known(Queue::RENEWALS, Bool, "true", ""),
    known(SHARE_SESSION_TIMEOUT, Int(1000, TIMEOUT_MS_MAX), "45000", "group.share.session.timeout.ms"),
];

/// Checks changes of a group. With `replaces`, its other settings get their defaults.
pub(crate) fn plan(edits: &[SettingEdit], replaces: bool) -> Result<SettingChanges, Refusal> {
    let mut texts = BTreeMap::new();
    if replaces {
        texts.extend(ALL.map(|known| (known.name.to_owned(), None)));
    }
    for edit in edits {
        let value = value_after(edit).map_err(|why| refuse(Code::InvalidConfig, edit, &why))?;
        texts.insert(edit.name.clone(), value);
    }
    Ok(texts.into_iter().collect())
}

fn value_after(edit: &SettingEdit) -> Result<Option<String>, String> {
    let unknown = || format!("a group has only {}", ALL.map(|known| known.name).join(", "));
    let known = ALL.iter().find(|known| known.name == edit.name).ok_or_else(unknown)?;
    match (edit.operation, &edit.value) {
        (SettingEdit::DELETE, _) | (SettingEdit::SET, None) => Ok(None),
        (SettingEdit::SET, Some(text)) => known.values.parse(text).map(Some),
        _ => Err(NO_LIST.to_owned()),
    }
}

/// Returns all settings of a group with these stored ones.
pub(crate) fn describe(stored: &StoredSettings) -> Vec<Setting> {
    let describe = |Known { name, values, default, of_broker }| {
        // The synonyms are all places from which the value could come, the strongest first.
        let mut synonyms = Vec::new();
        if let Some(value) = stored.get(name) {
            synonyms.push((name, value.clone(), SettingSource::Group));
        }
        let name_of_default = if of_broker.is_empty() { name } else { of_broker };
        synonyms.push((name_of_default, default.to_owned(), SettingSource::Default));
        let (_, value, source) = synonyms[0].clone();
        let value_type = values.value_type();
        Setting { name, value, value_type, source, is_read_only: false, synonyms }
    };
    ALL.map(describe).into()
}

/// Returns where a share group with these settings begins in a partition that it has never read.
pub(crate) fn start_of(stored: &StoredSettings) -> v1::QueueStart {
    let text = stored.get(Queue::START).map_or("latest", String::as_str);
    let before = |age: Duration| {
        millis(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().saturating_sub(age))
    };
    v1::QueueStart { end: text == "latest", since_ms: age_of(text).map(before) }
}

#[cfg(test)]
mod tests {
    use tercet_kafka::groups::SESSION_TIMEOUTS;
    use tercet_streams::LEASE_MAX;

    use super::*;

    #[test]
    fn the_defaults_and_limits_are_those_that_apply() {
        let shown =
            StoredSettings::from_iter(ALL.map(|it| (it.name.to_owned(), it.default.to_owned())));
        assert_eq!(Queue::of(&shown), Queue::of(&StoredSettings::new()));
        for (name, default) in [SESSION_TIMEOUT, HEARTBEAT_INTERVAL] {
            assert_eq!(shown[name], millis(default).to_string());
        }
        let limits =
            [*SESSION_TIMEOUTS.end(), LEASE_MAX].map(|it| i32::try_from(millis(it)).unwrap());
        assert_eq!(limits, [TIMEOUT_MS_MAX, LEASE_MS_MAX]);
    }

    #[test]
    fn an_age_is_a_duration_of_iso_8601() {
        let ms = |text: &str| age_of(&format!("by_duration:{text}")).map(millis);
        assert_eq!(
            ["P2DT3H4M5.5S", "pt15m", "P1D"].map(ms),
            [183_845_500, 900_000, 86_400_000].map(Some)
        );
        for text in [
            "", "P", "PT", "P1DT", "1H", "P1H", "PT1D", "PT1M1H", "PT-1S", "PT1.5H", "PT1e3S",
            "P1W", "PTé",
        ] {
            assert_eq!(ms(text), None, "{text}");
        }
        assert_eq!(ms(&format!("P{}D", "9".repeat(400))), None);
    }
}
