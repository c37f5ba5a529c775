//! Reads a stream line by line, in bounded memory.

use std::io::{self, BufRead, Read as _};

use encoding_rs::{Encoding, UTF_8};

use crate::{NotText, show_size};

/// The lines of a stream. After an error of the stream itself, such as a timeout, the next call goes
/// on with the same line.
#[derive(Debug)]
pub struct Lines<R> {
    input: R,
    splitter: Splitter,
}

/// The part that is not generic, and is therefore optimised with this crate.
#[derive(Debug)]
struct Splitter {
    bytes_max: usize,
    /// The part of the next line that has arrived.
    line: Vec<u8>,
    /// The number of lines that were returned.
    count: usize,
    /// Whether the last of them ended with a line feed, and not with the stream.
    has_line_feed: bool,
    had_bom: bool,
}

/// The reason why there is no next line.
#[derive(Debug, thiserror::Error)]
pub enum LineError {
    /// The stream failed, or timed out.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// A line exceeds the limit.
    #[error("line {line} is longer than {}: are the line breaks missing?", show_size(*bytes_max as u64))]
    TooLong {
        /// Its number, from 1.
        line: usize,
        /// The limit.
        bytes_max: usize,
    },
    /// The stream is in UTF-16, whose lines do not end at one byte.
    #[error("it begins with the byte order mark of UTF-16: save it as UTF-8")]
    Utf16,
    /// A line is not UTF-8.
    #[error(transparent)]
    NotText(#[from] NotText),
    /// The line with this number has a carriage return that no line feed follows.
    #[error("line {0} has a carriage return in it: end each line with a line feed")]
    CarriageReturn(usize),
}

impl<R: BufRead> Lines<R> {
    /// Reads lines of at most `bytes_max` bytes.
    pub const fn new(input: R, bytes_max: usize) -> Self {
        let splitter = Splitter {
            bytes_max,
            line: Vec::new(),
            count: 0,
            has_line_feed: false,
            had_bom: false,
        };
        Self { input, splitter }
    }

    /// Returns the stream.
    pub const fn input(&mut self) -> &mut R {
        &mut self.input
    }

    /// Returns the number of the last line that was returned, from 1.
    pub const fn count(&self) -> usize {
        self.splitter.count
    }

    /// Returns whether [`Self::next_text`] has taken a byte order mark out.
    pub const fn had_bom(&self) -> bool {
        self.splitter.had_bom
    }

    /// Returns the bytes up to the next line feed, or `None` at the end.
    ///
    /// # Errors
    /// The line is too long, or the stream begins with the byte order mark of UTF-16.
    pub fn next_bytes(&mut self) -> Result<Option<Vec<u8>>, LineError> {
        self.splitter.next_bytes(&mut self.input)
    }

    /// Returns the next line as text, without its line end and without the stream's byte order mark.
    ///
    /// # Errors
    /// It fails as [`Self::next_bytes`] does, and if the line is not UTF-8.
    pub fn next_text(&mut self) -> Result<Option<String>, LineError> {
        self.splitter.next_text(&mut self.input)
    }
}

impl Splitter {
    fn next_bytes(&mut self, input: &mut dyn BufRead) -> Result<Option<Vec<u8>>, LineError> {
        let room = (self.bytes_max + 1).saturating_sub(self.line.len());
        input.take(room as u64).read_until(b'\n', &mut self.line)?;
        let mut line = std::mem::take(&mut self.line);
        if line.is_empty() {
            return Ok(None);
        }
        self.count += 1;
        if self.count == 1
            && let Some((encoding, _)) = Encoding::for_bom(&line)
            && encoding != UTF_8
        {
            return Err(LineError::Utf16);
        }
        self.has_line_feed = line.pop_if(|last| *last == b'\n').is_some();
        if !self.has_line_feed && line.len() > self.bytes_max {
            return Err(LineError::TooLong { line: self.count, bytes_max: self.bytes_max });
        }
        Ok(Some(line))
    }

    fn next_text(&mut self, input: &mut dyn BufRead) -> Result<Option<String>, LineError> {
        let Some(mut line) = self.next_bytes(input)? else { return Ok(None) };
        if self.count == 1
            && let Some((_, mark_length)) = Encoding::for_bom(&line)
        {
            line.drain(..mark_length);
            if line.is_empty() && !self.has_line_feed {
                // An editor has saved an empty file.
                return Ok(None);
            }
            self.had_bom = true;
        }
        line.pop_if(|last| *last == b'\r');
        if line.contains(&b'\r') {
            return Err(LineError::CarriageReturn(self.count));
        }
        // `decode` would take a mark out of each line, where it belongs to a value.
        let malformed = NotText { line: self.count, encoding: UTF_8.name() };
        let text = String::from_utf8(line).map_err(|_| malformed)?;
        Ok(Some(text))
    }
}

#[cfg(test)]
mod tests {
    use std::io::BufReader;

    use proptest::prelude::*;

    use super::*;

    fn texts(bytes: &[u8]) -> Result<Vec<String>, String> {
        let mut lines = Lines::new(bytes, 16);
        let all = std::iter::from_fn(|| lines.next_text().transpose());
        all.collect::<Result<_, _>>().map_err(|error| error.to_string())
    }

    #[test]
    fn text_from_windows_is_clean_or_refused_by_name() {
        for saved in ["paid\nsent", "paid\r\nsent\r\n", "\u{feff}paid\nsent\n", "paid\nsent\r"] {
            assert_eq!(texts(saved.as_bytes()).unwrap(), ["paid", "sent"], "{saved:?}");
        }
        assert_eq!(texts("\u{feff}".as_bytes()).unwrap(), [""; 0]);
        assert_eq!(texts("\u{feff}\n".as_bytes()).unwrap(), [""]);
        assert_eq!(texts("a\n\u{feff}b".as_bytes()).unwrap(), ["a", "\u{feff}b"]);
        for (saved, why) in [
            (&b"\xff\xfep\0a\0\r\0\n\0"[..], "UTF-16"),
            (b"\xfe\xff\x04\x2f\0\n", "UTF-16"),
            (b"a\nm\xfcller\n", "line 2 is not UTF-8"),
            (b"paid\rsent\r", "line 1 has a carriage return"),
            (b"a\n\n12345678901234567\n", "line 3 is longer than 16 B"),
        ] {
            assert!(texts(saved).unwrap_err().contains(why), "{saved:?}");
        }
    }

    #[test]
    fn an_endless_line_is_refused() {
        let mut lines = Lines::new(BufReader::new(io::repeat(b'x')), 1 << 20);
        assert!(matches!(lines.next_bytes(), Err(LineError::TooLong { line: 1, .. })));
    }

    /// A stream that times out before each byte.
    struct Slow<'a>(&'a [u8], bool);

    impl io::Read for Slow<'_> {
        fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
            self.1 = !self.1;
            if self.1 { Err(io::ErrorKind::TimedOut.into()) } else { self.0.read(&mut buffer[..1]) }
        }
    }

    proptest! {
        #![proptest_config(crate::seeded())]

        #[test]
        fn bytes_stay_exact_through_timeouts(
            sent in prop::collection::vec(prop::collection::vec(11..=255_u8, 0..=8), 0..6),
        ) {
            let stream: Vec<u8> = sent.iter().flat_map(|line| [line, &b"\n"[..]].concat()).collect();
            prop_assume!(!matches!(stream[..], [0xff, 0xfe, ..] | [0xfe, 0xff, ..]));
            let mut lines = Lines::new(BufReader::new(Slow(&stream, false)), 8);
            let mut read = Vec::new();
            loop {
                match lines.next_bytes() {
                    Ok(Some(line)) => read.push(line),
                    Ok(None) => break,
                    Err(error) => prop_assert!(matches!(error, LineError::Io(_)), "{error}"),
                }
            }
            prop_assert_eq!(read, sent);
        }
    }
}
