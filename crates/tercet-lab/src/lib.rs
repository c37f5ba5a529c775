//! The lab: runs situations of Raft that are written as scripts.
//!
//! A script is a text file (`.lab`) of about a page. [`parse`] turns it into data, or reports every
//! mistake with its place. [`run`] executes it on a [`Backend`](backend::Backend): the simulator or
//! a cluster of real processes. docs/reference/lab-language.md describes the language.

pub mod ast;
pub mod backend;
mod checker;
pub mod diagram;
mod in_words;
pub mod interrupt;
mod judge;
pub mod library;
mod lint;
mod parse;
mod runner;
mod setup;
mod sim;
pub mod trace;

pub use in_words::in_words;
pub use lint::{Warning, lint};
pub use parse::{SCRIPT_BYTES_MAX, ScriptError, mutant_names, parse, parse_step};
pub use runner::{Failure, Lab, Path, Progress, Report, Runner, paths, run};
pub use setup::{NodeGiven, given_of, names_of, rules_of};
pub use sim::{SimBackend, lab_event};
pub use tercet_replica::report::is_worth_telling;
