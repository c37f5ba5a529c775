//! Tests the package in `python/` with real clusters. Its lints are those of all Python, in `lint`.

use std::path::Path;
use std::process::Command;

use crate::{output, program, skipped, step};

const CHECK: &str = "tests of the Python package";

/// Runs the tests, or lists them as skipped if this machine lacks their tools.
pub(crate) fn check() -> anyhow::Result<()> {
    let mut imports = Command::new(interpreter());
    imports.args([
        "-c",
        "import pytest, xdist, confluent_kafka, kafka, grpc, maturin, aiohttp, fastapi, uvicorn",
    ]);
    if output(imports).is_err() {
        return skipped::add(CHECK, "they need Python with the packages of .ci/requirements.txt");
    }
    if !skipped::has_tool(CHECK, "openssl")? || !skipped::has_tool(CHECK, "ps")? {
        return Ok(());
    }
    let mut pytest = Command::new(interpreter());
    // They mostly wait for elections and leases.
    pytest.args(["-m", "pytest", "--quiet", "--numprocesses=4"]);
    step(CHECK, pytest.env("TERCET", program()?))
}

/// Uses the package that is installed in a virtual environment, whose programs are not on the path.
pub(crate) fn try_installed(programs: &Path) -> anyhow::Result<()> {
    const FAILOVER: &str = r#"
import importlib.metadata, pathlib, tercet.testing
assert pathlib.Path(tercet.__file__).with_name("py.typed").is_file()
assert any(it.group == "pytest11" for it in importlib.metadata.distribution("tercet").entry_points)
with tercet.testing.Cluster() as cluster:
    orders = cluster.client().stream("orders")
    orders.append("before")
    cluster.kill_leader()
    orders.append("after")
    assert [record.value for record in orders.read()] == [b"before", b"after"]
"#;
    let mut python = Command::new(std::path::absolute(programs.join("python"))?);
    step("the installed Python package", python.args(["-I", "-c", FAILOVER]).env("PATH", ""))
}

/// The same Python as that of the recipes.
fn interpreter() -> String {
    std::env::var("TERCET_TEST_PYTHON").unwrap_or_else(|_| "python3".to_owned())
}
