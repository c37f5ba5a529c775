//! The fields that the formats share. Numbers are little-endian. A text is its length in one byte, and
//! then UTF-8: `03 61 62 63` is "abc". A `get_` function takes its field from the beginning of a slice, and
//! returns `None` if there is none.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use bytes::{Buf as _, BufMut as _};

use crate::catalog::Offset;
use crate::{ClientName, Name, Retention};

/// Appends a text of at most 255 bytes.
pub fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u8(u8::try_from(text.len()).expect("names, keys and addresses are short"));
    out.put_slice(text.as_bytes());
}

/// Takes a text from the beginning of `rest`.
pub fn get_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(rest.try_get_u8().ok()?);
    get_utf8(rest, length)
}

pub(crate) fn get_utf8<'a>(rest: &mut &'a [u8], length: usize) -> Option<&'a str> {
    std::str::from_utf8(rest.split_off(..length)?).ok()
}

/// Appends a text whose length takes two bytes.
pub(crate) fn put_long_text(out: &mut Vec<u8>, text: &str) {
    out.put_u16_le(u16::try_from(text.len()).expect("its length was checked"));
    out.put_slice(text.as_bytes());
}

pub(crate) fn get_long_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(rest.try_get_u16_le().ok()?);
    get_utf8(rest, length)
}

/// Takes the name of a client that is stored as a text. An empty one is anonymous.
pub(crate) fn get_client(rest: &mut &[u8]) -> Option<ClientName> {
    match get_text(rest)? {
        "" => Some(ClientName::ANONYMOUS),
        name => ClientName::new(name),
    }
}

/// Appends a number in groups of seven bits, the lowest first. All bytes but the last have their top bit set.
#[inline]
pub(crate) fn put_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    out.push(number.to_le_bytes()[0]);
}

pub(crate) const fn varint_bytes(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

pub(crate) fn get_varint(rest: &mut &[u8]) -> Option<u64> {
    let mut number = 0;
    for shift in (0..64).step_by(7) {
        let byte = *rest.split_off_first()?;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
    }
    None
}

/// Takes a varint that is as small as [`get_number`] demands.
pub(crate) fn get_small_varint(rest: &mut &[u8]) -> Option<u64> {
    get_varint(rest).filter(|number| *number < u64::MAX / 2)
}

/// Appends the start and the length of a range, as varints.
pub(crate) fn put_range(out: &mut Vec<u8>, seqs: &Range<u64>) {
    put_varint(out, seqs.start);
    put_varint(out, seqs.end.saturating_sub(seqs.start));
}

pub(crate) fn get_range(rest: &mut &[u8]) -> Option<Range<u64>> {
    let start = get_varint(rest)?;
    Some(start..start.checked_add(get_varint(rest)?)?)
}

/// Appends the length of a list as a varint, and then its items.
pub(crate) fn put_list<T>(out: &mut Vec<u8>, items: &[T], mut put: impl FnMut(&mut Vec<u8>, &T)) {
    put_varint(out, items.len() as u64);
    items.iter().for_each(|item| put(out, item));
}

/// Each item takes a byte at least, so a wrong length reserves no memory.
pub(crate) fn get_list<T>(
    rest: &mut &[u8],
    mut get: impl FnMut(&mut &[u8]) -> Option<T>,
) -> Option<Vec<T>> {
    (0..get_varint(rest)?).map(|_| get(rest)).collect()
}

/// Appends the length of a list in a catalog.
pub(crate) fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32_le(u32::try_from(count).expect("the tables are limited"));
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

/// Appends an offset that [is simple](Offset::is_simple), as cluster version 3 has it.
pub(crate) fn put_position(out: &mut Vec<u8>, offset: &Offset) {
    out.put_u64_le(offset.next_seq);
    put_text(out, offset.note());
}

pub(crate) fn get_position(rest: &mut &[u8]) -> Option<Offset> {
    let leader_epoch = None;
    let is_of_group = true;
    Some(Offset::new(get_number(rest)?, get_text(rest)?, leader_epoch, is_of_group))
}

pub(crate) fn put_settings(out: &mut Vec<u8>, settings: &BTreeMap<String, String>) {
    out.put_u8(u8::try_from(settings.len()).expect("their number was checked"));
    for (name, value) in settings {
        put_text(out, name);
        put_long_text(out, value);
    }
}

pub(crate) fn get_settings(rest: &mut &[u8]) -> Option<BTreeMap<String, String>> {
    let count = rest.try_get_u8().ok()?;
    (0..count)
        .map(|_| Some((get_text(rest)?.to_owned(), get_long_text(rest)?.to_owned())))
        .collect()
}
