//! `cargo xtask deploy`: the checks of the files in `deploy/`. They are tests in Python, which list
//! themselves as skipped if they lack a tool.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use crate::{TEST_PROGRAM, exists, output, program, skipped, step, target};

/// The packages of conda-forge that the nightly checks need, each with one of its programs.
const TOOLS: [(&str, &str); 5] = [
    ("kubernetes-server", "kube-apiserver"),
    ("kubernetes-client", "kubectl"),
    ("etcd", "etcd"),
    ("docker-compose", "docker-compose"),
    ("prometheus", "prometheus"),
];

#[derive(clap::Args, Default)]
pub(crate) struct Args {
    /// Run the checks of the nightly instead, and install their tools with micromamba
    #[arg(long)]
    nightly: bool,
    /// Test this program, and build none
    #[arg(long)]
    program: Option<PathBuf>,
}

pub(crate) fn run(args: &Args) -> anyhow::Result<()> {
    tests(args)?.iter().try_for_each(|why| skipped::add("deploy/", why))
}

/// Runs the checks of the nightly. Returns those that were not run, each with the reason.
pub(crate) fn night() -> anyhow::Result<Vec<String>> {
    tests(&Args { nightly: true, program: None })
}

fn tests(args: &Args) -> anyhow::Result<Vec<String>> {
    let python = std::env::var_os("TERCET_TEST_PYTHON").unwrap_or_else(|| "python3".into());
    let mut probe = Command::new(&python);
    probe.args(["-c", "import yaml"]);
    if output(probe).is_err() {
        return Ok(vec!["Python with PyYAML is not installed".to_owned()]);
    }
    let mut tests = Command::new(python);
    tests.args(["-B", "-m", "unittest", "discover", "--verbose", "--start-directory=deploy/tests"]);
    if args.nightly {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let folders = std::env::split_paths(&path).chain([install()?]);
        tests.arg("--pattern=nightly_*.py").env("PATH", std::env::join_paths(folders)?);
    }
    tests.env(TEST_PROGRAM, args.program.clone().map_or_else(program, Ok)?);
    let list = skipped::file().with_extension("deploy");
    fs::write(&list, "")?;
    let tested = step("the files of deploy/", tests.env(skipped::VARIABLE, &list));
    let not_run = fs::read_to_string(&list)?;
    fs::remove_file(list)?;
    tested.map(|()| not_run.lines().map(str::to_owned).collect())
}

/// Installs the tools of the nightly if micromamba is there, and returns their folder.
fn install() -> anyhow::Result<PathBuf> {
    let prefix = std::path::absolute(target().join("deploy-tools"))?;
    let programs = prefix.join("bin");
    if exists("micromamba") && !TOOLS.iter().all(|(_, program)| programs.join(program).is_file()) {
        let mut create = Command::new("micromamba");
        create.args(["create", "--yes", "--quiet", "--channel=conda-forge", "--prefix"]);
        step("tools for deploy/", create.arg(prefix).args(TOOLS.map(|(package, _)| package)))?;
    }
    Ok(programs)
}
