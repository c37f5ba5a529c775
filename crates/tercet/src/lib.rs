//! The `tercet` program: the node, the client commands, the lab and the simulator in one binary.
//!
//! This is a library only to shorten the build: Cargo compiles a library while its dependencies are still
//! being optimised, and a binary only afterwards.

mod backup;
mod bench;
mod cli;
mod config;
mod dev;
mod groups;
mod import;
mod lab;
mod offline;
mod operate;
mod output;
mod page;
mod queues;
mod records;
#[cfg(test)]
mod released;
mod serve;
mod setup;
mod shell;
mod topics;

use std::process::ExitCode;

use crate::output::Failure;

/// Runs the command in the arguments of this process.
pub fn main() -> ExitCode {
    let words: Vec<_> = std::env::args_os().collect();
    let result = if words.first().is_some_and(|name| name == queues::guard::NAME) {
        queues::guard::run()
    } else {
        cli::run::run(cli::Args::read(&words).unwrap_or_else(|error| error.exit()))
    };
    dev::give_way_to_signal();
    match result {
        Ok(code) => ExitCode::from(code),
        Err(error) if output::is_broken_pipe(&error) => ExitCode::SUCCESS,
        Err(error) => {
            let code = error.downcast_ref::<Failure>().map_or(1, |failure| failure.code);
            output::error(&format!("{error:#}"));
            ExitCode::from(code)
        }
    }
}
