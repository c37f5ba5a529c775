//! Errors in a script: a place, a sentence, and the word that was probably meant.

use std::fmt::Write;

/// How many characters are shown on each side of an error.
const AROUND: usize = 150;

/// An error that makes a script, or a line of it, impossible to run.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{line}:{column}: {}", self.sentence())]
pub struct ScriptError {
    /// The line, from 1.
    pub line: usize,
    /// The column, from 1, in characters.
    pub column: usize,
    /// The word at that place; empty at the end of the line.
    pub found: String,
    /// The problem, as a sentence without a full stop.
    pub message: String,
    /// The word that was probably meant.
    pub suggestion: Option<String>,
}

impl ScriptError {
    /// Returns the sentence without its place: `"crsh" is unknown: did you mean "crash"?`
    pub fn sentence(&self) -> String {
        match &self.suggestion {
            Some(meant) => format!("{}: did you mean {}?", self.message, quoted(meant)),
            None => self.message.clone(),
        }
    }

    /// Returns the error with its line, and a caret below its column. `text` is the whole script,
    /// and `file` is the name to show for it.
    ///
    /// ```text
    /// c.lab:12:3: "crsh" is unknown: did you mean "crash"?
    ///   12 |   crsh n1
    ///      |   ^
    /// ```
    pub fn render(&self, file: &str, text: &str) -> String {
        let mut out = format!("{file}:{self}");
        let Some(source) = text.lines().nth(self.line.saturating_sub(1)) else { return out };
        // A very long line is cut to the part around the error.
        let skipped = self.column.saturating_sub(AROUND + 1);
        let source: String = source.chars().skip(skipped).take(2 * AROUND).collect();
        let shown: String = source.chars().map(harmless).collect();
        let number = format!("{:>4}", self.line);
        // A tab stays a tab, so that the caret is below its character for every tab width.
        let indent: String = source
            .chars()
            .chain(std::iter::repeat(' '))
            .take(self.column.saturating_sub(1 + skipped))
            .map(|c| if c == '\t' { '\t' } else { ' ' })
            .collect();
        write!(out, "\n{number} | {shown}\n{:1$} | {indent}^", "", number.len())
            .expect("a String takes all that is written to it");
        out
    }
}

/// Returns `word` in quotes, shortened, and without control characters.
pub(super) fn quoted(word: &str) -> String {
    const LONGEST: usize = 40;
    let mut shown: String = word.chars().take(LONGEST).map(harmless).collect();
    if word.chars().nth(LONGEST).is_some() {
        shown.push('…');
    }
    format!("\"{shown}\"")
}

/// Replaces control characters, which could steer the terminal. Scripts can come from strangers.
fn harmless(c: char) -> char {
    if c.is_control() && c != '\t' { char::REPLACEMENT_CHARACTER } else { c }
}
