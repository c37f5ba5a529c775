//! Reads a configuration file, and gives each of its errors a line.
//!
//! The library stops at the first value that does not fit. In a file that it has read, a [`Report`]
//! collects the settings that are missing or contradict each other.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use serde::de::DeserializeOwned;
use toml::de::{DeTable, DeValue};

/// The longest TOML file, in bytes.
pub(crate) const BYTES_MAX: u64 = 256 << 10;
/// The most errors that are shown.
const ERRORS_MAX: usize = 20;

/// Parses a TOML file. An error begins with the number of the line.
pub(crate) fn parse_toml<T: DeserializeOwned>(content: &str) -> Result<T, String> {
    toml::from_str(content).map_err(|error| {
        let line = error.span().map_or(1, |span| line_of(content, span.start));
        // The whole error would quote the line, which may hold a secret.
        let why = error.message().trim();
        match odd_space(content, line) {
            Some(code) => format!("{line}: {why}. Replace U+{code:04X} with a plain space"),
            None => format!("{line}: {why}"),
        }
    })
}

/// What is wrong with the settings of a configuration file.
#[derive(Debug)]
pub(crate) struct Report<'a> {
    content: &'a str,
    /// The offset of each setting in the file, such as `node.listen`, and of each table.
    offsets: BTreeMap<String, usize>,
    /// The settings that are missing or wrong. Further errors about them would only be consequences.
    unknown: BTreeSet<String>,
    /// What is wrong, with the offset if it has a place in the file.
    errors: Vec<(Option<usize>, String)>,
}

impl<'a> Report<'a> {
    /// Begins the report on a file that [`parse_toml`] has accepted.
    pub(crate) fn new(content: &'a str) -> Self {
        let mut report = Self {
            content,
            offsets: BTreeMap::new(),
            unknown: BTreeSet::new(),
            errors: Vec::new(),
        };
        if let Ok(table) = DeTable::parse(content) {
            report.note_offsets("", table.get_ref());
        }
        report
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
        self.unknown.insert(setting.to_owned());
    }

    /// Adds that a setting is missing, with the line of its table.
    pub(crate) fn missing(&mut self, setting: &str, why: &str) {
        let table = setting.split('.').next().unwrap_or(setting);
        if !self.is_unknown(setting) {
            self.add(&[table], why.to_owned());
            self.unknown.insert(setting.to_owned());
        }
    }

    /// Returns whether the file has a setting.
    pub(crate) fn has(&self, setting: &str) -> bool {
        self.offsets.contains_key(setting)
    }

    /// Returns whether a setting is missing or wrong.
    pub(crate) fn is_unknown(&self, setting: &str) -> bool {
        self.unknown.contains(setting)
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

fn line_of(content: &str, offset: usize) -> usize {
    1 + content.bytes().take(offset).filter(|byte| *byte == b'\n').count()
}

/// Returns the code of a space from a web page in a line, which no editor shows.
fn odd_space(content: &str, line: usize) -> Option<u32> {
    let text = content.lines().nth(line - 1)?;
    text.chars().find(|c| c.is_whitespace() && !c.is_ascii()).map(u32::from)
}
