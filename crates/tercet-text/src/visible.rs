//! Shows control characters as text, so that nobody's value or script steers a terminal.

use std::borrow::Cow;
use std::fmt::Write as _;

/// Returns text on one line, with its control characters spelled as in `values.log`: `\n`, `\x1b`.
/// Backslashes stay, so a second call changes nothing.
pub fn visible(text: &str) -> Cow<'_, str> {
    escaped(text, char::is_control)
}

/// Does the same as [`visible`] for a message that may have several lines, and tabs.
pub fn visible_lines(text: &str) -> Cow<'_, str> {
    escaped(text, |c| c.is_control() && !matches!(c, '\n' | '\t'))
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
    fn control_characters_become_text() {
        let text = "\x1b[31mä\\\r\n\t\u{9b}";
        assert_eq!(visible(text), r"\x1b[31mä\\r\n\t\xc2\x9b");
        assert_eq!(visible_lines(text), "\\x1b[31mä\\\\r\n\t\\xc2\\x9b");
    }
}
