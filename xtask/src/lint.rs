//! The checks that read the source and run none of it.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::ensure;

use crate::skipped::{self, has_tool};
use crate::{cargo, output, seeded, step, target};

/// The most crates that a server may be made of.
const SERVER_CRATES_MAX: usize = 300;

pub(crate) fn all() -> anyhow::Result<()> {
    rust()?;
    dependencies()?;
    if has_tool("the patches of seeded bugs, and the lints of Python", "git")? {
        seeded::check()?;
        python()?;
    }
    if has_tool("lints of Java", "javac")? {
        java()?;
    }
    if has_tool("workflows", "actionlint")? {
        step("workflows", &mut Command::new("actionlint"))?;
    }
    Ok(())
}

fn rust() -> anyhow::Result<()> {
    // A newer Rust brings new lints, which are not the fault of a change.
    let version = concat!("cargo ", env!("CARGO_PKG_RUST_VERSION"), ".");
    let is_strict = skipped::is_ci() || output(cargo(&["--version"]))?.starts_with(version);
    let warnings = if is_strict { "-Dwarnings" } else { "-Wwarnings" };
    if has_component("fmt", "rustfmt")? {
        step("format", &mut cargo(&["fmt", "--all", "--", "--check"]))?;
    }
    if has_component("clippy", "clippy")? {
        let clippy = |name, selection: &[&str]| {
            step(
                name,
                compile(&["clippy", "--locked", "--quiet"]).args(selection).args(["--", warnings]),
            )
        };
        let of_nightly = ["--features=tercet/s3", "--test=s3", "--test=rolling"];
        clippy("lints", &[&["--workspace", "--all-targets"][..], &of_nightly].concat())?;
        clippy("lints without features", &["--package=tercet-server", "--no-default-features"])?;
    }
    let docs = ["doc", "--workspace", "--no-deps", "--locked", "--quiet"];
    // With these, the dependencies have the features with which clippy has just built them.
    let as_linted = ["--lib", "--bins", "--examples", "--features=tercet/s3"];
    step("docs", compile(&docs).args(as_linted).env("RUSTDOCFLAGS", warnings))
}

/// The lints have a directory of their own, so that tests need not wait for Cargo's lock.
fn compile(arguments: &[&str]) -> Command {
    let mut command = cargo(arguments);
    command.env("CARGO_TARGET_DIR", target().join("lint"));
    command
}

fn has_component(command: &str, component: &str) -> anyhow::Result<bool> {
    let is_installed = output(cargo(&[command, "--version"])).is_ok();
    if !is_installed {
        skipped::add(
            &format!("cargo {command}"),
            &format!("run `rustup component add {component}`"),
        )?;
    }
    Ok(is_installed)
}

fn dependencies() -> anyhow::Result<()> {
    let tree = ["tree", "--locked", "--package=tercet-server", "--edges=normal", "--prefix=none"];
    let tree = output(cargo(&tree))?;
    let crates: BTreeSet<&str> = tree.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    let count = crates.len();
    ensure!(count <= SERVER_CRATES_MAX, "a server has {count} crates: at most {SERVER_CRATES_MAX}");
    // Only the nightly builds these, and it would be the first to meet a stale lock file.
    for workspace in ["bench/compare", "fuzz/engine"] {
        let manifest = format!("--manifest-path={workspace}/Cargo.toml");
        let check = ["update", "--workspace", "--locked", "--quiet", &manifest];
        step(&format!("the lock file of {workspace}"), &mut cargo(&check))?;
    }
    if has_tool("licences and bans", "cargo-deny")? {
        let deny = ["deny", "--workspace", "--locked", "check", "bans", "licenses", "sources"];
        step("licences and bans", &mut cargo(&deny))?;
    }
    Ok(())
}

fn python() -> anyhow::Result<()> {
    let files = files_to_lint(&["*.py"])?;
    if !files.is_empty() && has_tool("lints of Python", "ruff")? {
        step("lints of Python", Command::new("ruff").arg("check").args(&files))?;
    }
    let is_test = |part: &str| {
        matches!(part, "test" | "tests" | "conformance" | "conftest.py")
            || part.starts_with("test_")
    };
    let source: Vec<_> = files.iter().filter(|file| !file.split('/').any(is_test)).collect();
    if !source.is_empty() && has_tool("types of Python", "mypy")? {
        step("types of Python", Command::new("mypy").args(source))?;
    }
    Ok(())
}

/// Compiles the skeleton and the node of the tests apart, because both are the class `Node`.
fn java() -> anyhow::Result<()> {
    for directory in ["skeletons/java", "tests/nodes"] {
        let mut javac = Command::new("javac");
        javac.args(["--release=25", "-Xlint:all", "-Werror", "-d"]);
        javac.arg(target().join("lint/java").join(directory));
        javac.arg("crates/tercet-class/skeletons/java/Json.java");
        javac.arg(format!("crates/tercet-class/{directory}/Node.java"));
        step(&format!("lints of Java in {directory}"), &mut javac)?;
    }
    Ok(())
}

/// Returns the repository's files that match, committed or not, but for those in `.ci/lint-exempt`.
pub(crate) fn files_to_lint(patterns: &[&str]) -> anyhow::Result<Vec<String>> {
    let exempt = fs::read_to_string(".ci/lint-exempt")?;
    let mut git = Command::new("git");
    git.args(["ls-files", "-z", "--cached", "--others", "--exclude-standard"]).args(patterns);
    let is_linted =
        |file: &&str| Path::new(file).is_file() && !exempt.lines().any(|line| line == *file);
    Ok(output(git)?.split('\0').filter(is_linted).map(str::to_owned).collect())
}

/// Generates the code of the wire schema anew, and compares it with what is checked in.
pub(crate) fn generated_code() -> anyhow::Result<()> {
    let fresh = target().join("generated");
    let generate = ["run", "--locked", "--quiet", "--package=tercet-codegen"];
    step("generated code", cargo(&generate).arg(&fresh))?;
    for file in fs::read_dir(fresh)? {
        let file = file?;
        let kept = Path::new("crates/tercet-client/src/generated").join(file.file_name());
        ensure!(
            fs::read(&kept)? == fs::read(file.path())?,
            "{} is stale: cargo run -p tercet-codegen",
            kept.display()
        );
    }
    Ok(())
}
