//! The state of a search between two steps. The client keeps it, as a text that means nothing to
//! it.

use std::fmt;
use std::ops::Range;

use tercet_client::ApiError;
use tercet_streams::PARTITIONS_MAX;

use crate::command::invalid;

/// A client can forge all of this, and then only spoils its own search.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct SearchProgress {
    pub(super) topic_id: u64,
    /// The number of partitions when the search began. Their order depends on it.
    pub(super) partitions: usize,
    /// The number of partitions that are done.
    pub(super) turn: usize,
    /// The numbers from `floor` to `before` are left of the round, which has begun at `ceiling`.
    pub(super) floor: u64,
    pub(super) before: u64,
    pub(super) ceiling: u64,
    /// The sequence numbers in the next window. It is 0 between two partitions.
    pub(super) window: u64,
    /// Whether this partition has had a match.
    pub(super) has_match: bool,
    /// The time from which a record is later than the latest match; 0 without one. A key's
    /// tombstone sets none.
    pub(super) later_ms: u64,
    pub(super) searched: u64,
    pub(super) held_back: u64,
}

impl SearchProgress {
    pub(super) fn new(topic_id: u64, partitions: usize) -> Self {
        Self { topic_id, partitions, ..Self::default() }
    }

    /// Reads a cursor. An empty one begins a search.
    pub(super) fn parse(cursor: &str) -> Result<Option<Self>, ApiError> {
        if cursor.is_empty() {
            return Ok(None);
        }
        let why = "this is no cursor of a search: send the one from the last answer, or none";
        let progress = Self::read(cursor).ok_or_else(|| invalid(why))?;
        Ok(Some(progress))
    }

    fn read(cursor: &str) -> Option<Self> {
        let mut parts = cursor.split('-');
        let mut next = || u64::from_str_radix(parts.next()?, 16).ok();
        let count =
            |number| usize::try_from(number).ok().filter(|count| *count <= PARTITIONS_MAX as usize);
        let progress = Self {
            topic_id: next()?,
            partitions: count(next()?).filter(|count| *count > 0)?,
            turn: count(next()?)?,
            floor: next()?,
            before: next()?,
            ceiling: next()?,
            window: next()?,
            has_match: next()? == 1,
            later_ms: next()?,
            searched: next()?,
            held_back: next()?,
        };
        // This refuses further parts, and any other spelling of the numbers.
        (progress.to_string() == cursor).then_some(progress)
    }

    pub(super) const fn begin_round(&mut self, seqs: Range<u64>, window: u64) {
        self.floor = seqs.start;
        self.before = seqs.end;
        self.ceiling = seqs.end;
        self.window = window;
    }

    /// Notes that the numbers from `seq` on are searched.
    pub(super) const fn cover(&mut self, seq: u64, next_window: u64) {
        self.searched = self.searched.saturating_add(self.before - seq);
        self.before = seq;
        self.window = next_window;
    }

    pub(super) const fn end_partition(&mut self) {
        self.begin_round(0..0, 0);
        self.turn += 1;
        self.has_match = false;
    }
}

impl fmt::Display for SearchProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic_id, partitions, turn, floor, before, ceiling, window, .. } = *self;
        write!(
            f,
            "{topic_id:x}-{partitions:x}-{turn:x}-{floor:x}-{before:x}-{ceiling:x}-{window:x}"
        )?;
        let Self { has_match, later_ms, searched, held_back, .. } = *self;
        write!(f, "-{}-{later_ms:x}-{searched:x}-{held_back:x}", u8::from(has_match))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cursor_reads_back_and_a_part_of_one_is_refused() {
        let mut progress =
            SearchProgress { later_ms: u64::MAX, has_match: true, ..SearchProgress::new(7, 1000) };
        progress.begin_round(5..900, 256);
        progress.cover(644, 512);
        let cursor = progress.to_string();
        assert_eq!(
            (SearchProgress::parse(&cursor), SearchProgress::parse("")),
            (Ok(Some(progress)), Ok(None))
        );
        assert!((1..cursor.len()).all(|end| SearchProgress::parse(&cursor[..end]).is_err()));
        assert!(SearchProgress::parse(&SearchProgress::new(7, 0).to_string()).is_err());
    }
}
