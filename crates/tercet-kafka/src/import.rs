//! Finds the committed batches in a `Fetch` answer. Kafka sends all batches up to the stable end,
//! and leaves it to the reader to drop those of aborted transactions:
//!
//! ```text
//!  offsets   5   6   7    8   9    10 …       the answer lists "B was aborted from 6 on"
//!  batches   A   B   ✗B   B   ✓B   cut short
//!  kept      A   ·   ·    B   ·               the next fetch begins at 10
//! ```
//! A and B are producers. ✗ and ✓ are *markers*: batches that abort and commit a transaction.
//!
//! No state is carried from one answer to the next. So a copy can go on at any offset.

use std::collections::BTreeSet;

use bytes::{Buf as _, Bytes};
use tercet_streams::ImportError;
use tercet_streams::format::kafka::{
    BatchHead, BorrowedRecord, CONTROL, HEAD_BYTES, TRANSACTIONAL, VERSION, VERSION_AT,
    has_checksum,
};

/// The bytes before those that the length of a batch counts, in all formats.
const PREFIX_BYTES: usize = 12;

/// The committed records in the answer for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct CommittedRecords {
    /// The batches that have them, one after the other. The first may begin before the offset that
    /// was asked for.
    pub batches: Bytes,
    /// The offset of the next fetch. Only a batch moves it: an empty answer proves no gap.
    pub next_offset: u64,
    /// Whether the source lacks an offset before that one, as it does after a compaction.
    pub has_holes: bool,
    /// If a batch cannot be read: its offset, and the reason.
    pub obstacle: Option<(u64, ImportError)>,
}

impl CommittedRecords {
    /// Filters the records of an answer to a fetch from `offset`. `aborted` has the producer and
    /// the first offset of each aborted transaction in it.
    pub fn of(mut records: Bytes, offset: u64, stable_offset: u64, aborted: &[(i64, i64)]) -> Self {
        // The aborted transactions that have not begun yet, with the earliest at the end.
        let mut ahead = Vec::from_iter(aborted.iter().map(|&(producer, first)| (first, producer)));
        ahead.sort_unstable_by(|a, b| b.cmp(a));
        let all = records.clone();
        // The ranges of bytes in `all` that are committed.
        let mut kept = Vec::new();
        // The producers whose aborted transaction has begun, and has not reached its marker.
        let mut aborting = BTreeSet::new();
        let mut found =
            Self { batches: Bytes::new(), next_offset: offset, has_holes: false, obstacle: None };
        while length_of(&records).is_some_and(|length| length <= records.len()) {
            let at = all.len() - records.len();
            let (first_offset, _, batch) = split_batch(&mut records);
            let head = match check(&batch) {
                Ok(head) => head,
                Err(why) => {
                    found.obstacle = Some((first_offset.max(found.next_offset), why));
                    break;
                }
            };
            let next_offset = head.next_seq() - 1;
            let (producer, ..) = head.producer;
            if next_offset > stable_offset {
                break;
            }
            // Only the first batch may overlap what was read before.
            if found.next_offset > offset && first_offset < found.next_offset {
                found.obstacle = Some((found.next_offset, ImportError::Corrupt));
                break;
            }
            while let Some((_, producer)) =
                ahead.pop_if(|(first, _)| *first < next_offset.cast_signed())
            {
                aborting.insert(producer);
            }
            let is_marker = head.attributes & CONTROL != 0;
            if is_marker && is_abort(&batch) {
                aborting.remove(&producer);
            }
            if next_offset <= offset {
                continue;
            }
            // Offsets are missing before this batch, or within it.
            found.has_holes |= first_offset > found.next_offset || head.count <= head.last_delta;
            found.next_offset = next_offset;
            let is_aborted = head.attributes & TRANSACTIONAL != 0 && aborting.contains(&producer);
            if !is_marker && !is_aborted && head.count > 0 {
                match kept.last_mut() {
                    Some((_, end)) if *end == at => *end += batch.len(),
                    Some(_) | None => kept.push((at, at + batch.len())),
                }
            }
        }
        found.batches = match kept[..] {
            [(start, end)] => all.slice(start..end),
            _ => Vec::from_iter(kept.iter().map(|&(start, end)| &all[start..end])).concat().into(),
        };
        found
    }
}

fn length_of(batches: &[u8]) -> Option<usize> {
    let length = batches.get(PREFIX_BYTES - 4..)?.try_get_u32().ok()?;
    Some(PREFIX_BYTES.saturating_add(length as usize))
}

/// Takes the first batch, or all that is left if that is cut short. Returns the first offset that
/// it claims, the sequence number after it, and its bytes. Nothing is checked.
pub fn split_batch(batches: &mut Bytes) -> (u64, u64, Bytes) {
    let batch = batches.split_to(length_of(batches).unwrap_or(usize::MAX).min(batches.len()));
    let offset = (&batch[..]).try_get_u64().unwrap_or(0);
    (offset, BatchHead::of(&batch).map_or(0, |head| head.next_seq()), batch)
}

/// Checks the head of a batch. A flipped bit there could otherwise drop records.
fn check(batch: &[u8]) -> Result<BatchHead, ImportError> {
    if batch.get(VERSION_AT).is_some_and(|version| *version < VERSION) {
        return Err(ImportError::OldFormat);
    }
    BatchHead::of(batch)
        .filter(|head| head.has_offsets() && has_checksum(batch))
        .ok_or(ImportError::Corrupt)
}

/// The key of a marker has a version, and then 0 for an abort. Compaction may have left an empty
/// batch.
fn is_abort(marker: &[u8]) -> bool {
    let key = BorrowedRecord::decode(&mut &marker[HEAD_BYTES..]).and_then(|record| record.key);
    matches!(key, Some([_, _, 0, 0, ..]))
}
