//! Joins small record batches, because a consumer spends more time on a batch than on a small record.
//!
//! The result is a batch that their producer could have sent: each record keeps its offset, time, producer and sequence.

use super::write::{put_varint, varint_bytes};
use super::{BatchHead, HEAD_BYTES, get_bytes, get_varint, get_varlong, length};

/// The most records of a batch that is joined. Each grows by at most 13 bytes, so the result is never longer.
const RECORDS_MAX: i32 = 4;

/// Appends checked batches to `out`, and joins small ones with the batch before them.
pub fn join_batches(out: &mut Vec<u8>, batches: &mut dyn Iterator<Item = &[u8]>) {
    let mut batches = batches
        .map(|batch| (BatchHead::of(batch).expect("the batch was checked"), batch))
        .peekable();
    while let Some((mut head, first)) = batches.next() {
        let start = out.len();
        out.extend_from_slice(first);
        while let Some((next, batch)) = batches.next_if(|(next, _)| continues(&head, next)) {
            put_records(out, &batch[HEAD_BYTES..], next.first_ms - head.first_ms, head.count)
                .expect("the batch was checked");
            head.count += next.count;
            head.last_delta += next.count;
            head.greatest_ms = head.greatest_ms.max(next.greatest_ms);
        }
        if out.len() > start + first.len() {
            // Records were added, so the batch needs its new counts, length and checksum.
            head.seal(&mut out[start..]);
        }
    }
}

/// Returns whether the batch `next` is small, and can become the end of the batch `head`. Neither
/// may have a compression or a flag, and the offsets and the producer's sequence must continue.
fn continues(head: &BatchHead, next: &BatchHead) -> bool {
    let (id, epoch, sequence) = head.producer;
    // A batch without a producer has the id -1, and its sequence does not count records.
    let sequence = if id < 0 { Some(sequence) } else { sequence.checked_add(head.count) };
    // Some clients read the difference of two times as 32 bits.
    let times_ms = head.first_ms..head.first_ms.saturating_add(i32::MAX.into());
    (head.attributes, next.attributes) == (0, 0)
        && next.count <= RECORDS_MAX
        && next.first_offset == head.first_offset + i64::from(head.count)
        && sequence.is_some_and(|sequence| next.producer == (id, epoch, sequence))
        && times_ms.contains(&next.first_ms)
        && times_ms.contains(&next.greatest_ms)
}

/// Copies records, and adds to the deltas of their times and offsets.
fn put_records(out: &mut Vec<u8>, mut records: &[u8], added_ms: i64, added: i32) -> Option<()> {
    while !records.is_empty() {
        let rest = &mut get_bytes(&mut records)??;
        let attributes = *rest.split_off_first()?;
        let delta_ms = get_varlong(rest)?.wrapping_add(added_ms);
        let delta = i64::from(get_varint(rest)? + added);
        put_varint(
            out,
            length(1 + varint_bytes(delta_ms) + varint_bytes(delta) + rest.len()).into(),
        );
        out.push(attributes);
        put_varint(out, delta_ms);
        put_varint(out, delta);
        out.extend_from_slice(rest);
    }
    Some(())
}
