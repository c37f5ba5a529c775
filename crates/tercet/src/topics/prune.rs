//! `tercet consumer prune`: deletes the offsets of the consumers and groups that are idle.
//!
//! A consumer of a quiet stream looks idle while it runs. So it goes only by its name while one of its streams has
//! records, or has a gap of which it has yet to hear.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tercet_client::{Client, ListOptions, Position, Reason, StreamHandle, v1};
use tercet_text::{show_duration, visible};

use super::args::PruneArgs;
use crate::cli::connect::open;
use crate::offline::stored_streams::count;
use crate::output::{self, change_failure, read_failure};

/// The most offsets that one request may change.
const REQUEST_MAX: usize = 100;

/// An offset with its stream.
type Offset<'a> = (&'a v1::StreamInfo, &'a v1::ConsumerInfo);

/// The consumers that the command names. If it names none, it is for all.
struct Selection {
    names: Vec<String>,
    prefix: Option<String>,
}

impl Selection {
    const fn is_for_all(&self) -> bool {
        self.names.is_empty() && self.prefix.is_none()
    }

    fn contains(&self, consumer: &str) -> bool {
        self.is_for_all()
            || self.names.iter().any(|name| name == consumer)
            || self.prefix.as_ref().is_some_and(|prefix| consumer.starts_with(prefix))
    }
}

/// Returns the consumers that have an offset in a stream with records, or one that a trim has overtaken.
fn still_needed(streams: &[v1::StreamInfo]) -> BTreeSet<&str> {
    let mut needed = BTreeSet::new();
    for stream in streams {
        for consumer in &stream.consumers {
            if stream.first_seq < stream.next_seq || consumer.next_seq < stream.first_seq {
                needed.insert(consumer.name.as_str());
            }
        }
    }
    needed
}

pub(crate) async fn run(args: PruneArgs, json: bool) -> anyhow::Result<u8> {
    let PruneArgs { names, name_prefix, idle, prefix, dry_run, nodes } = args;
    let selection = Selection { names, prefix: name_prefix };
    let (client, mut options) = (open(&nodes)?, ListOptions::default());
    let prefix = prefix.unwrap_or_default();
    (options.prefix, options.with_idle) = (prefix.clone(), true);
    let streams = client.streams_with(options).await.map_err(|error| read_failure(&error))?;
    let mut due: Vec<Offset<'_>> = Vec::new();
    let needed = still_needed(&streams);
    let mut spared = 0;
    for stream in &streams {
        for consumer in
            stream.consumers.iter().filter(|consumer| selection.contains(&consumer.name))
        {
            if Duration::from_millis(consumer.idle_ms.unwrap_or(0)) <= idle {
                continue;
            }
            if needed.contains(consumer.name.as_str()) && selection.is_for_all() {
                spared += 1;
            } else {
                due.push((stream, consumer));
            }
        }
    }
    due.sort_by_key(|(_, consumer)| &consumer.name);
    let mut pruned =
        Pruned { names: BTreeSet::new(), offsets: 0, has_negative: false, dry_run, json };
    let mut result = prune_due(&client, &due, &mut pruned).await;
    if result.is_ok() {
        result = prune_negative(&client, &selection, idle, &prefix, &mut pruned).await;
    }
    // After a failure, too, this says what the earlier requests have deleted.
    let Pruned { names, offsets, has_negative, .. } = pruned;
    if result.is_err() && names.is_empty() {
        return result.map(|()| 0);
    }
    if json {
        output::line(
            json!({ "consumers": names, "offsets": offsets, "spared": spared, "dry_run": dry_run })
                .to_string(),
        )?;
        return result.map(|()| 0);
    }
    let also = if has_negative { ", and their negative offsets" } else { "" };
    let (offsets, consumers) = (count(offsets, "offset"), count(names.len() as u64, "consumer"));
    let (verb, idle) = (if dry_run { "would delete" } else { "deleted" }, show_duration(idle));
    output::note(&format!("{verb} {offsets} of {consumers} idle for more than {idle}{also}"));
    if spared > 0 {
        output::note(&format!(
            "kept {} whose records remain: name the consumers that are gone, or give --name-prefix",
            count(spared, "idle offset")
        ));
    }
    result.map(|()| 0)
}

/// The deletions of all requests so far.
struct Pruned {
    names: BTreeSet<String>,
    offsets: u64,
    has_negative: bool,
    dry_run: bool,
    json: bool,
}

impl Pruned {
    /// Notes a consumer, and prints it the first time.
    fn add(&mut self, name: &str) -> anyhow::Result<()> {
        if self.names.insert(name.to_owned()) && !self.json {
            output::line(visible(name).as_bytes())?;
        }
        Ok(())
    }
}

/// Deletes these offsets, which are sorted by their consumers.
async fn prune_due(client: &Client, due: &[Offset<'_>], pruned: &mut Pruned) -> anyhow::Result<()> {
    for of_one in due.chunk_by(|a, b| a.1.name == b.1.name) {
        let name = &of_one[0].1.name;
        for part in of_one.chunks(REQUEST_MAX) {
            let places = part.iter().map(|(stream, consumer)| {
                (client.stream(&stream.name).with_id(stream.id), consumer.next_seq)
            });
            if !pruned.dry_run && !delete(client, name, places).await? {
                break;
            }
            pruned.offsets += part.len() as u64;
            pruned.add(name)?;
        }
    }
    Ok(())
}

/// Deletes the negative offsets of idle groups. No stream lists such an offset, but its group lists the topic,
/// without a position.
async fn prune_negative(
    client: &Client,
    selection: &Selection,
    idle: Duration,
    prefix: &str,
    pruned: &mut Pruned,
) -> anyhow::Result<()> {
    let groups = client.groups(v1::ListGroupsRequest::default()).await.unwrap_or_else(|error| {
        output::note(&format!(
            "warning: negative offsets stay, because the groups cannot be listed: {error}"
        ));
        Vec::new()
    });
    let idle_groups = groups.iter().filter(|group| Duration::from_millis(group.idle_ms()) > idle);
    for group in idle_groups.filter(|group| selection.contains(&group.name)) {
        for topic in group.offsets.chunk_by(|a, b| a.topic == b.topic) {
            let places = topic
                .iter()
                .map(|offset| (client.stream(&offset.topic).partition(offset.partition), 0));
            if topic.iter().all(|it| it.next_seq.is_none() && it.stream.starts_with(prefix))
                && (pruned.dry_run || delete(client, &group.name, places).await?)
            {
                pruned.has_negative = true;
                pruned.add(&group.name)?;
            }
        }
    }
    Ok(())
}

/// Deletes offsets of one consumer. Returns false if it has moved one of them since they were listed.
async fn delete(
    client: &Client,
    consumer: &str,
    offsets: impl Iterator<Item = (StreamHandle, u64)>,
) -> anyhow::Result<bool> {
    let request = offsets.fold(client.atomic(), |request, (stream, next_seq)| {
        request.position(&stream, Position::deleted(consumer).expecting(Some(next_seq)))
    });
    match request.send().await {
        Ok(_) => Ok(true),
        Err(error)
            if [Reason::Conflict, Reason::NotFound, Reason::Recreated].contains(&error.reason) =>
        {
            Ok(false)
        }
        Err(error) => Err(change_failure(&error)),
    }
}
