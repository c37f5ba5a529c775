//! `tercet group skip`: lets a group go on after the record at which it is stuck.

use serde_json::json;
use tercet_client::v1;
use tercet_client::v1::reset_group_request::To;

use super::client::open;
use super::groups::{cell, note_restart, shell_word};
use crate::args::SkipArgs;
use crate::output::{self, Failure, change_failure, read_failure};

/// The most partitions that an error names.
const SHOWN_MAX: usize = 10;

pub(super) async fn run(args: SkipArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let (topic, partition, seq) = match (&args.topic, args.partition, args.offset) {
        (Some(topic), Some(partition), Some(seq)) => (topic.clone(), partition, seq),
        _ => {
            let group = client.group(&args.name).await.map_err(|error| read_failure(&error))?;
            let at = stuck_at(&group, &args)?;
            (at.topic.clone(), at.partition, args.offset.or(at.next_seq).unwrap_or(at.first_seq))
        }
    };
    let SkipArgs { name, dry_run, .. } = args;
    let to = Some(To::Skip(v1::PartitionSeq { partition, seq }));
    let request =
        v1::ResetGroupRequest { group: name.clone(), topic: Some(topic.clone()), to, dry_run };
    let offsets = client.reset_group(request).await.map_err(|error| change_failure(&error))?;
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
        output::text(format!(
            "{} {verb} offset {offset} in partition {partition} of {topic}",
            cell(&name)
        ))?;
        output::note(&format!(
            "note: `tercet read {topic} --partition {partition} --offset {offset} --limit 1` prints that record"
        ));
    }
    if !dry_run {
        note_restart(&client, &name).await;
    }
    Ok(0)
}

/// Returns the only partition with unread records that fits the arguments.
fn stuck_at<'a>(group: &'a v1::GroupInfo, args: &SkipArgs) -> Result<&'a v1::GroupOffset, Failure> {
    let fits = |at: &&v1::GroupOffset| {
        args.topic.as_ref().is_none_or(|topic| *topic == at.topic)
            && args.partition.is_none_or(|partition| partition == at.partition)
    };
    let mut fitting = Vec::from_iter(group.offsets.iter().filter(fits));
    // With an offset, the node says why it does not fit, or that it is skipped already.
    if fitting.len() > 1 || args.offset.is_none() {
        fitting.retain(|at| {
            let next_seq = at.next_seq.unwrap_or(at.first_seq);
            next_seq < at.end_seq && args.offset.is_none_or(|seq| seq == next_seq)
        });
    }
    let word = shell_word(&args.name);
    let why = match fitting[..] {
        [only] => return Ok(only),
        [] => {
            format!("{} has no unread record there: see `tercet groups {word}`", cell(&args.name))
        }
        _ => {
            fitting.sort_by_key(|at| std::cmp::Reverse(at.lag_age_ms));
            let command = |at: &&v1::GroupOffset| {
                format!(
                    "\n  tercet group skip {word} --topic {} --partition {} --offset {}",
                    at.topic,
                    at.partition,
                    at.next_seq.unwrap_or(at.first_seq) - 1
                )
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
