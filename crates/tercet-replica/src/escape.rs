//! The text of a value in `values.log`, and wherever else people read one.
//!
//! Escapes keep each record on one line and preserve all bytes. Printable UTF-8 is written as it
//! is. A backslash is `\\`, a newline `\n`, a carriage return `\r`, and a tab `\t`. Any other
//! control character, and anything that is not UTF-8, is written byte by byte as `\xHH`.

/// Appends the escaped `value` to `out`.
pub fn escape_value(value: &[u8], out: &mut Vec<u8>) {
    // Nearly every value is plain. This check has no early exit, so it can test many bytes at a
    // time.
    let is_plain = |byte: &u8| (b' '..=b'~').contains(byte) && *byte != b'\\';
    if value.iter().fold(true, |all, byte| all & is_plain(byte)) {
        out.extend_from_slice(value);
        return;
    }
    // Binary values have no pattern that the processor could predict, so most bytes take no branch:
    // each copies four bytes from a table, and the next one overwrites what was too much.
    let start = out.len();
    out.resize(start + 4 * value.len(), 0);
    let text = &mut out[start..];
    let mut length = 0;
    let mut rest = value;
    while let [byte, after @ ..] = rest {
        if let Some(character) = printable_character(rest) {
            text[length..length + character.len()].copy_from_slice(character);
            length += character.len();
            rest = &rest[character.len()..];
        } else {
            let escape = ESCAPES[usize::from(*byte)];
            text[length..length + 4].copy_from_slice(&escape.text);
            length += usize::from(escape.length);
            rest = after;
        }
    }
    out.truncate(start + length);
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

/// The text for a byte that is no part of a longer character.
#[derive(Clone, Copy)]
struct Escape {
    /// Only the first `length` bytes count.
    text: [u8; 4],
    length: u8,
}

impl Escape {
    const fn of(byte: u8) -> Self {
        const DIGITS: &[u8; 16] = b"0123456789abcdef";
        match byte {
            b'\\' => Self { text: *br"\\  ", length: 2 },
            b'\n' => Self { text: *br"\n  ", length: 2 },
            b'\r' => Self { text: *br"\r  ", length: 2 },
            b'\t' => Self { text: *br"\t  ", length: 2 },
            b' '..=b'~' => Self { text: [byte; 4], length: 1 },
            _ => {
                let high = DIGITS[(byte >> 4) as usize];
                let low = DIGITS[(byte & 15) as usize];
                Self { text: [b'\\', b'x', high, low], length: 4 }
            }
        }
    }
}

static ESCAPES: [Escape; 256] = {
    let mut all = [Escape::of(0); 256];
    let mut byte = 0_u8;
    while byte < u8::MAX {
        byte += 1;
        all[byte as usize] = Escape::of(byte);
    }
    all
};

/// Does the same as [`escape_value`] for a value that begins its line. It escapes a leading U+FEFF,
/// too, which a reader would take for a byte order mark.
pub fn escape_line(value: &[u8], out: &mut Vec<u8>) {
    let rest = value.strip_prefix(b"\xef\xbb\xbf");
    if rest.is_some() {
        out.extend_from_slice(br"\xef\xbb\xbf");
    }
    escape_value(rest.unwrap_or(value), out);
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
            value in proptest::collection::vec(prop_oneof![any::<u8>(), 0..32_u8, 0xc0..0xf8_u8, 0x80..0xa0_u8], 0..60),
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
