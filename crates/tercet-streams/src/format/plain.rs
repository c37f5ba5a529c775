//! The plain encoding: an entry with values for `default`, and nothing else.
//!
//! ```text
//! ┌─────────────┬────────┬───────┬──────────────┬──────────────┬───┬─────────┬─────────┬───┐
//! │ time of day │ client │ label │ length 1 u32 │ length 2 u32 │ … │ value 1 │ value 2 │ … │
//! └─────────────┴────────┴───────┴──────────────┴──────────────┴───┴─────────┴─────────┴───┘
//! ```
//! The entry's header has the sequence number of the first value, and their count. So a plain log needs no
//! index, and its state can be known without reading it. An entry that opens a session has no values.
//!
//! The *label* is the name by which a repetition of the request is recognised, such as an
//! idempotency key or a number in a client's session.

use bytes::{Buf as _, BufMut as _};
use tercet_wal::Entry;

use super::RecordsError;
use super::list::length;
use super::receipt::{OPEN_SESSION, get_label};
use crate::{Action, ClientName, DEFAULT_ID, NewRecord, Operation, TrimTo};

/// Returns the one action of a request that only concerns `default`.
fn action_of(operations: &[Operation]) -> Option<&Action> {
    let [Operation { stream, stream_id: None | Some(DEFAULT_ID), action, .. }] = operations else {
        return None;
    };
    stream.is_default().then_some(action)
}

/// Returns the records and the condition of a request that only appends values to `default`.
pub fn as_append(operations: &[Operation]) -> Option<(&[NewRecord], Option<u64>)> {
    let Action::Append { records, expect_next } = action_of(operations)? else { return None };
    (!records.is_empty() && records.iter().all(NewRecord::is_plain))
        .then_some((records, *expect_next))
}

/// Returns the records that a request removes, if it only trims `default`.
pub fn as_trim(operations: &[Operation]) -> Option<TrimTo> {
    if let Action::Trim(to) = action_of(operations)? { Some(*to) } else { None }
}

/// Returns the values of records.
pub(crate) fn values_in(records: &[NewRecord]) -> impl Iterator<Item = &[u8]> + Clone {
    records.iter().map(|record| record.value.as_deref().unwrap_or_default())
}

/// Returns the part of a body that precedes these values.
pub fn prefix<'a>(
    time_of_day_ms: u64,
    client: &ClientName,
    label: &[u8],
    values: impl Iterator<Item = &'a [u8]>,
) -> Vec<u8> {
    let lengths = 4 * values.size_hint().0;
    let mut out = Vec::with_capacity(8 + client.encoded_bytes() + label.len() + lengths);
    out.put_u64_le(time_of_day_ms);
    client.encode(&mut out);
    out.put_slice(label);
    values.for_each(|value| out.put_slice(&length(value.len())));
    out
}

/// The parts of a body that matches its header.
#[derive(Debug)]
pub(crate) struct Plain<'a> {
    pub(crate) time_of_day_ms: u64,
    pub(crate) client: ClientName,
    pub(super) label: &'a [u8],
    /// The rest of the body after the label.
    pub(super) lengths_and_values: &'a [u8],
    /// The beginning of that rest: the length of each value.
    lengths: &'a [[u8; 4]],
}

impl<'a> Plain<'a> {
    pub(crate) fn of(entry: &'a Entry) -> Result<Self, RecordsError> {
        Self::decode(entry.body(), entry.header.record_count).ok_or(RecordsError::of(entry))
    }

    fn decode(mut rest: &'a [u8], count: u32) -> Option<Self> {
        let time_of_day_ms = rest.try_get_u64_le().ok()?;
        let client = ClientName::decode(&mut rest)?;
        let label = get_label(&mut rest)?;
        let lengths = rest.as_chunks().0.get(..count as usize)?;
        let adds_up = 4 * u64::from(count) + sum_of(lengths) == rest.len() as u64;
        (adds_up && (label[0] == OPEN_SESSION) == (count == 0)).then_some(Self {
            time_of_day_ms,
            client,
            label,
            lengths_and_values: rest,
            lengths,
        })
    }

    /// Returns the values after the first `skipped` ones.
    pub(crate) fn values(&self, skipped: usize) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let (before, lengths) = self.lengths.split_at(self.lengths.len().min(skipped));
        let start = 4 * self.lengths.len() + usize::try_from(sum_of(before)).expect("in the body");
        let mut rest = &self.lengths_and_values[start..];
        lengths.iter().map(move |length| {
            rest.split_off(..u32::from_le_bytes(*length) as usize).expect("inside the body")
        })
    }
}

/// Adds lengths up. No entry has enough of them to overflow, and without the check the loop is vectorised.
fn sum_of(lengths: &[[u8; 4]]) -> u64 {
    lengths.iter().fold(0, |sum, length| sum.wrapping_add(u32::from_le_bytes(*length).into()))
}
