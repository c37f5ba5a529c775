//! The full check, which every change must pass. It begins with `cargo test`, and reuses its artifacts.

use std::process::Command;

use crate::{cargo, e2e_command, lint, page, program, step, wasm};

/// The end-to-end tests that keep the disk busy. Beside them, the syncs of other tests would stall and
/// cause elections that no scenario expects.
const HEAVY: [&str; 5] = ["memory::", "bench::", "doctor::", "a_long_read", "a_long_life"];

pub(crate) fn all(with_cargo_test: bool) -> anyhow::Result<()> {
    verify(with_cargo_test)?;
    // So many seeds meet every fault and every rare state.
    step("simulator", Command::new(program()?).args(["sim", "--seeds", "1..500"]))?;
    // `cargo test` has run the others.
    step(
        "long searches",
        &mut cargo(&["test", "--test", "tests", "--locked", "--quiet", "--", "--ignored"]),
    )?;
    faults(|| cargo(&["test", "--test", "faults", "--locked", "--", "--ignored"]))
}

pub(crate) fn verify(with_cargo_test: bool) -> anyhow::Result<()> {
    if with_cargo_test {
        step("cargo test", &mut cargo(&["test", "--locked", "--quiet"]))?;
    }
    lint::all()?;
    wasm::check()?;
    page::check()
}

pub(crate) fn e2e(
    name: Option<String>,
    scale: Option<String>,
    seed: Option<String>,
) -> anyhow::Result<()> {
    let command = || {
        let mut command = e2e_command();
        command.envs(scale.iter().map(|scale| ("TERCET_E2E_SCALE", scale)));
        command.envs(seed.iter().map(|seed| ("TERCET_E2E_SEED", seed)));
        command
    };
    match name {
        Some(name) => run("end-to-end faults", command(), &[&name]),
        None => faults(command),
    }
}

fn faults(command: impl Fn() -> Command) -> anyhow::Result<()> {
    run("end-to-end faults", command(), HEAVY.map(|name| ["--skip", name]).as_flattened())?;
    run("end-to-end loads", command(), &HEAVY)
}

fn run(name: &str, mut command: Command, filters: &[&str]) -> anyhow::Result<()> {
    // They mostly wait for elections and disks.
    step(name, command.args(["--test-threads=3", "--nocapture"]).args(filters))
}
