//! The settings by which a stream is compacted. They have Kafka's names, on every protocol.
//!
//! A compaction keeps only the latest record of each key. One run of it is a *pass*, and the *tail*
//! is what was appended since the last pass. A *tombstone* is a record that deletes its key.

use std::collections::BTreeMap;
use std::time::Duration;

/// A smaller tail is not worth a pass, until it is old. Kafka waits for a whole segment, which is larger.
const TAIL_BYTES_MIN: u64 = 1 << 20;

/// How a stream is compacted. All times are log time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Compaction {
    /// How long a tombstone stays after its first compaction, at least.
    pub tombstone_retention: Duration,
    /// The age before which no record is removed.
    pub min_lag: Duration,
    /// The age of the tail from which a pass is due whatever its size.
    pub max_lag: Duration,
    /// The millionths of the stream's size that its tail must reach.
    pub dirty_ppm: u64,
    /// The size that the tail must reach, too.
    pub tail_bytes: u64,
    /// The age from which a smaller tail is enough.
    pub tail_age: Duration,
}

impl Compaction {
    /// The name of the list that has `compact` if the stream is compacted.
    pub const POLICY: &str = "cleanup.policy";
    /// The name of [`Self::tombstone_retention`], in milliseconds.
    pub const TOMBSTONE_RETENTION: &str = "delete.retention.ms";
    /// The name of [`Self::min_lag`], in milliseconds.
    pub const MIN_LAG: &str = "min.compaction.lag.ms";

    /// Returns the compaction that the settings of a topic ask for. The defaults are Kafka's.
    pub fn of(settings: &BTreeMap<String, String>) -> Option<Self> {
        let policy = settings.get(Self::POLICY)?;
        policy.split(',').find(|item| *item == "compact")?;
        let number = |name| settings.get(name).and_then(|text| text.parse::<u64>().ok());
        let time = |name, default| number(name).map_or(default, Duration::from_millis);
        let ratio = settings.get("min.cleanable.dirty.ratio").and_then(|text| text.parse().ok());
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "0 to a million"
        )]
        let dirty_ppm = (ratio.unwrap_or(0.5_f64).clamp(0.0, 1.0) * 1e6) as u64;
        Some(Self {
            tombstone_retention: time(Self::TOMBSTONE_RETENTION, Duration::from_hours(24)),
            min_lag: time(Self::MIN_LAG, Duration::ZERO),
            max_lag: time("max.compaction.lag.ms", Duration::MAX),
            dirty_ppm,
            tail_bytes: number("segment.bytes")
                .map_or(TAIL_BYTES_MIN, |bytes| bytes.min(TAIL_BYTES_MIN)),
            tail_age: time("segment.ms", Duration::from_hours(7 * 24)),
        })
    }
}

/// The state of a stream's compaction, for people and tools.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CompactionInfo {
    /// The settings; `None` if compaction has been turned off.
    pub settings: Option<Compaction>,
    /// Only records before this number may have been removed. It is 0 if the stream has no holes.
    pub compacted_seq: u64,
    /// The number after the last tombstone that was removed at the end of its retention, or 0.
    pub purged_seq: u64,
    /// Whether a pass that somebody has asked for is not complete yet.
    pub is_pending: bool,
    /// The records that the last pass has kept, and the number at which it began. Trims change neither.
    pub(crate) base_records: u64,
    pub(crate) base_first_seq: u64,
}
