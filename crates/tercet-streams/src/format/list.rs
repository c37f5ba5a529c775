//! The list: Tercet's own encoding of the records in a batch. It stores no sequence numbers: each
//! record has the one after that of the record before it. The flags say which fields a record has.
//!
//! ```text
//!  record = flags u8, [ time u64 ], [ value ], [ key ], [ headers ]      each of the last three has its length
//! ```

use bytes::{Buf as _, Bytes};

use super::records::{HeaderBytes, RecordRef};
use crate::{Header, Headers, NewRecord};

const HAS_VALUE: u8 = 1;
const HAS_KEY: u8 = 2;
const HAS_HEADERS: u8 = 4;
const HAS_TIME: u8 = 8;
/// The length that stands for an absent value of a header.
const ABSENT: u32 = u32::MAX;

/// Encodes a length.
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
        self.iter().count()
    }

    /// Decodes them.
    pub fn to_vec(&self) -> Vec<Header> {
        self.iter().to_vec(&self.0)
    }

    pub(crate) fn iter(&self) -> HeaderBytes<'_> {
        HeaderBytes::List(&self.0)
    }
}

impl FromIterator<Header> for Headers {
    fn from_iter<I: IntoIterator<Item = Header>>(headers: I) -> Self {
        let mut out = Vec::new();
        for Header { name, value } in headers {
            put_header(&mut out, &name, value.as_deref());
        }
        Self(Bytes::from(out.into_boxed_slice()))
    }
}

impl From<HeaderBytes<'_>> for Headers {
    fn from(headers: HeaderBytes<'_>) -> Self {
        let mut out = Vec::new();
        for (name, value) in headers {
            put_header(&mut out, name, value);
        }
        Self(Bytes::from(out.into_boxed_slice()))
    }
}

fn put_header(out: &mut Vec<u8>, name: &str, value: Option<&[u8]>) {
    let put = &mut |piece: &[u8]| out.extend_from_slice(piece);
    put_bytes(put, name.as_bytes());
    match value {
        Some(value) => put_bytes(put, value),
        None => put(&ABSENT.to_le_bytes()),
    }
}

impl From<Vec<Header>> for Headers {
    fn from(headers: Vec<Header>) -> Self {
        headers.into_iter().collect()
    }
}

pub(super) fn get_bytes<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

pub(super) fn get_header<'a>(rest: &mut &'a [u8]) -> Option<(&'a str, Option<&'a [u8]>)> {
    let name = std::str::from_utf8(get_bytes(rest)?).ok()?;
    if let Some(after) = rest.strip_prefix(&ABSENT.to_le_bytes()) {
        *rest = after;
        return Some((name, None));
    }
    Some((name, Some(get_bytes(rest)?)))
}

/// Takes the record with this number. Without a time of its own, it has `time_of_day_ms`.
#[inline]
pub(super) fn get_record<'a>(
    rest: &mut &'a [u8],
    seq: u64,
    time_of_day_ms: u64,
) -> Option<RecordRef<'a>> {
    // `HAS_TIME` is the highest flag. A record with a higher one is malformed.
    let flags = rest.try_get_u8().ok().filter(|flags| *flags < HAS_TIME << 1)?;
    let time_ms =
        if flags & HAS_TIME == 0 { time_of_day_ms } else { rest.try_get_u64_le().ok()? };
    let mut part =
        |flag: u8| if flags & flag == 0 { Some(None) } else { get_bytes(rest).map(Some) };
    let value = part(HAS_VALUE)?;
    let key = part(HAS_KEY)?;
    let headers = part(HAS_HEADERS)?;
    Some(RecordRef {
        seq,
        time_ms,
        value,
        key,
        headers: HeaderBytes::List(headers.unwrap_or_default()),
    })
}
