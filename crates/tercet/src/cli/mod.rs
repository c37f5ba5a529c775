//! The arguments of the command line. The doc comments of commands and flags are the text of
//! `--help`.
//!
//! `command` lists the commands. The options of each are beside its code, in an `args.rs`.
//! docs/reference/cli.md is generated from all of them (`reference`).

pub(crate) mod command;
pub(crate) mod connect;
pub(crate) mod discovery;
mod habits;
mod help;
pub(crate) mod nodes;
#[cfg(test)]
mod reference;
pub(crate) mod run;
#[cfg(test)]
mod tests;

use std::ffi::OsString;

use clap::builder::BoolishValueParser;
use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{CommandFactory as _, FromArgMatches as _, Parser};

use self::command::Command;

/// A replicated log on Raft
#[derive(Parser, Debug)]
#[command(name = "tercet", version, about, max_term_width = 100)]
pub(crate) struct Args {
    #[command(subcommand)]
    pub(crate) command: Command,
    /// Print JSON on standard output
    #[arg(long, global = true)]
    pub(crate) json: bool,
    /// Level of the log on standard error (error, warn, info, debug), or a filter such as
    /// tercet_server=debug [default: info; warn with the sentences of a lab class]
    #[arg(long, global = true, env = "TERCET_LOG", value_name = "FILTER")]
    pub(crate) log: Option<String>,
    /// Write the log as JSON lines
    #[arg(long, global = true, env = "TERCET_LOG_JSON", value_parser = BoolishValueParser::new())]
    pub(crate) log_json: bool,
}

impl Args {
    /// Parses the words of a command line. The first word is the program's name.
    pub(crate) fn read(words: &[OsString]) -> Result<Self, clap::Error> {
        let words = &habits::with_node_last(words);
        let matches = help::grouped(Self::command()).try_get_matches_from(words);
        let explained =
            |error| habits::with_advice(with_variable(with_whole_word(error, words), words), words);
        let mut args = Self::from_arg_matches(&matches.map_err(explained)?)?;
        // An empty filter would turn the log off.
        args.log.take_if(|filter| filter.trim().is_empty());
        Ok(args)
    }
}

/// Names the variable from which a wrong value came. The parser names only the flag.
fn with_variable(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    let is_source = |(name, value): &(OsString, OsString)| {
        let wrong = match error.get(ContextKind::InvalidValue) {
            Some(ContextValue::String(wrong)) => {
                value.to_string_lossy().split(',').chain(value.to_str()).any(|part| part == wrong)
                    && !words.iter().any(|word| {
                        word.to_string_lossy().ends_with(wrong.as_str()) && !wrong.is_empty()
                    })
            }
            _ => error.kind() == ErrorKind::InvalidUtf8 && value.to_str().is_none(),
        };
        wrong && name.as_encoded_bytes().starts_with(b"TERCET_")
    };
    if let Some((name, _)) = std::env::vars_os().find(is_source) {
        let tip = format!("the variable {} has this value", name.display()).into();
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![tip]));
    }
    error
}

/// Puts the whole word into the parser's error. The parser reads `-5 apples` as the option `-5`,
/// and its error names only that option. The advice shows how to pass the word as a value.
fn with_whole_word(mut error: clap::Error, words: &[OsString]) -> clap::Error {
    if let Some(ContextValue::String(option)) = error.get(ContextKind::InvalidArg)
        && !option.starts_with("--")
        && let Some(word) = words
            .iter()
            .filter_map(|word| word.to_str())
            .find(|word| word.strip_prefix(option.as_str()).is_some_and(|rest| !rest.is_empty()))
    {
        let advice = format!("to pass it as a value, use -- '{word}'").into();
        error.insert(ContextKind::InvalidArg, ContextValue::String(word.to_owned()));
        error.insert(ContextKind::Suggested, ContextValue::StyledStrs(vec![advice]));
    }
    error
}
