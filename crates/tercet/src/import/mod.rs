//! `tercet import`: runs a step of `tercet-import`, and shows its progress and its result.

pub(crate) mod args;

use std::cell::Cell;
use std::time::{Duration, Instant};

use indicatif::ProgressBar;
use tercet_import::properties::Properties;
use tercet_import::source::Source;
use tercet_import::{Accepted, Copied, Event, Finished, Import, Options, Plan, Verified};
use tercet_text::{show_size, visible};

use self::args::{Difference, ImportArgs, ImportCommand};
use crate::cli::connect::open;
use crate::operate::upgrade::leader_first;
use crate::output::{self, Failure};
use crate::topics::streams::table;

/// The time between two lines of progress, where there is no terminal for a bar.
const LINE_INTERVAL: Duration = Duration::from_secs(10);
/// The most problems that are printed. A cause often concerns all partitions.
const PROBLEMS_MAX: usize = 20;

/// The result of a step: its JSON, its text, and what has gone wrong.
type Outcome = (serde_json::Value, String, Vec<String>);

pub(crate) async fn run(command: ImportCommand, json: bool) -> anyhow::Result<u8> {
    let (ImportCommand::Plan(args)
    | ImportCommand::Copy { import: args, .. }
    | ImportCommand::Verify(args)
    | ImportCommand::Finish { import: args, .. }) = &command;
    let properties =
        Properties::read(&args.from).map_err(|why| Failure::new(2, why.to_string()))?;
    properties.warnings().iter().for_each(|warning| output::note(&format!("warning: {warning}")));
    let client = open(&args.cluster.nodes)?;
    let client = leader_first(&client, &client.statuses_of_members().await)?;
    let verb = if matches!(command, ImportCommand::Verify(_)) { "compared" } else { "copied" };
    let (bar, shown) = (output::progress(0, ""), Cell::new((Instant::now(), (0, 0))));
    let report = |event: Event<'_>| show(event, verb, &bar, &shown);
    let import = Import::new(Source::new(&properties), client, options_of(args), &report);
    let outcome = match command {
        ImportCommand::Plan(_) => import.plan().await.map(planned),
        ImportCommand::Copy { follow, .. } => import.copy(follow).await.map(copied),
        ImportCommand::Verify(_) => import.verify().await.map(verified),
        ImportCommand::Finish { still_for, .. } => import.finish(still_for).await.map(finished),
    };
    bar.finish_and_clear();
    let (object, text, problems) = outcome.map_err(|failure| {
        let lines = Vec::from_iter(failure.message.lines().map(str::to_owned));
        Failure::new(if failure.is_temporary { 3 } else { 1 }, shortened(lines).join("\n"))
    })?;
    output::text(if json { object.to_string() } else { text })?;
    let code = u8::from(!problems.is_empty());
    shortened(problems).iter().for_each(|problem| output::error(problem));
    Ok(code)
}

fn options_of(args: &ImportArgs) -> Options {
    let accepts = |difference| args.accept.contains(&difference);
    Options {
        topics: args.topics.clone(),
        settings: args.set.clone(),
        skipped_groups: args.skip_group.clone(),
        rate: args.rate,
        timeout: args.timeout,
        accepted: Accepted {
            missing_times: accepts(Difference::MissingTimes),
            missed_tombstones: accepts(Difference::MissedTombstones),
            partial_groups: accepts(Difference::PartialGroups),
            hidden_groups: accepts(Difference::HiddenGroups),
            replaced_offsets: accepts(Difference::ReplacedOffsets),
            size_limits: accepts(Difference::SizeLimits),
            trims: accepts(Difference::Trims),
            end_gaps: accepts(Difference::EndGaps),
            header_names: accepts(Difference::HeaderNames),
        },
    }
}

/// `shown` has the time and the figures of the last line of progress.
fn show(event: Event<'_>, verb: &str, bar: &ProgressBar, shown: &Cell<(Instant, (u64, u64))>) {
    match event {
        Event::Note(text) => bar.suspend(|| output::note(text)),
        Event::Progress(done, left) if !bar.is_hidden() => {
            bar.set_message(format!("{verb} {done} offsets, {left} left"));
            bar.set_length(done.saturating_add(left));
            bar.set_position(done);
        }
        Event::Progress(done, left)
            if shown.get().0.elapsed() >= LINE_INTERVAL && shown.get().1 != (done, left) =>
        {
            shown.set((Instant::now(), (done, left)));
            output::note(&format!("{verb} {done} offsets, {left} left"));
        }
        Event::Progress(..) => {}
    }
}

fn shortened(mut lines: Vec<String>) -> Vec<String> {
    lines.dedup();
    if let Some(more @ 1..) = lines.len().checked_sub(PROBLEMS_MAX) {
        lines.truncate(PROBLEMS_MAX);
        lines.push(format!("and {more} more"));
    }
    lines
}

fn counted(count: impl Into<u128>, noun: &str) -> String {
    let count = count.into();
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

fn planned(plan: Plan) -> Outcome {
    let topics = plan.topics.iter().map(|it| {
        let size = it.bytes.map_or_else(|| "unknown".to_owned(), show_size);
        [it.name.clone(), it.partitions.to_string(), size, it.lag.to_string(), it.state.to_owned()]
    });
    let groups =
        plan.groups.iter().map(|it| [visible(&it.name).into_owned(), it.members.to_string()]);
    let mut parts =
        vec![table(["topic", "partitions", "size", "offsets to copy", "state"], topics)];
    parts.push(match plan.groups.is_empty() {
        true => "No group that this user may describe has offsets to copy.".to_owned(),
        false => table(["group", "members"], groups),
    });
    let warnings = shortened(plan.warnings.clone()).into_iter().map(|it| format!("warning: {it}"));
    parts.extend(Some(Vec::from_iter(warnings).join("\n")).filter(|text| !text.is_empty()));
    parts.extend(plan.problems.is_empty().then(|| "Nothing stands in the way.".to_owned()));
    (serde_json::json!(plan), parts.join("\n\n"), plan.problems)
}

fn copied(copied: Copied) -> Outcome {
    let Copied { topics, partitions, bytes, lag, .. } = copied;
    let end = match lag {
        _ if copied.is_finished => "the import is finished".to_owned(),
        0 if copied.failures.is_empty() && copied.held_back > 0 => {
            format!("an open transaction holds back {}", counted(copied.held_back, "offset"))
        }
        0 if copied.failures.is_empty() => "nothing is left".to_owned(),
        // The lag leaves out the partitions that could not be examined, and those that are open.
        0 => "the copy is incomplete".to_owned(),
        _ => format!("{} left", counted(lag, "offset")),
    };
    let of = format!(
        "{} with {}",
        counted(topics as u64, "topic"),
        counted(partitions as u64, "partition")
    );
    (
        serde_json::json!(copied),
        format!("copied {} into {of}; {end}", show_size(bytes)),
        copied.failures,
    )
}

fn verified(verified: Verified) -> Outcome {
    let Verified { partitions, equal, compacted_on_source, removed_here, lag, .. } = verified;
    let mut text = format!(
        "equal on both clusters: {} in {}",
        counted(equal, "record"),
        counted(partitions as u64, "partition")
    );
    for (what, count, noun) in [
        ("compacted on the source since they were copied", compacted_on_source, "record"),
        ("compacted or expired here", removed_here, "record"),
        ("not copied yet", lag, "offset"),
    ] {
        text.extend((count > 0).then(|| format!("\n{what}: {}", counted(count, noun))));
    }
    (serde_json::json!(verified), text, verified.differences)
}

fn finished(finished: Finished) -> Outcome {
    let text = match finished.opened.len() as u64 {
        0 => "the import was finished already".to_owned(),
        count => format!(
            "opened {} with the offsets of {}: start the programs on Tercet",
            counted(count, "topic"),
            counted(finished.groups.len() as u64, "group")
        ),
    };
    (serde_json::json!(finished), text, Vec::new())
}
