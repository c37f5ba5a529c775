//! The body of an entry that holds records: the time of day at which they were submitted, the names
//! of the client and of the request, the length of each value, and the values.
//!
//! ```text
//! ┌─────────────┬────────┬─────────┬──────────────┬──────────────┬───┬─────────┬─────────┬───┐
//! │ time of day │ client │ request │ length 1 u32 │ length 2 u32 │ … │ value 1 │ value 2 │ … │
//! │ u64         │        │         │              │              │   │         │         │   │
//! └─────────────┴────────┴─────────┴──────────────┴──────────────┴───┴─────────┴─────────┴───┘
//! ```
//! Numbers are little-endian. [`ClientName`] and [`RequestId`] define how the names are encoded. The
//! entry's header has the number of records (`record_count`).
//! An entry that opens a session has none.

use bytes::Bytes;
use tercet_wal::Entry;

use crate::client::ClientName;
use crate::io::Submit;
use crate::request::RequestId;
use crate::streams::entry::Body;

const TIME_BYTES: usize = 8;

/// The decoded body of an entry that holds records.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Records {
    /// The leader's time of day when the records were submitted, in milliseconds since 1970. It is
    /// a label for people, and no decision depends on it.
    pub time_of_day_ms: u64,
    /// The client that submitted the records.
    pub client: ClientName,
    /// The name of the request that submitted the records.
    pub request: RequestId,
    /// The values, in order. They are slices of the entry's bytes.
    pub values: Vec<Bytes>,
}

/// The body of an entry does not match the entry's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("entry {index}: its records do not add up to its body of {body_bytes} bytes")]
pub struct RecordsError {
    /// The index of the entry.
    pub index: u64,
    /// The size of the body, in bytes.
    pub body_bytes: usize,
}

/// Replaces the contents of `head` with the part of the body that precedes the values.
pub(crate) fn records_head(
    time_of_day_ms: u64,
    client: &ClientName,
    request: &RequestId,
    values: &[Bytes],
    head: &mut Vec<u8>,
) {
    head.clear();
    head.extend_from_slice(&time_of_day_ms.to_le_bytes());
    client.encode(head);
    request.encode(head);
    for value in values {
        head.extend_from_slice(&length_of(value).to_le_bytes());
    }
}

fn length_of(value: &Bytes) -> u32 {
    u32::try_from(value.len()).expect("a value is far below 4 GiB")
}

/// Returns the checksum of all lengths and values. It distinguishes two requests with the same
/// name.
pub(crate) fn digest_of(values: &[Bytes]) -> u32 {
    let lengths = values
        .iter()
        .fold(0, |digest, value| crc32c::crc32c_append(digest, &length_of(value).to_le_bytes()));
    values.iter().fold(lengths, |digest, value| crc32c::crc32c_append(digest, value))
}

/// Returns the size of the body for a submit, in bytes.
pub(crate) fn records_bytes(submit: &Submit) -> usize {
    let values: usize = submit.records.iter().map(|value| 4 + value.len()).sum();
    TIME_BYTES + submit.client.bytes() + submit.request.bytes() + values
}

/// Returns the body for these values in pieces: first the part that precedes the values, then each
/// value.
pub fn records_body(
    time_of_day_ms: u64,
    client: &ClientName,
    request: &RequestId,
    values: &[Bytes],
) -> Vec<Bytes> {
    let mut head = Vec::new();
    records_head(time_of_day_ms, client, request, values, &mut head);
    std::iter::once(Bytes::from(head)).chain(values.iter().cloned()).collect()
}

/// The parts of a body that matches its header.
struct Parts<'a> {
    client: ClientName,
    request: RequestId,
    /// The lengths, 4 bytes each, followed by the values.
    lengths_and_values: &'a [u8],
    lengths: &'a [u8],
}

impl<'a> Parts<'a> {
    /// Returns the values after the first `skipped` ones.
    fn values(&self, skipped: usize) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (before, lengths) = self.lengths.split_at(self.lengths.len().min(4 * skipped));
        let start = self.lengths.len() + usize::try_from(sum_of(before)).expect("inside the body");
        let mut rest = &self.lengths_and_values[start..];
        lengths_in(lengths).map(move |length| rest.split_off(..length).expect("inside the body"))
    }
}

fn parts_of(entry: &Entry) -> Result<Parts<'_>, RecordsError> {
    let body = entry.body();
    let error = RecordsError { index: entry.header.index, body_bytes: body.len() };
    let mut rest = body.get(TIME_BYTES..).ok_or(error)?;
    let client = ClientName::decode(&mut rest).ok_or(error)?;
    let request = RequestId::decode(&mut rest).ok_or(error)?;
    let opens_session = matches!(request, RequestId::OpenSession { .. });
    let head_bytes = (entry.header.record_count as usize).checked_mul(4).ok_or(error)?;
    let lengths = rest.get(..head_bytes).ok_or(error)?;
    if head_bytes as u64 + sum_of(lengths) == rest.len() as u64
        && opens_session == lengths.is_empty()
    {
        Ok(Parts { client, request, lengths_and_values: rest, lengths })
    } else {
        Err(error)
    }
}

fn lengths_in(bytes: &[u8]) -> impl Iterator<Item = usize> {
    let length = |bytes: &[u8]| u32::from_le_bytes(bytes.try_into().expect("chunks of 4 bytes"));
    bytes.chunks_exact(4).map(move |bytes| length(bytes) as usize)
}

/// Adds lengths up. No entry has enough of them to overflow, and without the check the loop is vectorised.
fn sum_of(lengths: &[u8]) -> u64 {
    let add = |sum: u64, length: &[u8; 4]| sum.wrapping_add(u32::from_le_bytes(*length).into());
    lengths.as_chunks().0.iter().fold(0, add)
}

/// Checks that the body of an entry with records matches its header.
pub(crate) fn check_records(entry: &Entry) -> Result<(), RecordsError> {
    parts_of(entry).map(|_| ())
}

/// Returns the client and the request of an entry with records, and the digest of the records.
pub(crate) fn request_of(entry: &Entry) -> Result<(ClientName, RequestId, u32), RecordsError> {
    let parts = parts_of(entry)?;
    Ok((parts.client, parts.request, crc32c::crc32c(parts.lengths_and_values)))
}

/// Returns the new values of `default` in an entry with records, as slices of the entry's bytes.
pub(crate) fn values_of(entry: &Entry) -> Result<impl Iterator<Item = &[u8]>, RecordsError> {
    let body = Body::of(entry);
    let plain = body.is_none().then(|| plain_values(entry, 0)).transpose()?.into_iter().flatten();
    let batches = body.into_iter().flat_map(Body::new_of_default);
    Ok(plain.chain(
        batches.flat_map(|batch| batch.records()).map(|record| record.value.unwrap_or_default()),
    ))
}

/// Returns the values of an entry without streams, after the first `skipped` ones.
pub(crate) fn plain_values(
    entry: &Entry,
    skipped: usize,
) -> Result<impl Iterator<Item = &[u8]>, RecordsError> {
    parts_of(entry).map(|parts| parts.values(skipped))
}

/// Returns the leader's time of day in an entry with records, in milliseconds since 1970.
pub fn time_of_day_ms(entry: &Entry) -> Option<u64> {
    if let Some(body) = Body::of(entry) {
        return body
            .receipt()
            .filter(|_| !body.batches.is_empty())
            .map(|(receipt, _)| receipt.time_of_day_ms);
    }
    let time = entry.body().first_chunk().filter(|_| entry.header.record_count > 0)?;
    Some(u64::from_le_bytes(*time))
}

/// Decodes the body of an entry with records of `default`.
///
/// # Errors
/// Returns [`RecordsError`] if the body does not match the header. No leader makes such an entry.
pub fn records_of(entry: &Entry) -> Result<Records, RecordsError> {
    let (time_of_day_ms, client, request) = match Body::of(entry).and_then(Body::receipt) {
        Some((receipt, _)) => (receipt.time_of_day_ms, receipt.client, receipt.request),
        None => {
            let Parts { client, request, .. } = parts_of(entry)?;
            let time = entry.body()[..TIME_BYTES].try_into().expect("checked with the request");
            (u64::from_le_bytes(time), client, request)
        }
    };
    let values = values_of(entry)?.map(|value| entry.frame.slice_ref(value)).collect();
    Ok(Records { time_of_day_ms, client, request, values })
}
