//! A position in a line, and methods that read names, words, strings, numbers and durations there.
//!
//! There is no tokenizer, because the same characters mean different things: `=` is an operator in
//! `term=2` and a part of the value in `submit x=1`. So each statement asks the cursor for what may
//! come next.

use std::{rc::Rc, time::Duration};

use tercet_text::parse_duration;

use super::error::{ScriptError, quoted};
use super::words::nearest;

/// The quotes that word processors make.
const CURLY_QUOTES: [char; 8] = ['“', '”', '„', '‘', '’', '‚', '«', '»'];
const USE_STRAIGHT_QUOTES: &str = "begins with a curly quote: write straight ones, \"like this\"";

/// The result of reading.
pub(super) type Result<T> = std::result::Result<T, ScriptError>;

/// A line without its comment, and a position in it.
#[derive(Clone, Debug)]
pub(super) struct Cursor {
    line: usize,
    /// The line without its comment and trailing space. It is shared, because looking ahead copies
    /// the cursor, and lines can be long.
    chars: Rc<[char]>,
    /// The index of the last single quote that can end a word, or 0.
    last_quote: usize,
    /// The index of the next character. At most `chars.len()`.
    at: usize,
}

/// A word with its position.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Word {
    /// The text, without quotes and escapes.
    pub(super) text: String,
    /// Whether it begins with a quote. Such a word is always a value, never an operator or a name.
    pub(super) quoted: bool,
    /// The column where it begins, from 1.
    pub(super) column: usize,
}

/// The message of an error whose position is still to be added.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Complaint {
    /// The sentence.
    pub(super) message: String,
    /// The word that was probably meant.
    pub(super) suggestion: Option<String>,
}

impl From<String> for Complaint {
    fn from(message: String) -> Self {
        Self { message, suggestion: None }
    }
}

impl Cursor {
    /// Creates a cursor at the beginning of a line; `line` counts from 1.
    pub(super) fn new(line: usize, text: &str) -> Self {
        let mut chars: Vec<char> = text.chars().collect();
        chars.truncate(comment_start(&chars));
        while chars.last().is_some_and(|c| c.is_whitespace()) {
            chars.pop();
        }
        Self { line, last_quote: last_quote(&chars), chars: chars.into(), at: 0 }
    }

    /// Returns the number of the line, from 1.
    pub(super) fn line(&self) -> usize {
        self.line
    }

    /// Returns the whole line as it was written, without its comment and surrounding space.
    pub(super) fn text(&self) -> String {
        self.chars.iter().skip_while(|c| c.is_whitespace()).collect()
    }

    /// Skips space, and returns the column of the next character.
    pub(super) fn column(&mut self) -> usize {
        self.skip_space();
        self.at + 1
    }

    /// Returns whether only space is left.
    pub(super) fn at_end(&mut self) -> bool {
        self.skip_space();
        self.at == self.chars.len()
    }

    /// Returns the text from `column` to this position.
    pub(super) fn text_since(&self, column: usize) -> String {
        self.chars[column - 1..self.at].iter().collect()
    }

    /// Returns whether a space or the end of the line comes next.
    pub(super) fn at_gap(&self) -> bool {
        self.chars.get(self.at).is_none_or(|c| c.is_whitespace())
    }

    /// Skips space, and returns the text up to the next space without reading it. It is empty at
    /// the end of the line.
    pub(super) fn raw(&mut self) -> String {
        self.skip_space();
        self.chars[self.at..].iter().take_while(|c| !c.is_whitespace()).collect()
    }

    /// Returns whether `symbol` comes next, after any space.
    pub(super) fn sees(&mut self, symbol: &str) -> bool {
        self.skip_space();
        self.sees_glued(symbol)
    }

    /// Reads `symbol` if it comes next, after any space.
    pub(super) fn take(&mut self, symbol: &str) -> bool {
        self.skip_space();
        self.take_glued(symbol)
    }

    /// Reads `symbol` if it comes next without a space before it.
    pub(super) fn take_glued(&mut self, symbol: &str) -> bool {
        let there = self.sees_glued(symbol);
        if there {
            self.at += symbol.chars().count();
        }
        there
    }

    /// Returns the name that comes next, without reading it.
    pub(super) fn peek_name(&mut self) -> Option<String> {
        self.skip_space();
        let name: String = self.chars[self.at..self.name_end()].iter().collect();
        (!name.is_empty()).then_some(name)
    }

    /// Reads a name: a letter, then letters, digits, `_` and `-`. The `-` of an arrow `->` ends it.
    pub(super) fn name(&mut self) -> Option<Word> {
        let text = self.peek_name()?;
        let column = self.at + 1;
        self.at = self.name_end();
        Some(Word { text, quoted: false, column })
    }

    /// Reads the next name if it is `word`.
    pub(super) fn take_name(&mut self, word: &str) -> bool {
        let there = self.peek_name().is_some_and(|name| name == word);
        if there {
            self.name();
        }
        there
    }

    /// Reads `key=` or `key =` if it comes next.
    pub(super) fn take_key(&mut self, key: &str) -> bool {
        let mut ahead = self.clone();
        let there = ahead.take_name(key) && ahead.take("=");
        if there {
            *self = ahead;
        }
        there
    }

    /// Reads a word up to a space or a character of `stops`. Quoted parts may contain both. A word
    /// in single quotes has no escapes, as in a Unix shell.
    pub(super) fn word(&mut self, stops: &str) -> Result<Word> {
        let column = self.column();
        if let Some(end) = closing_quote(&self.chars, self.at, self.last_quote) {
            let text = self.chars[self.at + 1..end].iter().collect();
            self.at = end + 1;
            return Ok(Word { text, quoted: true, column });
        }
        let quoted = self.sees_glued("\"");
        let mut text = String::new();
        while let Some(&c) = self.chars.get(self.at) {
            match c {
                '"' => self.quotation(&mut text)?,
                _ if c.is_whitespace() || stops.contains(c) => break,
                _ => {
                    text.push(c);
                    self.at += 1;
                }
            }
        }
        let word = Word { text, quoted, column };
        let inside = word.text.strip_prefix(CURLY_QUOTES);
        if !quoted && inside.is_some_and(|inside| !inside.contains(CURLY_QUOTES)) {
            return Err(self.about(&word, USE_STRAIGHT_QUOTES));
        }
        Ok(word)
    }

    /// Reads a string in quotes. `what` describes it in the error message.
    pub(super) fn string(&mut self, what: &str) -> Result<String> {
        let (column, text) = (self.column(), self.raw());
        if text.starts_with(CURLY_QUOTES) {
            return Err(self.about(&Word { text, quoted: false, column }, USE_STRAIGHT_QUOTES));
        }
        if !self.sees("\"") {
            return Err(self.expected(what));
        }
        let mut text = String::new();
        self.quotation(&mut text)?;
        Ok(text)
    }

    /// Reads a whole number.
    pub(super) fn number(&mut self, what: &str) -> Result<u64> {
        let column = self.column();
        let text = self.alphanumeric();
        if text.is_empty() {
            return Err(self.expected(what));
        }
        text.parse().map_err(|_not_a_number| {
            self.error(column, &text, format!("expected {what}, found {}", quoted(&text)).into())
        })
    }

    /// Reads a whole number from 1 to `u32::MAX`.
    pub(super) fn count(&mut self, what: &str) -> Result<u32> {
        let column = self.column();
        let number = self.number(what)?;
        match u32::try_from(number) {
            Ok(count) if count > 0 => Ok(count),
            Err(_) => Err(self.too_large(column, number, u32::MAX.into())),
            Ok(_) => Err(self.error(
                column,
                &number.to_string(),
                format!("expected {what} of at least 1, found \"{number}\"").into(),
            )),
        }
    }

    /// Reads a term. A node must be able to count on from it, and the page to show it exactly.
    pub(super) fn term(&mut self) -> Result<u64> {
        const LARGEST: u64 = 1_000_000_000_000_000;
        let column = self.column();
        match self.number("a term")? {
            term @ ..=LARGEST => Ok(term),
            term => Err(self.too_large(column, term, LARGEST)),
        }
    }

    fn too_large(&self, column: usize, number: u64, largest: u64) -> ScriptError {
        let message = format!("\"{number}\" is too large: at most {largest}");
        self.error(column, &number.to_string(), message.into())
    }

    /// Reads a duration, in the grammar that the whole program has.
    pub(super) fn duration(&mut self) -> Result<Duration> {
        const WHAT: &str = "a duration like 300ms, 2s or 1m";
        // A longer duration is a typing error, and would keep a run on real processes busy for
        // ever.
        const LONGEST: Duration = Duration::from_secs(30 * 24 * 3600);
        let column = self.column();
        let mut text = self.duration_part();
        if text.is_empty() {
            return Err(self.expected(WHAT));
        }
        // `7 Days` and `1m 30s` have spaces. No word that can follow a duration goes on with one.
        for _ in 0..16 {
            let mut ahead = self.clone();
            let part = ahead.duration_part();
            let is_open = |text: &str| parse_duration(&format!("{text}s")).is_ok();
            let longer = format!("{text} {part}");
            if part.is_empty() || !(parse_duration(&longer).is_ok() || is_open(&longer)) {
                break;
            }
            (text, *self) = (longer, ahead);
        }
        let Ok(duration) = parse_duration(&text) else {
            let message = format!("expected {WHAT}, found {}", quoted(&text));
            return Err(self.error(column, &text, message.into()));
        };
        if duration > LONGEST {
            let message = format!("{} is too long: at most 30 days", quoted(&text));
            return Err(self.error(column, &text, message.into()));
        }
        if !duration.subsec_nanos().is_multiple_of(1000) {
            let message = format!("{} is finer than the lab's clock: 1us", quoted(&text));
            return Err(self.error(column, &text, message.into()));
        }
        Ok(duration)
    }

    /// Reads a number, a unit, or both.
    fn duration_part(&mut self) -> String {
        self.skip_space();
        let is_part = |c: &&char| c.is_alphanumeric() || **c == '.';
        let part: String = self.chars[self.at..].iter().take_while(is_part).collect();
        self.at += part.chars().count();
        part
    }

    /// Reads one of the names in `table`, and returns its meaning.
    pub(super) fn choice<T: Copy>(&mut self, table: &[(&str, T)]) -> Result<T> {
        let names: Vec<&str> = table.iter().map(|(name, _)| *name).collect();
        let Some(word) = self.name() else { return Err(self.expected(&alternatives(&names))) };
        table
            .iter()
            .find(|(name, _)| *name == word.text)
            .map(|(_, meaning)| *meaning)
            .ok_or_else(|| self.unknown(&word, &names))
    }

    /// Reads the word `name` if anything is left. Another word is an error.
    pub(super) fn optional(&mut self, name: &str) -> Result<bool> {
        if self.at_end() { Ok(false) } else { self.choice(&[(name, true)]) }
    }

    /// Fails if anything is left on the line.
    pub(super) fn done(&mut self) -> Result<()> {
        if self.at_end() {
            return Ok(());
        }
        let (column, found) = (self.column(), self.raw());
        Err(self.error(column, &found, format!("{} is too much here", quoted(&found)).into()))
    }

    /// Creates the error that something else was expected here.
    pub(super) fn expected(&mut self, what: &str) -> ScriptError {
        let (column, found) = (self.column(), self.raw());
        let instead =
            if found.is_empty() { "the end of the line".to_owned() } else { quoted(&found) };
        self.error(column, &found, format!("expected {what}, found {instead}").into())
    }

    /// Creates the error that `word` is not in `known`. It suggests the word that was probably
    /// meant, or lists all of them if they are few.
    pub(super) fn unknown(&self, word: &Word, known: &[&str]) -> ScriptError {
        const FEW: usize = 15;
        let suggestion = nearest(&word.text, known);
        let mut message = format!("{} is unknown", quoted(&word.text));
        if suggestion.is_none() && known.len() <= FEW {
            message = format!("{message}: expected {}", alternatives(known));
        }
        self.error(word.column, &word.text, Complaint { message, suggestion })
    }

    /// Creates an error about `found` at `column` of this line.
    pub(super) fn error(&self, column: usize, found: &str, complaint: Complaint) -> ScriptError {
        ScriptError {
            line: self.line,
            column,
            found: found.to_owned(),
            message: complaint.message,
            suggestion: complaint.suggestion,
        }
    }

    /// Creates an error whose sentence begins with `word`.
    pub(super) fn about(&self, word: &Word, what: &str) -> ScriptError {
        self.error(word.column, &word.text, format!("{} {what}", quoted(&word.text)).into())
    }

    fn skip_space(&mut self) {
        while self.chars.get(self.at).is_some_and(|c| c.is_whitespace()) {
            self.at += 1;
        }
    }

    fn sees_glued(&self, symbol: &str) -> bool {
        symbol.chars().enumerate().all(|(i, c)| self.chars.get(self.at + i) == Some(&c))
    }

    fn name_end(&self) -> usize {
        let mut end = self.at;
        while let Some(&c) = self.chars.get(end) {
            let arrow = c == '-' && self.chars.get(end + 1) == Some(&'>');
            let inner = c.is_alphanumeric() || c == '_' || (c == '-' && !arrow);
            if (end == self.at && !c.is_alphabetic()) || !inner {
                break;
            }
            end += 1;
        }
        end
    }

    fn alphanumeric(&mut self) -> String {
        let text: String =
            self.chars[self.at..].iter().take_while(|c| c.is_alphanumeric()).collect();
        self.at += text.chars().count();
        text
    }

    /// Reads a quotation, whose opening quote comes next, and appends its content to `text`.
    fn quotation(&mut self, text: &mut String) -> Result<()> {
        let opening = self.at;
        self.at += 1;
        while let Some(&c) = self.chars.get(self.at) {
            self.at += 1;
            match c {
                '"' => return Ok(()),
                '\\' => text.push(self.escape()?),
                _ => text.push(c),
            }
        }
        self.at = opening;
        let found = self.raw();
        Err(self.error(opening + 1, &found, "the quotation is not closed".to_owned().into()))
    }

    /// Reads the character after a backslash.
    fn escape(&mut self) -> Result<char> {
        match self.chars.get(self.at) {
            Some(&c @ ('"' | '\\')) => {
                self.at += 1;
                Ok(c)
            }
            other => {
                let found: String = std::iter::once('\\').chain(other.copied()).collect();
                let message = "only \\\" and \\\\ can stand behind a backslash".to_owned();
                Err(self.error(self.at, &found, message.into()))
            }
        }
    }
}

/// Joins names with commas and "or": `a, b or c`.
pub(super) fn alternatives(names: &[&str]) -> String {
    match names {
        [] => "nothing".to_owned(),
        [only] => format!("\"{only}\""),
        [first @ .., last] => format!("{} or {last}", first.join(", ")),
    }
}

/// Returns the index where the comment begins: at a `#` that begins a word outside of quotes. The
/// `#` of `deliver #12` begins no comment.
fn comment_start(chars: &[char]) -> usize {
    let last = last_quote(chars);
    let mut quoted = false;
    let mut at = 0;
    while let Some(&c) = chars.get(at) {
        let begins_word = at == 0 || chars[at - 1].is_whitespace();
        match c {
            '\\' if quoted => at += 1,
            '"' => quoted = !quoted,
            '\'' if !quoted && begins_word => at = closing_quote(chars, at, last).unwrap_or(at),
            '#' if !quoted && begins_word && !is_message_number(chars, at) => return at,
            _ => {}
        }
        at += 1;
    }
    chars.len()
}

/// Returns the index of the single quote that ends the word at `at`, if the word is in single quotes.
/// The apostrophe of `it's` is a character like others. `last` is the result of [`last_quote`].
fn closing_quote(chars: &[char], at: usize, last: usize) -> Option<usize> {
    (chars.get(at) == Some(&'\'')).then(|| (at + 1..=last).find(|end| ends_word(chars, *end)))?
}

/// Returns the index of the last single quote that can end a word, or 0. Without it, a line with
/// many opening quotes would be searched to its end for each of them.
fn last_quote(chars: &[char]) -> usize {
    (1..chars.len()).rev().find(|at| ends_word(chars, *at)).unwrap_or(0)
}

fn ends_word(chars: &[char], quote: usize) -> bool {
    chars[quote] == '\'' && chars.get(quote + 1).is_none_or(|next| next.is_whitespace())
}

/// Returns whether the `#` at `at` belongs to `deliver #12` or `discard #12`.
fn is_message_number(chars: &[char], at: usize) -> bool {
    let before: String = chars[..at].iter().collect();
    matches!(before.trim(), "deliver" | "discard")
        && chars.get(at + 1).is_some_and(char::is_ascii_digit)
}
