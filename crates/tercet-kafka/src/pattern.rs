//! The regular expressions of clients. They match whole names, in time that is linear in the name.
//!
//! A caller limits its work by the `cost` of a match, which grows with the states of the compiled
//! pattern. The library does not tell their number. So `new` compiles with growing limits, and
//! takes the first limit that fits as the number.

use regex_lite::{Regex, RegexBuilder};

use crate::code::{Code, Refusal};

const TEXT_BYTES_MAX: usize = 1 << 10;
/// The most states of a compiled pattern.
const STATES_MAX: usize = 2048;
/// The size of one state of a compiled pattern.
const STATE_BYTES: usize = 32;

/// A compiled pattern.
#[derive(Debug)]
pub struct Pattern {
    regex: Regex,
    /// An upper bound. A short text such as `a{999}` can have many states.
    states: usize,
}

impl Pattern {
    /// The [cost](Self::cost) that takes a few milliseconds at most.
    pub const SLICE: usize = 1 << 19;

    /// Compiles a pattern.
    ///
    /// # Errors
    /// Returns a refusal if it is invalid or too large.
    pub fn new(text: &str) -> Result<Self, Refusal> {
        let refuse = |why: String| Code::InvalidRegularExpression.because(why);
        if text.len() > TEXT_BYTES_MAX {
            return Err(refuse(format!(
                "a pattern has at most {TEXT_BYTES_MAX} bytes: shorten it"
            )));
        }
        let compile = |text: &str, states| {
            let regex = RegexBuilder::new(text).size_limit(states * STATE_BYTES).build();
            regex
                .map(|regex| Self { regex, states })
                .map_err(|why| refuse(format!("the pattern is invalid: {why}")))
        };
        // Alone it must be valid, too, or `a)|(b` would escape the anchors.
        let text = unquoted(text);
        compile(&text, STATES_MAX)?;
        let whole = format!("^(?:{text})$");
        [32, 128, 512]
            .into_iter()
            .find_map(|states| compile(&whole, states).ok())
            .map_or_else(|| compile(&whole, STATES_MAX), Ok)
    }

    /// Returns whether it matches all of a name.
    pub fn matches(&self, name: &str) -> bool {
        self.regex.is_match(name)
    }

    /// Returns the most steps that this takes.
    pub const fn cost(&self, name: &str) -> usize {
        self.states * name.len()
    }
}

/// Escapes the text between `\Q` and `\E`, which Java's `Pattern.quote` writes.
fn unquoted(mut text: &str) -> String {
    let mut out = String::new();
    while let Some((plain, rest)) = text.split_once('\\') {
        out += plain;
        if let Some(rest) = rest.strip_prefix('Q') {
            let quoted;
            (quoted, text) = rest.split_once("\\E").unwrap_or((rest, ""));
            out += &regex_lite::escape(quoted);
        } else {
            let escaped;
            (escaped, text) = rest.split_at(rest.ceil_char_boundary(1));
            out.extend(["\\", escaped]);
        }
    }
    out + text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_whole_names() {
        for (text, name, other) in [
            ("a|b", "b", "ab"),
            ("^a.*", "ab", "ba"),
            (r"\Qa.\E\d", "a.1", "ab1"),
            (r"\\Q", r"\Q", ""),
        ] {
            let pattern = Pattern::new(text).unwrap();
            assert!(pattern.matches(name) && !pattern.matches(other), "{text}");
        }
        for text in ["(", "a)|(b", "a\\", "\\é", "(?!a)b", "(a{99}){99}", &"a".repeat(1025)] {
            assert!(Pattern::new(text).is_err(), "{text}");
        }
        assert!(Pattern::new("(.?){300}").unwrap().cost("a") > 600);
    }
}
