//! The two small languages in a file of properties: Java's `.properties`, and JAAS.

/// A property. Its value is as it was written, with its escapes.
pub(super) struct Entry {
    /// The number of its first line, from 1.
    pub(super) line: usize,
    pub(super) key: String,
    pub(super) value: String,
}

/// Splits text as `java.util.Properties` does. But a backslash continues no line whose key `is_raw`.
pub(super) fn entries(text: &str, is_raw: fn(&str) -> bool) -> Vec<Entry> {
    let mut entries = Vec::new();
    // In files that were joined, a byte order mark would turn a key into an unknown one, which is ignored.
    let is_blank = |c: char| c.is_whitespace() || c == '\u{feff}';
    let mut lines = text.lines().map(|line| line.trim_start_matches(is_blank)).zip(1..);
    while let Some((mut part, line)) = lines.next() {
        if part.is_empty() || part.starts_with(['#', '!']) {
            continue;
        }
        let mut whole = part.to_owned();
        let can_continue = !is_raw(split(part).0);
        while can_continue && (part.len() - part.trim_end_matches('\\').len()) % 2 == 1 {
            whole.pop();
            part = lines.next().map_or("", |(next, _)| next);
            whole.push_str(part);
        }
        let (key, value) = split(&whole);
        entries.push(Entry { line, key: key.to_owned(), value: value.to_owned() });
    }
    entries
}

/// No key that is read here has an escape.
fn split(line: &str) -> (&str, &str) {
    let end = line.find(|c: char| c.is_whitespace() || c == '=' || c == ':');
    let (key, rest) = line.split_at(end.unwrap_or(line.len()));
    let rest = rest.trim_start();
    (key, rest.strip_prefix(['=', ':']).unwrap_or(rest))
}

/// Replaces Java's escapes. Returns `None` if a `\u` is no character.
pub(super) fn unescape(value: &str) -> Option<String> {
    let (mut units, mut chars) = (Vec::new(), value.chars());
    while let Some(c) = chars.next() {
        let c = match (c, if c == '\\' { chars.next() } else { None }) {
            ('\\', Some('u')) => {
                let digits = (0..4).try_fold(0, |n, _| Some(n * 16 + chars.next()?.to_digit(16)?));
                units.push(u16::try_from(digits?).ok()?);
                continue;
            }
            (_, Some(escaped)) => control(escaped),
            (c, None) => c,
        };
        units.extend_from_slice(c.encode_utf16(&mut [0; 2]));
    }
    String::from_utf16(&units).ok()
}

/// Returns what a character means after a backslash.
const fn control(escaped: char) -> char {
    match escaped {
        't' => '\t',
        'n' => '\n',
        'r' => '\r',
        'f' => '\x0c',
        other => other,
    }
}

/// Reads `Module flag name="value" …;`, and returns the module with its options.
pub(super) fn jaas(text: &str) -> Option<(String, Vec<(String, String)>)> {
    let mut rest = text;
    let module = word(&mut rest)?;
    let flag = word(&mut rest)?.to_lowercase();
    ["required", "requisite", "sufficient", "optional"].contains(&flag.as_str()).then_some(())?;
    let mut options = Vec::new();
    loop {
        rest = skip_comments(rest);
        if rest.is_empty() || rest.strip_prefix(';').map(skip_comments) == Some("") {
            return Some((module, options));
        }
        let name = word(&mut rest)?;
        rest = skip_comments(rest).strip_prefix('=')?;
        options.push((name, word(&mut rest)?));
    }
}

/// Skips spaces and Java's two kinds of comments. A comment that is not closed ends with the text.
fn skip_comments(mut text: &str) -> &str {
    loop {
        text = text.trim_start();
        let after = if let Some(comment) = text.strip_prefix("/*") {
            comment.split_once("*/")
        } else if let Some(comment) = text.strip_prefix("//") {
            comment.split_once(['\n', '\r'])
        } else {
            return text;
        };
        text = after.map_or("", |(_, rest)| rest);
    }
}

/// Takes a word or a quoted string, as Java's `StreamTokenizer` does.
fn word(rest: &mut &str) -> Option<String> {
    let text = skip_comments(rest);
    let Some(quote) = text.chars().next().filter(|c| ['"', '\''].contains(c)) else {
        let ends_word = |&(at, c): &(usize, char)| {
            let begins_comment = text[at..].starts_with("/*") || text[at..].starts_with("//");
            begins_comment || c.is_whitespace() || "=;\"'“”‘’".contains(c)
        };
        let end = text.char_indices().find(ends_word).map_or(text.len(), |(at, _)| at);
        let word;
        (word, *rest) = text.split_at(end);
        return (!word.is_empty()).then(|| word.to_owned());
    };
    let (mut word, mut chars) = (String::new(), text[1..].chars());
    loop {
        word.push(match chars.next()? {
            c if c == quote => break,
            '\\' => match chars.next()? {
                first @ '0'..='7' => {
                    let mut code = first.to_digit(8)?;
                    for _ in 0..if first <= '3' { 2 } else { 1 } {
                        let Some(digit) = chars.clone().next()?.to_digit(8) else { break };
                        code = code * 8 + digit;
                        chars.next();
                    }
                    char::from_u32(code)?
                }
                'a' => '\x07',
                'b' => '\x08',
                'v' => '\x0b',
                escaped => control(escaped),
            },
            c => c,
        });
    }
    *rest = chars.as_str();
    Some(word)
}
