//! The settings that topics and brokers have in Kafka 4.4, with the values that Kafka takes for
//! each. The settings and values that only Kafka 3.9 has are here, too.

use std::time::Duration;

use tercet_kafka::admin::ValueType;
use tercet_streams::Name;

use self::Values::{Bool, Int, Long, OneOf, Policies, Ratio, Replicas, Start, Topic, Version};

pub(super) const RETENTION_MS: &str = "retention.ms";
pub(super) const RETENTION_BYTES: &str = "retention.bytes";
pub(super) const MIN_REPLICAS: &str = "min.insync.replicas";
pub(super) const MESSAGE_BYTES: &str = "max.message.bytes";
const DECOMPRESSED_BYTES: &str = "max.decompressed.message.bytes";
pub(super) const POLICY: &str = "cleanup.policy";
pub(super) const COMPRESSION: &str = "compression.type";
pub(super) const REMOTE: &str = "remote.storage.enable";

const INT_MAX: i32 = i32::MAX;
const NEVER: &str = "9223372036854775807";
const CODECS: &[&str] = &["uncompressed", "producer", "gzip", "snappy", "lz4", "zstd"];

/// A setting of a topic, a group or a broker.
#[derive(Clone, Copy, Debug)]
pub(super) struct Known {
    pub(super) name: &'static str,
    pub(super) values: Values,
    /// The value that describes Tercet, or else Kafka's default. It is empty if it depends on the
    /// node.
    pub(super) default: &'static str,
    /// The setting of a broker that gives it its default; empty if there is none.
    pub(super) of_broker: &'static str,
}

/// The values that a setting takes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Values {
    Bool,
    /// From the first to the second.
    Int(i32, i32),
    /// From this one on.
    Long(i64),
    /// From 0 to 1.
    Ratio,
    OneOf(&'static [&'static str]),
    /// A release of Kafka, such as `2.8-IV1`.
    Version,
    /// A list of `delete` and `compact`.
    Policies,
    /// A list of `partition:broker`, or `*`.
    Replicas,
    /// The place where a share group begins.
    Start,
    /// The name of a topic, or nothing.
    Topic,
}

pub(super) const fn known(
    name: &'static str,
    values: Values,
    default: &'static str,
    of_broker: &'static str,
) -> Known {
    Known { name, values, default, of_broker }
}

const fn tuning(name: &'static str, values: Values, default: &'static str) -> Known {
    known(name, values, default, "")
}

/// The settings of a topic.
#[rustfmt::skip]
pub(super) const ALL: [Known; 40] = [
    known(POLICY, Policies, "delete", "log.cleanup.policy"),
    known("compression.gzip.level", Int(-1, 9), "-1", "compression.gzip.level"),
    known("compression.lz4.level", Int(1, 17), "9", "compression.lz4.level"),
    known(COMPRESSION, OneOf(CODECS), "producer", "compression.type"),
    known("compression.zstd.level", Int(-131_072, 22), "3", "compression.zstd.level"),
    known("delete.retention.ms", Long(0), "86400000", "log.cleaner.delete.retention.ms"),
    known("errors.deadletterqueue.group.enable", Bool, "false", ""),
    known("file.delete.delay.ms", Long(0), "60000", "log.segment.delete.delay.ms"),
    known("flush.messages", Long(1), "1", "log.flush.interval.messages"),
    known("flush.ms", Long(0), "0", "log.flush.interval.ms"),
    known("follower.replication.throttled.replicas", Replicas, "", ""),
    known("index.interval.bytes", Int(0, INT_MAX), "4096", "log.index.interval.bytes"),
    known("leader.replication.throttled.replicas", Replicas, "", ""),
    known("local.retention.bytes", Long(-2), "-2", "log.local.retention.bytes"),
    known("local.retention.ms", Long(-2), "-2", "log.local.retention.ms"),
    known("max.compaction.lag.ms", Long(1), NEVER, "log.cleaner.max.compaction.lag.ms"),
    known(DECOMPRESSED_BYTES, Int(1, INT_MAX - 8), "2147483639", DECOMPRESSED_BYTES),
    known(MESSAGE_BYTES, Int(0, INT_MAX), "", "message.max.bytes"),
    known("message.downconversion.enable", Bool, "false", "log.message.downconversion.enable"),
    known("message.format.version", Version, "3.0-IV1", "log.message.format.version"),
    known("message.timestamp.after.max.ms", Long(0), NEVER, "log.message.timestamp.after.max.ms"),
    known("message.timestamp.before.max.ms", Long(0), NEVER, "log.message.timestamp.before.max.ms"),
    known("message.timestamp.difference.max.ms", Long(0), NEVER, "log.message.timestamp.difference.max.ms"),
    known("message.timestamp.type", OneOf(&["CreateTime", "LogAppendTime"]), "CreateTime", "log.message.timestamp.type"),
    known("min.cleanable.dirty.ratio", Ratio, "0.5", "log.cleaner.min.cleanable.ratio"),
    known("min.compaction.lag.ms", Long(0), "0", "log.cleaner.min.compaction.lag.ms"),
    known(MIN_REPLICAS, Int(1, INT_MAX), "", "min.insync.replicas"),
    known("preallocate", Bool, "false", "log.preallocate"),
    known("remote.copy.lag.bytes", Long(-1), "-1", "log.remote.copy.lag.bytes"),
    known("remote.copy.lag.ms", Long(-1), "0", "log.remote.copy.lag.ms"),
    known("remote.log.copy.disable", Bool, "false", ""),
    known("remote.log.delete.on.disable", Bool, "false", ""),
    known(REMOTE, Bool, "false", ""),
    known(RETENTION_BYTES, Long(i64::MIN), "-1", ""),
    known(RETENTION_MS, Long(-1), "-1", ""),
    known("segment.bytes", Int(14, INT_MAX), "1073741824", "log.segment.bytes"),
    known("segment.index.bytes", Int(4, INT_MAX), "10485760", "log.index.size.max.bytes"),
    known("segment.jitter.ms", Long(0), "0", "log.roll.jitter.ms"),
    known("segment.ms", Long(1), "604800000", "log.roll.ms"),
    known("unclean.leader.election.enable", Bool, "false", "unclean.leader.election.enable"),
];

/// The settings of a broker that Kafka changes at run time, and that tune only what Tercet does not
/// have.
#[rustfmt::skip]
pub(super) const TUNING: [Known; 20] = [
    tuning("background.threads", Int(1, INT_MAX), "10"),
    tuning("follower.replication.throttled.rate", Long(0), NEVER),
    tuning("leader.replication.throttled.rate", Long(0), NEVER),
    tuning("log.cleaner.backoff.ms", Long(0), "15000"),
    tuning("log.cleaner.dedupe.buffer.size", Long(0), "134217728"),
    tuning("log.cleaner.io.buffer.load.factor", Ratio, "0.9"),
    tuning("log.cleaner.io.buffer.size", Int(0, INT_MAX), "524288"),
    tuning("log.cleaner.threads", Int(0, INT_MAX), "1"),
    tuning("num.io.threads", Int(1, INT_MAX), "8"),
    tuning("num.network.threads", Int(1, INT_MAX), "3"),
    tuning("num.recovery.threads.per.data.dir", Int(1, INT_MAX), "1"),
    tuning("num.replica.fetchers", Int(1, INT_MAX), "1"),
    tuning("replica.alter.log.dirs.io.max.bytes.per.second", Long(0), NEVER),
    tuning("sasl.kerberos.min.time.before.relogin", Long(0), "60000"),
    tuning("sasl.kerberos.ticket.renew.jitter", Ratio, "0.05"),
    tuning("sasl.kerberos.ticket.renew.window.factor", Ratio, "0.8"),
    tuning("sasl.login.refresh.buffer.seconds", Int(0, 3600), "300"),
    tuning("sasl.login.refresh.min.period.seconds", Int(0, 900), "60"),
    tuning("sasl.login.refresh.window.factor", Ratio, "0.8"),
    tuning("sasl.login.refresh.window.jitter", Ratio, "0.05"),
];

/// Returns the items of a list.
pub(super) fn items(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Reads `by_duration:` with a duration of ISO 8601, from days to seconds.
pub(super) fn age_of(text: &str) -> Option<Duration> {
    let text = text.strip_prefix("by_duration:")?.to_ascii_uppercase();
    let mut rest = text.strip_prefix('P').filter(|rest| !rest.is_empty())?;
    let mut seconds = 0.0;
    for (unit, unit_seconds) in [('D', 86_400.0), ('H', 3600.0), ('M', 60.0), ('S', 1.0)] {
        // A `T` stands before the parts that are shorter than a day, as in `P2DT3H`.
        if unit == 'H' && !rest.is_empty() {
            rest = rest.strip_prefix('T').filter(|rest| !rest.is_empty())?;
        }
        // Only seconds may have a fraction.
        let is_of_number = |symbol: char| symbol.is_ascii_digit() || (symbol == '.' && unit == 'S');
        let after_number = rest.trim_start_matches(is_of_number);
        if let Some(after_unit) = after_number.strip_prefix(unit) {
            let number = &rest[..rest.len() - after_number.len()];
            seconds += unit_seconds * number.parse::<f64>().ok()?;
            rest = after_unit;
        }
    }
    if !rest.is_empty() {
        return None;
    }
    Duration::try_from_secs_f64(seconds).ok()
}

/// Returns whether a text is a release of Kafka, such as `3.0` or `2.8-IV1`.
fn is_release(text: &str) -> bool {
    let release = text.split_once("-IV").map_or(text, |(release, _)| release);
    release.contains('.') && release.split('.').all(|number| number.parse::<u8>().is_ok())
}

/// Returns whether a text is `partition:broker`.
fn is_replica(text: &str) -> bool {
    let Some((partition, broker)) = text.split_once(':') else { return false };
    partition.parse::<u32>().is_ok() && broker.parse::<u32>().is_ok()
}

impl Values {
    pub(super) const fn value_type(self) -> ValueType {
        match self {
            Bool => ValueType::Boolean,
            Int(..) => ValueType::Int,
            Long(_) => ValueType::Long,
            Ratio => ValueType::Double,
            OneOf(_) | Version | Start | Topic => ValueType::String,
            Policies | Replicas => ValueType::List,
        }
    }

    /// Returns a value in the form in which it is stored and shown, or says which values there are.
    pub(super) fn parse(self, text: &str) -> Result<String, String> {
        self.normalize(text.trim()).ok_or_else(|| format!("this is {}", self.wanted()))
    }

    /// Returns `None` if a text is none of these values.
    fn normalize(self, text: &str) -> Option<String> {
        let number = |range: std::ops::RangeInclusive<i64>| {
            let number: i64 = text.parse().ok()?;
            range.contains(&number).then(|| number.to_string())
        };
        let list = |is_item: fn(&str) -> bool| {
            items(text).all(is_item).then(|| Vec::from_iter(items(text)).join(","))
        };
        let as_it_is = |is_valid: bool| is_valid.then(|| text.to_owned());
        match self {
            Bool => text.to_ascii_lowercase().parse().ok().map(|flag: bool| flag.to_string()),
            Int(least, most) => number(least.into()..=most.into()),
            Long(least) => number(least..=i64::MAX),
            Ratio => as_it_is(text.parse().is_ok_and(|ratio: f64| (0.0..=1.0).contains(&ratio))),
            OneOf(words) => as_it_is(words.contains(&text)),
            Version => as_it_is(is_release(text)),
            Policies => list(|item| matches!(item, "delete" | "compact")),
            Replicas => as_it_is(text == "*").or_else(|| list(is_replica)),
            Start => as_it_is(matches!(text, "earliest" | "latest") || age_of(text).is_some()),
            Topic => as_it_is(text.is_empty() || text.parse::<Name>().is_ok()),
        }
    }

    /// Describes these values, for a refusal.
    fn wanted(self) -> String {
        match self {
            Bool => "true or false".into(),
            Int(least, most) => format!("a whole number from {least} to {most}"),
            Long(i64::MIN | -1) => "a whole number, or -1 for no limit".into(),
            Long(least) => format!("a whole number from {least} on"),
            Ratio => "a number from 0 to 1".into(),
            OneOf(words) => format!("one of {}", words.join(", ")),
            Version => "a release of Kafka, such as 3.0".into(),
            Policies => "a list of delete and compact".into(),
            Replicas => "* or a list of partition:broker".into(),
            Start => "earliest, latest, or an age such as by_duration:P1DT12H".into(),
            Topic => "the name of a topic".into(),
        }
    }
}
