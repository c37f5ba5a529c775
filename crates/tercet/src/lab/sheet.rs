//! `tercet lab sheet`: shows docs/teach/lab-sheet.md, so that the page and the program say the same.

use crate::output;

const SHEET: &str = include_str!("../../../../docs/teach/lab-sheet.md");

pub(crate) fn run() -> anyhow::Result<u8> {
    output::line(plain(SHEET).trim_end())?;
    Ok(0)
}

/// Removes the marks of Markdown that mean nothing on a terminal.
fn plain(text: &str) -> String {
    text.replace("**", "").replace('`', "")
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use tercet_lab::library;

    use super::*;
    use crate::cli::Args;
    use crate::cli::command::Command;
    use crate::lab::args::LabCommand;

    /// Checks that the program understands each of its commands on the page, and that the page fits
    /// a terminal.
    #[test]
    fn every_command_is_understood() {
        let mut played = 0;
        for line in SHEET.lines() {
            let is_command = line.starts_with("    ");
            assert!(is_command || line.chars().count() <= 88, "{line}");
            let Some(command) = line.trim().strip_prefix("tercet ").filter(|_| is_command) else {
                continue;
            };
            let words = shell_words(command).into_iter().map(OsString::from);
            let words: Vec<OsString> = std::iter::once("tercet".into()).chain(words).collect();
            let args = Args::read(&words).unwrap_or_else(|error| panic!("{line}: {error}"));
            if let Command::Lab { command: Some(LabCommand::Play { name, .. }), .. } = args.command
            {
                assert!(library::find(&name).is_some(), "{line}");
                played += 1;
            }
        }
        assert_eq!(played, 6, "each item of the sheet has a scenario");
    }

    /// Splits a command line at its spaces, except inside of double quotes.
    fn shell_words(line: &str) -> Vec<String> {
        let mut words = vec![String::new()];
        let mut is_quoted = false;
        for c in line.chars() {
            match c {
                '"' => is_quoted = !is_quoted,
                ' ' if !is_quoted => words.push(String::new()),
                c => words.last_mut().expect("there is one").push(c),
            }
        }
        words
    }
}
