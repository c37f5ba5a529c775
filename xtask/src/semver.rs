//! `cargo xtask semver`: cargo-semver-checks compares the two public crates with their last release.
//!
//! One finding is allowed: a struct that is generated from the schema has a further field. Messages grow
//! that way, and programs make them with `..Default::default()`.

use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::release::{self, RELEASE, obstacle};
use crate::{cargo, skipped, step, target};

const CRATES: [&str; 2] = ["tercet-client", "tercet-server"];
/// The version is pinned, because its report is read.
const TOOL: &str = "cargo-semver-checks@0.51.0";

pub(crate) fn run() -> anyhow::Result<()> {
    if let Some(why) = obstacle() {
        return skipped::add("semver", &why);
    }
    let dir = std::path::absolute(target().join("semver"))?;
    let mut install = cargo(&["install", TOOL, "--locked", "--debug", "--quiet", "--root"]);
    step(TOOL, install.arg(&dir).env("CARGO_PROFILE_DEV_DEBUG", "false"))?;
    let source = release::source(RELEASE)?;
    // In one directory, Cargo could take the crates of one source for those of the other.
    let (released, current) = (source.join("target"), dir.join("current"));
    describe(&source, &released)?;
    describe(Path::new("."), &current)?;

    let mut broken = Vec::new();
    for name in CRATES {
        println!("\n== {name} against {RELEASE}");
        let mut check = Command::new(dir.join("bin/cargo-semver-checks"));
        // A new version number must not excuse anything.
        check.args(["semver-checks", "--release-type=minor", "--color=never"]);
        let items = format!("doc/{}.json", name.replace('-', "_"));
        check.arg("--baseline-rustdoc").arg(released.join(&items));
        check.arg("--current-rustdoc").arg(current.join(&items));
        let checked = check.output().with_context(|| format!("{TOOL} cannot be started"))?;
        let report = String::from_utf8_lossy(&checked.stdout);
        print!("{report}{}", String::from_utf8_lossy(&checked.stderr));
        if has_only_new_generated_fields(&report) {
            println!("== {name}: these are new fields of generated structs, which are allowed");
        } else if !checked.status.success() {
            broken.push(name);
        }
    }
    ensure!(broken.is_empty(), "not compatible with {RELEASE}: {}", broken.join(", "));
    Ok(())
}

/// Lets rustdoc describe the crates of a source, with their default features. The tool could do that
/// itself, but would ignore `Cargo.lock`, and compile the dependencies again for each crate.
fn describe(source: &Path, build: &Path) -> anyhow::Result<()> {
    let flags = "-Zunstable-options --output-format=json --document-private-items \
                 --document-hidden-items --cap-lints=allow";
    let mut doc = cargo(&["doc", "--lib", "--no-deps", "--locked", "--quiet"]);
    doc.args(CRATES.map(|name| format!("--package={name}"))).current_dir(source);
    doc.env("CARGO_TARGET_DIR", build).env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", flags);
    step(&format!("the items of {}", source.display()), &mut doc)
}

/// Returns whether a report has findings, and all are of the allowed kind.
fn has_only_new_generated_fields(report: &str) -> bool {
    let is_allowed = |failure: &str| {
        let Some((head, places)) = failure.split_once("\nFailed in:\n") else { return false };
        let mut places = places.lines().take_while(|line| !line.is_empty());
        head.starts_with("constructible_struct_adds_field:")
            && places.all(|place| place.contains("/generated/tercet.v1.rs:"))
    };
    report.contains("--- failure ") && report.split("--- failure ").skip(1).all(is_allowed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_new_fields_of_generated_structs_are_allowed() {
        let failure = |lint: &str, places: &[&str]| {
            let places: String =
                places.iter().map(|at| format!("  field A.b in {at}:7\n")).collect();
            format!(
                "\n--- failure {lint}: a title ---\n\nDescription:\nText.\n\nFailed in:\n{places}"
            )
        };
        let (adds, generated) = ("constructible_struct_adds_field", "src/generated/tercet.v1.rs");
        let allowed = failure(adds, &[generated, generated]);
        assert!(has_only_new_generated_fields(&allowed));
        for report in [
            String::new(),
            failure(adds, &[generated, "src/config.rs"]),
            allowed + &failure("struct_pub_field_missing", &[generated]),
        ] {
            assert!(!has_only_new_generated_fields(&report), "{report}");
        }
    }
}
