//! The fields that the formats share. Numbers are little-endian. A text is its length in one byte, and
//! then UTF-8: `03 61 62 63` is "abc". A `get_` function takes its field from the beginning of a slice, and
//! returns `None` if there is none.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

use crate::{Name, Position, Retention};

/// Appends a text of at most 255 bytes.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u8(u8::try_from(text.len()).expect("names, keys and addresses are short"));
    out.put_slice(text.as_bytes());
}

/// Takes a text from the beginning of `rest`.
pub fn get_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(rest.try_get_u8().ok()?);
    std::str::from_utf8(rest.split_off(..length)?).ok()
}

/// Takes an id, a sequence number, an index, a size or a log time. No log gets near the largest number,
/// so sums of two cannot overflow.
pub(crate) fn get_number(rest: &mut &[u8]) -> Option<u64> {
    rest.try_get_u64_le().ok().filter(|number| *number < u64::MAX / 2)
}

pub(crate) fn get_name(rest: &mut &[u8]) -> Option<Name> {
    get_text(rest)?.parse().ok()
}

pub(crate) fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Appends three limits. 0 stands for none.
pub(crate) fn put_retention(out: &mut Vec<u8>, retention: &Retention) {
    for limit in [retention.age.map(millis), retention.bytes, retention.records] {
        out.put_u64_le(limit.unwrap_or(0));
    }
}

pub(crate) fn get_retention(rest: &mut &[u8]) -> Option<Retention> {
    let mut limit = || rest.try_get_u64_le().ok().map(|limit| (limit > 0).then_some(limit));
    Some(Retention { age: limit()?.map(Duration::from_millis), bytes: limit()?, records: limit()? })
}

pub(crate) fn put_position(out: &mut Vec<u8>, position: &Position) {
    out.put_u64_le(position.next_seq);
    put_text(out, &position.note);
}

pub(crate) fn get_position(rest: &mut &[u8]) -> Option<Position> {
    Some(Position { next_seq: get_number(rest)?, note: get_text(rest)?.to_owned() })
}
