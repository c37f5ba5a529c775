//! The text of a value in `values.log`, and wherever else people read one.
//!
//! Escapes keep each record on one line and preserve all bytes. Printable UTF-8 is written as it
//! is. A backslash is `\\`, a newline `\n`, a carriage return `\r`, and a tab `\t`. Any other
//! control character, and anything that is not UTF-8, is written byte by byte as `\xHH`.

use std::sync::LazyLock;

/// Appends the escaped `value` to `out`.
pub fn escape_value(value: &[u8], out: &mut Vec<u8>) {
    // Nearly every value is plain. This check has no early exit, so it can test many bytes at a
    // time.
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) && *byte != b'\\';
    if value.iter().fold(true, |all, byte| all & is_plain(byte)) {
        out.extend_from_slice(value);
    } else {
        escape_by(&ESCAPES, value, out);
    }
}

/// Appends `value` to `out`, with the text of a table for each byte that stands alone.
fn escape_by(table: &EscapeTable, value: &[u8], out: &mut Vec<u8>) {
    // Binary values have no pattern that the processor could predict, so most bytes take no branch:
    // each copies a whole row of the table, and the next one overwrites what was too much.
    let mut text = [0; 1024];
    let mut length = 0;
    let mut rest = value;
    while let [byte, after @ ..] = rest {
        if length > text.len() - ROW_BYTES {
            out.extend_from_slice(&text[..length]);
            length = 0;
        }
        if let Some(character) = printable_character(rest) {
            text[length..length + character.len()].copy_from_slice(character);
            length += character.len();
            rest = &rest[character.len()..];
        } else {
            let escape = &table[usize::from(*byte)];
            text[length..length + ROW_BYTES].copy_from_slice(&escape.text);
            length += usize::from(escape.length);
            rest = after;
        }
    }
    out.extend_from_slice(&text[..length]);
}

/// Returns the first character, if it has several bytes and is no control character.
#[inline]
fn printable_character(bytes: &[u8]) -> Option<&[u8]> {
    let [first, second, ..] = *bytes else { return None };
    // `&` has no branch of its own.
    if !((first >= 0xc2) & (second & 0xc0 == 0x80)) {
        return None;
    }
    let character = bytes.get(..first.leading_ones() as usize)?;
    let is_control = first == 0xc2 && second < 0xa0;
    (!is_control && str::from_utf8(character).is_ok()).then_some(character)
}

/// The room for the text of a byte. The processor copies so many bytes at once.
const ROW_BYTES: usize = 8;

/// The text for a byte that is no part of a longer character.
#[derive(Clone, Copy)]
struct Escape {
    /// Only the first `length` bytes count.
    text: [u8; ROW_BYTES],
    length: u8,
}

type EscapeTable = [Escape; 256];

static ESCAPES: LazyLock<EscapeTable> = LazyLock::new(|| table_of(text_of));
/// The same texts within a string of JSON.
static JSON_ESCAPES: LazyLock<EscapeTable> =
    LazyLock::new(|| table_of(|byte| text_of(byte).replace('\\', r"\\").replace('"', "\\\"")));

fn text_of(byte: u8) -> String {
    match byte {
        b'\\' => r"\\".to_owned(),
        b'\n' => r"\n".to_owned(),
        b'\r' => r"\r".to_owned(),
        b'\t' => r"\t".to_owned(),
        b' '..=b'~' => char::from(byte).to_string(),
        _ => format!(r"\x{byte:02x}"),
    }
}

fn table_of(text_of: fn(u8) -> String) -> EscapeTable {
    let mut table = [Escape { text: [0; ROW_BYTES], length: 0 }; 256];
    for (byte, row) in (0..=u8::MAX).zip(&mut table) {
        let text = text_of(byte);
        row.text[..text.len()].copy_from_slice(text.as_bytes());
        row.length = text.len().try_into().expect("it has fitted");
    }
    table
}

/// Does the same as [`escape_value`] for a value that begins its line. It escapes a leading U+FEFF,
/// too, which a reader would take for a byte order mark.
pub fn escape_line(value: &[u8], out: &mut Vec<u8>) {
    escape_value(after_mark(&ESCAPES, value, out), out);
}

/// Appends the text of [`escape_line`] as a string of JSON.
pub fn escape_line_as_json(value: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    escape_by(&JSON_ESCAPES, after_mark(&JSON_ESCAPES, value, out), out);
    out.push(b'"');
}

/// Escapes the byte order mark with which a value may begin, and returns the rest.
fn after_mark<'a>(table: &EscapeTable, value: &'a [u8], out: &mut Vec<u8>) -> &'a [u8] {
    const MARK: &[u8] = b"\xef\xbb\xbf";
    let Some(rest) = value.strip_prefix(MARK) else { return value };
    for byte in MARK {
        escape_by(table, &[*byte], out);
    }
    rest
}

/// Returns the value of an escaped text, or `None` if the text has an invalid escape.
pub fn unescape_value(text: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut rest = text.iter();
    while let Some(byte) = rest.next() {
        if *byte != b'\\' {
            out.push(*byte);
            continue;
        }
        out.push(match rest.next()? {
            b'\\' => b'\\',
            b'n' => b'\n',
            b'r' => b'\r',
            b't' => b'\t',
            b'x' => {
                let digit = |c: &u8| char::from(*c).to_digit(16);
                let high = digit(rest.next()?)?;
                let low = digit(rest.next()?)?;
                u8::try_from(high * 16 + low).ok()?
            }
            _ => return None,
        });
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn escaped(value: &[u8]) -> String {
        let mut out = Vec::new();
        escape_value(value, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn what_can_be_read_stands_as_it_is() {
        assert_eq!(escaped(b"44"), "44");
        assert_eq!(escaped("Grüße, 世界 🙂".as_bytes()), "Grüße, 世界 🙂");
        assert_eq!(escaped(b""), "");
    }

    #[test]
    fn what_would_break_a_line_or_hide_is_escaped() {
        assert_eq!(escaped(b"a\nb\r\tc\\d"), r"a\nb\r\tc\\d");
        assert_eq!(escaped(b"\0\x1b[31m\x7f"), r"\x00\x1b[31m\x7f");
        assert_eq!(escaped("\u{85}".as_bytes()), r"\xc2\x85");
        assert_eq!(escaped(b"\xff\xfea"), r"\xff\xfea");
    }

    /// Escapes a value in the simplest way: one character after the other.
    fn escaped_dumbly(value: &[u8]) -> String {
        let mut out = String::new();
        let mut at = 0;
        while at < value.len() {
            let valid = (1..=4).find_map(|n| std::str::from_utf8(value.get(at..at + n)?).ok());
            let bytes = valid.map_or(&value[at..=at], str::as_bytes);
            match valid {
                Some("\\") => out.push_str(r"\\"),
                Some("\n") => out.push_str(r"\n"),
                Some("\r") => out.push_str(r"\r"),
                Some("\t") => out.push_str(r"\t"),
                Some(text) if !text.chars().any(char::is_control) => out.push_str(text),
                Some(_) | None => {
                    let hex = bytes.iter().map(|byte| format!(r"\x{byte:02x}"));
                    out.extend(hex);
                }
            }
            at += bytes.len();
        }
        out
    }

    proptest! {
        #[test]
        fn any_text_is_unescaped_without_panic(text in proptest::collection::vec(any::<u8>(), 0..100)) {
            let _ = unescape_value(&text);
        }

        #[test]
        fn the_same_as_the_dumb_way(
            value in proptest::collection::vec(prop_oneof![any::<u8>(), 0..32_u8, 0xc0..0xf8_u8, 0x80..0xa0_u8], 0..600),
            text in ".{0,20}",
        ) {
            prop_assert_eq!(escaped(&value), escaped_dumbly(&value));
            prop_assert_eq!(escaped(text.as_bytes()), escaped_dumbly(text.as_bytes()));
        }

        #[test]
        fn any_value_comes_back_and_is_one_line(value in proptest::collection::vec(any::<u8>(), 0..200)) {
            let mut out = Vec::new();
            escape_value(&value, &mut out);
            prop_assert!(std::str::from_utf8(&out).is_ok_and(|text| !text.chars().any(char::is_control)));
            prop_assert_eq!(unescape_value(&out), Some(value));
        }
    }
}
