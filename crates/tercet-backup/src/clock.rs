//! Dates entries, and finds the traces of wrong clocks. The time of a request is a label, and only its entry
//! gives the order.
//!
//! Each entry also has log time, which no clock can set. So each request implies a time of day for every other
//! entry. That shows where two clocks disagree, but not which is right: the operator decides.

use std::fmt;

use tercet_replica::RequestId;
use tercet_streams::format::{Receipt, time_of_day_ms};
use tercet_text::show_time;
use tercet_wal::{Entry, EntryHeader, KIND_APPEND};

/// Clocks that differ by no more than this agree.
const TOLERANCE_MS: u64 = 1000;
/// The way to an end that depends on no clock.
const ADVICE: &str =
    "`tercet inspect` lists the entries of a backup, and --until-entry ends at one";

/// The times of a client's request that changes the streams, with or without records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Stamp {
    /// The index of the entry.
    pub index: u64,
    /// Its leader's time of day, in milliseconds since 1970.
    pub time_ms: u64,
    log_ms: u64,
    term: u64,
}

impl Stamp {
    /// Returns the times of an entry, if it has a reliable time of day.
    pub fn of(entry: &Entry) -> Option<Self> {
        let EntryHeader { index, term, time_ms: log_ms, .. } = entry.header;
        let time_ms = time_of_day_ms(entry).or_else(|| time_of_change(entry))?;
        Some(Self { index, time_ms, log_ms, term })
    }

    /// Returns the time of day of another entry of the same term. Between terms, log time may have paused,
    /// or in a log of release 0.3.0 have jumped.
    pub fn estimate(self, entry: &Entry) -> Option<u64> {
        self.time_of(&entry.header)
    }

    /// Returns a time from which a restore has an earlier head: soon after that, or else this request's own.
    pub(crate) fn time_after(self, head: &EntryHeader) -> u64 {
        self.time_of(head)
            .map_or(self.time_ms, |time| self.time_ms.min(time.saturating_add(TOLERANCE_MS)))
    }

    fn time_of(self, &EntryHeader { term, time_ms: log_ms, .. }: &EntryHeader) -> Option<u64> {
        (term == self.term).then(|| Self { log_ms, ..self }.by_clock_of(self))
    }

    /// Returns the time that the clock of `other` would have given this entry.
    const fn by_clock_of(self, other: Self) -> u64 {
        other.time_ms.saturating_add(self.log_ms).saturating_sub(other.log_ms)
    }
}

/// Returns the time of a request without records, such as a commit. A leader's own entries (retention,
/// compaction, timeouts) do not count: they repeat the time of its last request, however old that is.
fn time_of_change(entry: &Entry) -> Option<u64> {
    let receipt = Receipt::of(entry).filter(|_| entry.header.kind == KIND_APPEND)?;
    let is_own = *receipt.label == *RequestId::Trim { before: 0 }.to_bytes();
    (!is_own).then_some(receipt.time_of_day_ms)
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} ({})", self.index, show_time(self.time_ms))
    }
}

/// The places at which the time goes back from one request to the next.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StepsBack {
    /// Their number.
    pub count: u64,
    /// The entries before and after the longest step.
    pub longest: Option<(Stamp, Stamp)>,
    last: Option<Stamp>,
}

impl StepsBack {
    pub(crate) fn note(&mut self, stamp: Stamp) {
        let length = |(from, to): &(Stamp, Stamp)| from.time_ms.saturating_sub(to.time_ms);
        let step = self.last.replace(stamp).map(|last| (last, stamp));
        if let Some(step) = step.filter(|step| length(step) > TOLERANCE_MS) {
            self.count += 1;
            self.longest = self.longest.into_iter().chain([step]).max_by_key(length);
        }
    }
}

/// The evidence against ending a log before its first request that is later than some time.
#[derive(Debug, Default)]
pub(crate) struct Doubts {
    until_ms: u64,
    last_kept: Option<Stamp>,
    /// The kept entry whose clock was furthest ahead.
    fastest: Option<Stamp>,
    first_dropped: Option<Stamp>,
    /// The last dropped entry that is not later than the time.
    last_wanted: Option<Stamp>,
    /// The first later entry by whose clock `first_dropped` is wanted.
    witness: Option<Stamp>,
}

impl Doubts {
    pub(crate) fn new(until_ms: u64) -> Self {
        Self { until_ms, ..Self::default() }
    }

    /// Takes the next entry of the backup.
    pub(crate) fn note(&mut self, stamp: Stamp) {
        match (self.first_dropped, stamp.time_ms <= self.until_ms) {
            (None, true) => {
                let faster = self.fastest.filter(|it| stamp.by_clock_of(*it) > stamp.time_ms);
                (self.last_kept, self.fastest) = (Some(stamp), faster.or(Some(stamp)));
            }
            (None, false) => self.first_dropped = Some(stamp),
            (Some(_), true) => self.last_wanted = Some(stamp),
            (Some(first), false) => {
                self.witness = self.witness.or(self.wants(first, stamp).then_some(stamp));
            }
        }
    }

    /// Returns the warnings for the operator.
    pub(crate) fn warnings(&self) -> impl Iterator<Item = String> {
        self.too_early().into_iter().chain(self.too_late())
    }

    const fn wants(&self, entry: Stamp, clock: Stamp) -> bool {
        entry.by_clock_of(clock).saturating_add(TOLERANCE_MS) < self.until_ms
    }

    fn too_early(&self) -> Option<String> {
        let first = self.first_dropped?;
        let why = if let Some(last) = self.last_wanted {
            format!(
                "a clock was wrong, because later requests up to {last} are from before that time. To get \
                 them, restore with --until-entry {}",
                last.index
            )
        } else if let Some(witness) = self.witness {
            format!(
                "a clock was wrong, because by that of {witness} it is from before that time. {ADVICE}"
            )
        } else {
            let last = self.last_kept.filter(|last| self.wants(first, *last))?;
            format!("since {last}, either nodes were down or a clock jumped ahead. {ADVICE}")
        };
        Some(format!("the log may end too early, before {first}: {why}"))
    }

    fn too_late(&self) -> Option<String> {
        let (last, fastest) = self.last_kept.zip(self.fastest)?;
        (last.by_clock_of(fastest).saturating_sub(TOLERANCE_MS) > self.until_ms).then(|| {
            format!(
                "the log may end too late, with {last}: a clock was wrong, because by that of {fastest} it \
                 is from after that time. {ADVICE}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_wrong_clock_that_moves_the_end_is_told() {
        // The entries are ten seconds apart, and the log is to end at 135 s.
        for (seconds, expected) in [
            (&[110, 120, 130, 140, 150][..], None),
            (&[110, 121, 130, 141, 150], None),
            (&[110, 120, 130, 999, 150], None),
            (&[110, 5, 130, 140, 150], None),
            (&[110, 999, 130, 140, 150], Some("--until-entry 3")),
            (&[110, 999, 1009, 140, 150], Some("by that of entry 4")),
            (&[130, 140, 150, 160, 150], Some("by that of entry 5")),
            (&[110, 999, 1009], Some("a clock jumped ahead")),
            (&[110, 120, 130, 5, 150], Some("too late, with entry 4")),
        ] {
            let mut doubts = Doubts::new(135_000);
            for (index, time) in (1..).zip(seconds) {
                doubts.note(Stamp { index, time_ms: time * 1000, log_ms: index * 10_000, term: 1 });
            }
            let said: String = doubts.warnings().collect();
            assert!(
                expected.map_or(said.is_empty(), |it| said.contains(it)),
                "{seconds:?}: {said}"
            );
        }
    }
}
