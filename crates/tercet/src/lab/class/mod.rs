//! A student's own Raft node: `tercet lab new`, `tercet lab grade` and `tercet lab grade-class`.

pub(crate) mod args;
mod folder;
mod grade;
mod report;
mod submission;
mod table;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use serde_json::json;
use tercet_class::skeleton::{ASSIGNMENT, SKELETONS};
use tercet_class::{Program, shell_word};

use self::args::{NewArgs, ProgramArgs};
use super::usage;
use crate::output::{self, line};
pub(super) use folder::grade_class;
pub(super) use grade::grade;

/// Returns the program, if there is one, and makes sure that its processes end with this one.
pub(crate) fn program_of(args: &ProgramArgs) -> anyhow::Result<Option<Program>> {
    let program = args.program();
    if program.is_some() {
        end_programs_on_signal()?;
    }
    Ok(program)
}

fn end_programs_on_signal() -> anyhow::Result<()> {
    crate::dev::on_signal(|code| {
        tercet_class::end_all();
        std::process::exit(code);
    })
}

/// Writes a skeleton and the assignment.
pub(crate) fn new(args: &NewArgs, json: bool) -> anyhow::Result<u8> {
    let skeleton = SKELETONS.iter().find(|it| it.language.eq_ignore_ascii_case(&args.lang));
    let skeleton = skeleton.expect("clap accepts only these languages");
    let files = skeleton.files.iter().copied().chain([("README.md", ASSIGNMENT)]);
    let files: Vec<(PathBuf, &str)> =
        files.map(|(name, text)| (args.dir.join(name), text)).collect();
    if let Some((path, _)) = files.iter().find(|(path, _)| path.symlink_metadata().is_ok()) {
        let path = path.display();
        return Err(usage(format!("{path} exists, and nothing was written: name a new directory")));
    }
    let dir = args.dir.display().to_string();
    make_dir(&args.dir)?;
    for (path, text) in &files {
        write(path, text)?;
    }
    if json {
        let files: Vec<_> = files.iter().map(|(path, _)| path.display().to_string()).collect();
        line(json!({"files": files, "build": skeleton.build, "run": skeleton.run}).to_string())?;
        return Ok(0);
    }
    let build = skeleton.build.map_or_else(String::new, |build| format!("  {build}\n"));
    output::text(format!(
        "The assignment is {}. Write Raft into {}, and grade it:\n  cd {}\n{build}  tercet lab grade -- {}",
        args.dir.join("README.md").display(),
        files[0].0.display(),
        shell_word(&dir),
        skeleton.run
    ))?;
    Ok(0)
}

fn write(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text).with_context(|| format!("{} cannot be written", path.display()))
}

fn make_dir(dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir)
        .with_context(|| format!("the directory {} cannot be made", dir.display()))
}
