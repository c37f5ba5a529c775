//! Records in binary columns, for clients that would spend more time on JSON than on their work.
//! An interpreter turns each column into a list with one call.
//!
//! ```text
//!  │ head length │ head │ section of page 1 │ section of page 2 │ …
//!
//!  section:  │ n │ h │ seq │ time │ value length │ key length │ header count │ header lengths │ bytes
//!             u32 u32 n×u64 n×u64  n×i32          n×i32        n×u32          2h×i32
//! ```
//! The head is the answer in JSON, with empty lists of records. Numbers are little-endian, and the
//! length -1 stands for an absent part. The bytes are all values, then all keys, and then the name
//! and the value of each header.

use bytes::BufMut as _;
use serde::Serialize;
use tercet_streams::StreamRecord;

pub(super) const CONTENT_TYPE: &str = "application/vnd.tercet.columns";

/// The bytes of the numbers that each record has.
const NUMBERS_BYTES: usize = 8 + 8 + 4 + 4 + 4;

/// Returns the head, and a section for the records of each page.
pub(super) fn encode(head: &impl Serialize, pages: &[&[StreamRecord]]) -> Vec<u8> {
    let head = serde_json::to_vec(head).expect("it has only numbers and lists");
    // `bytes` includes the two lengths of each header.
    let records = pages.iter().copied().flatten();
    let records_bytes: usize = records.map(|record| NUMBERS_BYTES + record.bytes()).sum();
    let mut body = Vec::with_capacity(4 + head.len() + 8 * pages.len() + records_bytes);
    put_count(&mut body, head.len());
    body.put_slice(&head);
    for records in pages {
        put_section(&mut body, records);
    }
    body
}

fn put_section(body: &mut Vec<u8>, records: &[StreamRecord]) {
    let values = || records.iter().map(|record| record.value.as_deref());
    let keys = || records.iter().map(|record| record.key.as_deref());
    let headers = || records.iter().flat_map(|record| &record.headers);
    let header_parts =
        || headers().flat_map(|header| [Some(header.name.as_bytes()), header.value.as_deref()]);

    put_count(body, records.len());
    put_count(body, headers().count());
    for record in records {
        body.extend_from_slice(&record.seq.to_le_bytes());
    }
    for record in records {
        body.extend_from_slice(&record.time_ms.to_le_bytes());
    }
    put_lengths(body, values());
    put_lengths(body, keys());
    for record in records {
        put_count(body, record.headers.len());
    }
    put_lengths(body, header_parts());
    put_bytes(body, values());
    put_bytes(body, keys());
    put_bytes(body, header_parts());
}

fn put_count(body: &mut Vec<u8>, count: usize) {
    body.extend_from_slice(&u32::try_from(count).expect("a page is short").to_le_bytes());
}

fn put_lengths<'a>(body: &mut Vec<u8>, parts: impl Iterator<Item = Option<&'a [u8]>>) {
    for part in parts {
        let length = part.map_or(-1, |part| i32::try_from(part.len()).expect("a record is short"));
        body.extend_from_slice(&length.to_le_bytes());
    }
}

fn put_bytes<'a>(body: &mut Vec<u8>, parts: impl Iterator<Item = Option<&'a [u8]>>) {
    for part in parts.flatten() {
        body.extend_from_slice(part);
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tercet_streams::Header;

    use super::*;

    #[test]
    fn the_bytes_are_those_of_the_manual() {
        let some = |text: &'static str| Some(Bytes::from(text));
        let header = Header { name: "h".to_owned(), value: None };
        let records = [
            StreamRecord { seq: 7, time_ms: 1, value: some("ab"), key: None, headers: vec![] },
            StreamRecord { seq: 9, time_ms: 2, value: None, key: some("k"), headers: vec![header] },
        ];
        let words = |numbers: &[i32]| numbers.iter().flat_map(|it| it.to_le_bytes()).collect();
        let expected: [Vec<u8>; 10] = [
            words(&[2]),
            b"[]".to_vec(),
            words(&[2, 1]),
            words(&[7, 0, 9, 0]),
            words(&[1, 0, 2, 0]),
            words(&[2, -1, -1, 1]),
            words(&[0, 1]),
            words(&[1, -1]),
            b"abkh".to_vec(),
            words(&[0, 0]),
        ];
        let body = encode(&[0_u8; 0], &[&records, &[]]);
        assert_eq!(body, expected.concat());
        assert_eq!(body.capacity(), body.len());
    }
}
