//! The full check, which every change must pass. It begins with `cargo test`, and reuses its artifacts.

use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::{
    TEST_PROGRAM, cargo, deploy, e2e_command, kafka, page, program, python, skipped, step, target,
    wasm,
};

/// The end-to-end tests that keep the disk busy. Beside them, the syncs of other tests would stall and
/// cause elections that no scenario expects.
const HEAVY: [&str; 6] =
    ["memory::", "bench::", "doctor::", "a_long_read", "a_long_life", "kafka::clients::idempotent"];

pub(crate) fn all(with_cargo_test: bool) -> anyhow::Result<()> {
    if with_cargo_test {
        cargo_test()?;
    }
    beside_lints(|| {
        let program = program()?;
        both(|| seeds(&program), || on_real_processes(&program))
    })
}

fn on_real_processes(program: &Path) -> anyhow::Result<()> {
    // The tests of Python and deploy/ mostly wait. They end before the browser starts, because deploy/ adds
    // network interfaces, and Chromium then drops its requests.
    let wasm_and_java = || wasm::check().and_then(|()| kafka::check());
    both(wasm_and_java, || both(python::check, || deploy::run(&deploy::Args::default())))?;
    page::check()?;
    // The first step of the faults also has the slow tests of the crates.
    faults(|| {
        let mut command = cargo(&["test", "--tests", "--locked", "--", "--ignored"]);
        command.env(TEST_PROGRAM, program);
        command
    })
}

/// Runs two checks at the same time.
fn both(
    first: impl FnOnce() -> anyhow::Result<()> + Send,
    second: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    std::thread::scope(|scope| {
        let first = scope.spawn(first);
        second().and(first.join().expect("a check does not panic"))
    })
}

/// Returns a command that gets only the processor time which other tests leave while they wait.
fn at_lowest_priority(program: &Path) -> Command {
    let mut command = Command::new("nice");
    command.args(["-n", "19"]).arg(program);
    command
}

fn seeds(program: &Path) -> anyhow::Result<()> {
    // 500 seeds are enough to meet every fault and every rare state.
    step("simulator", at_lowest_priority(program).args(["sim", "--seeds", "1..500"]))?;
    let with_streams = ["sim", "--streams", "--seeds", "1..250"];
    step("simulator, with streams", at_lowest_priority(program).args(with_streams))
}

pub(crate) fn verify() -> anyhow::Result<()> {
    cargo_test()?;
    beside_lints(|| wasm::check().and_then(|()| page::check()))
}

fn cargo_test() -> anyhow::Result<()> {
    step("cargo test", &mut cargo(&["test", "--locked", "--quiet"]))
}

/// Runs the lints in the background during the tests, and prints their output afterwards.
fn beside_lints(tests: impl FnOnce() -> anyhow::Result<()>) -> anyhow::Result<()> {
    let path = target().join("lint.log");
    let log = File::create(&path)?;
    println!("\n== the lints run in the background: {}", path.display());
    // `cargo test` may have replaced this program, and Linux then appends " (deleted)" to its name.
    let mut lints = at_lowest_priority(&std::env::current_exe()?.with_file_name("xtask"));
    lints.arg("lint");
    lints.env(skipped::VARIABLE, skipped::file()).stdout(log.try_clone()?).stderr(log);
    let mut lints = lints.spawn().context("the lints cannot be started")?;
    let tested =
        tests().inspect_err(|error| println!("\nFAILED: {error:#}; waiting for the lints"));
    let status = lints.wait()?;
    print!("{}", fs::read_to_string(path)?);
    tested?;
    ensure!(status.success(), "lints ({status})");
    Ok(())
}

pub(crate) fn e2e(
    name: Option<String>,
    scale: Option<String>,
    seed: Option<String>,
) -> anyhow::Result<()> {
    let program = program()?;
    let command = || {
        let mut command = e2e_command(&program);
        command.envs(scale.iter().map(|scale| ("TERCET_E2E_SCALE", scale)));
        command.envs(seed.iter().map(|seed| ("TERCET_E2E_SEED", seed)));
        command
    };
    match name {
        Some(name) => run("end-to-end faults", command(), &[&name]),
        None => faults(command),
    }
}

/// These tests use all processor time, which would disturb the timers of real nodes.
const GRADES: &str = "own_node::";

/// These tests expect only the elections that they stage. Beside a busy test, a leader can miss the
/// paper's short election timeout.
const LAB: [&str; 4] = ["lab::scenarios::", "lab_hosts::", "sheet::", "xmlrpc_stages_failures"];

fn faults(command: impl Fn() -> Command) -> anyhow::Result<()> {
    let later = HEAVY.into_iter().chain(LAB).chain([GRADES]).flat_map(|name| ["--skip", name]);
    run("end-to-end faults", command(), &later.collect::<Vec<_>>())?;
    run("the lab on real processes", command(), &LAB)?;
    run("end-to-end loads", command(), &HEAVY)?;
    run("grades of students' nodes", command(), &[GRADES])
}

fn run(name: &str, mut command: Command, filters: &[&str]) -> anyhow::Result<()> {
    // They mostly wait for elections and disks.
    step(name, command.args(["--test-threads=5", "--nocapture"]).args(filters))
}
