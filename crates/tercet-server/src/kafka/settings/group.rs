//! The settings of a group. They apply to the members of the consumer protocol, which do not choose their timeouts.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_kafka::admin::{Edit, Setting, Source, ValueType};
use tercet_kafka::groups::{HEARTBEAT_INTERVAL, SESSION_TIMEOUT, SESSION_TIMEOUTS};
use tercet_kafka::{Code, Refusal};
use tercet_replica::SettingChanges;

use super::known::Values;
use super::{NO_LIST, Stored, refuse};

/// The name and the default of each, its least value, and the setting of a broker that shows the default. The
/// interval between assignments only tunes Kafka.
pub(super) const ALL: [((&str, Duration), Duration, &str); 3] = [
    (
        ("consumer.assignment.interval.ms", Duration::ZERO),
        Duration::ZERO,
        "group.consumer.assignment.interval.ms",
    ),
    (HEARTBEAT_INTERVAL, Duration::from_millis(100), "group.consumer.heartbeat.interval.ms"),
    (SESSION_TIMEOUT, *SESSION_TIMEOUTS.start(), "group.consumer.session.timeout.ms"),
];

/// Checks changes of a group. With `replaces`, its other settings get their defaults.
pub(in crate::kafka) fn plan(edits: &[Edit], replaces: bool) -> Result<SettingChanges, Refusal> {
    let mut texts: BTreeMap<_, _> =
        ALL.iter().filter(|_| replaces).map(|((name, _), ..)| ((*name).to_owned(), None)).collect();
    for edit in edits {
        texts.insert(
            edit.name.clone(),
            value_after(edit).map_err(|why| refuse(Code::InvalidConfig, edit, &why))?,
        );
    }
    Ok(texts.into_iter().collect())
}

fn value_after(edit: &Edit) -> Result<Option<String>, String> {
    let unknown = || format!("a group has only {}", ALL.map(|((name, _), ..)| name).join(", "));
    let (_, least, _) =
        ALL.iter().find(|((name, _), ..)| *name == edit.name).ok_or_else(unknown)?;
    let [least, most] = [least, SESSION_TIMEOUTS.end()]
        .map(|time| time.as_millis().try_into().expect("it is short"));
    match (edit.operation, &edit.value) {
        (Edit::DELETE, _) | (Edit::SET, None) => Ok(None),
        (Edit::SET, Some(text)) => Values::Int(least, most).parse(text).map(Some),
        _ => Err(NO_LIST.to_owned()),
    }
}

pub(in crate::kafka) fn describe(stored: &Stored) -> Vec<Setting> {
    let settings = ALL.map(|((name, default), _, of_broker)| {
        let own = stored.get(name).map(|value| (name, value.clone(), Source::Group));
        let synonyms = Vec::from_iter(own.into_iter().chain([(
            of_broker,
            default.as_millis().to_string(),
            Source::Default,
        )]));
        let (_, value, source) = synonyms[0].clone();
        Setting { name, value, value_type: ValueType::Int, source, is_read_only: false, synonyms }
    });
    settings.into()
}
