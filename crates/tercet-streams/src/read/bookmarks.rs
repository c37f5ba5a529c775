//! A cache that lets the next page go on where the last one has ended.
//!
//! A read learns more than its page needs: the places of later batches, the aborts ahead, and the
//! rest of a batch that it has decompressed. It leaves these as a *bookmark*, for whichever read
//! begins at its next record. So a client needs no session to profit, and a lost bookmark only
//! costs time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use super::aborts::Aborts;
use super::take::Remainder;
use super::{Reading, Start, Undecoded};
use crate::Isolation;
use crate::catalog::Base;
use crate::index::IndexRow;

/// The most memory of all bookmarks. Beyond it, the oldest are dropped.
const BYTES_MAX: usize = 16 << 20;
/// How long a bookmark waits for its reader.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The reads that can use a bookmark.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct BookmarkKey {
    stream_id: u64,
    next_seq: u64,
    isolation: Isolation,
    undecoded: Undecoded,
}

#[derive(Debug)]
struct Bookmark {
    /// Its key in `Bookmarks::by_age`. A later bookmark has a greater one.
    number: u64,
    /// The stream's compacted part. The other fields are outdated when a compaction replaces it.
    base: Option<Base>,
    /// The places of the next batches.
    rows: VecDeque<IndexRow>,
    aborts: Aborts,
    /// The rest of the batch in which the page has ended.
    remainder: Option<Box<Remainder>>,
}

impl Bookmark {
    fn memory(&self) -> usize {
        2 * size_of::<(BookmarkKey, Self)>()
            + self.rows.capacity() * size_of::<IndexRow>()
            + self.aborts.memory()
            + self.remainder.as_ref().map_or(0, |rest| rest.bytes)
    }
}

#[derive(Default, Debug)]
pub(crate) struct Bookmarks {
    all: BTreeMap<BookmarkKey, Bookmark>,
    /// The key and the time of each, by its number.
    by_age: BTreeMap<u64, (BookmarkKey, Duration)>,
    /// The memory of all bookmarks.
    bytes: usize,
    /// The time of the last tick, which new bookmarks get.
    now: Duration,
}

fn key_of(reading: &Reading, seq: u64) -> Option<BookmarkKey> {
    Some(BookmarkKey {
        stream_id: reading.stream_id?,
        next_seq: seq,
        isolation: reading.isolation,
        undecoded: reading.undecoded,
    })
}

impl Bookmarks {
    /// Keeps what a read that has ended knows of the following records.
    pub(super) fn leave(&mut self, reading: &mut Reading) {
        // A read that is at the end of its stream, or has not found its start, leaves nothing.
        let seq = reading.next_seq.filter(|seq| *seq < reading.end_seq && reading.goal.is_none());
        let Some(key) = seq.and_then(|seq| key_of(reading, seq)) else { return };
        if reading.rows.is_empty() {
            return;
        }
        self.remove(&key);
        let bookmark = Bookmark {
            number: self.by_age.last_key_value().map_or(0, |(last, _)| last + 1),
            base: reading.base,
            rows: std::mem::take(&mut reading.rows),
            aborts: std::mem::replace(&mut reading.aborts, Aborts::new()),
            remainder: reading.remainder.take().filter(|rest| rest.bytes <= BYTES_MAX / 4 * 3),
        };
        self.bytes += bookmark.memory();
        self.by_age.insert(bookmark.number, (key, self.now));
        self.all.insert(key, bookmark);
        self.expire(self.now);
    }

    /// Gives a read that is about to begin the bookmark for its start, if there is one.
    pub(super) fn resume(&mut self, reading: &mut Reading) {
        if let Start::Seq(seq) = reading.start
            && let Some(found) = key_of(reading, seq).and_then(|key| self.remove(&key))
            && found.base == reading.base
        {
            reading.rows = found.rows;
            reading.aborts = found.aborts;
            reading.remainder = found.remainder;
        }
    }

    /// Drops the bookmarks that are too old or too many.
    pub(crate) fn expire(&mut self, now: Duration) {
        self.now = now;
        while let Some((_, &(key, left_at))) = self.by_age.first_key_value()
            && (self.bytes > BYTES_MAX || left_at + TIMEOUT < now)
        {
            self.remove(&key).expect("both maps have each bookmark");
        }
        assert_eq!(self.all.is_empty(), self.bytes == 0, "only bookmarks are counted");
    }

    fn remove(&mut self, key: &BookmarkKey) -> Option<Bookmark> {
        let bookmark = self.all.remove(key)?;
        self.by_age.remove(&bookmark.number);
        self.bytes -= bookmark.memory();
        Some(bookmark)
    }
}
