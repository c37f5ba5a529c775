//! `tercet group skip`: lets a group go on after the record at which it is stuck.

use serde_json::json;
use tercet_client::{ApiError, Client, ReadOptions, Reason, Start, v1};

use super::args::SkipArgs;
use super::{cell, client_of_leader, describe, note_restart, shell_word};
use crate::cli::connect::open;
use crate::output::{self, Failure, change_failure, read_failure};

/// The most partitions that an error names.
const SHOWN_MAX: usize = 10;

pub(crate) async fn run(args: SkipArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let (topic, place) = match (&args.topic, args.partition, args.offset) {
        (Some(topic), Some(partition), Some(seq)) => {
            (topic.clone(), v1::PartitionSeq { partition, seq, stream_id: None })
        }
        _ => {
            let group = describe(&client, &args.name).await;
            let group = group.map_err(|error| read_failure(&with_way_out(error, &args)))?;
            let at = stuck_at(&group, &args)?;
            let seq = match args.offset {
                Some(seq) => seq,
                None if at.began_seq > Some(at.first_seq) => {
                    return Err(passes_over(at, &args).into());
                }
                None => next_record(&client, at).await.map_err(|error| read_failure(&error))?,
            };
            (at.topic.clone(), v1::PartitionSeq { partition: at.partition, seq, stream_id: None })
        }
    };
    let SkipArgs { ref name, dry_run, .. } = args;
    let partition = place.partition;
    let request = v1::ResetGroupRequest {
        group: name.clone(),
        topic: Some(topic.clone()),
        to: None,
        dry_run,
        record: Some(place),
        skip: true,
    };
    let mut offsets = client.reset_group(request.clone()).await;
    // Only the leader knows where a group without an offset has begun.
    if offsets.as_ref().is_err_and(|error| error.reason == Reason::Conflict)
        && let Some(leader) = client_of_leader(&client).await
    {
        offsets = leader.reset_group(request).await;
    }
    let offsets = offsets.map_err(|error| change_failure(&with_way_out(error, &args)))?;
    if json {
        output::line(json!({ "group": name, "offsets": offsets, "dry_run": dry_run }).to_string())?;
        return Ok(0);
    }
    for moved in &offsets {
        let verb = match dry_run {
            _ if moved.old_seq == Some(moved.next_seq) => "was already past",
            true => "would skip",
            false => "has skipped",
        };
        let offset = moved.next_seq - 2;
        if moved.old_seq.is_none() {
            output::note("note: it had no offset there before");
        }
        output::text(format!(
            "{} {verb} offset {offset} in partition {partition} of {topic}",
            cell(name)
        ))?;
        output::note(&format!(
            "note: `tercet read {topic} --partition {partition} --offset {offset} --limit 1` prints that record"
        ));
    }
    if !dry_run {
        note_restart(&client, name).await;
    }
    Ok(0)
}

/// Refuses to store a group's first offset behind records that it may not have read, unless that is spelled out.
fn passes_over(at: &v1::GroupOffset, args: &SkipArgs) -> Failure {
    let offset = at.began_seq() - 1;
    let why = format!(
        "{} has no offset in partition {} of {}, and its member began at offset {offset}. A skip there passes over \
         all earlier records, too: if that is right, add --offset {offset}",
        cell(&args.name),
        at.partition,
        at.topic
    );
    Failure::new(1, why)
}

/// Says what to do for a group that has never stored an offset, and so was forgotten. A skip must not create it:
/// with a mistyped name, it would seem to work.
fn with_way_out(mut error: ApiError, args: &SkipArgs) -> ApiError {
    if error.reason != Reason::NotFound || !error.message.contains("there is no group") {
        return error;
    }
    let place = match (&args.topic, args.partition, args.offset) {
        // The sequence number of a record is the offset of the next one.
        (Some(topic), Some(partition), Some(seq)) => {
            format!("--topic {topic} --partition {partition} --offset {seq}")
        }
        _ => "--topic TOPIC --partition N --offset NEXT".to_owned(),
    };
    let word = shell_word(&args.name);
    error.message = format!(
        "{}. A group without offsets is forgotten ten minutes after its last member. If this is such a group, \
         let it begin after the record: `tercet group reset {word} {place}`",
        error.message
    );
    error
}

/// Returns the number of the record that a group reads next, which may follow holes. Without one, the node says why.
async fn next_record(client: &Client, at: &v1::GroupOffset) -> Result<u64, ApiError> {
    let (from, mut options) = (place_of(at).unwrap_or(0).max(at.first_seq), ReadOptions::default());
    options.limit = Some(1);
    // A follower does not wait for an open transaction before it begins.
    options.follow = true;
    let partition = client.stream(&at.topic).partition(at.partition);
    let mut reader = partition.read_with(Start::Seq(from), options).await?;
    let page = reader.next_backlog_page().await?.unwrap_or_default();
    Ok(page.first().map_or(from, |record| record.seq))
}

/// Returns where a group is in a partition, if that is known.
fn place_of(at: &v1::GroupOffset) -> Option<u64> {
    at.next_seq.or(at.began_seq)
}

/// Returns the only partition with a known place and unread records that fits the arguments.
fn stuck_at<'a>(group: &'a v1::GroupInfo, args: &SkipArgs) -> Result<&'a v1::GroupOffset, Failure> {
    let fits = |at: &&v1::GroupOffset| {
        place_of(at).is_some()
            && args.topic.as_ref().is_none_or(|topic| *topic == at.topic)
            && args.partition.is_none_or(|partition| partition == at.partition)
    };
    let mut fitting = Vec::from_iter(group.offsets.iter().filter(fits));
    // With an offset, the node says why it does not fit, or that it is skipped already.
    if fitting.len() > 1 || args.offset.is_none() {
        fitting.retain(|at| place_of(at) < Some(at.end_seq));
    }
    if fitting.len() > 1 && fitting.iter().any(|at| place_of(at) == args.offset) {
        fitting.retain(|at| place_of(at) == args.offset);
    }
    let word = shell_word(&args.name);
    let why = match fitting[..] {
        [only] => return Ok(only),
        [] => format!(
            "{} has no offset with unread records there: see `tercet groups {word}`. If it fails at its \
             very first record, name that with --topic, --partition and --offset",
            cell(&args.name)
        ),
        _ => {
            fitting.sort_by_key(|at| std::cmp::Reverse(at.lag_age_ms));
            let command = |at: &&v1::GroupOffset| {
                let place = format!("--topic {} --partition {}", at.topic, at.partition);
                match word.starts_with('-') {
                    true => format!("\n  tercet group skip {place} -- {word}"),
                    false => format!("\n  tercet group skip {word} {place}"),
                }
            };
            let commands: String = fitting.iter().take(SHOWN_MAX).map(command).collect();
            format!(
                "{} partitions have unread records: name one. The oldest come first:{commands}",
                fitting.len()
            )
        }
    };
    Err(Failure::new(1, why))
}
