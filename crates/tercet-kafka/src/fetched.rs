//! The batches in the response to a `Fetch`: those that are stored as their producers sent them,
//! and new ones for all other records. In a backlog, small stored batches are joined.
//!
//! Many clients have hung at empty batches. So a new batch begins and ends with a record, whatever
//! holes compaction has left around it. Only a *marker*, the batch that ends a transaction in
//! Kafka, takes a consumer past numbers that it must not see.

use tercet_streams::format::kafka::{
    APPEND_TIME, BatchHead, BatchWriter, BorrowedRecord, CONTROL, HEAD_BYTES, TRANSACTIONAL,
    join_batches,
};
use tercet_streams::{StoredBatch, StreamRecord};

use crate::wire::signed;

/// Fewer batches are not worth joining.
const JOINED_MIN: usize = 16;

/// Appends records to `out` without compression. An empty list appends nothing.
pub fn encode_batch(out: &mut Vec<u8>, records: &[StreamRecord]) {
    encode_page(out, records, &[], false);
}

/// Appends records and the stored batches between them to `out`. Clients give all records of a
/// batch with `LogAppendTime` one time, so with `has_append_time` a new batch begins where the time
/// changes.
pub fn encode_page(
    out: &mut Vec<u8>,
    mut records: &[StreamRecord],
    batches: &[StoredBatch],
    has_append_time: bool,
) {
    // This only estimates the room: a record's lengths and numbers take about 16 bytes.
    let of_records = records.iter().map(|record| record.bytes() + 16).sum::<usize>();
    let of_batches = batches.iter().map(|batch| batch.sent().len()).sum::<usize>();
    out.reserve(HEAD_BYTES + of_records + of_batches);
    if records.is_empty() && batches.len() >= JOINED_MIN {
        join_batches(out, &mut batches.iter().map(StoredBatch::sent));
        // Only the length counts in the budget of memory.
        return out.shrink_to_fit();
    }
    // Each pass encodes the records before one stored batch, and then copies that batch. The last
    // pass has no batch, and takes the remaining records.
    for stored in batches.iter().map(Some).chain([None]) {
        let end_seq = stored.map_or(u64::MAX, |stored| stored.seqs().start);
        while let Some(first) = records.first().filter(|first| first.seq < end_seq) {
            let end_seq = end_seq.min(first.seq + BatchWriter::SEQS_MAX);
            let joins = |record: &&StreamRecord| {
                record.seq < end_seq && (!has_append_time || record.time_ms == first.time_ms)
            };
            let (run, rest) = records.split_at(records.iter().take_while(joins).count());
            put_batch(out, run, if has_append_time { APPEND_TIME } else { 0 });
            records = rest;
        }
        out.extend_from_slice(stored.map_or(&[], StoredBatch::sent));
    }
}

/// Appends the marker of an abort with this sequence number. A consumer moves past it, and shows
/// nothing.
pub fn encode_marker(out: &mut Vec<u8>, seq: u64) {
    // The key has a version and the kind, and the value a version and the epoch of the coordinator.
    let key: &[u8] = &[0; 4];
    let value: &[u8] = &[0; 6];
    let start = out.len();
    let mut writer = BatchWriter::begin(out, seq);
    writer.push(out, (seq, 0), [Some(key), Some(value)], std::iter::empty());
    writer.end(out, seq + 1, TRANSACTIONAL | CONTROL);
    // Some clients look for a marker only in a batch that has a producer.
    let head = BatchHead::of(&out[start..]).expect("it was just encoded");
    // These are its id, its epoch, and no sequence.
    BatchHead { producer: (0, 0, -1), ..head }.seal(&mut out[start..]);
}

fn put_batch(out: &mut Vec<u8>, records: &[StreamRecord], flags: i16) {
    let mut writer = BatchWriter::begin(out, records[0].seq);
    for StreamRecord { seq, time_ms, value, key, headers } in records {
        let headers = headers.iter().map(|header| (header.name.as_str(), header.value.as_deref()));
        writer.push(out, (*seq, signed(*time_ms)), [key.as_deref(), value.as_deref()], headers);
    }
    writer.end(out, records[records.len() - 1].seq + 1, flags);
}

/// Removes records from the end of batches, until they take at most `bytes_max`. A compressed batch
/// stays or goes whole. With `keeps_first`, the first record stays whatever its size. Returns the
/// sequence number after those that are left, if any are.
pub fn cut_batches(batches: &mut Vec<u8>, bytes_max: usize, keeps_first: bool) -> Option<u64> {
    let mut start = 0;
    let mut next_seq = None;
    while let Some(head) = BatchHead::of(&batches[start..]) {
        let end = start + head.bytes;
        let keeps_first = keeps_first && start == 0;
        let kept = if end <= bytes_max {
            Some(head)
        } else if head.is_compressed() {
            keeps_first.then_some(head)
        } else {
            let room = bytes_max.saturating_sub(start);
            cut_batch(head, &mut batches[start..end], room, keeps_first)
        };
        if let Some(kept) = kept {
            start += kept.bytes;
            next_seq = Some(kept.next_seq());
        }
        if end > bytes_max {
            break;
        }
    }
    batches.truncate(start);
    next_seq
}

/// Makes a batch of the first records of this one, and returns its head.
fn cut_batch(
    head: BatchHead,
    batch: &mut [u8],
    bytes_max: usize,
    keeps_first: bool,
) -> Option<BatchHead> {
    let mut rest = &batch[HEAD_BYTES..];
    let mut kept = BatchHead { count: 0, greatest_ms: 0, ..head };
    while let Some(record) = BorrowedRecord::decode(&mut rest)
        && (batch.len() - rest.len() <= bytes_max || keeps_first && kept.count == 0)
    {
        kept.bytes = batch.len() - rest.len();
        kept.count += 1;
        kept.last_delta = record.offset_delta;
        kept.greatest_ms = kept.greatest_ms.max(head.time_of(&record));
    }
    if kept.count == 0 {
        return None;
    }
    kept.seal(&mut batch[..kept.bytes]);
    Some(kept)
}
