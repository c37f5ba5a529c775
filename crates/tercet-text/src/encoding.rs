//! Turns the bytes that editors and shells save into text.

use std::borrow::Cow;
use std::env::VarError;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use encoding_rs::{Encoding, UTF_8, UTF_16BE, UTF_16LE};

use crate::show_size;

/// The byte order mark of UTF-8.
pub const BOM: &str = "\u{feff}";

/// The reason why bytes are not text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotText {
    /// The bytes are in an encoding with this name, which is not read here.
    #[error("it is written in {0}: save it as UTF-8")]
    Wide(&'static str),
    /// The line with this number, from 1, has bytes that UTF-8 does not allow.
    #[error("line {0} is not UTF-8, but perhaps Windows-1252 or Latin-1: save it as UTF-8")]
    NotUtf8(usize),
    /// The bytes are not valid in the encoding that they claim to have.
    #[error("it says that it is written in {0}, and is not: send UTF-8")]
    Malformed(&'static str),
    /// The bytes are valid UTF-8, and mean something else in the encoding that they claim to have.
    #[error("it reads as UTF-8, but declares another encoding: send and declare UTF-8")]
    Ambiguous,
    /// No encoding has the declared name.
    #[error("its character set is unknown: send UTF-8")]
    UnknownCharset,
}

/// Returns whether bytes begin with the byte order mark of UTF-8 or UTF-16.
pub fn has_bom(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// Names the encoding of text whose first characters are ASCII with zero bytes between them.
pub(crate) const fn wide(bytes: &[u8]) -> Option<&'static str> {
    match bytes {
        [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Some("UTF-32"),
        [0xff, 0xfe, 1..0x80, 0, ..] | [0xfe, 0xff, 0, 1..0x80, ..] => Some("UTF-16"),
        [1..0x80, 0, 1..0x80, 0, ..] | [0, 1..0x80, 0, 1..0x80, ..] => {
            Some("UTF-16 without a byte order mark")
        }
        _ => None,
    }
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The result has no mark, and the same line ends.
///
/// # Errors
/// The bytes are in another encoding.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    decode_as(bytes, None)
}

/// Does the same as [`decode`] for bytes whose sender has named a character set. A byte order mark
/// overrides that name, as in browsers.
///
/// # Errors
/// The character set is unknown, or the bytes are not in it.
pub fn decode_as<'a>(bytes: &'a [u8], charset: Option<&str>) -> Result<Cow<'a, str>, NotText> {
    let (encoding, mark) = match (Encoding::for_bom(bytes), charset) {
        (Some(marked), _) => marked,
        (None, None) => (UTF_8, 0),
        (None, Some(name)) => {
            let named = Encoding::for_label_no_replacement(name.as_bytes());
            (named.ok_or(NotText::UnknownCharset)?, 0)
        }
    };
    let is_utf16 = [UTF_16LE, UTF_16BE].contains(&encoding);
    if let Some(name) = wide(bytes).filter(|name| !is_utf16 || *name == "UTF-32") {
        return Err(NotText::Wide(name));
    }
    let bytes = &bytes[mark..];
    if encoding == UTF_8 {
        return std::str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
            NotText::NotUtf8(bytes[..error.valid_up_to()].split(|byte| *byte == b'\n').count())
        });
    }
    let text = encoding.decode_without_bom_handling_and_without_replacement(bytes);
    text.ok_or(NotText::Malformed(encoding.name()))
}

/// Reads a text file of at most `bytes_max` bytes. All lines of the result end with `\n` alone.
///
/// # Errors
/// Returns a sentence that begins with the path.
pub fn read_file(path: &Path, bytes_max: u64) -> Result<String, String> {
    read_with(path, bytes_max, decode)
}

/// Does the same as [`read_file`] for a format of which only ASCII counts. Bytes that are not UTF-8 are
/// replaced.
///
/// # Errors
/// Returns a sentence that begins with the path.
pub fn read_file_lossy(path: &Path, bytes_max: u64) -> Result<String, String> {
    read_with(path, bytes_max, |bytes| match decode(bytes) {
        Err(NotText::NotUtf8(_)) => Ok(String::from_utf8_lossy(bytes)),
        decoded => decoded,
    })
}

fn read_with(
    path: &Path,
    bytes_max: u64,
    decode: fn(&[u8]) -> Result<Cow<'_, str>, NotText>,
) -> Result<String, String> {
    let failed = |why: String| format!("{}: cannot be read: {why}", path.display());
    let mut bytes = Vec::new();
    // A pipe or a device does not tell its length.
    File::open(path)
        .and_then(|file| file.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(|error| failed(error.to_string()))?;
    if bytes.len() as u64 > bytes_max {
        let most = show_size(bytes_max);
        return Err(failed(format!("such a file has at most {most}: is it the right one?")));
    }
    let text = decode(&bytes).map_err(|why| failed(why.to_string()))?;
    Ok(with_line_feeds(&text))
}

fn with_line_feeds(text: &str) -> String {
    if !text.contains('\n') {
        return text.replace('\r', "\n");
    }
    // A file that was converted twice has two carriage returns.
    text.replace("\r\r\n", "\n").replace("\r\n", "\n")
}

/// Returns an environment variable without the mark and the spaces that a file around it may have
/// left. An empty one counts as not set, as shells have it.
///
/// # Errors
/// Returns a sentence if the value is not UTF-8.
pub fn variable(name: &str) -> Result<Option<String>, String> {
    match std::env::var(name) {
        Ok(value) => {
            let value = value.trim_start_matches(BOM).trim();
            Ok((!value.is_empty()).then(|| value.to_owned()))
        }
        Err(VarError::NotPresent) => Ok(None),
        Err(VarError::NotUnicode(_)) => Err(format!("{name} is not UTF-8: set it again")),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn utf16(text: &str, bytes_of: fn(u16) -> [u8; 2]) -> Vec<u8> {
        text.encode_utf16().flat_map(bytes_of).collect()
    }

    fn read(bytes: &[u8], bytes_max: u64) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        read_file(file.path(), bytes_max)
    }

    #[test]
    fn other_encodings_are_named() {
        let why = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert!(why(&utf16("paid", u16::to_le_bytes)).contains("UTF-16 without a byte order"));
        assert!(why(&utf16("paid", u16::to_be_bytes)).contains("UTF-16 without a byte order"));
        assert!(why(b"\xff\xfe\0\0p\0\0\0").contains("UTF-32"));
        assert!(why(b"\xff\xfep\0a").contains("UTF-16LE, and is not"));
        assert!(why(b"a\nb\nm\xfcller").starts_with("line 3 is not UTF-8"));
    }

    #[test]
    fn a_declared_character_set_counts_unless_there_is_a_mark() {
        assert_eq!(decode_as(b"m\xfcller", Some("ISO-8859-1")).unwrap(), "müller");
        assert_eq!(decode_as("müller".as_bytes(), Some("utf8")).unwrap(), "müller");
        assert_eq!(decode_as("\u{feff}ü".as_bytes(), Some("latin1")).unwrap(), "ü");
        assert_eq!(decode_as(&utf16("paid", u16::to_be_bytes), Some("utf-16be")).unwrap(), "paid");
        assert_eq!(decode_as(b"a", Some("klingon")), Err(NotText::UnknownCharset));
    }

    #[test]
    fn a_file_has_a_limit() {
        assert_eq!(read(b"1234", 4).unwrap(), "1234");
        assert!(read(b"12345", 4).unwrap_err().contains("at most 4 B"));
        assert!(read_file(Path::new("/dev/zero"), 1 << 20).unwrap_err().contains("at most 1 MiB"));
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn a_file_reads_the_same_however_it_was_saved(
            text in "([a-z ä€🦀]{0,8}\n){0,5}",
            end in prop::sample::select(vec!["\n", "\r\n", "\r", "\r\r\n"]),
        ) {
            let saved = text.replace('\n', end);
            let marked = format!("{BOM}{saved}");
            let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
            for bytes in wide.into_iter().chain([saved.into(), marked.into()]) {
                prop_assert_eq!(&read(&bytes, 1000).unwrap(), &text);
            }
        }
    }
}
