//! A *window*: the last five batches of one producer in one stream. It tells whether a batch is the
//! next one, a repetition, or out of order. The producer numbers its own records (its *sequence*),
//! and begins again at 0 with each higher *epoch*.
//!
//! A thousand producers on a hundred partitions have 100,000 windows. So an *extended* catalog
//! (from cluster version 4 on) stores each batch as its difference from the next one, in about 30
//! bytes for all five. Their checksums take 20 more.

use bytes::{Buf as _, BufMut as _};

use crate::format::{get_number, get_varint, put_varint, varint_bytes};
use crate::{Name, Sequence, StreamRefusal};

/// The number of batches that are remembered. A client has no more in flight.
const BATCHES_KEPT: usize = 5;
/// Sequences wrap at 2³¹.
const SEQUENCE_MASK: u32 = u32::MAX >> 1;
/// The least that a window counts for in an extended catalog. With that, few windows need more room
/// for a later batch.
const BYTES_MIN: usize = 32;
/// The bits above the epoch of an encoded window say which of its batches have a checksum.
const CHECKSUMS_SHIFT: u32 = u16::BITS;

/// A batch that is in the log.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(crate) struct Written {
    /// The producer's number for the first record.
    pub(crate) first: u32,
    /// The number of records; 0 in an unused slot of a window.
    pub(crate) count: u32,
    /// The sequence number of the first record in its stream.
    pub(crate) first_seq: u64,
    /// The checksum of the records. Without one, `leader/retries.rs` compares a retry with the log.
    pub(crate) checksum: Option<u32>,
}

impl Written {
    /// Appends its numbers to `out`, without the checksum.
    pub(crate) fn encode(self, out: &mut Vec<u8>) {
        out.put_u32_le(self.first);
        out.put_u32_le(self.count);
        out.put_u64_le(self.first_seq);
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        let first = rest.try_get_u32_le().ok()?;
        let count = rest.try_get_u32_le().ok()?;
        Some(Self { first, count, first_seq: get_number(rest)?, checksum: None })
    }

    /// Turns the numbers of a batch into their differences from the next newer batch. The same call
    /// turns them back. `first` becomes 0 if the next batch continues this one.
    const fn relative_to(self, next: Option<Self>) -> Self {
        let Some(next) = next else { return self };
        let first = next.first.wrapping_sub(self.count).wrapping_sub(self.first);
        Self { first, first_seq: next.first_seq.wrapping_sub(self.first_seq), ..self }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct BatchWindow {
    /// The id of the stream, and the length of its name.
    pub(crate) stream: u64,
    pub(crate) name_bytes: u16,
    pub(crate) epoch: u16,
    /// The newest comes first.
    pub(crate) batches: [Written; BATCHES_KEPT],
}

impl BatchWindow {
    pub(crate) fn empty(stream: u64, name: &Name, epoch: u16) -> Self {
        let name_bytes = u16::try_from(name.as_str().len()).expect("a name is short");
        Self { stream, name_bytes, epoch, batches: Default::default() }
    }

    /// Returns the window after one more batch.
    pub(crate) fn with(self, epoch: u16, batch: Written) -> Self {
        let mut batches = if epoch == self.epoch { self.batches } else { Default::default() };
        batches.rotate_right(1);
        batches[0] = batch;
        Self { epoch, batches, ..self }
    }

    /// Returns the earlier batch with these numbers, or `None` if it is the next one.
    pub(crate) fn check(
        &self,
        batch: Sequence,
        count: u32,
    ) -> Result<Option<Written>, StreamRefusal> {
        let [newest, ..] = self.batches;
        let expected = match batch.epoch.cmp(&self.epoch) {
            std::cmp::Ordering::Less => return Err(StreamRefusal::StaleEpoch),
            std::cmp::Ordering::Equal => {
                let is_same = |old: &&Written| (old.first, old.count) == (batch.first, count);
                if let Some(old) = self.batches.iter().find(is_same) {
                    return Ok(Some(*old));
                }
                newest.first.wrapping_add(newest.count) & SEQUENCE_MASK
            }
            std::cmp::Ordering::Greater => 0,
        };
        if batch.first == expected { Ok(None) } else { Err(StreamRefusal::OutOfOrder { expected }) }
    }

    /// Returns the sequence number of the newest batch.
    pub(crate) const fn last_seq(&self) -> u64 {
        self.batches[0].first_seq
    }

    /// Returns the checksums that it has, the newest first.
    pub(crate) fn checksums(&self) -> impl Iterator<Item = u32> {
        self.batches.iter().filter_map(|batch| batch.checksum)
    }

    /// Returns one bit for each batch that has a checksum, the lowest for the newest.
    fn checksum_bits(&self) -> u64 {
        let oldest_first = self.batches.iter().rev();
        oldest_first.fold(0, |bits, batch| bits << 1 | u64::from(batch.checksum.is_some()))
    }

    /// Passes the numbers of the extended encoding to `put`. A count of 0 ends a window that is not
    /// full.
    fn numbers(&self, mut put: impl FnMut(u64)) {
        put(self.stream);
        put(self.checksum_bits() << CHECKSUMS_SHIFT | u64::from(self.epoch));
        let mut next = None;
        for batch in self.batches {
            put(batch.count.into());
            if batch.count == 0 {
                return;
            }
            let Written { first, first_seq, .. } = batch.relative_to(next.replace(batch));
            put(first.into());
            put(first_seq);
        }
    }

    /// Returns the size that it counts for in an encoded catalog.
    pub(crate) fn bytes(&self) -> usize {
        let mut bytes = size_of::<u32>() * self.checksums().count();
        self.numbers(|number| bytes += varint_bytes(number));
        bytes.max(BYTES_MIN)
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        self.numbers(|number| put_varint(out, number));
        self.checksums().for_each(|checksum| out.put_u32_le(checksum));
    }

    /// Takes a window of an extended catalog, in which `name_of` finds the stream with an id.
    pub(crate) fn decode<'a>(
        rest: &mut &[u8],
        name_of: impl Fn(u64) -> Option<&'a Name>,
    ) -> Option<Self> {
        let stream = get_varint(rest)?;
        let epoch_and_bits = get_varint(rest)?;
        let epoch = (epoch_and_bits & u64::from(u16::MAX)).try_into().ok()?;
        let mut window = Self::empty(stream, name_of(stream)?, epoch);
        let mut next = None;
        for batch in &mut window.batches {
            let count = get_varint(rest)?.try_into().ok()?;
            if count == 0 {
                break;
            }
            let first = get_varint(rest)?.try_into().ok()?;
            let first_seq = get_varint(rest)?;
            *batch = Written { first, count, first_seq, checksum: None }.relative_to(next);
            // Only corrupt bytes give so high a number, with which sums could overflow.
            next = Some(*batch).filter(|batch| batch.first_seq < u64::MAX / 2);
            next?;
        }
        let checksum_bits = epoch_and_bits >> CHECKSUMS_SHIFT;
        for (place, batch) in window.batches.iter_mut().enumerate() {
            if batch.count > 0 && checksum_bits >> place & 1 == 1 {
                batch.checksum = Some(rest.try_get_u32_le().ok()?);
            }
        }
        (window.checksum_bits() == checksum_bits).then_some(window)
    }
}
