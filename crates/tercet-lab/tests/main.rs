//! The tests of the language and of the scenarios. They are one program, so that it is linked only
//! once.
#![allow(clippy::unwrap_used, reason = "a test fails loudly")]
#![allow(clippy::print_stderr, clippy::print_stdout, reason = "a test reports to people")]

mod background;
mod language;
mod library;
mod members;
mod traces;

/// Returns whether `TERCET_FULL` asks for the long repetitions, as the nightly does.
fn is_full() -> bool {
    std::env::var_os("TERCET_FULL").is_some()
}
