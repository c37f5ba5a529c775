//! `cargo xtask semver`: cargo-semver-checks compares the two public crates with their last release.
//!
//! A struct that is generated from the schema may get a further field. Messages grow that way, and
//! programs make them with `..Default::default()`. Every other finding fails, unless it is [`ANNOUNCED`].

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, ensure};

use crate::release::{self, RELEASE, obstacle};
use crate::{cargo, skipped, step, target};

const CRATES: [&str; 2] = ["tercet-client", "tercet-server"];
/// The version is pinned, because its report is read.
const TOOL: &str = "cargo-semver-checks@0.51.0";
/// In the report, this begins the findings of one lint.
const FAILURE: &str = "--- failure ";
/// The changes since [`RELEASE`] that have an upgrade step in the changelog, in the words of the tool.
const ANNOUNCED: [&str; 5] = [
    "enum_variant_added: variant Access:Lab",
    "enum_variant_added: variant Right:Monitor",
    "function_missing: function tercet_client::explain::stale_files",
    "inherent_method_missing: Secret::token_for_prefixes",
    "struct_pub_field_missing: field could_form of struct StatusResponse",
];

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

    let mut found = BTreeSet::new();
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
        let has_findings = report.contains(FAILURE);
        ensure!(checked.status.success() || has_findings, "{TOOL} could not check {name}");
        found.extend(breaks_in(&report)?);
    }
    for change in ANNOUNCED {
        ensure!(found.remove(change), "`{change}` is not found: take it out of ANNOUNCED");
    }
    ensure!(found.is_empty(), "not compatible with {RELEASE}: {found:#?}");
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

/// Returns the findings of a report as `lint: item`, without the new fields of generated structs.
fn breaks_in(report: &str) -> anyhow::Result<Vec<String>> {
    let mut breaks = Vec::new();
    for failure in report.split(FAILURE).skip(1) {
        let (lint, text) = failure.split_once(':').context("a failure names no lint")?;
        let (_, places) = text.split_once("\nFailed in:\n").context("a failure names no item")?;
        for place in places.lines().take_while(|line| !line.is_empty()) {
            let is_generated = place.contains("/generated/tercet.v1.rs:");
            if is_generated && lint == "constructible_struct_adds_field" {
                continue;
            }
            let item = place.rsplit_once(" in ").map_or(place, |(item, _file)| item);
            let item = item.trim_start().trim_end_matches(", previously");
            breaks.push(format!("{lint}: {item}"));
        }
    }
    Ok(breaks)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(lint: &str, places: &[&str]) -> String {
        let places = places.join("\n  ");
        format!(
            "\n--- failure {lint}: a title ---\n\nDescription:\nText.\n\nFailed in:\n  {places}\n"
        )
    }

    #[test]
    fn every_finding_but_a_new_field_of_a_generated_struct_is_a_break() {
        let new_fields = failure(
            "constructible_struct_adds_field",
            &["field A.b in src/generated/tercet.v1.rs:7", "field C.d in src/client.rs:7"],
        );
        let lost_field = failure(
            "struct_pub_field_missing",
            &["field e of struct A, previously in file src/generated/tercet.v1.rs:9"],
        );
        assert_eq!(
            breaks_in(&(new_fields + &lost_field)).unwrap(),
            [
                "constructible_struct_adds_field: field C.d",
                "struct_pub_field_missing: field e of struct A"
            ]
        );
    }

    #[test]
    fn a_report_of_another_shape_is_an_error() {
        assert!(breaks_in("--- failure function_missing: a title ---\n").is_err());
    }
}
