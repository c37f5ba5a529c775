//! Reads the body of an atomic request whose records are in binary columns. It is the counterpart
//! of the pages in `columns.rs`, without their sequence numbers.
//!
//! ```text
//!  │ head length │ head │ section of append 1 │ section of append 2 │ …
//!
//!  section:  │ n │ h │ time │ value length │ key length │ header count │ header lengths │ bytes
//!             u32 u32 n×i64  n×i32          n×i32        n×u32          2h×i32
//! ```
//! The head is the request in JSON, with empty lists of records.

use bytes::Bytes;
use tercet_streams::{Header, NewRecord};

/// The length or the time of a part that a record does not have.
const ABSENT: i32 = -1;

/// The part of a body that is not read yet. Its errors are sentences for the client.
pub(super) struct ColumnReader<'a> {
    rest: &'a [u8],
}

impl<'a> ColumnReader<'a> {
    pub(super) const fn new(body: &'a [u8]) -> Self {
        Self { rest: body }
    }

    pub(super) fn head(&mut self) -> Result<&'a [u8], String> {
        let length = self.count("its length")?;
        self.take("its JSON", length)
    }

    /// Returns the records of the next section.
    pub(super) fn section(&mut self) -> Result<Vec<NewRecord>, String> {
        let count = self.count("the number of records")?;
        let header_count = self.count("the number of headers")?;
        let times = self.numbers("the times", count)?;
        let value_lengths = self.numbers("the lengths of the values", count)?;
        let key_lengths = self.numbers("the lengths of the keys", count)?;
        let header_counts = self.numbers("the counts of headers", count)?;
        let header_counts = header_counts.iter().map(|bytes| u32::from_le_bytes(*bytes) as usize);
        let header_lengths =
            self.numbers("the lengths of the headers", header_count.saturating_mul(2))?;
        if header_counts.clone().fold(0, usize::saturating_add) != header_count {
            return Err(format!("the records' counts of headers do not add up to {header_count}"));
        }
        let values = self.parts("the values", value_lengths)?;
        let keys = self.parts("the keys", key_lengths)?;
        let mut header_parts = self.parts("the headers", header_lengths)?;

        let mut records = Vec::with_capacity(count);
        for (((value, key), time), own_headers) in values.zip(keys).zip(times).zip(header_counts) {
            let headers = (0..own_headers).map(|_| next_header(&mut header_parts));
            let headers = headers.collect::<Result<_, _>>()?;
            let time_ms = time_of(i64::from_le_bytes(*time))?;
            records.push(NewRecord { value, key, headers, time_ms });
        }
        Ok(records)
    }

    /// Checks that the whole body was read.
    pub(super) fn finish(self) -> Result<(), String> {
        match self.rest.len() {
            0 => Ok(()),
            left => Err(format!("{left} bytes follow the section of the last append")),
        }
    }

    fn take(&mut self, what: &str, length: usize) -> Result<&'a [u8], String> {
        let left = self.rest.len();
        let too_short = || format!("{length} bytes are needed for {what}, and {left} are left");
        self.rest.split_off(..length).ok_or_else(too_short)
    }

    fn count(&mut self, what: &str) -> Result<usize, String> {
        Ok(u32::from_le_bytes(self.numbers(what, 1)?[0]) as usize)
    }

    fn numbers<const BYTES: usize>(
        &mut self,
        what: &str,
        count: usize,
    ) -> Result<&'a [[u8; BYTES]], String> {
        let (numbers, _) = self.take(what, count.saturating_mul(BYTES))?.as_chunks();
        Ok(numbers)
    }

    /// Returns the parts that have these lengths.
    fn parts(
        &mut self,
        what: &str,
        lengths: &'a [[u8; 4]],
    ) -> Result<impl Iterator<Item = Option<Bytes>> + use<'a>, String> {
        let lengths = lengths.iter().map(|bytes| i32::from_le_bytes(*bytes));
        if lengths.clone().any(|length| length < ABSENT) {
            return Err(format!("a length of {what} is below -1"));
        }
        let lengths = lengths.map(|length| usize::try_from(length).ok());
        let total = lengths.clone().flatten().fold(0, usize::saturating_add);
        // A slice would keep the whole body in memory, while the budget counts only the records.
        let mut bytes = Bytes::copy_from_slice(self.take(what, total)?);
        Ok(lengths.map(move |length| Some(bytes.split_to(length?))))
    }
}

fn next_header(parts: &mut impl Iterator<Item = Option<Bytes>>) -> Result<Header, String> {
    let name = parts.next().flatten().and_then(|name| String::from_utf8(name.into()).ok());
    let name = name.ok_or("the name of a header is absent, or is not UTF-8")?;
    Ok(Header { name, value: parts.next().flatten() })
}

fn time_of(time_ms: i64) -> Result<Option<u64>, String> {
    if time_ms == i64::from(ABSENT) {
        return Ok(None);
    }
    u64::try_from(time_ms).map(Some).map_err(|_| "a time is below -1".to_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use tercet_streams::StreamRecord;

    use super::*;
    use crate::http::columns;

    fn read(body: &[u8]) -> Result<Vec<NewRecord>, String> {
        let mut reader = ColumnReader::new(body);
        reader.head()?;
        let records = reader.section()?;
        reader.finish().map(|()| records)
    }

    /// Returns a body with an empty head, and a section of these words and bytes.
    fn body_of(words: &[i32], bytes: &[u8]) -> Vec<u8> {
        let numbers = [0].iter().chain(words).flat_map(|word| word.to_le_bytes());
        numbers.chain(bytes.iter().copied()).collect()
    }

    #[test]
    fn a_mistake_is_named() {
        let whole = read(&body_of(&[1, 1, -1, -1, 1, -1, 1, 1, -1], b"vh")).unwrap();
        let headers = vec![Header { name: "h".to_owned(), value: None }].into();
        assert_eq!(whole, [NewRecord { headers, ..Bytes::from("v").into() }]);
        for (words, bytes, says) in [
            ([1, 1, -2, -1, 1, -1, 1, 1, -1], &b"vh"[..], "a time is below -1"),
            ([1, 1, -1, -1, 1, -2, 1, 1, -1], b"vh", "a length of the keys is below -1"),
            ([1, 1, -1, -1, 1, -1, 2, 1, -1], b"vh", "do not add up to 1"),
            ([1, 1, -1, -1, 1, -1, 1, -1, 1], b"vh", "name of a header is absent"),
            ([1, 1, -1, -1, 1, -1, 1, 1, -1], b"v\xff", "is not UTF-8"),
            ([1, 1, -1, -1, 1, -1, 1, 1, -1], b"vh..", "2 bytes follow"),
            ([1, 1, -1, -1, i32::MAX, -1, 1, 1, -1], b"vh", "for the values, and 2 are left"),
            ([-1, -1, -1, -1, 1, -1, 1, 1, -1], b"vh", "needed for the times"),
        ] {
            let why = read(&body_of(&words, bytes)).unwrap_err();
            assert!(why.contains(says), "{words:?}: {why}");
        }
    }

    fn any_part() -> impl Strategy<Value = Option<Bytes>> {
        prop::option::of(prop::collection::vec(any::<u8>(), 0..4).prop_map(Bytes::from))
    }

    fn any_record() -> impl Strategy<Value = StreamRecord> {
        let header = (".{0,2}", any_part()).prop_map(|(name, value)| Header { name, value });
        let fields = (any_part(), any_part(), prop::collection::vec(header, 0..3), 0..1_u64 << 63);
        fields.prop_map(|(value, key, headers, time_ms)| StreamRecord {
            seq: 0,
            time_ms,
            value,
            key,
            headers,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_page_without_its_numbers_gives_its_records_only_if_it_is_whole(
            records in prop::collection::vec(any_record(), 0..5),
            cut: prop::sample::Index,
        ) {
            let mut body = columns::encode(&0, &[&records]);
            // The length of the head, its one digit, and the two counts come first.
            let seqs_start = 4 + 1 + 8;
            body.drain(seqs_start..seqs_start + 8 * records.len());
            let as_new = |StreamRecord { value, key, headers, time_ms, .. }| {
                NewRecord { value, key, headers: headers.into(), time_ms: Some(time_ms) }
            };
            prop_assert_eq!(read(&body).unwrap(), Vec::from_iter(records.into_iter().map(as_new)));
            prop_assert!(read(&body[..cut.index(body.len())]).is_err());
        }
    }
}
