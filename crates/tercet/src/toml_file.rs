//! Reads a configuration file, and reports everything that is wrong in it, each with its line.
//!
//! The parser stops at the first value that does not fit. That value is then taken out, and the
//! rest is read again.

use std::collections::BTreeMap;
use std::path::Path;

use serde::de::DeserializeOwned;
use strsim::levenshtein;
use toml::Spanned;
use toml::de::{DeArray, DeTable, DeValue, Deserializer, Error};

/// The longest TOML file, in bytes.
pub(crate) const BYTES_MAX: u64 = 256 << 10;
/// The most errors that are looked for. The file is read once for each.
const ERRORS_MAX: usize = 20;

/// Parses a TOML file. An error begins with the number of the line.
pub(crate) fn parse_toml<T: DeserializeOwned>(content: &str) -> Result<T, String> {
    toml::from_str(content).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(content, span.start));
        format!("{line}: {}", sentence(&error))
    })
}

/// What is wrong in a configuration file.
#[derive(Debug)]
pub(crate) struct Report<'a> {
    content: &'a str,
    /// The offset of each setting in the file, such as `node.listen`, and of each table.
    offsets: BTreeMap<String, usize>,
    /// The settings and tables that are missing or wrong; all of the file if one of them is empty.
    /// Further errors about them would only be consequences.
    unknown: Vec<String>,
    /// What is wrong, with the offset if it has a place in the file.
    errors: Vec<(Option<usize>, String)>,
}

impl<'a> Report<'a> {
    /// Reads a file. Settings that cannot be read are left out, and are in the report.
    pub(crate) fn of<T: DeserializeOwned + Default>(content: &'a str) -> (T, Self) {
        let (mut table, unreadable) = DeTable::parse_recoverable(content);
        let mut report =
            Self { content, offsets: BTreeMap::new(), unknown: Vec::new(), errors: Vec::new() };
        if !unreadable.is_empty() {
            let errors = unreadable.iter().take(ERRORS_MAX + 1);
            report.errors = errors.map(|error| syntax_error(content, error)).collect();
            // Without its structure, nothing can be said about the rest.
            report.unknown.push(String::new());
            return (T::default(), report);
        }
        report.note_offsets("", table.get_ref());
        loop {
            let error = match T::deserialize(Deserializer::from(table.clone())) {
                Ok(file) => return (file, report),
                Err(error) => error,
            };
            if report.errors.len() > ERRORS_MAX {
                report.unknown.push(String::new());
                return (T::default(), report);
            }
            report.errors.push(error_at(&error));
            let start = error.span().map_or(0, |span| span.start);
            let Some(setting) = take_out(table.get_mut(), start) else {
                return (T::default(), report);
            };
            if let Some(meant) = suggestion(error.message()) {
                let table = setting.rfind('.').map_or("", |dot| &setting[..=dot]);
                report.unknown.push(format!("{table}{meant}"));
            }
            report.unknown.push(setting);
        }
    }

    fn note_offsets(&mut self, parent: &str, table: &DeTable<'_>) {
        for (key, value) in table {
            let setting = format!("{parent}{}", key.get_ref());
            if let DeValue::Table(inner) = value.get_ref() {
                self.note_offsets(&format!("{setting}."), inner);
            }
            self.offsets.insert(setting, key.span().start);
        }
    }

    /// Returns the value of a flag, or else that of the file.
    pub(crate) fn pick<T>(&mut self, setting: &str, flag: Option<T>, file: Option<T>) -> Option<T> {
        if flag.is_some() {
            self.offsets.remove(setting);
        }
        flag.or(file)
    }

    /// Adds an error about settings. It gets the line of the first one that is in the file.
    pub(crate) fn add(&mut self, settings: &[&str], why: String) {
        if settings.iter().all(|setting| !self.is_unknown(setting)) {
            let offset = settings.iter().find_map(|setting| self.offsets.get(*setting));
            self.errors.push((offset.copied(), why));
        }
    }

    /// Adds an error about the part of a setting at this offset.
    pub(crate) fn add_at(&mut self, offset: usize, setting: &str, why: String) {
        self.errors.push((Some(offset), why));
        if !self.is_unknown(setting) {
            self.unknown.push(setting.to_owned());
        }
    }

    /// Adds that a setting is missing, with the line of its table.
    pub(crate) fn missing(&mut self, setting: &str, why: &str) {
        let table = setting.split('.').next().unwrap_or(setting);
        if !self.is_unknown(setting) {
            self.add(&[table], why.to_owned());
            self.unknown.push(setting.to_owned());
        }
    }

    /// Returns whether the file has a setting.
    pub(crate) fn has(&self, setting: &str) -> bool {
        self.offsets.contains_key(setting)
    }

    /// Returns whether a setting is missing or wrong.
    pub(crate) fn is_unknown(&self, setting: &str) -> bool {
        let is_in = |table: &String| {
            let rest = setting.strip_prefix(table.as_str());
            rest.is_some_and(|rest| table.is_empty() || rest.is_empty() || rest.starts_with('.'))
        };
        self.unknown.iter().any(is_in)
    }

    /// Returns all errors as one text, in the order of the lines, or nothing if there are none.
    pub(crate) fn finish(mut self, path: Option<&Path>) -> Result<(), String> {
        self.errors.sort_by_key(|(offset, _)| *offset);
        let path = path.map_or(String::new(), |path| format!("{}:", path.display()));
        let line = |(offset, why): &(Option<usize>, String)| match offset {
            Some(offset) => format!("{path}{}: {why}", line_of(self.content, *offset)),
            None if path.is_empty() => why.clone(),
            None => format!("{path} {why}"),
        };
        let mut lines: Vec<String> = self.errors.iter().take(ERRORS_MAX).map(line).collect();
        if self.errors.len() > ERRORS_MAX {
            lines.push(format!("{path} there are further errors").trim_start().to_owned());
        }
        if lines.is_empty() { Ok(()) } else { Err(lines.join("\n")) }
    }
}

fn error_at(error: &Error) -> (Option<usize>, String) {
    (error.span().map(|span| span.start), sentence(error))
}

/// Also names a space from a web page in the line of the error, which no editor shows.
fn syntax_error(content: &str, error: &Error) -> (Option<usize>, String) {
    let (offset, why) = error_at(error);
    let line = offset.and_then(|offset| content.lines().nth(line_of(content, offset) - 1));
    match line.and_then(|line| line.chars().find(|c| c.is_whitespace() && !c.is_ascii())) {
        Some(c) => (offset, format!("{why}. Replace U+{:04X} with a plain space", u32::from(c))),
        None => (offset, why),
    }
}

fn line_of(content: &str, offset: usize) -> usize {
    1 + content.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// Takes out the setting at this offset, and returns its name. Of a list, the whole element is
/// taken out.
fn take_out(table: &mut DeTable<'_>, offset: usize) -> Option<String> {
    let mut found = None;
    for (key, value) in table.iter_mut() {
        let name = key.get_ref().to_string();
        let is_here = key.span().contains(&offset) || value.span().contains(&offset);
        if let DeValue::Table(inner) = value.get_mut() {
            if let Some(inner) = take_out(inner, offset) {
                return Some(format!("{name}.{inner}"));
            }
        } else if let DeValue::Array(array) = value.get_mut() {
            let before = array.len();
            let elements = std::mem::replace(array, DeArray::new()).into_iter();
            *array = elements.filter_map(|element| without(element, offset)).collect();
            if array.len() < before {
                return Some(name);
            }
        }
        if is_here {
            found = Some(name);
            break;
        }
    }
    let name = found?;
    table.remove(name.as_str());
    Some(name)
}

/// Returns an element of a list, unless the offset is in it.
fn without(mut element: Spanned<DeValue<'_>>, offset: usize) -> Option<Spanned<DeValue<'_>>> {
    let is_here = element.span().contains(&offset);
    let is_inside = match element.get_mut() {
        DeValue::Table(table) => take_out(table, offset).is_some(),
        DeValue::Array(_)
        | DeValue::String(_)
        | DeValue::Integer(_)
        | DeValue::Float(_)
        | DeValue::Boolean(_)
        | DeValue::Datetime(_) => false,
    };
    (!is_here && !is_inside).then_some(element)
}

/// Returns the message of an error. In place of an unknown key, it suggests a known one.
fn sentence(error: &Error) -> String {
    let message = error.message().trim();
    let meant =
        suggestion(message).map_or(String::new(), |key| format!(". Did you mean \"{key}\"?"));
    format!("{message}{meant}")
}

/// Returns the known key that is most similar to the unknown one in an error message of serde.
fn suggestion(message: &str) -> Option<String> {
    let mut quoted = message.strip_prefix("unknown field ")?.split('`').skip(1).step_by(2);
    let unknown = quoted.next().filter(|key| key.len() < 100)?;
    let nearest = quoted.min_by_key(|key| levenshtein(unknown, key))?;
    (levenshtein(unknown, nearest) <= 1 + unknown.len() / 3).then(|| nearest.to_owned())
}
