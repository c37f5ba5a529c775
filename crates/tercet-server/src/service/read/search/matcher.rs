//! What a search looks for, and in which partitions it looks first.

use bytes::Bytes;
use memchr::memmem::Finder;
use tercet_client::ApiError;
use tercet_client::v1::search_request::What;
use tercet_streams::{StreamRecord, partition_of};
use tercet_text::read_number;

use super::escapes::{push_letter, unescaped};
use crate::command::invalid;
use crate::service::write::tombstones::librdkafka_partition_of;

/// The longest key or text.
const BYTES_MAX: usize = 4 << 10;

pub(super) enum Matcher {
    /// Any of these.
    Keys(Vec<Bytes>),
    /// The text in lower case.
    Text(Box<Finder<'static>>),
}

impl Matcher {
    pub(super) fn of(what: Option<What>) -> Result<Self, ApiError> {
        match what {
            Some(What::Key(key)) if key.len() <= BYTES_MAX => Ok(Self::Keys(vec![key])),
            Some(What::KeyNumber(number)) => {
                // The number may be stored in any width that it fits.
                let bytes = number.to_be_bytes();
                let widths = [8, 4, 2, 1].into_iter().map(|width| &bytes[8 - width..]);
                let fitting = widths.filter(|key| read_number(key) == Some(number));
                Ok(Self::Keys(fitting.map(Bytes::copy_from_slice).collect()))
            }
            Some(What::Text(text)) if (1..=BYTES_MAX).contains(&text.len()) => {
                let mut lower = Vec::new();
                fold_case(text.as_bytes(), false, &mut lower);
                Ok(Self::Text(Box::new(Finder::new(&lower).into_owned())))
            }
            _ => {
                Err(invalid("a search needs a key, or a text that is not empty, of at most 4 KiB"))
            }
        }
    }

    /// Returns the records that match.
    pub(super) fn filter<'a>(
        &self,
        records: impl Iterator<Item = &'a StreamRecord>,
    ) -> impl Iterator<Item = &'a StreamRecord> {
        let mut lower = Vec::new();
        let is_ascii = matches!(self, Self::Text(text) if text.needle().is_ascii());
        records.filter(move |record| match self {
            Self::Keys(wanted) => record.key.as_ref().is_some_and(|key| wanted.contains(key)),
            Self::Text(text) => has_text(record, text, is_ascii, &mut lower),
        })
    }

    /// Returns the numbers of all partitions. Those to which Java's client and librdkafka send the
    /// key come first, because a match there spares most of the others.
    pub(super) fn order(&self, count: usize) -> Vec<usize> {
        let mut order = Vec::from_iter(0..count);
        if let Self::Keys(keys) = self {
            let count = u32::try_from(count).expect("a topic has few partitions");
            let partitions = |key: &Bytes| {
                [partition_of(key, count), librdkafka_partition_of(key, count)]
                    .map(|number| number as usize)
            };
            let likely = Vec::from_iter(keys.iter().flat_map(partitions));
            order.sort_by_key(|number| !likely.contains(number));
        }
        order
    }
}

/// Returns whether the value, the key or a header of a record has a text, in any case, plainly or
/// with the escapes of JSON. `is_ascii` says that the text is ASCII, and `lower` is a buffer.
fn has_text(record: &StreamRecord, text: &Finder<'_>, is_ascii: bool, lower: &mut Vec<u8>) -> bool {
    let mut is_plainly_in = |bytes: &[u8]| {
        fold_case(bytes, is_ascii, lower);
        text.find(lower).is_some()
    };
    let mut is_in = |bytes: &[u8]| {
        is_plainly_in(bytes) || unescaped(bytes).is_some_and(|plain| is_plainly_in(&plain))
    };
    if record.value.as_deref().is_some_and(&mut is_in)
        || record.key.as_deref().is_some_and(&mut is_in)
    {
        return true;
    }
    record.headers.iter().any(|header| {
        is_in(header.name.as_bytes()) || header.value.as_deref().is_some_and(&mut is_in)
    })
}

/// Replaces `lower` by these bytes in lower case. What is not UTF-8 stays.
fn fold_case(bytes: &[u8], only_ascii: bool, lower: &mut Vec<u8>) {
    lower.clear();
    if only_ascii || bytes.is_ascii() {
        lower.extend(bytes.iter().map(u8::to_ascii_lowercase));
        return;
    }
    for chunk in bytes.utf8_chunks() {
        for letter in chunk.valid().chars() {
            if letter.is_ascii() {
                push_letter(letter.to_ascii_lowercase(), lower);
                continue;
            }
            for small in letter.to_lowercase() {
                // The capital sigma has two small forms.
                push_letter(if small == 'ς' { 'σ' } else { small }, lower);
            }
        }
        lower.extend(chunk.invalid());
    }
}

#[cfg(test)]
mod tests {
    use tercet_streams::Header;

    use super::*;

    #[test]
    fn a_text_is_found_in_any_case_and_any_part() {
        let record = StreamRecord {
            seq: 1,
            time_ms: 0,
            key: Some("Order-4711".into()),
            value: Some([&b"\xff\x00"[..], "GRÜN ΟΔΟΣ".as_bytes()].concat().into()),
            headers: vec![Header {
                name: "Trace".to_owned(),
                value: Some(r#""Ab M\u00fcller a\/b \ud83d\ude00""#.into()),
            }],
        };
        let finds = |what| Matcher::of(Some(what)).unwrap().filter([&record].into_iter()).count();
        let finds_text = |text: &str| finds(What::Text(text.to_owned()));
        assert_eq!(["ORDER-47", "grün", "οδος", "trace", "aB", "gr"].map(finds_text), [1; 6]);
        assert_eq!(["MÜLLER", "a/b 😀", r"m\u00fc"].map(finds_text), [1; 3]);
        assert_eq!(["4711grün", "grun", "\u{fffd}"].map(finds_text), [0; 3]);
        assert_eq!(
            ["Order-4711", "order-4711", ""].map(|it| finds(What::Key(it.into()))),
            [1, 0, 0]
        );
    }

    #[test]
    fn a_number_is_a_key_of_each_width_that_it_fits() {
        let widths = |number| match Matcher::of(Some(What::KeyNumber(number))).unwrap() {
            Matcher::Keys(keys) => Vec::from_iter(keys.iter().map(Bytes::len)),
            Matcher::Text(_) => unreachable!(),
        };
        assert_eq!([-1, 200, 1 << 31].map(widths), [&[8, 4, 2, 1][..], &[8, 4, 2], &[8]]);
    }

    #[test]
    fn the_partitions_of_both_hashes_come_first() {
        // Java's client sends this key to partition 166 of 1000, and librdkafka to 69.
        let order = Matcher::Keys(vec!["foobar".into()]).order(1000);
        assert_eq!((&order[..3], order.len()), (&[69, 166, 0][..], 1000));
    }
}
