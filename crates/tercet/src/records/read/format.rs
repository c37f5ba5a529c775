//! Chooses the format of the lines that a command prints for records, and prints them.

use tercet_lines::{Forms, LineFormat, Style};
use tercet_text::{visible_json, visible_lines};

use crate::output;

/// The way in which records are printed, one on each line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Format {
    pub(super) of_lines: LineFormat,
    /// Whether the user was warned that a value takes several lines.
    has_warned: bool,
}

impl Format {
    pub(super) fn new(json: bool, is_escaped: bool, forms: Forms) -> Self {
        let style = match (json, is_escaped || output::goes_to_a_terminal()) {
            (true, _) => Style::Json,
            (false, true) => Style::Escaped,
            (false, false) => Style::Raw,
        };
        Self { of_lines: LineFormat { style, forms }, has_warned: false }
    }

    pub(super) fn is_json(self) -> bool {
        self.of_lines.style == Style::Json
    }

    /// Prints lines of this format. A terminal gets further escapes, which stand for the same values.
    pub(super) fn print(self, lines: &[u8]) -> std::io::Result<()> {
        if !output::goes_to_a_terminal() {
            return output::data(lines);
        }
        let text = String::from_utf8_lossy(lines);
        let text = if self.is_json() { visible_json(&text).into() } else { visible_lines(&text) };
        output::data(text.as_bytes())
    }

    /// Warns of the first value that takes more than one line.
    pub(super) fn note_break(&mut self, seq: Option<u64>) {
        let Some(seq) = seq.filter(|_| !self.has_warned) else { return };
        output::note(&format!(
            "value {seq} has a line break, so it takes several lines: --escaped prints each value on \
             one line"
        ));
        self.has_warned = true;
    }
}
