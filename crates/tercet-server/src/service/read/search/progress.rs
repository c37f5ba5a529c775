//! How far a search for a key or a text has come. Each request makes one *step* of the search, and
//! no node remembers it: the client gets this state as an opaque text, the *cursor*, and sends it
//! back with its next request.
//!
//! The partitions are searched one after the other, each from its newest record to its oldest. A
//! *round* is one such pass over the sequence numbers `floor..ceiling`. The log is read only
//! forwards, so a round goes back by *windows*: short ranges, each of which is read forwards.
//!
//! ```text
//!  floor = 5         132                  before = 644           ceiling = 900
//!    ├───── later ────┼─ next: window = 512 ─┼────── searched ──────┤ appended since
//!                       ◄── `before` moves down to `floor`
//! ```
//! All of `before..ceiling` is searched, and the round is over when `floor >= before`. A partition
//! gets a further round, over the records that were appended meanwhile, if a compaction or a trim
//! may have removed a match before the search came to it.

use std::fmt;
use std::ops::Range;

use tercet_client::ApiError;
use tercet_streams::PARTITIONS_MAX;

use crate::command::invalid;

/// A client can forge all of this, and then only spoils its own search.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) struct SearchProgress {
    /// The id of the topic's partition 0. It shows if the topic was deleted and created again.
    pub(super) topic_id: u64,
    /// The number of partitions when the search began. The order in which they are searched depends
    /// on it, because those to which the key hashes come first.
    pub(super) partitions: usize,
    /// Whose turn it is: the place of the present partition in that order. So many are done.
    pub(super) turn: usize,
    /// The lowest sequence number that this round searches.
    pub(super) floor: u64,
    /// This round has searched the sequence numbers from here up to `ceiling`.
    pub(super) before: u64,
    /// The sequence number after the newest record of this round.
    pub(super) ceiling: u64,
    /// How many sequence numbers the next window has. It is 0 until a partition's round begins.
    pub(super) window: u64,
    /// Whether the present partition has had a match.
    pub(super) has_match: bool,
    /// For a client that wants only the latest match of the topic: the time of the best match so
    /// far, plus 1 ms, or 0 without one. A match in another partition replaces it only if it has
    /// at least this time. The tombstone of a key does not set it, because any value replaces that.
    pub(super) later_ms: u64,
    /// How many sequence numbers all steps have covered. It tells the client how far the search is.
    pub(super) searched: u64,
    /// How many records were left out because an open transaction hides them. Only a local search
    /// counts them: a linearizable one waits for the transaction.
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

    /// Reads what `Display` writes: the fields in their order, in hexadecimal, joined by `-`.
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

    /// Begins a round at the end of `seqs`, with a first window of this size.
    pub(super) const fn begin_round(&mut self, seqs: Range<u64>, window: u64) {
        self.floor = seqs.start;
        self.before = seqs.end;
        self.ceiling = seqs.end;
        self.window = window;
    }

    /// Notes that the round has come down to `seq`, and sets the size of its next window.
    pub(super) const fn cover(&mut self, seq: u64, next_window: u64) {
        self.searched = self.searched.saturating_add(self.before - seq);
        self.before = seq;
        self.window = next_window;
    }

    /// Goes on to the next partition, whose first round has not begun yet.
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
