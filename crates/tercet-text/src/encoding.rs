//! Turns the bytes that editors and shells save into text.
//!
//! `encoding_rs` does that in one call, and follows a byte order mark. Nothing here guesses: what is
//! malformed is refused.

use std::borrow::Cow;
use std::fmt::Display;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use encoding_rs::{Encoding, UTF_8};

use crate::{LineError, show_size};

/// The reason why bytes are not text.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("line {line} is not {encoding}: save it as UTF-8")]
pub struct NotText {
    /// The number of the malformed line, from 1.
    pub(crate) line: usize,
    /// The encoding that the byte order mark names, or else UTF-8.
    pub(crate) encoding: &'static str,
}

/// Returns whether bytes begin with the byte order mark of UTF-8 or UTF-16.
pub fn has_bom(bytes: &[u8]) -> bool {
    Encoding::for_bom(bytes).is_some()
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The result has no mark, and the same line ends.
///
/// # Errors
/// The bytes are malformed.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, NotText> {
    let (text, encoding, is_malformed) = UTF_8.decode(bytes);
    if is_malformed {
        let line = line_with(&text, char::REPLACEMENT_CHARACTER).unwrap_or(1);
        return Err(NotText { line, encoding: encoding.name() });
    }
    Ok(text)
}

/// Reads a text file of at most `bytes_max` bytes. All lines of the result end with `\n` alone.
///
/// # Errors
/// Returns a sentence that begins with the path.
pub fn read_file(path: &Path, bytes_max: u64) -> Result<String, String> {
    let bytes = read_bytes(path, bytes_max)?;
    let text = decode(&bytes).map_err(|why| unreadable(path, why))?;
    let text = text.replace("\r\n", "\n");
    // An editor shows a line break there. A comment before it would swallow the lines after it.
    if let Some(line) = line_with(&text, '\r') {
        return Err(unreadable(path, LineError::CarriageReturn(line)));
    }
    Ok(text)
}

/// Reads a file of at most `bytes_max` bytes.
///
/// # Errors
/// Returns a sentence that begins with the path.
pub fn read_bytes(path: &Path, bytes_max: u64) -> Result<Vec<u8>, String> {
    let file = File::open(path).map_err(|error| unreadable(path, error))?;
    let mut bytes = Vec::new();
    // A pipe or a device does not tell its length.
    file.take(bytes_max + 1).read_to_end(&mut bytes).map_err(|error| unreadable(path, error))?;
    if bytes.len() as u64 > bytes_max {
        let why = format!("such a file has at most {}: is it the right one?", show_size(bytes_max));
        return Err(unreadable(path, why));
    }
    Ok(bytes)
}

/// Returns an environment variable as text, without the spaces around it. An empty one counts as not
/// set, as shells have it.
///
/// # Errors
/// Returns a sentence if the value is not UTF-8.
pub fn variable(name: &str) -> Result<Option<String>, String> {
    let bytes = std::env::var_os(name).unwrap_or_default().into_encoded_bytes();
    let text = decode(&bytes).map_err(|_| format!("{name} is not UTF-8: set it again"))?;
    let value = text.trim();
    Ok((!value.is_empty()).then(|| value.to_owned()))
}

fn unreadable(path: &Path, why: impl Display) -> String {
    format!("{}: cannot be read: {why}", path.display())
}

/// Returns the number of the first line that has a character, from 1.
fn line_with(text: &str, wanted: char) -> Option<usize> {
    let (before, _) = text.split_once(wanted)?;
    Some(1 + before.matches('\n').count())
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
    fn malformed_text_is_refused_with_its_line() {
        let why = |bytes: &[u8]| decode(bytes).unwrap_err().to_string();
        assert_eq!(why(b"a\nb\nm\xfcller"), "line 3 is not UTF-8: save it as UTF-8");
        assert_eq!(why(b"\xff\xfep\0\n\0a"), "line 2 is not UTF-16LE: save it as UTF-8");
    }

    #[test]
    fn a_carriage_return_alone_ends_no_line() {
        let why = read(b"a\r\n# a comment\rb\r", 100).unwrap_err();
        assert!(why.contains("line 2 has a carriage return"), "{why}");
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
            text in "([a-z ä€🦀\u{fffd}]{0,8}\n){0,5}",
            end in prop::sample::select(vec!["\n", "\r\n"]),
        ) {
            let saved = text.replace('\n', end);
            let marked = format!("\u{feff}{saved}");
            let wide = [u16::to_le_bytes, u16::to_be_bytes].map(|order| utf16(&marked, order));
            for bytes in wide.into_iter().chain([saved.into(), marked.into()]) {
                prop_assert_eq!(&read(&bytes, 1000).unwrap(), &text);
            }
        }

        #[test]
        fn bytes_without_a_mark_stay_exact_or_are_refused(bytes: Vec<u8>) {
            prop_assume!(!has_bom(&bytes));
            let decoded = decode(&bytes).ok();
            prop_assert_eq!(decoded.as_deref(), str::from_utf8(&bytes).ok());
        }
    }
}
