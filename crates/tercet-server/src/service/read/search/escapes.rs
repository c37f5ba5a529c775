//! Resolves the escapes of JSON in bytes that need not be JSON: some libraries write `Müller` as
//! `M\u00fcller`.
//!
//! A record may consist of escapes alone, so none of them allocates or starts a parser.

/// Returns the bytes with their escapes resolved. Returns `None` if they have no escape, or an
/// invalid one, as in binary data.
pub(super) fn unescaped(mut bytes: &[u8]) -> Option<Vec<u8>> {
    memchr::memchr(b'\\', bytes)?;
    let mut plain = Vec::with_capacity(bytes.len());
    while let Some(byte) = bytes.split_off_first() {
        match byte {
            b'\\' => push_letter(take_escape(&mut bytes)?, &mut plain),
            _ => plain.push(*byte),
        }
    }
    Some(plain)
}

/// Appends a character as UTF-8.
#[inline]
pub(super) fn push_letter(letter: char, out: &mut Vec<u8>) {
    if letter.is_ascii() {
        out.push(letter as u8);
    } else {
        out.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
    }
}

/// Takes what follows a backslash.
fn take_escape(rest: &mut &[u8]) -> Option<char> {
    Some(match rest.split_off_first()? {
        b'"' => '"',
        b'\\' => '\\',
        b'/' => '/',
        b'b' => '\u{8}',
        b'f' => '\u{c}',
        b'n' => '\n',
        b'r' => '\r',
        b't' => '\t',
        b'u' => return take_code_point(rest),
        _ => return None,
    })
}

fn take_code_point(rest: &mut &[u8]) -> Option<char> {
    let first = take_code_unit(rest)?;
    if let Some(letter) = char::from_u32(first.into()) {
        return Some(letter);
    }
    // A character beyond U+FFFF has two escapes.
    *rest = rest.strip_prefix(br"\u")?;
    char::decode_utf16([first, take_code_unit(rest)?]).next()?.ok()
}

/// Takes four hexadecimal digits.
fn take_code_unit(rest: &mut &[u8]) -> Option<u16> {
    let mut unit = 0;
    for digit in rest.split_off(..4)? {
        unit = unit * 16 + char::from(*digit).to_digit(16)?;
    }
    unit.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(text: &str) {
        let expected = serde_json::from_str::<String>(&format!("\"{text}\"")).ok();
        assert_eq!(unescaped(text.as_bytes()), expected.map(String::into_bytes), "{text}");
    }

    #[test]
    fn each_escape_is_read_as_a_parser_of_json_reads_it() {
        for letter in ' '..='~' {
            check(&format!(r"a\{letter}b"));
            check(&format!(r"\u{letter}041"));
        }
        for unit in 0..=u16::MAX {
            check(&format!(r"\u{unit:04x}ü"));
            check(&format!(r"\uD83D\u{unit:04X}"));
        }
        let text = r"\\\ud83d\ude00\n";
        (1..=text.len()).for_each(|end| check(&text[..end]));
    }

    #[test]
    fn all_other_bytes_stay() {
        assert_eq!(unescaped(b"\xff\"\n\\t").unwrap(), b"\xff\"\n\t");
        assert_eq!(unescaped(b"no escape"), None);
    }
}
