//! The checks that this machine cannot run. They are listed at the end, and fail where `CI=true`.
//!
//! The list is a file, because test programs add to it, too.

use std::fs::{self, File};
use std::io::{ErrorKind, Write as _};
use std::path::PathBuf;

use anyhow::ensure;

use crate::exists;

/// Names the list for a child process.
pub(crate) const VARIABLE: &str = "TERCET_SKIPPED";

/// Returns the path of the list: that of the xtask that started this one, or its own.
pub(crate) fn file() -> PathBuf {
    std::env::var_os(VARIABLE).map_or_else(own_file, PathBuf::from)
}

fn own_file() -> PathBuf {
    let program = std::env::current_exe().expect("xtask is a file");
    program.with_file_name(format!("skipped-{}.txt", std::process::id()))
}

pub(crate) fn add(check: &str, why: &str) -> anyhow::Result<()> {
    println!("\n== {check}: skipped: {why}");
    let mut list = File::options().create(true).append(true).open(file())?;
    Ok(list.write_all(format!("{check}: {why}\n").as_bytes())?)
}

/// Returns whether a tool is installed. If not, the check is listed as skipped.
pub(crate) fn has_tool(check: &str, tool: &str) -> anyhow::Result<bool> {
    let is_installed = exists(tool);
    if !is_installed {
        add(check, &format!("{tool} is not installed"))?;
    }
    Ok(is_installed)
}

pub(crate) fn is_ci() -> bool {
    std::env::var_os("CI").is_some_and(|value| value == "true")
}

/// Prints this process's own list, and deletes it.
pub(crate) fn report() -> anyhow::Result<()> {
    let list = match fs::read_to_string(own_file()) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        list => list?,
    };
    fs::remove_file(own_file())?;
    println!("\n== {} skipped (.ci/run installs missing tools)\n{list}", list.lines().count());
    ensure!(!is_ci(), "with CI=true, no check may be skipped");
    Ok(())
}
