//! Builds the simulator for WebAssembly, and compares its traces with those of the program.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::ensure;

use crate::{cargo, output, program, skipped, step, target};

const TARGET: &str = "wasm32-unknown-unknown";
/// Without this flag, the linker pads each address to five bytes.
const RUSTFLAGS: &str = "-D warnings -C link-arg=--compress-relocations";
/// The largest size of the compressed module, in bytes.
pub(crate) const SIZE_MAX: usize = 940_000;

/// Builds the module, and checks it. Says what is missing if it cannot.
pub(crate) fn check() -> anyhow::Result<()> {
    if let Some(command) = missing()? {
        return skipped::add("build for WebAssembly", &format!("run `{command}`"));
    }
    let module = build()?;
    let size = Command::new("gzip").args(["-9", "-c"]).arg(&module).output()?.stdout.len();
    println!("the module has {size} bytes, compressed");
    ensure!(size <= SIZE_MAX, "the module is larger than {SIZE_MAX} bytes");
    if !skipped::has_tool("traces of the build for WebAssembly", "node")? {
        return Ok(());
    }
    let mut node = Command::new("node");
    node.args(["--test", "web/test/program/traces.test.js"]);
    node.env("TERCET", program()?).env("TERCET_WASM", module);
    step("traces of the build for WebAssembly", &mut node)
}

/// Returns the command that installs what the build lacks.
pub(crate) fn missing() -> anyhow::Result<Option<String>> {
    let mut rustc = Command::new(std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into()));
    rustc.args(["--print", "target-libdir", "--target", TARGET]);
    let is_there = Path::new(output(rustc)?.trim()).is_dir();
    Ok((!is_there).then(|| format!("rustup target add {TARGET}")))
}

/// Builds the module, and returns its path.
pub(crate) fn build() -> anyhow::Result<PathBuf> {
    let arguments =
        ["build", "--package", "tercet-wasm", "--target", TARGET, "--locked", "--quiet"];
    let mut command = cargo(&arguments);
    step("build for WebAssembly", command.args(["--profile", "wasm"]).env("RUSTFLAGS", RUSTFLAGS))?;
    Ok(std::path::absolute(target().join(TARGET).join("wasm/tercet_wasm.wasm"))?)
}
