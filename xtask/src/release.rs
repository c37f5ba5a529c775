//! The last release, from git, and the checks against its program: `cargo xtask rolling` and `speed`.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::{TEST_PROGRAM, cargo, output, skipped, step, target};

/// The last release, 0.4.0.
pub(crate) const RELEASE: &str = "434eb9f9";

/// Returns why the release cannot be had here, if there is a reason.
pub(crate) fn obstacle() -> Option<String> {
    let mut find = Command::new("git");
    find.args(["cat-file", "-e", RELEASE]);
    output(find).err().map(|_| format!("it needs git, and a clone with the revision {RELEASE}"))
}

/// Unpacks the source of a release, and returns its directory.
pub(crate) fn source(release: &str) -> anyhow::Result<PathBuf> {
    let source = std::path::absolute(target().join(release))?;
    let archive = source.with_extension("tar");
    fs::create_dir_all(&source)?;
    step("archive", Command::new("git").args(["archive", release, "--output"]).arg(&archive))?;
    step("source", Command::new("tar").arg("-xf").arg(&archive).arg("-C").arg(&source))?;
    Ok(source)
}

/// Builds the program of a release, and returns its path.
pub(crate) fn program(release: &str) -> anyhow::Result<PathBuf> {
    let source = source(release)?;
    let mut build = cargo(&["build", "--release", "--locked", "--quiet", "--bin=tercet"]);
    step(release, build.current_dir(&source).env("CARGO_TARGET_DIR", source.join("target")))?;
    Ok(source.join("target/release/tercet"))
}

/// Upgrades a cluster from the release and back, under load.
pub(crate) fn rolling() -> anyhow::Result<()> {
    if let Some(why) = obstacle() {
        return skipped::add("the rolling upgrade", &why);
    }
    let mut test = cargo(&["test", "--locked", "--test=rolling", "--", "--nocapture"]);
    test.arg("--test-threads=1");
    test.env(TEST_PROGRAM, crate::program()?).env("TERCET_RELEASE", program(RELEASE)?);
    step("the rolling upgrade", &mut test)
}

/// Runs the loads of `bench/compare` on this program and on the release, in turn.
pub(crate) fn speed() -> anyhow::Result<()> {
    if let Some(why) = obstacle() {
        return skipped::add("the comparison with the last release", &why);
    }
    let tercet = crate::program()?;
    let mut compare = cargo(&[
        "run",
        "--release",
        "--locked",
        "--quiet",
        "--manifest-path=bench/compare/Cargo.toml",
    ]);
    compare.args(["--", "--only=tercet,release", "--runs=5", "--seconds=2", "--rest=5"]);
    compare.arg("--tercet").arg(tercet).arg("--dir").arg(target());
    step("the comparison with the last release", compare.arg("--release").arg(program(RELEASE)?))
}
