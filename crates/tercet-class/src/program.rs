//! A student's program as the lab runs it: its command, and the scripts that it can play.

use std::cell::RefCell;
use std::ffi::OsString;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tercet_lab::ast::{DiskState, Recovery, Script, Step, StepKind};
use tercet_lab::library::{SCENARIOS, Scenario};
use tercet_lab::trace::{self, Item};
use tercet_lab::{Failure, Progress, Report, ScriptError, parse, paths};
use tercet_raft::{NodeId, Profile};

use crate::allowed::Allowed;
use crate::cluster::Cluster;
use crate::finding::{Finding, breach, quoted};
use crate::process::Process;
use crate::processes::Processes;
use crate::record::Record;
use crate::rule::Rule;

/// The exit code of a shell that does not find a command.
const COMMAND_NOT_FOUND: i32 = 127;

/// The command that runs one node.
#[derive(Clone, Debug)]
pub struct Program {
    pub(crate) command: Vec<OsString>,
    pub(crate) timeout: Option<Duration>,
    pub(crate) allowed: Allowed,
    /// Its working directory, unless that is the current one.
    pub(crate) dir: Option<PathBuf>,
    /// When all its runs must have ended.
    deadline: Option<Instant>,
}

/// Why a program cannot run.
#[derive(Clone, Debug)]
pub enum Unrunnable {
    /// Its build has failed.
    BuildFailed(Box<Finding>),
    /// A command is missing, which need not be the student's fault. The text says which.
    NoCommand(String),
}

/// The effect of an expectation that does not come true. A broken rule fails unless it is allowed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Expectations {
    /// The script fails.
    Binding,
    /// The run goes on with a remark: the script describes Tercet's nodes, and others may differ.
    Advisory,
}

impl Program {
    /// Returns the program with this command, unless that is empty. `timeout` limits the time for
    /// each answer.
    pub fn new(command: Vec<OsString>, timeout: Option<Duration>) -> Option<Self> {
        let allowed = Allowed::default();
        (!command.is_empty()).then_some(Self {
            command,
            timeout,
            allowed,
            dir: None,
            deadline: None,
        })
    }

    /// Lets the program break these rules.
    #[must_use]
    pub fn allowing(self, allowed: Allowed) -> Self {
        Self { allowed, ..self }
    }

    /// Runs the program in a directory, and for at most `limit` from now on.
    #[must_use]
    pub fn within(self, dir: PathBuf, limit: Option<Duration>) -> Self {
        let deadline = limit.and_then(|limit| Instant::now().checked_add(limit));
        Self { dir: Some(dir), deadline, ..self }
    }

    /// Returns how long the program may still run, if that is limited.
    pub fn time_left(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    /// Returns the end of a command line that runs the program again in the same way.
    pub fn arguments(&self) -> String {
        if self.allowed.is_empty() {
            format!("-- {self}")
        } else {
            format!("--allow {} -- {self}", self.allowed)
        }
    }

    /// Runs a line of the shell that builds the program, and checks that its command exists then.
    ///
    /// # Errors
    /// The reason why it cannot run.
    pub fn prepare(&self, build: Option<&str>) -> Result<(), Unrunnable> {
        if let Some(line) = build {
            self.build(line)?;
        }
        self.spawn(&self.command).map(drop)
    }

    fn build(&self, line: &str) -> Result<(), Unrunnable> {
        let mut process =
            self.spawn(&["sh", "-c", &format!("exec >&2\n{line}")].map(OsString::from))?;
        let (code, stderr) = (process.finish(self.time_left()), process.take_stderr());
        let what = format!("The build {} failed.", quoted(line));
        match code {
            Some(0) => Ok(()),
            Some(COMMAND_NOT_FOUND) => Err(Unrunnable::NoCommand(format!(
                "the build lacks a command: {}; install it, or correct --build",
                quoted(stderr.last().map_or(line, String::as_str))
            ))),
            Some(_) | None => {
                let finding =
                    Finding::new(NodeId::new(1).expect("1 is a slot"), breach(Rule::Starts, ""));
                Err(Unrunnable::BuildFailed(Box::new(Finding { what, stderr, ..finding })))
            }
        }
    }

    fn spawn(&self, command: &[OsString]) -> Result<Process, Unrunnable> {
        let dir = self.dir.as_deref().unwrap_or_else(|| Path::new("."));
        Process::try_spawn(command, dir).map_err(|error| {
            Unrunnable::NoCommand(format!(
                "{} cannot be started: {error}; install it, or correct the command",
                quoted(&command[0].to_string_lossy())
            ))
        })
    }

    /// Runs a script that [`supports`] accepts, with new processes. Returns the report, and the first
    /// rule that was broken.
    pub fn run(
        &self,
        script: &Script,
        seed: u64,
        until_line: Option<usize>,
        expectations: Expectations,
        tell: &mut dyn FnMut(Progress),
    ) -> (Report, Option<Finding>) {
        let (processes, record) =
            (Processes::fresh(self), RefCell::new(Record::new(&self.allowed)));
        let world = || Ok(Cluster::new(script, seed, &processes, &record, expectations, None));
        let mut report =
            tercet_lab::run(script, until_line, world, tell).expect("a cluster is always created");
        let record = record.take();
        // Only the end is sure to be possible for a correct node. With a fork, the record is mixed.
        let has_failed_at_end = matches!(&paths(script)[..], [path] if path.branch.is_none())
            && report.failures.first().is_some_and(Failure::is_at_end);
        if record.finding.is_none()
            && has_failed_at_end
            && let Some(finding) = record.explain(&report)
        {
            report.failures[0].found = finding.to_string();
            return (report, Some(finding));
        }
        (report, record.finding)
    }

    /// Runs the text of a script with new processes, and returns its trace. Without a seed, that of
    /// the script is used.
    pub fn trace(&self, text: &str, seed: Option<u64>, expectations: Expectations) -> Vec<Item> {
        if let Ok(script) = parse(text)
            && let Err(error) = supports(&script)
        {
            return vec![trace::error_item(text, error)];
        }
        let (processes, record) =
            (Processes::fresh(self), RefCell::new(Record::new(&self.allowed)));
        let mut items = trace::simulate_on(text, seed, |script, seed, recorder| {
            Ok(Cluster::new(script, seed, &processes, &record, expectations, Some(recorder)))
        });
        if let Some(Item::Run { program, .. }) = items.first_mut() {
            *program = Some(self.to_string());
        }
        items
    }
}

/// Writes the command as a shell takes it.
impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let words = self.command.iter().map(|word| shell_word(&word.to_string_lossy()));
        f.write_str(&words.collect::<Vec<_>>().join(" "))
    }
}

/// Returns a word with quotes, if a shell needs them.
pub fn shell_word(word: &str) -> String {
    if !word.is_empty() && word.chars().all(|c| c.is_alphanumeric() || "_-./=:,+@".contains(c)) {
        word.to_owned()
    } else {
        format!("'{}'", word.replace('\'', r"'\''"))
    }
}

/// Checks that a script asks only for what the protocol has.
///
/// # Errors
/// The first line that asks for more.
pub fn supports(script: &Script) -> Result<(), ScriptError> {
    let steps = paths(script).into_iter().flat_map(|path| path.steps);
    let mutant = (!script.header.mutants.is_empty()).then_some((1, "mutants"));
    let missing =
        steps.filter_map(|step| Some((step.line, missing_for(step)?))).chain(mutant).min();
    let Some((line, what)) = missing else { return Ok(()) };
    let message = format!("this needs Tercet's own nodes: the protocol for programs has no {what}");
    Err(ScriptError { line, column: 1, found: String::new(), message, suggestion: None })
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the backend refuses what it cannot do")]
fn missing_for(step: &Step) -> Option<&'static str> {
    Some(match &step.kind {
        StepKind::First { step, .. } => return missing_for(step),
        StepKind::Retry { .. } => "repeated requests",
        StepKind::Read { .. } => "reads",
        StepKind::Trim { .. } => "trims",
        StepKind::Member { .. } => "changes of members",
        StepKind::Transfer(_) => "transfer of leadership",
        StepKind::Mutant { .. } => "mutants",
        StepKind::SetDisk { disk: DiskState::Slow | DiskState::Full, .. } => "slow or full disks",
        _ => return None,
    })
}

/// Returns the scenarios that tell of the paper's Raft, and so of a student's.
pub fn scenarios() -> impl Iterator<Item = &'static Scenario> {
    let applies = |script: &Script| {
        let steps = paths(script).into_iter().flat_map(|path| path.steps);
        let wipes = steps.into_iter().any(|step| matches!(step.kind, StepKind::Wipe { .. }));
        let quarantines = wipes && script.header.recovery == Recovery::Quarantine;
        script.header.profile == Profile::Paper && !quarantines && supports(script).is_ok()
    };
    SCENARIOS.iter().filter(move |scenario| parse(scenario.text).is_ok_and(|it| applies(&it)))
}
