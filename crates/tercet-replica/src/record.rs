//! The values of `default` in an entry, decoded for people and tools.

use bytes::Bytes;
use tercet_streams::format::{Receipt, plain, values_of};
use tercet_streams::{ClientName, RecordsError};
use tercet_wal::Entry;

use crate::request::RequestId;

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

/// Returns the body of a plain entry in pieces: first the part that precedes the values, then each value.
pub fn records_body(
    time_of_day_ms: u64,
    client: &ClientName,
    request: &RequestId,
    values: &[Bytes],
) -> Vec<Bytes> {
    let slices = values.iter().map(|value| &value[..]);
    let prefix = plain::prefix(time_of_day_ms, client, &request.to_bytes(), slices);
    std::iter::once(prefix.into()).chain(values.iter().cloned()).collect()
}

/// Decodes the body of an entry with records of `default`.
///
/// # Errors
/// Returns [`RecordsError`] if the body does not match the header. No leader makes such an entry.
pub fn records_of(entry: &Entry) -> Result<Records, RecordsError> {
    let Receipt { time_of_day_ms, client, label, .. } =
        Receipt::of(entry).ok_or(RecordsError::of(entry))?;
    let request = RequestId::from_bytes(label).ok_or(RecordsError::of(entry))?;
    let values = values_of(entry)?.map(|value| entry.frame.slice_ref(value)).collect();
    Ok(Records { time_of_day_ms, client, request, values })
}
