//! Sends what was fetched to Tercet, in requests that it takes, until all is stored or cannot be.

use std::time::Duration;

use bytes::Bytes;
use tercet_client::v1;
use tercet_kafka::import::split_batch;
use tercet_streams::ImportError;

use super::{Backoff, Failure, Import};

/// The most parts of a request.
const PARTS_MAX: usize = 1000;
/// The most bytes that a part adds to a request, besides its name and its batches.
const PART_BYTES: usize = 64;
/// After this time without progress, the next survey may know why.
const TIMEOUT: Duration = Duration::from_secs(5);

impl Import<'_> {
    /// Sends parts in requests of at most `bytes_max`. Returns the last result of each.
    pub(super) async fn send(
        &self,
        mut parts: Vec<v1::ImportPart>,
        bytes_max: usize,
    ) -> Result<Vec<v1::ImportResult>, Failure> {
        let (mut results, mut backoff) = (vec![None; parts.len()], Backoff::new(Some(TIMEOUT)));
        loop {
            let (mut places, mut room) = (Vec::new(), bytes_max);
            let mut request = v1::ImportBatchesRequest {
                parts: Vec::new(),
                zero_missing_times: self.options.accepted.missing_times,
            };
            for (at, part) in parts.iter().enumerate() {
                if results[at].is_some() || places.len() == PARTS_MAX {
                    continue;
                }
                match beginning(part, &mut room) {
                    Some(sent) => {
                        places.push((at, sent.batches.len() == part.batches.len()));
                        request.parts.push(sent);
                    }
                    None if places.is_empty() => results[at] = Some(too_large(part, bytes_max)),
                    None => break,
                }
            }
            if places.is_empty() {
                return Ok(results.into_iter().flatten().collect());
            }
            let (answers, mut has_progress) = (self.client.import_batches(&request).await?, false);
            for ((at, is_whole), answer) in places.into_iter().zip(answers) {
                let (part, offset) = (&mut parts[at], answer.next_offset);
                let is_over = answer.complete && is_whole
                    || !answer.refusal.is_empty()
                    || !(part.offset..=part.next_offset).contains(&offset);
                has_progress |= is_over || offset > part.offset;
                if is_over {
                    results[at] =
                        Some(v1::ImportResult { complete: answer.complete && is_whole, ..answer });
                } else {
                    skip_to(part, offset);
                }
            }
            if has_progress {
                backoff = Backoff::new(Some(TIMEOUT));
            } else {
                let failure = Failure::temporary("Tercet takes no records: see tercet explain");
                backoff.wait(self, failure).await?;
            }
        }
    }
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
    use tercet_streams::format::kafka::BatchWriter;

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

    #[test]
    fn a_batch_stays_until_its_stream_has_all_of_it() {
        for (offset, left) in [(0, 3), (11, 3), (12, 2), (25, 1), (32, 0), (40, 0)] {
            let (mut part, length) = part();
            skip_to(&mut part, offset);
            assert_eq!((part.offset, part.batches.len()), (offset, left * length));
        }
    }
}
