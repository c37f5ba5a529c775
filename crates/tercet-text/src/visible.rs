//! Shows control characters as text, so that nobody's value or script steers a terminal.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Returns text on one line, with its control characters spelled as in `values.log`: `\n`, `\x1b`.
/// Backslashes stay, so a second call changes nothing.
pub fn visible(text: &str) -> Cow<'_, str> {
    escaped(text, is_control)
}

/// Does the same as [`visible`] for a message that may have several lines, and tabs.
pub fn visible_lines(text: &str) -> Cow<'_, str> {
    escaped(text, |c| is_control(c) && !matches!(c, '\n' | '\t'))
}

/// Cuts a name after 256 characters, so that a long one floods neither a table nor a log.
pub fn shortened(name: &str) -> Cow<'_, str> {
    name.char_indices()
        .nth(256)
        .map_or_else(|| name.into(), |(at, _)| format!("{}…", &name[..at]).into())
}

/// Escapes the control characters that JSON allows in a string, as `\u009b`. A document keeps its
/// meaning.
pub fn visible_json(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        if c > ' ' && is_control(c) {
            write!(out, "\\u{:04x}", u32::from(c)).expect("a string takes everything");
        } else {
            out.push(c);
        }
    }
    out
}

/// Characters that reorder the rest of a line count, too, and those without a width, which make different names
/// look the same. The two joiners do not: emoji and some scripts need them.
fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{ad}' | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{feff}')
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}')
}

fn escaped(text: &str, needs_escape: fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(needs_escape) {
        return text.into();
    }
    let mut out = String::new();
    for c in text.chars() {
        match c {
            _ if !needs_escape(c) => out.push(c),
            '\n' | '\r' | '\t' => out.extend(c.escape_default()),
            _ => c.encode_utf8(&mut [0; 4]).bytes().for_each(|byte| {
                write!(out, "\\x{byte:02x}").expect("a string takes everything");
            }),
        }
    }
    out.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_long_name_is_cut() {
        let longest = "ä".repeat(256);
        assert_eq!(shortened(&longest), longest);
        assert_eq!(shortened(&format!("{longest}ö")), format!("{longest}…"));
    }

    #[test]
    fn control_characters_become_text() {
        let text = "\x1b[31mä\\\r\n\t\u{9b}";
        assert_eq!(visible(text), r"\x1b[31mä\\r\n\t\xc2\x9b");
        assert_eq!(visible("a\u{200b}b👩\u{200d}💻"), "a\\xe2\\x80\\x8bb👩\u{200d}💻");
        assert_eq!(visible("\u{202e}א"), r"\xe2\x80\xaeא");
        assert_eq!(visible_json("\"ä\x7f\u{9b}\u{2066}\"\n"), "\"ä\\u007f\\u009b\\u2066\"\n");
        assert_eq!(visible_lines(text), "\\x1b[31mä\\\\r\n\t\\xc2\\x9b");
    }
}
