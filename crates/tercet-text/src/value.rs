//! Shows the bytes of a key or a value in the form that a reader has chosen. No schema is needed.
//!
//! A schema registry's serializers put a header before the data: a zero byte, the schema's id in four bytes, and
//! for protobuf a list of numbers that names the message. JSON and protobuf never begin with a zero byte.

use std::fmt::Write as _;

use data_encoding::HEXLOWER_PERMISSIVE;

/// The deepest message that is decoded. A deeper one is shown as bytes.
const DEPTH_MAX: usize = 16;
/// The greatest number of a field of protobuf.
const FIELD_MAX: u64 = (1 << 29) - 1;

/// Splits off a schema registry's header, and returns the id of the schema with the rest. A number or other
/// binary data may begin in the same way.
pub fn split_schema_id(bytes: &[u8]) -> Option<(u32, &[u8])> {
    let ([0, id @ ..], rest) = bytes.split_first_chunk::<5>()? else { return None };
    // No registry has given out 2^24 ids, and none gives out 0.
    Some((u32::from_be_bytes(*id), rest)).filter(|(id, _)| (1..1 << 24).contains(id))
}

/// Returns bytes as hexadecimal digits.
pub fn show_hex(bytes: &[u8]) -> String {
    HEXLOWER_PERMISSIVE.encode(bytes)
}

/// Reads what [`show_hex`] returns, in any case.
///
/// # Errors
/// If the text has anything but pairs of digits.
pub fn parse_hex(text: &str) -> Result<Vec<u8>, String> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.as_bytes());
    bytes.map_err(|_| "hex has two digits for each byte, such as 00ff".to_owned())
}

/// Reads a signed big-endian number of 1, 2, 4 or 8 bytes, as Kafka's serializers write it.
pub fn read_number(bytes: &[u8]) -> Option<i64> {
    let (first, rest) = bytes.split_first().filter(|_| matches!(bytes.len(), 1 | 2 | 4 | 8))?;
    Some(rest.iter().fold(first.cast_signed().into(), |sum, byte| sum << 8 | i64::from(*byte)))
}

/// Returns a message of protobuf as `{1: 150, 2: "text", 3: {1: 0x00ff}}`, or `None` if it is none.
/// `has_indexes` says that it follows a registry's header.
///
/// The encoding does not tell text from a message or other bytes. Printable text is taken for text.
pub fn show_protobuf(mut bytes: &[u8], has_indexes: bool) -> Option<String> {
    if has_indexes {
        // The count is zigzag-encoded.
        (0..take_varint(&mut bytes)? / 2).try_for_each(|_| take_varint(&mut bytes).map(drop))?;
    }
    let mut out = String::new();
    write_message(bytes, DEPTH_MAX, &mut out).map(|()| out)
}

enum Field<'a> {
    Varint(u64),
    Fixed(&'a [u8]),
    Bytes(&'a [u8]),
}

fn take_varint(bytes: &mut &[u8]) -> Option<u64> {
    let last = bytes.iter().take(10).position(|byte| *byte < 0x80)?;
    let digits = bytes.split_off(..=last)?;
    Some(digits.iter().rev().fold(0, |sum, digit| sum << 7 | u64::from(digit & 0x7f)))
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<(u64, Field<'a>)> {
    let tag = take_varint(bytes).filter(|tag| (1..=FIELD_MAX).contains(&(tag >> 3)))?;
    let field = match tag & 7 {
        0 => Field::Varint(take_varint(bytes)?),
        1 => Field::Fixed(bytes.split_off(..8)?),
        2 => {
            let length = usize::try_from(take_varint(bytes)?).ok()?;
            Field::Bytes(bytes.split_off(..length)?)
        }
        5 => Field::Fixed(bytes.split_off(..4)?),
        _ => return None,
    };
    Some((tag >> 3, field))
}

/// Writes nothing unless the bytes are a message.
fn write_message(mut bytes: &[u8], depth: usize, out: &mut String) -> Option<()> {
    let mut rest = bytes;
    while !rest.is_empty() {
        take_field(&mut rest)?;
    }
    out.push('{');
    while let Some((number, field)) = take_field(&mut bytes) {
        write!(out, "{number}: ")
            .and_then(|()| write_field(&field, depth, out))
            .expect("a string takes everything");
        out.push_str(if bytes.is_empty() { "" } else { ", " });
    }
    out.push('}');
    Some(())
}

fn write_field(field: &Field<'_>, depth: usize, out: &mut String) -> std::fmt::Result {
    match *field {
        Field::Varint(number) => write!(out, "{}", number.cast_signed()),
        Field::Fixed(bytes) => {
            let bits = bytes.iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte));
            match u32::try_from(bits).ok().filter(|_| bytes.len() == 4) {
                Some(bits) => write!(out, "{bits} (or {:?})", f32::from_bits(bits)),
                None => write!(out, "{bits} (or {:?})", f64::from_bits(bits)),
            }
        }
        Field::Bytes(bytes) => {
            let text = str::from_utf8(bytes).ok();
            let is_printable = text.is_some_and(|text| !text.contains(char::is_control));
            if !is_printable && depth > 1 && write_message(bytes, depth - 1, out).is_some() {
                return Ok(());
            }
            match text {
                Some(text) => write!(out, "{text:?}"),
                None => write!(out, "0x{}", show_hex(bytes)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn protobuf(hex: &str) -> Option<String> {
        show_protobuf(&parse_hex(hex).unwrap(), false)
    }

    #[test]
    fn a_message_is_shown_with_the_numbers_of_its_fields() {
        for (hex, expected) in [
            ("", "{}"),
            ("089601120268691a030896 01", r#"{1: 150, 2: "hi", 3: {1: 150}}"#),
            ("08ffffffffffffffffff01 0801", "{1: -1, 1: 1}"),
            ("0d0000c03f 1202ff00", "{1: 1069547520 (or 1.5), 2: 0xff00}"),
            ("09000000000000f83f", "{1: 4609434218613702656 (or 1.5)}"),
            ("0a03610a62", r#"{1: "a\nb"}"#),
        ] {
            assert_eq!(protobuf(&hex.replace(' ', "")).as_deref(), Some(expected));
        }
        assert_eq!(
            ["08", "0001", "0a05ff", "0b", "0affffffffffffffff7f"].map(protobuf),
            [const { None }; 5]
        );
    }

    #[test]
    fn a_registrys_header_is_split_off() {
        for hex in ["0000000007000801", "00000000070402000801"] {
            let bytes = parse_hex(hex).unwrap();
            let (id, rest) = split_schema_id(&bytes).unwrap();
            assert_eq!((id, show_protobuf(rest, true).as_deref()), (7, Some("{1: 1}")));
        }
        assert_eq!(split_schema_id(&4711_i64.to_be_bytes()), None);
    }

    #[test]
    fn deep_messages_end_as_bytes() {
        let nest =
            |inner: Vec<u8>, _| [vec![0x0a, u8::try_from(inner.len()).unwrap()], inner].concat();
        let shown = show_protobuf(&(0..60).fold(vec![8, 0x80, 1], nest), false).unwrap();
        assert_eq!(shown.matches('{').count(), DEPTH_MAX);
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn any_bytes_are_one_line_or_no_message(bytes in prop::collection::vec(0..24_u8, 0..12), indexes: bool) {
            assert!(!show_protobuf(&bytes, indexes).unwrap_or_default().contains(char::is_control));
        }

        #[test]
        fn hex_and_numbers_read_back(bytes: Vec<u8>, long: i64, short: i16) {
            assert_eq!(parse_hex(&show_hex(&bytes).to_uppercase()), Ok(bytes));
            assert_eq!(read_number(&long.to_be_bytes()), Some(long));
            assert_eq!(read_number(&short.to_be_bytes()), Some(short.into()));
        }
    }
}
