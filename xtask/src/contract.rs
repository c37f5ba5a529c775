//! `cargo xtask contract`: Schemathesis sends three nodes requests that it derives from their OpenAPI
//! document, and checks each answer against that document.

use std::process::Command;

use crate::{dist, program, step};

const TEST: &str = "conformance/openapi";

pub(crate) fn run(seed: u64) -> anyhow::Result<()> {
    let tercet = program()?;
    let programs = dist::environment("target/contract-tools")?;
    let requirements = format!("{TEST}/requirements.txt");
    step("Schemathesis", dist::pip(&programs).args(["--requirement", &requirements]))?;
    let mut check = Command::new(programs.join("python"));
    check.arg(format!("{TEST}/run.py")).arg(tercet).arg(seed.to_string());
    check.env("PYTHONPATH", std::path::absolute("python")?);
    step("the contract of HTTP", check.env("PYTHONDONTWRITEBYTECODE", "1"))
}
