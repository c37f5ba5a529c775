//! The tests of the language and of the scenarios. They are one program, so that it is linked only
//! once.
#![allow(clippy::unwrap_used, reason = "a test fails loudly")]
#![allow(clippy::print_stderr, clippy::print_stdout, reason = "a test reports to people")]

mod language;
mod library;
mod members;
mod traces;
