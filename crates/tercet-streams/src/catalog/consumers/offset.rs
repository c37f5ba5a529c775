//! One stored offset: the next record that a consumer reads in a stream. Its encoding is:
//!
//! ```text
//!  next_seq (8 bytes) │ length and flags (varint) │ note │ leader epoch (4) │ purged_seq (8)
//! ```
//! The last two are there only if their flags are set.

use bytes::{Buf as _, BufMut as _};

use crate::format::{get_number, get_utf8, get_varint, put_varint, varint_bytes};
use crate::{NOTE_BYTES_MAX, Position};

/// The two flags below the length of the note, in an encoded offset.
const IS_OF_GROUP: u64 = 1;
const HAS_EPOCH: u64 = 2;
const LENGTH_SHIFT: u32 = 2;
/// The flag of an encoded offset that has a `purged_seq`. It lies above the length of any note.
const HAS_PURGED_SEQ: u64 = 1 << 20;

/// The position of a consumer in a stream. There may be some 100,000, so it is small.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Offset {
    pub(crate) next_seq: u64,
    extra: Option<Box<Extra>>,
    /// Whether a group may have committed it. Cluster version 3 does not say, so then it is true.
    pub(crate) is_of_group: bool,
}

/// The fields that most offsets leave empty.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
struct Extra {
    /// The text that the consumer has stored with it.
    note: String,
    /// The leader epoch that a Kafka client has committed with it.
    leader_epoch: Option<u32>,
    /// See [`Offset::with_purged_seq`].
    purged_seq: Option<u64>,
}

impl Offset {
    pub(crate) fn new(next_seq: u64, note: &str, epoch: Option<u32>, is_of_group: bool) -> Self {
        let extra = Extra { note: note.to_owned(), leader_epoch: epoch, purged_seq: None };
        let extra = (extra != Extra::default()).then(|| Box::new(extra));
        Self { next_seq, extra, is_of_group }
    }

    /// Notes that compaction had removed the tombstones (the records that delete a key) before
    /// `purged_seq` when the consumer began. It never saw the values that they deleted, so it does
    /// not miss them. A `purged_seq` up to the offset is not stored, because the consumer has
    /// passed those tombstones.
    pub(crate) fn with_purged_seq(mut self, purged_seq: u64) -> Self {
        if purged_seq > self.next_seq {
            self.extra.get_or_insert_default().purged_seq = Some(purged_seq);
        }
        self
    }

    pub(crate) fn note(&self) -> &str {
        self.extra.as_ref().map_or("", |extra| &extra.note)
    }

    pub(crate) fn leader_epoch(&self) -> Option<u32> {
        self.extra.as_ref()?.leader_epoch
    }

    pub(crate) fn purged_seq(&self) -> Option<u64> {
        self.extra.as_ref()?.purged_seq
    }

    /// Returns whether it names a record. A negative offset of Kafka does not, and other protocols
    /// see none.
    pub(crate) const fn is_position(&self) -> bool {
        crate::offset_of_seq(self.next_seq) >= 0
    }

    pub(crate) fn position(&self, is_compacted: bool) -> Position {
        let purged_seq = is_compacted.then(|| self.purged_seq().unwrap_or(0));
        Position { next_seq: self.next_seq, note: self.note().to_owned(), purged_seq }
    }

    /// Returns whether cluster version 3 can store it.
    pub(crate) fn is_simple(&self) -> bool {
        let fits = self.note().len() <= NOTE_BYTES_MAX && self.next_seq < u64::MAX / 2;
        fits && self.is_of_group && self.leader_epoch().is_none() && self.purged_seq().is_none()
    }

    fn length_and_flags(&self) -> u64 {
        let group_flag = if self.is_of_group { IS_OF_GROUP } else { 0 };
        let epoch_flag = self.leader_epoch().map_or(0, |_| HAS_EPOCH);
        let purged_flag = self.purged_seq().map_or(0, |_| HAS_PURGED_SEQ);
        let length = (self.note().len() as u64) << LENGTH_SHIFT;
        purged_flag | length | epoch_flag | group_flag
    }

    /// Returns the length of its encoding.
    pub(crate) fn bytes(&self) -> usize {
        let epoch = self.leader_epoch().map_or(0, |_| 4);
        let purged_seq = self.purged_seq().map_or(0, |_| 8);
        8 + varint_bytes(self.length_and_flags()) + self.note().len() + epoch + purged_seq
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.next_seq);
        put_varint(out, self.length_and_flags());
        out.put_slice(self.note().as_bytes());
        self.leader_epoch().into_iter().for_each(|epoch| out.put_u32_le(epoch));
        self.purged_seq().into_iter().for_each(|seq| out.put_u64_le(seq));
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let next_seq = rest.try_get_u64_le().ok()?;
        let length_and_flags = get_varint(rest)?;
        let length = (length_and_flags & !HAS_PURGED_SEQ) >> LENGTH_SHIFT;
        let note = get_utf8(rest, usize::try_from(length).ok()?)?;
        let has_epoch = length_and_flags & HAS_EPOCH != 0;
        let epoch = has_epoch.then(|| rest.try_get_u32_le()).transpose().ok()?;
        let offset = Self::new(next_seq, note, epoch, length_and_flags & IS_OF_GROUP != 0);
        if length_and_flags & HAS_PURGED_SEQ == 0 {
            return Some(offset);
        }
        let purged_seq = get_number(rest).filter(|seq| *seq > next_seq)?;
        Some(offset.with_purged_seq(purged_seq))
    }
}
