//! The options of the commands that run a student's own Raft node.

use std::ffi::OsString;
use std::num::NonZero;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args as ClapArgs;
use clap::builder::{PossibleValuesParser, Resettable};
use tercet_class::skeleton::SKELETONS;
use tercet_class::{Allowed, Program, STAGES};
use tercet_text::parse_duration;

/// A program that runs as every node, in place of Tercet's own.
#[derive(ClapArgs, Debug)]
pub(crate) struct ProgramArgs {
    /// With PROGRAM: time limit for each of its answers, and three times that for its start; 0
    /// turns it off, for a debugger
    #[arg(long, default_value = "5s", requires = "program", value_name = "TIME", value_parser = parse_duration)]
    timeout: Duration,
    /// With PROGRAM: rules that it may break, or `deviations` for all harmless breaches; RULE:progress
    /// or RULE:safety allows more than a rule's mildest weight
    #[arg(
        long,
        requires = "program",
        value_name = "RULE",
        value_delimiter = ',',
        ignore_case = true,
        hide_possible_values = true,
        value_parser = PossibleValuesParser::new(Allowed::names())
    )]
    allow: Vec<String>,
    /// Command that runs your own Raft node; it is started once for each node
    #[arg(last = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

impl ProgramArgs {
    pub(crate) fn program(&self) -> Option<Program> {
        self.with_command(self.program.clone())
    }

    pub(crate) fn with_command(&self, command: Vec<OsString>) -> Option<Program> {
        let program = Program::new(command, Some(self.timeout).filter(|limit| !limit.is_zero()))?;
        Some(program.allowing(Allowed::named(&self.allow)))
    }
}

#[derive(ClapArgs, Debug)]
pub(crate) struct StageArgs {
    /// Grade only these stages
    #[arg(
        long = "stage",
        value_name = "NAME",
        value_delimiter = ',',
        ignore_case = true,
        value_parser = PossibleValuesParser::new(STAGES.map(|stage| stage.name))
    )]
    pub(crate) stages: Vec<String>,
    /// Seeds of the random scripts; a teacher can keep some private [default: 1..100]
    #[arg(long, value_name = "A..B")]
    pub(crate) seeds: Option<String>,
}

#[derive(ClapArgs, Debug)]
#[command(mut_arg("program", |program| program.required(true)))]
pub(crate) struct GradeArgs {
    #[command(flatten)]
    pub(crate) stages: StageArgs,
    /// Directory for the script and the trace of each stage that fails
    #[arg(long, default_value = "failures", value_name = "DIR")]
    pub(crate) failures: PathBuf,
    /// Write the results to a file as JUnit XML
    #[arg(long, value_name = "FILE")]
    pub(crate) junit: Option<PathBuf>,
    /// Write the results to a file as Gradescope's results.json
    #[arg(long, value_name = "FILE")]
    pub(crate) gradescope: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) program: ProgramArgs,
}

#[derive(ClapArgs, Debug)]
#[command(
    mut_arg("program", |arg| arg.help(
        "Command that runs a node, in the directory of each submission [default: that of the \
         skeleton whose node.py, node.js or Node.java it has]"
    )),
    mut_arg("timeout", |arg| arg.requires(Resettable::Reset).help(
        "Time limit for each answer of a node, and three times that for its start"
    )),
    mut_arg("allow", |arg| arg.requires(Resettable::Reset).help(
        "Rules that nodes may break, or `deviations` for all harmless breaches; RULE:progress or \
         RULE:safety allows more than a rule's mildest weight"
    ))
)]
pub(crate) struct GradeClassArgs {
    /// Folder with one directory for each submission
    pub(crate) folder: PathBuf,
    /// File for the table of grades
    #[arg(long, default_value = "grades.csv", value_name = "FILE")]
    pub(crate) csv: PathBuf,
    /// Directory for the report and the failing scripts of each submission
    #[arg(long, default_value = "reports", value_name = "DIR")]
    pub(crate) reports: PathBuf,
    /// Shell command that builds each submission first, such as `make`
    #[arg(long, value_name = "COMMAND")]
    pub(crate) build: Option<String>,
    /// Time limit for a whole submission, which gets no grade if it takes longer; 0 turns it off
    #[arg(long, default_value = "10m", value_name = "TIME", value_parser = parse_duration)]
    pub(crate) limit: Duration,
    /// Submissions that are graded at the same time [default: the number of cores]
    #[arg(long, value_name = "N")]
    pub(crate) jobs: Option<NonZero<usize>>,
    #[command(flatten)]
    pub(crate) stages: StageArgs,
    #[command(flatten)]
    pub(crate) program: ProgramArgs,
}

#[derive(ClapArgs, Debug)]
pub(crate) struct NewArgs {
    /// Language of the skeleton
    #[arg(
        long,
        default_value = "python",
        ignore_case = true,
        value_parser = PossibleValuesParser::new(SKELETONS.map(|skeleton| skeleton.language))
    )]
    pub(crate) lang: String,
    /// Directory for the files; none that exists is overwritten
    pub(crate) dir: PathBuf,
}
