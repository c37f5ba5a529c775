//! Checks the page in `web/`: its types, its drawing, and the whole of it in Chromium.

use std::path::PathBuf;
use std::process::Command;

use crate::skipped::{self, has_tool};
use crate::{find, lint, program, step, wasm};

/// Runs the checks, and lists those as skipped that this machine cannot run.
pub(crate) fn check() -> anyhow::Result<()> {
    if !has_tool("the page", "npm")? {
        return Ok(());
    }
    if let Err(error) = npm("packages of the page", &["ci", "--no-audit", "--no-fund"]) {
        return skipped::add("the page", &format!("npm cannot install the {error}"));
    }
    npm("types of the page", &["run", "--silent", "check"])?;
    students_nodes()?;
    if has_tool("lints of JavaScript", "git")? {
        let mut eslint = Command::new("web/node_modules/.bin/eslint");
        eslint.args(["--config=web/eslint.config.mjs", "--max-warnings=0"]);
        step(
            "lints of JavaScript",
            eslint.args(lint::files_to_lint(&["*.js", "*.mjs", "*.cjs"])?),
        )?;
    }
    if let Some(command) = wasm::missing()? {
        return skipped::add("tests of the page", &format!("run `{command}`"));
    }
    let built = [("TERCET_WASM", wasm::build()?), ("TERCET", program()?)];
    step("tests of the page", command(&["test", "--silent"]).envs(built.clone()))?;
    if chromium().is_none() {
        return skipped::add("the page in a browser", NO_CHROMIUM);
    }
    step("the page in a browser", command(&["run", "--silent", "browser"]).envs(built))
}

/// Checks the JavaScript of `tercet-class`, which lies outside of `web/` but needs its tools.
fn students_nodes() -> anyhow::Result<()> {
    let mut prettier = Command::new("web/node_modules/.bin/prettier");
    prettier.args(["--check", "--log-level=warn", "--config=web/.prettierrc.json"]);
    step("format of students' nodes", prettier.arg("crates/tercet-class/**/*.js"))?;
    let mut tsc = Command::new("web/node_modules/.bin/tsc");
    step("types of the skeleton", tsc.args(["--project", "crates/tercet-class"]))
}

pub(crate) const NO_CHROMIUM: &str = "chromium is not on the PATH, and CHROMIUM is not set";

pub(crate) fn chromium() -> Option<PathBuf> {
    std::env::var_os("CHROMIUM")
        .map(PathBuf::from)
        .or_else(|| find("chromium-headless-shell"))
        .or_else(|| find("chromium"))
}

pub(crate) fn npm(name: &str, arguments: &[&str]) -> anyhow::Result<()> {
    step(name, &mut command(arguments))
}

fn command(arguments: &[&str]) -> Command {
    let mut npm = Command::new("npm");
    npm.args(arguments).current_dir("web");
    npm
}
