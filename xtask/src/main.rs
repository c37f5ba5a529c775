//! The commands of a maintainer. Only `fix`, `tables --write`, `bench-guard --update` and `fuzz --update`
//! write into the source tree.
//!
//! The tests are built with the profile `dev`, the program that they run with `release`, and long
//! searches with `bench`.
#![allow(clippy::print_stdout, reason = "a tool for people")]

mod aged;
mod check;
mod contract;
mod deploy;
mod dist;
#[cfg(test)]
mod figures;
mod fuzz;
mod guard;
mod kafka;
mod lint;
#[cfg(test)]
mod manual;
mod nightly;
mod page;
mod python;
mod release;
mod s3;
mod seeded;
mod site;
mod skipped;
mod wasm;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::time::Instant;

use anyhow::{Context as _, bail};
use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(name = "cargo xtask", about = "What a maintainer of Tercet runs")]
struct Args {
    #[command(subcommand)]
    task: Task,
}

#[derive(Subcommand)]
enum Task {
    /// Everything that a change must pass: verify, more seeds of the simulator, and each fault on real
    /// processes once
    Test {
        /// Leave out `cargo test`, which has just passed
        #[arg(long)]
        rest: bool,
    },
    /// `cargo test`, then lint, wasm and page
    Verify,
    /// Format, lints, features, documentation, dependencies, workflows, and the patches of seeded bugs
    Lint,
    /// The end-to-end faults alone
    E2e {
        /// Only tests whose name contains this
        name: Option<String>,
        /// Repetitions, as a multiple of each test's own number; without it, each fault once
        #[arg(long)]
        scale: Option<String>,
        /// The seed of a run that failed
        #[arg(long)]
        seed: Option<String>,
    },
    /// Play the cases of docs/internals/reliability-tables.md: corrupt disks, crashes and wipes; see `cargo
    /// xtask tables --help`
    #[command(disable_help_flag = true)]
    Tables {
        /// Passed on: --suite, --quick, --case, --write, --threads, --minutes, --first
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Search all behaviours of the core within bounds; see `cargo xtask model --help`
    #[command(disable_help_flag = true)]
    Model {
        /// Passed on: --suite, --profile, --states, --minutes, --threads, --list
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        arguments: Vec<String>,
    },
    /// Apply the patches of seeded-bugs/ to a copy, one at a time, and count what finding them takes
    SeededBugs {
        /// Only this one (4b), or all of this number (4)
        #[arg(long)]
        bug: Option<String>,
        /// The most seeds of each start; otherwise ten times the budget of the bug
        #[arg(long)]
        budget: Option<u64>,
        /// From so many starts
        #[arg(long, default_value_t = 5)]
        starts: u64,
        /// Only those that a short search finds
        #[arg(long)]
        fast: bool,
    },
    /// Coverage-guided runs of everything that reads foreign bytes (fuzz/README.md)
    Fuzz {
        /// Only this target; may be given several times
        #[arg(long = "target")]
        targets: Vec<String>,
        /// How long each target runs
        #[arg(long, default_value_t = 60)]
        seconds: u32,
        /// How many processes run a target at a time
        #[arg(long, default_value_t = 1)]
        jobs: u32,
        /// Store what reaches new code in fuzz/corpus (writes into the tree)
        #[arg(long)]
        update: bool,
    },
    /// Count the instructions of the core, the codec and the log, against what they were; exit code 3
    /// if there is no valgrind to count with
    BenchGuard(guard::Args),
    /// Check the answers of the HTTP API against its OpenAPI document, with Schemathesis
    Contract {
        /// The seed of the requests
        #[arg(long, default_value_t = 1)]
        seed: u64,
    },
    /// Check the files in `deploy/`, and run their commands in network namespaces
    Deploy(deploy::Args),
    /// Build the last release, and upgrade and roll back a cluster under load
    Rolling,
    /// Build the last release, and fail if a load runs below 0.8 of its rate
    Speed,
    /// Back up into a bucket of SeaweedFS on this machine, and restore from it
    S3,
    /// Install clients of Kafka, their test suites and three programs, and test a cluster with each
    Kafka(kafka::Args),
    /// Build the simulator for WebAssembly, and compare its traces with those of the native build
    Wasm,
    /// Everything that takes longer than a change can wait for, within hours; ends with a table
    Nightly(nightly::Args),
    /// Build the packages for Linux and macOS into target/dist, and test those that run here
    Dist,
    /// Put the documents and the playground into target/site, for any static host
    Site,
    /// Check the page in `web/`: its types, its drawing, and the whole of it in Chromium
    Page,
    /// Test the package in `python/` with real clusters
    Python,
    /// Format the code, and apply what clippy can repair (writes into the tree)
    Fix,
}

fn main() -> ExitCode {
    let result = match Args::parse().task {
        Task::Test { rest } => check::all(!rest),
        Task::Verify => check::verify(),
        Task::Lint => lint::all(),
        Task::E2e { name, scale, seed } => check::e2e(name, scale, seed),
        Task::Tables { arguments } => step("tables", tables_command().args(arguments)),
        Task::Model { arguments } => step("model check", model_command().args(arguments)),
        Task::SeededBugs { bug, budget, starts, fast } => {
            seeded::run(bug.as_deref(), budget, starts, fast)
        }
        Task::Fuzz { targets, seconds, jobs, update } => {
            fuzz::run(&fuzz::Options { targets, seconds, jobs, update })
        }
        Task::BenchGuard(args) => match guard::run(&args) {
            Ok(guard::Outcome::Judged) => Ok(()),
            Ok(guard::Outcome::NotRun) => return ExitCode::from(3),
            Err(error) => Err(error),
        },
        Task::Contract { seed } => contract::run(seed),
        Task::Deploy(args) => deploy::run(&args),
        Task::Rolling => release::rolling(),
        Task::Speed => release::speed(),
        Task::S3 => s3::run(),
        Task::Kafka(args) => kafka::run(&args),
        Task::Wasm => wasm::check(),
        Task::Nightly(args) => nightly::run(&args),
        Task::Dist => dist::run(),
        Task::Site => site::run(),
        Task::Page => page::check(),
        Task::Python => python::check(),
        Task::Fix => fix(),
    };
    match result.and(skipped::report()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            println!("\nxtask: FAILED: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn exists(tool: &str) -> bool {
    find(tool).is_some()
}

/// Returns the path of an installed program.
fn find(tool: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH")?;
    std::env::split_paths(&path).map(|dir| dir.join(tool)).find(|file| file.is_file())
}

fn cargo(arguments: &[&str]) -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` has set these for xtask. Build scripts watch them, so Cargo would build again what a
    // plain `cargo test` has built.
    for (name, _) in std::env::vars_os() {
        let text = name.to_string_lossy();
        if text.starts_with("CARGO_PKG_") || text.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command.args(arguments).env(skipped::VARIABLE, skipped::file());
    command
}

fn step(name: &str, command: &mut Command) -> anyhow::Result<()> {
    println!("\n== {name}");
    let begun = Instant::now();
    let status = command.status().with_context(|| format!("{name}: cannot be started"))?;
    println!("== {name}: {:.0} s", begun.elapsed().as_secs_f64());
    if !status.success() {
        bail!("{name} ({status})");
    }
    Ok(())
}

/// Returns the output of a tool.
fn output(mut command: Command) -> anyhow::Result<String> {
    let program = command.get_program().display().to_string();
    let output = command.output().with_context(|| format!("{program} cannot be started"))?;
    if !output.status.success() {
        bail!("{program} ({})", output.status);
    }
    Ok(String::from_utf8(output.stdout)?)
}

/// Measurements of other systems, whose clients the product does not need: a workspace of its own.
const COMPARISONS: &str = "--manifest-path=bench/compare/Cargo.toml";

/// Format and lints of the comparisons.
fn comparisons() -> anyhow::Result<()> {
    step("format of the comparisons", &mut cargo(&["fmt", COMPARISONS, "--", "--check"]))?;
    let lints = ["clippy", COMPARISONS, "--all-targets", "--locked", "--quiet", "--"];
    step("lints of the comparisons", cargo(&lints).args(["-D", "warnings"]))
}

fn swarm_command() -> Command {
    cargo(&["run", "--profile=bench", "--locked", "--quiet", "--", "sim"])
}

/// Returns the command of the end-to-end tests. The arguments that follow are those of the test program.
///
/// The tests are those that `cargo test` builds: for one package alone, Cargo would build most
/// dependencies again, with fewer features.
fn e2e_command(program: &Path) -> Command {
    let mut command = cargo(&["test", "--test", "e2e", "--locked", "--", "--include-ignored"]);
    command.env(TEST_PROGRAM, program);
    command
}

/// Tells the tests in `crates/tercet` and `deploy/` which program they run.
const TEST_PROGRAM: &str = "TERCET_TEST_PROGRAM";

/// Builds the program as users do, and returns its path.
///
/// The full check starts its nodes with this one. They need so much less processor time than
/// those of `cargo test` that the second build pays.
fn program() -> anyhow::Result<PathBuf> {
    let build = ["build", "--release", "--locked", "--quiet", "--bin=tercet"];
    step("build of tercet", &mut cargo(&build))?;
    Ok(std::path::absolute(target().join("release/tercet"))?)
}

/// The directory of everything that is built.
fn target() -> PathBuf {
    std::env::var_os("CARGO_TARGET_DIR").map_or_else(|| "target".into(), PathBuf::from)
}

fn model_command() -> Command {
    cargo(&["run", "--profile=bench", "--locked", "--quiet", "--bin", "tercet-model", "--"])
}

fn tables_command() -> Command {
    let mut command =
        cargo(&["run", "--profile=bench", "--locked", "--quiet", "--package", "tercet-sim"]);
    command.args(["--example", "tables", "--"]);
    command
}

fn fix() -> anyhow::Result<()> {
    step(
        "clippy --fix",
        &mut cargo(&[
            "clippy",
            "--workspace",
            "--all-targets",
            "--fix",
            "--allow-dirty",
            "--allow-staged",
        ]),
    )?;
    step("format", &mut cargo(&["fmt", "--all"]))?;
    step("format of the comparisons", &mut cargo(&["fmt", COMPARISONS]))
}
