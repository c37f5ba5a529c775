//! `cargo xtask dist`: the program for people without a compiler. It puts into `target/dist`, for each
//! target, a wheel with the program and the Python package, the program alone, and their checksums.
//!
//! maturin makes the wheels, and Zig links for the other systems. Both come from PyPI. Each program that
//! this machine can run is tested; for the others the command says that they are not.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, bail, ensure};

use crate::{python, step};

/// The targets, and what `uname -s` and `uname -m` print on their machines. The programs for Linux are
/// static: they run with every C library.
const TARGETS: [(&str, &str); 4] = [
    ("x86_64-unknown-linux-musl", "Linux-x86_64"),
    ("aarch64-unknown-linux-musl", "Linux-aarch64"),
    ("x86_64-apple-darwin", "Darwin-x86_64"),
    ("aarch64-apple-darwin", "Darwin-arm64"),
];
/// No profile may have this name, because Cargo would build in the same directory.
const DIST: &str = "target/dist";
/// The virtual environments: one with the tools, and one in which packages are tried.
const TOOLS: &str = "target/dist-tools";
const TRIAL: &str = "target/dist-trial";

pub(crate) fn run() -> anyhow::Result<()> {
    build()?;
    let untested = test()?;
    println!("\nReady in {DIST}. Nothing is published. This publishes the wheels on PyPI:");
    println!("  {TOOLS}/bin/maturin upload {DIST}/*.whl");
    for line in untested {
        println!("NOT TESTED: {line}");
    }
    Ok(())
}

pub(crate) fn build() -> anyhow::Result<()> {
    let names = TARGETS.map(|(target, _)| target);
    step("targets", Command::new("rustup").args(["target", "add"]).args(names))?;
    let tools = environment(TOOLS)?;
    step("tools", pip(&tools).args(["maturin==1.17.3", "ziglang==0.17.1"]))?;
    if Path::new(DIST).exists() {
        fs::remove_dir_all(DIST)?;
    }
    // maturin finds Zig with the Python of the tools.
    let path = std::env::var_os("PATH").unwrap_or_default();
    let paths = std::iter::once(fs::canonicalize(&tools)?).chain(std::env::split_paths(&path));
    let path = std::env::join_paths(paths)?;
    for (target, system) in TARGETS {
        let mut maturin = Command::new(tools.join("maturin"));
        maturin.env("PATH", &path);
        // On macOS, the client for S3 verifies certificates with frameworks that only Apple's SDK has.
        let has_s3 = target.contains("linux") || cfg!(target_os = "macos");
        let features = if has_s3 { "--features=s3,mimalloc" } else { "--features=mimalloc" };
        maturin.args(["build", "--profile=packaged", features, "--zig"]);
        maturin.args(["--target", target, "--out", DIST]);
        if target.contains("linux") {
            maturin.args(["--compatibility", "manylinux2014", "musllinux_1_1"]);
        }
        step(target, &mut maturin)?;
        fs::copy(Path::new("target").join(target).join("packaged/tercet"), program(system))?;
    }
    let sums = "sha256sum * > SHA256SUMS";
    step("checksums", Command::new("sh").args(["-c", sums]).current_dir(DIST))
}

/// Tries every program that runs on this machine, and both ways to install one with `pip`. Returns a line
/// for each program that does not run here.
pub(crate) fn test() -> anyhow::Result<Vec<String>> {
    println!("\n== tests: a submit, `kill -9` of the leader, a submit");
    let mut untested = Vec::new();
    for program in TARGETS.map(|(_, system)| program(system)) {
        match Command::new(&program).arg("--version").output() {
            Ok(_) => try_out(&program)?,
            Err(error) => untested.push(format!("{}: {error}", program.display())),
        }
    }
    let from_wheel = ["--no-index", "--find-links", DIST, "tercet"];
    for arguments in [&from_wheel[..], &["."]] {
        let trial = environment(TRIAL)?;
        step(&format!("pip install {}", arguments.join(" ")), pip(&trial).args(arguments))?;
        try_out(&trial.join("tercet"))?;
        python::try_installed(&trial)?;
    }
    Ok(untested)
}

fn program(system: &str) -> PathBuf {
    Path::new(DIST).join(format!("tercet-{system}"))
}

/// Makes an empty virtual environment, and returns the directory of its programs.
pub(crate) fn environment(path: &str) -> anyhow::Result<PathBuf> {
    let python = ["-m", "venv", "--clear", path];
    step(path, Command::new("python3").args(python))?;
    Ok(Path::new(path).join("bin"))
}

pub(crate) fn pip(environment: &Path) -> Command {
    let mut command = Command::new(environment.join("pip"));
    command.args(["install", "--quiet", "--disable-pip-version-check"]);
    command
}

/// Runs `tercet dev`, and kills the leader between two submits. The file of the next leader must have both
/// values.
fn try_out(program: &Path) -> anyhow::Result<()> {
    let dir = Path::new(TRIAL).join("data");
    if dir.exists() {
        fs::remove_dir_all(&dir)?;
    }
    let name = program.display();
    let mut child = Command::new(program)
        .arg("dev")
        .arg("--dir")
        .arg(&dir)
        .args(["--client-port", "17101", "--peer-port", "17201"])
        .stdin(Stdio::piped())
        .spawn()
        .with_context(|| name.to_string())?;
    let mut stdin = child.stdin.take().context("it was asked for")?;
    stdin.write_all(b"submit before\ncrash leader\nsubmit after\nquit\n")?;
    let status = child.wait()?;
    ensure!(status.success(), "{name} dev: {status}; its logs are in {}", dir.display());
    let is_whole = |node: u8| {
        let values = fs::read_to_string(dir.join(format!("n{node}/values.log")));
        values.is_ok_and(|values| values == "write before\nwrite after\n")
    };
    if !(1..=3).any(is_whole) {
        bail!("{name} dev: no node has both values; their logs are in {}", dir.display());
    }
    println!("{name}: passed");
    Ok(())
}

#[cfg(test)]
mod tests {
    #[test]
    fn the_packages_inherit_no_exception_of_the_tests() {
        let manifest: toml::Table = include_str!("../../Cargo.toml").parse().unwrap();
        let (dev, packaged) = (&manifest["profile"]["dev"], &manifest["profile"]["packaged"]);
        for name in dev["package"].as_table().unwrap().keys() {
            let level = packaged["package"].get(name).map(|package| &package["opt-level"]);
            assert_eq!(level, Some(&packaged["opt-level"]), "{name}");
        }
        assert_eq!(dev["overflow-checks"], true.into());
    }
}
