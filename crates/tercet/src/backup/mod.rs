//! `tercet backup`, `tercet restore`, and `tercet verify` of a backup.

pub(crate) mod args;

use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use indicatif::ProgressBar;
use serde_json::{Value, json};
use tercet_backup::{
    Contents, Copied, Copier, Error, Event, RestoreOptions, RestoreReport, Source, StreamGaps,
    Until, default_interval, describe, describe_gaps,
};
use tercet_client::{ApiError, Reason};
use tercet_text::{show_duration, show_size, show_time};
use tokio::signal::unix::{SignalKind, signal};

use self::args::{BackupArgs, RestoreArgs};
use crate::cli::connect::open;
use crate::offline::stored_streams::{count, describe_named, describe_open, streams_json};
use crate::output::{self, Failure};
use tercet_streams::{Name, StreamInfo};

/// The exit code of a backup that has all that the cluster still has, and lacks trimmed records.
const GAP: u8 = 5;
/// How long a backup that is told to stop may take for the last records.
const LAST_COPY: Duration = Duration::from_secs(5);

pub(crate) fn failure(error: Error) -> anyhow::Error {
    let code = match &error {
        Error::Usage(_) => 2,
        Error::Cluster(error) if error.is_retryable() || error.reason == Reason::Deadline => 3,
        Error::Cluster(_)
        | Error::Corrupt(_)
        | Error::OtherHistory(_)
        | Error::Storage(_)
        | Error::Unavailable(_) => 1,
    };
    let text = if let Error::Cluster(error) = &error {
        // The outcome speaks of submits.
        format!("{} ({})", error.message, error.reason)
    } else {
        error.to_string()
    };
    Failure::new(code, text).into()
}

fn show(bar: &ProgressBar, done: u64, all: u64) {
    bar.set_length(all);
    bar.set_position(done);
}

fn gaps_json(gaps: &[Range<u64>]) -> Value {
    gaps.iter().map(|gap| json!({ "first_seq": gap.start, "last_seq": gap.end - 1 })).collect()
}

fn stream_gaps_json(gaps: &StreamGaps) -> Value {
    let one = |(name, gap): &(Name, Range<u64>)| json!({ "stream": name.as_str(), "first_seq": gap.start, "last_seq": gap.end - 1 });
    gaps.iter().map(one).collect()
}

pub(crate) async fn backup(args: BackupArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let nodes = args.nodes;
    let credentials = move || nodes.resolve().ok()?.1;
    let mut source = Source::new(client, Box::new(credentials));
    let mut copier = Copier::open(&args.location).await.map_err(failure)?;
    let bar = output::progress(0, "copying");
    let (mut is_waiting, mut is_following) = (false, false);
    let mut report = |event| match event {
        Event::Progress(done, all) => show(&bar, done, all),
        Event::Gap(gap) => bar.suspend(|| {
            output::note(&format!(
                "warning: the backup has a gap: a trim deleted {} before they were copied. Back up \
                 more often, or keep more",
                describe(&gap)
            ));
        }),
        Event::StreamGaps(gaps) => bar.suspend(|| {
            output::note(&format!(
                "warning: the backup has a gap: a trim deleted {} before they were copied. Back up \
                 more often, or keep more",
                describe_gaps(&gaps)
            ));
        }),
        Event::Waiting(why) if !is_waiting => {
            (is_waiting, is_following) = (true, false);
            bar.suspend(|| output::note(&format!("waiting for the cluster: {why}")));
        }
        Event::StoreUnavailable(why) => {
            is_following = false;
            bar.suspend(|| output::note(&format!("waiting for the destination: {why}")));
        }
        Event::CaughtUp(copied) if args.follow && !is_following => {
            (is_waiting, is_following) = (false, true);
            bar.finish_and_clear();
            output::note(&format!("{}; following the log", sentence(&copied)));
        }
        Event::Waiting(_) | Event::CaughtUp(_) => {}
    };
    let ended = if args.follow {
        let interval = args.interval.unwrap_or_else(|| default_interval(&args.location));
        bar.suspend(|| {
            output::note(&format!(
                "copying every {0}: if the cluster is lost, so are about the last {0} of its writes. \
                 --interval changes that",
                show_duration(interval)
            ));
        });
        follow(&mut copier, &mut source, interval, &mut report).await?
    } else {
        copier.run(&mut source, None, &mut report).await
    };
    bar.finish_and_clear();
    ended.map_err(failure)?;
    let copied = copier.copied();
    if json {
        let Copied { records, gaps, stream_gaps, stream_records, files, bytes } = copied;
        let value = json!({
            "first_seq": records.start, "next_seq": records.end, "gaps": gaps_json(gaps),
            "files": files, "bytes": bytes,
            "stream_records": stream_records, "stream_gaps": stream_gaps_json(stream_gaps),
        });
        output::line(value.to_string())?;
    } else {
        output::line(sentence(copied))?;
    }
    Ok(if copied.gaps.is_empty() && copied.stream_gaps.is_empty() { 0 } else { GAP })
}

/// Copies until a signal comes, and then what was acknowledged before it.
async fn follow(
    copier: &mut Copier,
    source: &mut Source,
    interval: Duration,
    report: &mut (dyn FnMut(Event) + Send),
) -> std::io::Result<Result<(), Error>> {
    let (mut interrupt, mut terminate) =
        (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        failed = copier.run(source, Some(interval), report) => return Ok(failed),
        _ = interrupt.recv() => {}
        _ = terminate.recv() => {}
    }
    Ok(match tokio::time::timeout(LAST_COPY, copier.run(source, None, report)).await {
        Ok(ended) => ended,
        Err(_) => {
            let why = format!(
                "stopped before the end of the log: the next backup goes on with record {}",
                copier.copied().records.end
            );
            copier.flush().await.and(Err(ApiError::new(Reason::Deadline, why).into()))
        }
    })
}

fn sentence(Copied { records, gaps, stream_records, files, bytes, .. }: &Copied) -> String {
    if records.is_empty() && *stream_records == 0 {
        return format!("no new records: the next one will be {}", records.end);
    }
    let but: String = gaps.iter().map(|gap| format!(", without {}", describe(gap))).collect();
    let named = format!("{} of named streams", count(*stream_records, "record"));
    let what = match (records.is_empty(), stream_records) {
        (_, 0) => format!("{}{but}", describe(records)),
        (true, _) => named,
        (false, _) => format!("{} of default{but}, and {named}", describe(records)),
    };
    format!("backed up {what} ({} in {})", show_size(*bytes), count(*files, "file"))
}

pub(crate) fn restore(args: &RestoreArgs, json: bool) -> anyhow::Result<u8> {
    let RestoreArgs { until_entry, keep_trimmed, generation, .. } = *args;
    if let Some(note) = args.until.as_ref().and_then(|given| given.note.as_ref()) {
        output::note(&format!("--until {note}"));
    }
    let until = args.until.as_ref().map(|given| given.end).or(until_entry.map(Until::Entry));
    let options = RestoreOptions { until, keep_trimmed, generation };
    let bar = output::progress(0, "restoring");
    let report = tercet_backup::restore(&args.location, &args.data, options, &mut |done, all| {
        show(&bar, done, all);
    });
    bar.finish_and_clear();
    let RestoreReport {
        history,
        restored,
        records,
        streams,
        last_time_ms,
        last_entry,
        mut warnings,
    } = report.map_err(failure)?;
    warnings.extend(describe_open(&streams));
    warnings.iter().for_each(|warning| output::note(&format!("warning: {warning}")));
    let (origin, digest) = (format!("{:032x}", history.origin), format!("{:08x}", restored.digest));
    if json {
        let value = json!({
            "cluster_name": history.name, "origin_id": origin, "generation": restored.generation,
            "first_seq": records.start, "next_seq": records.end, "last_time": last_time_ms.map(show_time),
            "digest": digest, "warnings": warnings, "last_entry": last_entry,
            "streams": streams_json(&streams),
        });
        output::line(value.to_string())?;
        return Ok(0);
    }
    let last = last_time_ms.filter(|_| !records.is_empty() || !streams.is_empty());
    output::text(format!(
        "restored {} into {}{}\n\
         It begins generation {} of the cluster {:?}, with the log {digest}, up to entry {last_entry}. Next:\n\
         1. Restore the same log on the other nodes.\n\
         2. List the nodes with their present addresses in all files, and put id = \"{origin}\" under [cluster].\n\
         3. Start all nodes. The generation begins when all of them have met.",
        describe_all(&records, &streams),
        args.data.display(),
        last.map_or(String::new(), |time| format!("; the last one is of {}", show_time(time))),
        restored.generation,
        history.name,
    ))?;
    Ok(0)
}

/// Describes the records of `default`, and the named streams if there are any.
fn describe_all(records: &Range<u64>, streams: &[StreamInfo]) -> String {
    match describe_named(streams) {
        Some(named) => format!("{} of default and {named}", describe(records)),
        None => describe(records),
    }
}

/// Verifies a backup, and prints what it holds.
pub(crate) fn verify(location: &Path, json: bool) -> anyhow::Result<()> {
    let bar = output::progress(0, "verifying");
    let contents = tercet_backup::verify(location, &mut |done, all| show(&bar, done, all));
    bar.finish_and_clear();
    let Contents {
        history,
        files,
        records,
        gaps,
        stream_gaps,
        jumps,
        streams,
        times,
        request_times,
        steps_back,
        entries,
    } = contents.map_err(failure)?;
    let (history, times) =
        (history.expect("a backup has a file"), times.map(|(a, b)| (show_time(a), show_time(b))));
    let last_request = request_times.map(|(_, last)| show_time(last));
    if json {
        let value = json!({
            "backup": location.display().to_string(), "cluster_name": history.name,
            "origin_id": format!("{:032x}", history.origin), "generation": history.generation, "files": files,
            "first_seq": records.start, "next_seq": records.end, "gaps": gaps_json(&gaps),
            "streams": streams_json(&streams), "stream_gaps": stream_gaps_json(&stream_gaps),
            "first_entry": entries.start, "last_entry": entries.end - 1, "clock_steps_back": steps_back.count,
            "first_time": times.as_ref().map(|times| &times.0), "last_time": times.as_ref().map(|times| &times.1),
            "last_request_time": last_request,
        });
        return Ok(output::line(value.to_string())?);
    }
    let later = last_request.filter(|time| times.as_ref().is_none_or(|(_, last)| last != time));
    let later = later.map_or(String::new(), |time| format!("; the last request is of {time}"));
    let when = times.map_or(String::new(), |(first, last)| format!(", from {first} to {last}"));
    let (path, records, files) =
        (location.display(), describe_all(&records, &streams), count(files, "file"));
    output::text(format!("{path}: a backup of {history}: {records} in {files}{when}{later}"))?;
    let of_streams = stream_gaps.into_iter().map(|gap| describe_gaps(&[gap]));
    for gap in gaps.iter().map(describe).chain(of_streams) {
        output::text(format!("{path}: it lacks {gap}, which a trim deleted first"))?;
    }
    if let Some(open) = describe_open(&streams) {
        output::text(format!("{path}: {open}"))?;
    }
    if let Some((from, to)) = steps_back.longest {
        output::text(format!(
            "{path}: a clock was wrong: the time goes back at {}, furthest from {from} to {to}. Prefer \
             --until-entry to a time",
            count(steps_back.count, "place")
        ))?;
    }
    for jump in jumps {
        output::text(format!("{path}: --until {jump}"))?;
    }
    Ok(())
}
