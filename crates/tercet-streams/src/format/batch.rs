//! A batch: the records of one request for one stream.
//!
//! ```text
//!  ┌────────┬──────────────────────────────────────────────────┬───────────┬────────┬─────────┐
//!  │ length │ span: stream 4, records 17 to 19, log time, size │ two times │ client │ records │
//!  └────────┴──────────────────────────────────────────────────┴───────────┴────────┴─────────┘
//! ```
//! A batch names its own place in its stream. So cleaning can copy its bytes to any later entry, where they
//! mean the same.

use bytes::{Buf as _, BufMut as _, Bytes};

use crate::{ClientName, Header, Headers, NewRecord, StreamRecord};

/// The bytes that each batch adds to a stream's size for the entry, the request, the frame
/// and their descriptors.
pub(crate) const OVERHEAD_BYTES: u64 = 256;
/// No batch is shorter: it has its length, its span, two times and a record.
pub(crate) const BATCH_BYTES_MIN: u64 = 4 + Span::BYTES as u64 + 2 * 8 + 1;

const HAS_VALUE: u8 = 1;
const HAS_KEY: u8 = 2;
const HAS_HEADERS: u8 = 4;
const HAS_TIME: u8 = 8;
/// The length that stands for an absent value of a header.
const ABSENT: u32 = u32::MAX;

/// The place of a batch in its stream. No field but `count` falls from one batch to the next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Span {
    pub(crate) stream: u64,
    pub(crate) first_seq: u64,
    pub(crate) count: u32,
    /// The log time of the request.
    pub(crate) log_ms: u64,
    /// The size of all earlier batches of the stream, trimmed or not.
    pub(crate) bytes_before: u64,
}

impl Span {
    pub(crate) const BYTES: usize = 36;

    /// Returns the place in `default` of the records of a plain entry, each of which has this size.
    pub(crate) const fn plain(header: &tercet_wal::EntryHeader, record_bytes: u64) -> Self {
        Self {
            stream: crate::DEFAULT_ID,
            first_seq: header.first_seq,
            count: header.record_count,
            log_ms: header.time_ms,
            bytes_before: header.first_seq.saturating_mul(record_bytes),
        }
    }

    pub(crate) const fn next_seq(&self) -> u64 {
        self.first_seq.saturating_add(self.count as u64)
    }

    pub(crate) const fn seqs(&self) -> std::ops::Range<u64> {
        self.first_seq..self.next_seq()
    }

    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        out.put_u64_le(self.stream);
        out.put_u64_le(self.first_seq);
        out.put_u32_le(self.count);
        out.put_u64_le(self.log_ms);
        out.put_u64_le(self.bytes_before);
    }

    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(Self {
            stream: rest.try_get_u64_le().ok()?,
            first_seq: rest.try_get_u64_le().ok()?,
            count: rest.try_get_u32_le().ok()?,
            log_ms: rest.try_get_u64_le().ok()?,
            bytes_before: rest.try_get_u64_le().ok()?,
        })
    }
}

/// An encoded batch. Its records are decoded when they are needed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Batch<'a> {
    pub(crate) span: Span,
    /// The latest time of a record in this batch or an earlier one. A search by time relies on it.
    pub(crate) greatest_ms: u64,
    /// The leader's time of day, for records without their own.
    pub(crate) time_of_day_ms: u64,
    /// The whole batch.
    pub(crate) bytes: &'a [u8],
    client_and_records: &'a [u8],
}

/// A record whose parts are borrowed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordRef<'a> {
    pub(crate) time_ms: u64,
    pub(crate) value: Option<&'a [u8]>,
    key: Option<&'a [u8]>,
    /// The encoded headers.
    headers: &'a [u8],
}

pub(super) fn length(bytes: usize) -> [u8; 4] {
    u32::try_from(bytes).expect("a request is far below 4 GiB").to_le_bytes()
}

fn put_bytes(put: &mut impl FnMut(&[u8]), bytes: &[u8]) {
    put(&length(bytes.len()));
    put(bytes);
}

/// Passes an encoded record to `put`, in pieces.
pub(super) fn put_record(put: &mut impl FnMut(&[u8]), record: &NewRecord) {
    let NewRecord { value, key, headers, time_ms } = record;
    let flag = |is_set: bool, flag: u8| if is_set { flag } else { 0 };
    put(&[flag(value.is_some(), HAS_VALUE)
        | flag(key.is_some(), HAS_KEY)
        | flag(!headers.is_empty(), HAS_HEADERS)
        | flag(time_ms.is_some(), HAS_TIME)]);
    if let Some(time_ms) = time_ms {
        put(&time_ms.to_le_bytes());
    }
    for bytes in [value, key].into_iter().flatten() {
        put_bytes(put, bytes);
    }
    if !headers.is_empty() {
        put_bytes(put, &headers.0);
    }
}

impl Headers {
    /// Returns whether there are none.
    pub const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the size of the names and the values, with their lengths.
    pub const fn bytes(&self) -> usize {
        self.0.len()
    }

    /// Returns their number.
    pub fn count(&self) -> usize {
        headers_in(&self.0).count()
    }

    /// Decodes them.
    pub fn to_vec(&self) -> Vec<Header> {
        decode_headers(&self.0, &self.0)
    }
}

impl FromIterator<Header> for Headers {
    fn from_iter<I: IntoIterator<Item = Header>>(headers: I) -> Self {
        let mut out = Vec::new();
        let put = &mut |piece: &[u8]| out.extend_from_slice(piece);
        for Header { name, value } in headers {
            put_bytes(put, name.as_bytes());
            match value {
                Some(value) => put_bytes(put, &value),
                None => put(&ABSENT.to_le_bytes()),
            }
        }
        Self(out.into_boxed_slice().into())
    }
}

impl From<Vec<Header>> for Headers {
    fn from(headers: Vec<Header>) -> Self {
        headers.into_iter().collect()
    }
}

fn headers_in(mut rest: &[u8]) -> impl Iterator<Item = (&str, Option<&[u8]>)> {
    std::iter::from_fn(move || get_header(&mut rest))
}

/// Returns headers whose values are slices of `owner`.
fn decode_headers(encoded: &[u8], owner: &Bytes) -> Vec<Header> {
    let header = |(name, value): (&str, Option<&[u8]>)| Header {
        name: name.to_owned(),
        value: value.map(|value| owner.slice_ref(value)),
    };
    headers_in(encoded).map(header).collect()
}

fn get_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

fn get_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Option<&'a [u8]>)> {
    let name = std::str::from_utf8(get_bytes(rest)?).ok()?;
    if let Some(after) = rest.strip_prefix(&ABSENT.to_le_bytes()) {
        *rest = after;
        return Some((name, None));
    }
    Some((name, Some(get_bytes(rest)?)))
}

fn get_record<'a>(rest: &mut &'a [u8], time_of_day_ms: u64) -> Option<RecordRef<'a>> {
    let flags = rest.try_get_u8().ok().filter(|flags| *flags < HAS_TIME << 1)?;
    let time_ms =
        if flags & HAS_TIME == 0 { time_of_day_ms } else { rest.try_get_u64_le().ok()? };
    let mut part =
        |flag: u8| if flags & flag == 0 { Some(None) } else { get_bytes(rest).map(Some) };
    let (value, key, headers) = (part(HAS_VALUE)?, part(HAS_KEY)?, part(HAS_HEADERS)?);
    Some(RecordRef { time_ms, value, key, headers: headers.unwrap_or_default() })
}

impl<'a> RecordRef<'a> {
    pub(crate) const fn plain(time_ms: u64, value: &'a [u8]) -> Self {
        Self { time_ms, value: Some(value), key: None, headers: &[] }
    }

    /// Returns the record with slices of `owner`, which holds its bytes.
    pub(crate) fn to_record(self, seq: u64, owner: &Bytes) -> StreamRecord {
        let slice = |bytes: Option<&[u8]>| bytes.map(|bytes| owner.slice_ref(bytes));
        // Most records have no headers, and a read makes millions of them.
        let headers =
            if self.headers.is_empty() { Vec::new() } else { decode_headers(self.headers, owner) };
        StreamRecord {
            seq,
            time_ms: self.time_ms,
            value: slice(self.value),
            key: slice(self.key),
            headers,
        }
    }
}

impl<'a> Batch<'a> {
    /// Returns the length of the batch that [`Self::encode`] makes.
    pub(crate) fn length_of(client: &ClientName, records: &[NewRecord]) -> usize {
        let mut bytes = 4 + Span::BYTES + 2 * 8 + client.encoded_bytes();
        records.iter().for_each(|record| put_record(&mut |piece| bytes += piece.len(), record));
        bytes
    }

    /// Appends a batch to `out`. `times` are its `greatest_ms` and the leader's time of day.
    pub(crate) fn encode(
        out: &mut Vec<u8>,
        span: &Span,
        times: (u64, u64),
        client: &ClientName,
        records: &[NewRecord],
    ) {
        let start = out.len();
        out.put_u32_le(0);
        span.encode(out);
        out.put_u64_le(times.0);
        out.put_u64_le(times.1);
        client.encode(out);
        records.iter().for_each(|it| put_record(&mut |piece| out.extend_from_slice(piece), it));
        let rest = length(out.len() - start - 4);
        out[start..start + 4].copy_from_slice(&rest);
    }

    /// Takes a batch from the beginning of `rest`, and does not look at its records.
    pub(crate) fn decode(rest: &mut &'a [u8]) -> Option<Self> {
        let all = *rest;
        let mut own = get_bytes(rest)?;
        let bytes = &all[..4 + own.len()];
        let span = Span::decode(&mut own)?;
        let (greatest_ms, time_of_day_ms) =
            (own.try_get_u64_le().ok()?, own.try_get_u64_le().ok()?);
        Some(Self { span, greatest_ms, time_of_day_ms, bytes, client_and_records: own })
    }

    /// Returns the size that the batch adds to its stream.
    pub(crate) const fn size(&self) -> u64 {
        self.bytes.len() as u64 + OVERHEAD_BYTES
    }

    /// Returns the records. They are complete if the batch [is valid](Self::is_valid).
    pub(crate) fn records(&self) -> impl Iterator<Item = RecordRef<'a>> + use<'a> {
        let (mut rest, time_of_day_ms) = (self.client_and_records, self.time_of_day_ms);
        let count = ClientName::decode(&mut rest).map_or(0, |_| self.span.count);
        (0..count).map_while(move |_| get_record(&mut rest, time_of_day_ms))
    }

    /// Returns whether a leader can have made the batch.
    pub(crate) fn is_valid(&self) -> bool {
        let Span { stream, first_seq, count, log_ms, bytes_before } = self.span;
        let mut rest = self.client_and_records;
        let has_headers = |RecordRef { mut headers, .. }| {
            while !headers.is_empty() {
                get_header(&mut headers)?;
            }
            Some(())
        };
        count > 0
            && first_seq > 0
            && stream.max(first_seq).max(log_ms).max(bytes_before) < u64::MAX / 2
            && ClientName::decode(&mut rest).is_some()
            && (0..count).all(|_| get_record(&mut rest, 0).and_then(has_headers).is_some())
            && rest.is_empty()
    }
}
