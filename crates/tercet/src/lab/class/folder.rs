//! `tercet lab grade-class`: grades a folder of submissions, each with processes of its own.

use std::ffi::OsString;
use std::fs;
use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, absolute};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc;

use serde_json::json;
use tercet_class::{Score, Unrunnable, Verdict};
use tercet_text::{show_duration, visible};

use super::args::GradeClassArgs;
use super::grade::Plan;
use super::report::{Graded, Report};
use super::submission::{Submission, submissions};
use super::table::{Row, csv};
use super::{end_programs_on_signal, make_dir, write};
use crate::lab::usage;
use crate::output::{self, line, note};

/// The files of a report, in the order of [`write_report`].
const REPORT_FILES: [&str; 3] = ["report.txt", "report.json", "gradescope.json"];

pub(crate) fn grade_class(args: &GradeClassArgs, json: bool) -> anyhow::Result<u8> {
    let plan = Plan::of(&args.stages)?;
    let all = submissions(&args.folder, &[&args.csv, &args.reports])?;
    if args.reports.canonicalize().ok() == args.folder.canonicalize().ok() {
        return Err(usage("--reports: name a directory other than that of the submissions"));
    }
    make_dir(&args.reports).map_err(|error| usage(format!("--reports: {error:#}")))?;
    // After an interrupt, the table still has every name.
    let waiting = || Err("grading has not got this far".to_owned());
    let mut rows: Vec<Row> = all.iter().map(|it| (it.label(), waiting())).collect();
    write(&args.csv, &csv(&plan.stages, &rows))
        .map_err(|error| usage(format!("--csv: {error:#}")))?;
    end_programs_on_signal()?;

    let jobs =
        args.jobs.or_else(|| std::thread::available_parallelism().ok()).map_or(1, NonZero::get);
    let (next, bar) = (AtomicUsize::new(0), output::progress(all.len() as u64, "grading"));
    bar.tick();
    std::thread::scope(|scope| -> anyhow::Result<()> {
        let (sender, results) = mpsc::channel();
        for _ in 0..jobs.min(all.len()) {
            let (sender, next, all, plan) = (sender.clone(), &next, &all, &plan);
            scope.spawn(move || {
                loop {
                    let place = next.fetch_add(1, Ordering::Relaxed);
                    let Some(submission) = all.get(place) else { return };
                    let result =
                        catch_unwind(AssertUnwindSafe(|| grade_one(submission, plan, args)))
                            .unwrap_or_else(|_| {
                                Err("the lab failed, which is a bug in Tercet".to_owned())
                            });
                    if sender.send((place, result)).is_err() {
                        return;
                    }
                }
            });
        }
        drop(sender);
        for (place, result) in results {
            rows[place].1 = result;
            write(&args.csv, &csv(&plan.stages, &rows))?;
            bar.suspend(|| tell(&rows[place], json))?;
            bar.inc(1);
        }
        Ok(())
    })?;
    bar.finish_and_clear();

    let graded = rows.iter().filter(|(_, result)| result.is_ok()).count();
    if !json {
        let (csv, reports) = (args.csv.display(), args.reports.display());
        note(&format!(
            "{graded} of {} submissions are graded. The table is {csv}, and the reports are in {reports}.",
            all.len()
        ));
    }
    Ok(u8::from(graded < all.len()))
}

/// Grades a submission, and writes its report. Returns why it has no grade, if so.
fn grade_one(
    submission: &Submission,
    plan: &Plan,
    args: &GradeClassArgs,
) -> Result<Report, String> {
    // The commands in a report run in the submission's directory.
    let out = absolute(args.reports.join(&submission.name)).map_err(|error| error.to_string())?;
    for name in REPORT_FILES {
        // An earlier report must not pass for this one.
        let _ = fs::remove_file(out.join(name));
    }
    if !submission.path.is_dir() {
        return Err("it is no directory: unpack it, or move it into one".to_owned());
    }
    let (program, build, dir) = if let Some(program) = args.program.program() {
        (program, args.build.as_deref(), submission.path.clone())
    } else {
        let (skeleton, dir) = submission.skeleton()?;
        let command = skeleton.run.split(' ').map(OsString::from).collect();
        let program = args.program.with_command(command).expect("a skeleton has a command");
        (program, args.build.as_deref().or(skeleton.build), dir)
    };
    let program = program.within(dir, Some(args.limit).filter(|limit| !limit.is_zero()));
    let report = match program.prepare(build) {
        Ok(()) => plan.run(&program, &out, &mut |_, _, _| {}),
        Err(Unrunnable::NoCommand(reason)) => return Err(reason),
        Err(Unrunnable::BuildFailed(finding)) => {
            let mut verdict = Some(Verdict::unrunnable(*finding));
            let stages = plan.stages.iter().map(|stage| Graded::new(*stage, verdict.take()));
            let stages: Vec<Graded> = stages.collect();
            let score = Score::of(stages.iter().map(|graded| graded.verdict.as_ref()));
            Report::new(program.clone(), stages, score)
        }
    };
    if program.time_left().is_some_and(|left| left.is_zero()) {
        let limit = show_duration(args.limit);
        return Err(format!("it took more than {limit}: raise --limit, or grade it alone"));
    }
    write_report(&report, &out).map_err(|error| format!("{error:#}"))?;
    Ok(report)
}

fn write_report(report: &Report, dir: &Path) -> anyhow::Result<()> {
    make_dir(dir)?;
    let texts =
        [report.text(), format!("{:#}", report.json()), format!("{:#}", report.gradescope())];
    REPORT_FILES
        .iter()
        .zip(texts)
        .try_for_each(|(name, text)| write(&dir.join(name), &(text + "\n")))
}

fn tell((name, result): &Row, json: bool) -> std::io::Result<()> {
    match (result, json) {
        (Ok(report), true) => line(json!({"name": name, "report": report.json()}).to_string()),
        (Err(reason), true) => line(json!({"name": name, "not_graded": reason}).to_string()),
        (Ok(Report { score, .. }), false) => {
            output::text(format!("{:>3}  {}: {}", score.points(), visible(name), score.summary()))
        }
        (Err(reason), false) => {
            output::text(format!("  -  {}: not graded: {reason}", visible(name)))
        }
    }
}
