//! The settings for Kafka's clients: the table `[kafka]` of the configuration file.
//!
//! Nodes do not compare them. Each is used by one node for one decision, whose result is in the log.

use std::time::Duration;

use tercet_replica::{PARTITIONS_MAX, Retention};

use super::{APPEND_BYTES_MIN, Mistake};

/// The longest delay of a first rebalance. Clients give up on a `JoinGroup` after this time by default.
const REBALANCE_DELAY_MAX: Duration = Duration::from_mins(5);

/// The settings for Kafka's clients. Begin with the default, and set its fields.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct KafkaOptions {
    /// Whether a topic is created when a client that may append to it asks this node for it.
    pub auto_create_topics: bool,
    /// The number of partitions of a topic that is created by use, or by a request that names no number.
    pub partitions: u32,
    /// The limits of each partition of a topic that is created by use.
    pub retention: Retention,
    /// How long the first rebalance of a group without members waits for further members.
    pub initial_rebalance_delay: Duration,
    /// How long the offsets of a group without members are kept while this node leads; `None` for ever.
    pub offsets_retention: Option<Duration>,
}

impl Default for KafkaOptions {
    fn default() -> Self {
        Self {
            auto_create_topics: true,
            partitions: 1,
            retention: Retention::default(),
            initial_rebalance_delay: Duration::from_millis(300),
            offsets_retention: None,
        }
    }
}

impl KafkaOptions {
    pub(super) fn check(&self) -> Vec<Mistake> {
        let mut mistakes = Vec::new();
        let mut found = |settings, why: String| mistakes.push(Mistake { settings, why });
        if !(1..=PARTITIONS_MAX).contains(&self.partitions) {
            let why =
                format!("a topic has 1 to {PARTITIONS_MAX} partitions, not {}", self.partitions);
            found(&["kafka.partitions"], why);
        }
        if let Some(bytes @ ..APPEND_BYTES_MIN) = self.retention.bytes {
            let why = format!(
                "a limit of {bytes} bytes would delete all records of a topic: add a unit, as in 10GiB"
            );
            found(&["kafka.retention_size"], why);
        }
        // The log counts these times in milliseconds.
        let too_short = |time: Option<Duration>| time.filter(|time| time.as_millis() == 0);
        if let Some(age) = too_short(self.retention.age) {
            let why = format!("an age of {age:?} would delete all records: give one such as 7d");
            found(&["kafka.retention_age"], why);
        }
        if let Some(time) = too_short(self.offsets_retention) {
            let why = format!("offsets would expire after {time:?}: give a time such as 7d");
            found(&["kafka.offsets_retention"], why);
        }
        if self.initial_rebalance_delay > REBALANCE_DELAY_MAX {
            let why = "consumers would give up before their first rebalance: delay it by 5 minutes \
                       at most, or by a few seconds as usual";
            found(&["kafka.initial_rebalance_delay"], why.to_owned());
        }
        mistakes
    }
}
