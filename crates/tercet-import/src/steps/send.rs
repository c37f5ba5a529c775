//! Sends what was fetched to Tercet, in requests that it takes, until all is stored or cannot be.

use std::cell::Cell;
use std::time::Duration;

use bytes::Bytes;
use tercet_client::v1;
use tercet_kafka::import::split_batch;
use tercet_streams::ImportError;
use tercet_streams::format::kafka::Reshaping;

use super::{Backoff, Failure, Import};

/// The most parts of a request.
const PARTS_MAX: usize = 1000;
/// The most bytes that a part adds to a request, besides its name and its batches.
const PART_BYTES: usize = 64;
/// After this time without progress, the next survey may know why.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Import<'_> {
    /// Sends parts in requests of at most `bytes_max`. Returns the last result of each, and adds the bytes of the
    /// batches that are stored to `stored_bytes`.
    pub(super) async fn send(
        &self,
        mut parts: Vec<v1::ImportPart>,
        bytes_max: usize,
        stored_bytes: &Cell<u64>,
    ) -> Result<Vec<v1::ImportResult>, Failure> {
        let mut results = vec![None; parts.len()];
        let mut backoff = Backoff::new(Some(TIMEOUT));
        while results.iter().any(Option::is_none) {
            let mut places = Vec::new();
            let mut room = bytes_max;
            let mut request = v1::ImportBatchesRequest {
                parts: Vec::new(),
                zero_missing_times: self.options.accepted.missing_times,
            };
            for (at, part) in parts.iter_mut().enumerate() {
                if results[at].is_some() || places.len() == PARTS_MAX {
                    continue;
                }
                match beginning(part, &mut room) {
                    Some(sent) => {
                        places.push((at, sent.batches.len() == part.batches.len()));
                        request.parts.push(sent);
                    }
                    None if places.is_empty() => {
                        let refusal = too_large(part, bytes_max);
                        results[at] = self.unless_reshaped(part, refusal, bytes_max);
                    }
                    None => break,
                }
            }
            if places.is_empty() {
                continue;
            }
            let answers = self.client.import_batches(&request).await?;
            let mut has_progress = false;
            for ((at, is_whole), answer) in places.into_iter().zip(answers) {
                let part = &mut parts[at];
                let offset = answer.next_offset;
                let complete = answer.complete && is_whole;
                // Otherwise another importer is ahead.
                let is_within = (part.offset..=part.next_offset).contains(&offset);
                let is_over = complete || !answer.refusal.is_empty() || !is_within;
                has_progress |= is_over || offset > part.offset;
                if is_within {
                    let bytes_before = part.batches.len();
                    skip_to(part, offset);
                    stored_bytes.update(|sum| sum + (bytes_before - part.batches.len()) as u64);
                }
                if is_over {
                    let result = v1::ImportResult { complete, ..answer };
                    results[at] = self.unless_reshaped(part, result, bytes_max);
                }
            }
            if has_progress {
                backoff = Backoff::new(Some(TIMEOUT));
            } else {
                let failure = Failure::temporary("Tercet takes no records: see tercet explain");
                backoff.wait(self, failure).await?;
            }
        }
        Ok(results.into_iter().flatten().collect())
    }

    /// Returns the result of a part, unless it refuses a batch that can be sent in another shape. The importer
    /// decompresses no other batch.
    fn unless_reshaped(
        &self,
        part: &mut v1::ImportPart,
        result: v1::ImportResult,
        bytes_max: usize,
    ) -> Option<v1::ImportResult> {
        if result.refusal.is_empty() {
            return Some(result);
        }
        let reshaping = self.reshaping(bytes_max.saturating_sub(PART_BYTES + part.stream.len()));
        match reshape(part, result.refused_offset, &reshaping) {
            Ok(true) => None,
            Ok(false) => Some(result),
            Err(why) => Some(v1::ImportResult {
                refusal: why.to_string(),
                refused_offset: why.offset().unwrap_or(result.refused_offset),
                ..result
            }),
        }
    }
}

/// Replaces the batch that covers an offset by its pieces. Returns whether the part has changed.
fn reshape(
    part: &mut v1::ImportPart,
    offset: u64,
    reshaping: &Reshaping,
) -> Result<bool, ImportError> {
    let mut rest = part.batches.clone();
    while !rest.is_empty() {
        let before = part.batches.slice(..part.batches.len() - rest.len());
        let (_, next_seq, batch) = split_batch(&mut rest);
        if next_seq > offset + 1 {
            let from = part.offset.max(part.first_offset);
            let Some(pieces) = reshaping.apply(&batch, from)? else { break };
            part.batches = [before, pieces, rest].concat().into();
            return Ok(true);
        }
    }
    Ok(false)
}

/// Returns as much of a part as fits into `room`, and takes that from the room.
fn beginning(part: &v1::ImportPart, room: &mut usize) -> Option<v1::ImportPart> {
    let for_batches = room.checked_sub(PART_BYTES + part.stream.len())?;
    if let Some(left) = for_batches.checked_sub(part.batches.len()) {
        *room = left;
        return Some(part.clone());
    }
    let (mut rest, mut fitting) = (part.batches.clone(), None);
    while let (_, next_seq, _) = split_batch(&mut rest)
        && let length = part.batches.len() - rest.len()
        && length <= for_batches
    {
        fitting = Some((length, next_seq - 1));
    }
    let (length, next_offset) = fitting?;
    *room = 0;
    let (batches, first_offset) =
        (part.batches.slice(..length), part.first_offset.min(next_offset));
    Some(v1::ImportPart { batches, next_offset, first_offset, caught_up: None, ..part.clone() })
}

/// Drops the batches of a part that its stream has by now.
fn skip_to(part: &mut v1::ImportPart, offset: u64) {
    let mut rest = part.batches.clone();
    while !rest.is_empty() && split_batch(&mut rest).1 <= offset + 1 {
        part.batches = rest.clone();
    }
    part.offset = offset;
}

fn too_large(part: &v1::ImportPart, bytes_max: usize) -> v1::ImportResult {
    let (refused_offset, next_seq, _) = split_batch(&mut Bytes::clone(&part.batches));
    v1::ImportResult {
        next_offset: part.offset,
        complete: false,
        refusal: ImportError::BatchTooLarge(next_seq - 1, bytes_max).to_string(),
        refused_offset,
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use tercet_streams::format::kafka::{APPEND_TIME, BatchWriter};
    use tercet_streams::{ImportLimits, ImportedBatch, StreamRecord};

    use super::*;

    /// Returns a part with batches at the offsets 10 to 11, 20 to 21 and 30 to 31, and the length of each.
    fn part() -> (v1::ImportPart, usize) {
        let mut bytes = Vec::new();
        for seq in [11, 21, 31] {
            let mut writer = BatchWriter::begin(&mut bytes, seq);
            writer.push(&mut bytes, (seq, 5), [None, Some(&b"v"[..])], std::iter::empty());
            writer.end(&mut bytes, seq + 2, 0);
        }
        let (length, batches) = (bytes.len() / 3, bytes.into());
        let (first_offset, next_offset, caught_up) = (10, 40, Some(v1::CaughtUp::default()));
        (
            v1::ImportPart { batches, first_offset, next_offset, caught_up, ..Default::default() },
            length,
        )
    }

    #[test]
    fn a_part_is_cut_after_a_batch_and_then_claims_nothing_beyond_it() {
        let (part, length) = part();
        let of = |bytes| beginning(&part, &mut (PART_BYTES + bytes));
        assert_eq!(of(3 * length), Some(part.clone()));
        let cut = of(3 * length - 1).unwrap();
        assert_eq!((cut.batches.len(), cut.next_offset, cut.caught_up), (2 * length, 22, None));
        assert_eq!(of(length - 1), None);
    }

    /// Returns the records of batches from an offset on, and the offset after the last batch.
    fn records_of(
        mut batches: Bytes,
        from: u64,
        plain_bytes_max: usize,
    ) -> (Vec<StreamRecord>, u64) {
        let limits =
            ImportLimits { record_bytes_max: 100, plain_bytes_max, zeroes_missing_times: true };
        let mut records = Vec::new();
        let mut end = from;
        while !batches.is_empty() {
            let (_, next_seq, batch) = split_batch(&mut batches);
            let checked = ImportedBatch::check(batch, end, &limits).unwrap().unwrap();
            assert!(checked.plain_bytes <= plain_bytes_max);
            checked.for_each(&mut |record| records.push(record));
            end = next_seq - 1;
        }
        (records, end)
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn the_pieces_of_a_batch_have_its_records_and_its_end(
            shapes in proptest::collection::vec((1..4_u64, -1..5000_i64, 20..60_usize), 20..40),
            codec in 0..5_i16,
            kind_of_time in proptest::sample::select(vec![0, APPEND_TIME]),
            from in 0..20_u64,
        ) {
            let mut bytes = Vec::new();
            let mut writer = BatchWriter::begin(&mut bytes, 5);
            let mut seq = 4;
            for (step, time_ms, size) in shapes {
                seq += step;
                let value = vec![7; size];
                let headers = [("h", None)].into_iter();
                writer.push(&mut bytes, (seq, time_ms), [None, Some(&value)], headers);
            }
            writer.end(&mut bytes, seq + 3, codec | kind_of_time);
            let whole = Bytes::from(bytes);
            let mut part = v1::ImportPart { offset: from, batches: whole.clone(), ..Default::default() };
            let reshaping = Reshaping { batch_bytes_max: 400, plain_bytes_max: 10_000, replaces_header_names: false };
            prop_assert_eq!(reshape(&mut part, from, &reshaping), Ok(true));
            // A piece is not cut again, so the sending ends.
            prop_assert_eq!(reshape(&mut part, from, &reshaping), Ok(false));
            prop_assert_eq!(records_of(part.batches, from, 400), records_of(whole, from, 10_000));
        }
    }

    #[test]
    fn a_batch_stays_until_its_stream_has_all_of_it() {
        for (offset, left) in [(0, 3), (11, 3), (12, 2), (25, 1), (32, 0), (40, 0)] {
            let (mut part, length) = part();
            skip_to(&mut part, offset);
            assert_eq!((part.offset, part.batches.len()), (offset, left * length));
        }
    }
}
