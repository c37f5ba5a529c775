//! `tercet lab grade`: runs the stages for one program, and saves the scripts of its failures.

use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use tercet_class::grade::{Grader, SEEDS};
use tercet_class::{Example, Expectations, Failure, Program, STAGES, Stage, Verdict, Weight};
use tercet_lab::trace;

use super::args::{GradeArgs, StageArgs};
use super::report::{Graded, Report};
use super::{make_dir, program_of, write};
use crate::lab::{parse_seeds, usage};
use crate::output::{self, line, note};

/// The most random scripts of one grade.
const SEEDS_MAX: u64 = 1_000_000;
/// How often a grade says where it is, if there is no terminal for a progress bar.
const NOTE_EVERY: Duration = Duration::from_secs(20);

/// The stages and the seeds of a grade.
pub(super) struct Plan {
    pub(super) stages: Vec<Stage>,
    seeds: RangeInclusive<u64>,
}

impl Plan {
    pub(super) fn of(args: &StageArgs) -> anyhow::Result<Self> {
        let seeds = args.seeds.as_deref().map_or(Ok(SEEDS), parse_seeds)?;
        if seeds.end() - seeds.start() >= SEEDS_MAX {
            return Err(usage(format!("--seeds: a grade has at most {SEEDS_MAX} seeds")));
        }
        let is_wanted = |stage: &Stage| {
            args.stages.is_empty()
                || args.stages.iter().any(|name| name.eq_ignore_ascii_case(stage.name))
        };
        Ok(Self { stages: STAGES.into_iter().filter(is_wanted).collect(), seeds })
    }

    /// Grades a program, and saves scripts in `failures`. `tell` gets the stage, and the number of
    /// its scripts that are done, and of all.
    pub(super) fn run(
        &self,
        program: &Program,
        failures: &Path,
        tell: &mut dyn FnMut(&Stage, usize, usize),
    ) -> Report {
        let mut grader = Grader::new(program, self.seeds.clone());
        let mut has_stopped = false;
        let stages = self.stages.iter().map(|stage| {
            if has_stopped {
                return Graded::new(*stage, None);
            }
            let begun = Instant::now();
            let verdict = grader.grade(stage, &mut |done, all| tell(stage, done, all));
            has_stopped = verdict.ends_grading();
            let files = save_all(&verdict, stage, failures, program);
            Graded { stage: *stage, verdict: Some(verdict), files, took: begun.elapsed() }
        });
        let stages: Vec<Graded> = stages.collect();
        let verdicts: Vec<_> = stages.iter().map(|graded| graded.verdict.as_ref()).collect();
        let score = grader.score(&self.stages, &verdicts);
        Report::new(program.clone(), stages, score)
    }
}

/// Grades a program. The output has no times, so that it is the same for the same program.
pub(crate) fn grade(args: &GradeArgs, json: bool) -> anyhow::Result<u8> {
    let plan = Plan::of(&args.stages)?;
    for (flag, file) in [("--junit", &args.junit), ("--gradescope", &args.gradescope)] {
        let Some(file) = file else { continue };
        // Exit code 1 would blame the student, and an earlier report must not pass for this one.
        write(file, "").map_err(|error| usage(format!("{flag}: {error:#}")))?;
    }
    let program = program_of(&args.program)?.expect("clap requires it");
    let (bar, mut noted) = (output::progress(0, ""), Instant::now());
    let report = plan.run(&program, &args.failures, &mut |stage, done, all| {
        if done == 0 {
            bar.reset();
            bar.set_length(all as u64);
            bar.set_message(format!("{:<16}", stage.title));
        }
        bar.set_position(done as u64);
        if bar.is_hidden() && !json && noted.elapsed() >= NOTE_EVERY {
            note(&format!("grading {}: {done} of {all} scripts are done", stage.title));
            noted = Instant::now();
        }
    });
    bar.finish_and_clear();
    if json {
        line(report.json().to_string())?;
    } else {
        output::text(report.text())?;
    }
    if let Some(file) = &args.junit {
        report.junit().write(file)?;
    }
    if let Some(file) = &args.gradescope {
        write(file, &format!("{:#}\n", report.gradescope()))?;
    }
    Ok(report.exit_code())
}

/// Saves the scripts of a stage. Returns the file of each failure that has one.
fn save_all(
    verdict: &Verdict,
    stage: &Stage,
    dir: &Path,
    program: &Program,
) -> Vec<Option<PathBuf>> {
    let save = |(place, failure): (usize, &Failure)| {
        let (rule, weight) = (failure.finding.rule, failure.finding.weight);
        // A stage has at most one failure of safety, and one of progress by a rule of Raft.
        let name = match weight {
            _ if place == 0 => stage.name.to_owned(),
            Weight::Safety | Weight::Progress if rule.is_of_raft() => {
                format!("{}-{}", stage.name, weight.name())
            }
            Weight::Safety | Weight::Progress | Weight::Deviation => {
                format!("{}-{}", stage.name, rule.name())
            }
        };
        let path = dir.join(name + ".lab");
        let saved = save(failure, &path, program)
            .inspect_err(|error| note(&format!("{error:#}; choose another --failures")));
        saved.unwrap_or(false).then_some(path)
    };
    verdict.failures.iter().enumerate().map(save).collect()
}

/// Saves the script of a failure, and its trace for whoever does not have the program. Returns
/// whether it has a script.
fn save(failure: &Failure, path: &Path, program: &Program) -> anyhow::Result<bool> {
    let rule = failure.finding.rule;
    let Example::Script(script, allowed) = &failure.example else { return Ok(false) };
    // A misspelt command or a stray print must not replace the script of a bug.
    if !rule.can_be_replayed() {
        return Ok(false);
    }
    make_dir(path.parent().expect("it is in the directory of failures"))?;
    write(path, script)?;
    let trace_path = path.with_extension("trace");
    if rule.ends_grading() {
        // Such a run would wait for the timeout again. An earlier trace would mislead.
        let _ = fs::remove_file(trace_path);
    } else {
        let program = program.clone().allowing(allowed.clone());
        write(&trace_path, &trace::to_text(&program.trace(script, None, Expectations::Binding)))?;
    }
    Ok(true)
}
