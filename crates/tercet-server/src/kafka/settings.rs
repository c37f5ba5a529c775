//! The settings of a topic. Two are limits of its stream. A few others are accepted with the value that is true
//! here, and the rest are refused: a client must not rely on what is not kept.

use std::time::Duration;

use tercet_kafka::admin::{Edit, Setting, Source, ValueType};
use tercet_kafka::{Code, Refusal};
use tercet_raft::quorum;
use tercet_replica::Retention;

use crate::command::quoted;
use crate::command::steps::{check_size_limit, millis};
use crate::config::Limits;

const RETENTION_MS: &str = "retention.ms";
const RETENTION_BYTES: &str = "retention.bytes";
const MIN_REPLICAS: &str = "min.insync.replicas";
const MESSAGE_BYTES: &str = "max.message.bytes";
/// The settings that cannot be changed, with the values that are accepted. The first is the true one.
const FIXED: [(&str, &[&str]); 4] = [
    ("cleanup.policy", &["delete"]),
    ("compression.type", &["uncompressed", "producer"]),
    ("message.timestamp.type", &["CreateTime"]),
    ("unclean.leader.election.enable", &["false"]),
];

/// Returns the limits for `Action::Configure`, in which 0 removes one. Unless the change is incremental, the
/// limits that it does not name are removed.
pub(super) fn retention_of(
    configs: &[Edit],
    is_incremental: bool,
    voters: usize,
    limits: &Limits,
) -> Result<Retention, Refusal> {
    let unnamed = (!is_incremental).then_some(0);
    let (mut age_ms, mut bytes) = (unnamed, unnamed);
    for Edit { name, operation, value } in configs {
        if !matches!(*operation, Edit::SET | Edit::DELETE) {
            return Err(Code::InvalidConfig
                .because("no setting of a topic is a list here: set or delete it"));
        }
        let value = value.as_deref().filter(|_| *operation == Edit::SET).map(str::trim);
        let refuse = |why: &str| {
            let (name, value) = (quoted(name), quoted(value.unwrap_or_default()));
            Code::InvalidConfig.because(format!("{name} = {value}: {why}"))
        };
        let limit = || match value.map_or(Ok(-1), str::parse::<i64>) {
            Ok(-1) => Ok(Some(0)),
            Ok(limit @ 0..) => Ok(Some(limit.cast_unsigned().max(1))),
            Ok(_) | Err(_) => Err(refuse("this is a whole number, or -1 for no limit")),
        };
        let accepted = FIXED.iter().find(|(fixed, _)| fixed == name).map(|(_, accepted)| accepted);
        match (name.as_str(), value, accepted) {
            (RETENTION_MS, ..) => age_ms = limit()?,
            (RETENTION_BYTES, ..) => {
                bytes = limit()?;
                check_size_limit(bytes).map_err(|why| refuse(&why))?;
            }
            (_, None, _) => {}
            (_, Some(value), Some(accepted)) if accepted.contains(&value) => {}
            ("cleanup.policy", ..) => {
                return Err(refuse("Tercet has no compacted topics: use cleanup.policy=delete"));
            }
            (_, _, Some(accepted)) => return Err(refuse(&format!("it is always {}", accepted[0]))),
            (MIN_REPLICAS, Some(value), _)
                if value.parse().is_ok_and(|it: usize| it <= quorum(voters)) => {}
            (MIN_REPLICAS, ..) => {
                return Err(refuse(&format!("it is always a majority, here {}", quorum(voters))));
            }
            (MESSAGE_BYTES, Some(value), _) if value.parse() == Ok(limits.value_bytes_max) => {}
            (MESSAGE_BYTES, ..) => {
                let bytes = limits.value_bytes_max;
                return Err(refuse(&format!(
                    "it is {bytes} for all topics (limits.value of the nodes)"
                )));
            }
            _ => {
                return Err(refuse(
                    "only retention.ms and retention.bytes can be set: leave this out",
                ));
            }
        }
    }
    Ok(Retention { age: age_ms.map(Duration::from_millis), bytes, records: None })
}

pub(super) fn of_topic(retention: Retention, voters: usize, limits: &Limits) -> Vec<Setting> {
    let limit = |name, limit: Option<u64>| Setting {
        name,
        value: limit.map_or("-1".to_owned(), |limit| limit.to_string()),
        is_read_only: false,
        source: if limit.is_none() { Source::Default } else { Source::Topic },
        value_type: ValueType::Long,
        synonyms: Vec::new(),
    };
    let fixed = |name, value: String| Setting {
        name,
        value,
        is_read_only: true,
        source: Source::Default,
        value_type: ValueType::String,
        synonyms: Vec::new(),
    };
    let mut settings = vec![
        limit(RETENTION_MS, retention.age.map(millis)),
        limit(RETENTION_BYTES, retention.bytes),
        fixed(MIN_REPLICAS, quorum(voters).to_string()),
        fixed(MESSAGE_BYTES, limits.value_bytes_max.to_string()),
    ];
    settings.extend(FIXED.map(|(name, accepted)| fixed(name, accepted[0].to_owned())));
    settings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(name: &str, value: Option<&str>, is_incremental: bool) -> Result<Retention, Refusal> {
        retention_of(
            &[Edit {
                name: name.to_owned(),
                operation: Edit::SET,
                value: value.map(str::to_owned),
            }],
            is_incremental,
            3,
            &Limits::default(),
        )
    }

    #[test]
    fn only_a_whole_change_removes_the_other_limit() {
        let limits = |age: Option<u64>, bytes| {
            Ok(Retention { age: age.map(Duration::from_millis), bytes, records: None })
        };
        assert_eq!(change(RETENTION_MS, Some(" 5"), true), limits(Some(5), None));
        assert_eq!(change(RETENTION_MS, Some("0"), false), limits(Some(1), Some(0)));
        assert_eq!(change(RETENTION_BYTES, Some("-1"), true), limits(None, Some(0)));
        assert_eq!(change(RETENTION_BYTES, None, true), limits(None, Some(0)));
    }

    #[test]
    fn each_setting_that_is_described_is_accepted() {
        for Setting { name, value, .. } in of_topic(Retention::default(), 3, &Limits::default()) {
            assert!(change(name, Some(&value), true).is_ok(), "{name} = {value}");
        }
    }

    #[test]
    fn what_is_not_kept_is_refused() {
        for (name, value, says) in [
            ("cleanup.policy", "compact,delete", "no compacted topics"),
            ("message.timestamp.type", "LogAppendTime", "always CreateTime"),
            (MIN_REPLICAS, "3", "here 2"),
            (MESSAGE_BYTES, "5000000", "limits.value"),
            (RETENTION_MS, "7d", "whole number"),
            (RETENTION_MS, "-2", "whole number"),
            (RETENTION_BYTES, "0", "would delete all records"),
            (RETENTION_BYTES, "100", "would delete all records"),
            ("segment.ms", "1000", "leave this out"),
        ] {
            let refusal = change(name, Some(value), false).unwrap_err();
            assert!(
                refusal.code == Code::InvalidConfig && refusal.message.contains(says),
                "{refusal}"
            );
        }
    }
}
