//! One stored offset, and its encoding.

use bytes::{Buf as _, BufMut as _};

use crate::format::{get_utf8, get_varint, put_varint, varint_bytes};
use crate::{NOTE_BYTES_MAX, Position};

/// The position of a consumer in a stream. There may be some 100,000, so it is small.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Offset {
    pub(crate) next_seq: u64,
    /// Its note and its leader epoch. Most offsets have neither.
    extra: Option<Box<(String, Option<u32>)>>,
    /// Whether a group may have committed it. Cluster version 3 does not say, so then it is true.
    pub(crate) is_of_group: bool,
}

impl Offset {
    pub(crate) fn new(next_seq: u64, note: &str, epoch: Option<u32>, is_of_group: bool) -> Self {
        let extra = (!note.is_empty() || epoch.is_some()).then(|| (note.to_owned(), epoch).into());
        Self { next_seq, extra, is_of_group }
    }

    pub(crate) fn note(&self) -> &str {
        self.extra.as_ref().map_or("", |extra| &extra.0)
    }

    pub(crate) fn leader_epoch(&self) -> Option<u32> {
        self.extra.as_ref()?.1
    }

    /// Returns whether it names a record. A negative offset of Kafka does not, and other protocols see none.
    pub(crate) const fn is_position(&self) -> bool {
        crate::offset_of_seq(self.next_seq) >= 0
    }

    pub(crate) fn position(&self) -> Position {
        Position { next_seq: self.next_seq, note: self.note().to_owned() }
    }

    /// Returns whether cluster version 3 can store it.
    pub(crate) fn is_simple(&self) -> bool {
        let fits = self.note().len() <= NOTE_BYTES_MAX && self.next_seq < u64::MAX / 2;
        fits && self.is_of_group && self.leader_epoch().is_none()
    }

    fn length_and_flags(&self) -> u64 {
        let has_epoch = self.leader_epoch().is_some();
        (self.note().len() as u64) << 2 | u64::from(has_epoch) << 1 | u64::from(self.is_of_group)
    }

    /// Returns the length of its encoding.
    pub(crate) fn bytes(&self) -> usize {
        let epoch = self.leader_epoch().map_or(0, |_| 4);
        8 + varint_bytes(self.length_and_flags()) + self.note().len() + epoch
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.next_seq);
        put_varint(out, self.length_and_flags());
        out.put_slice(self.note().as_bytes());
        self.leader_epoch().into_iter().for_each(|epoch| out.put_u32_le(epoch));
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let (next_seq, length_and_flags) = (rest.try_get_u64_le().ok()?, get_varint(rest)?);
        let note = get_utf8(rest, usize::try_from(length_and_flags >> 2).ok()?)?;
        let epoch = (length_and_flags & 2 != 0).then(|| rest.try_get_u32_le()).transpose().ok()?;
        Some(Self::new(next_seq, note, epoch, length_and_flags & 1 != 0))
    }
}
