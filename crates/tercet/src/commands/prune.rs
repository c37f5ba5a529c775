//! `tercet consumer prune`: deletes the offsets of the consumers and groups that are idle.

use std::collections::BTreeSet;
use std::time::Duration;

use serde_json::json;
use tercet_client::{Client, ListOptions, Position, Reason, v1};
use tercet_text::{show_duration, visible};

use super::client::open;
use super::stored_streams::count;
use crate::args::PruneArgs;
use crate::output::{self, Failure, change_failure, read_failure};

/// The most offsets that one request may change.
const REQUEST_MAX: usize = 100;

/// An offset with its stream.
type Offset<'a> = (&'a v1::StreamInfo, &'a v1::ConsumerInfo);

pub(crate) async fn run(args: PruneArgs, json: bool) -> anyhow::Result<u8> {
    let PruneArgs { idle, prefix, dry_run, nodes } = args;
    let (client, mut options) = (open(&nodes)?, ListOptions::default());
    (options.prefix, options.with_idle) = (prefix.unwrap_or_default(), true);
    let streams = client.streams_with(options).await.map_err(|error| read_failure(&error))?;
    let mut due: Vec<Offset<'_>> = Vec::new();
    for stream in &streams {
        for consumer in &stream.consumers {
            let why = "this cluster does not know since when a consumer is idle: install this program \
                       on all nodes, and run tercet upgrade";
            let idle_ms = consumer.idle_ms.ok_or_else(|| Failure::new(1, why))?;
            due.extend((Duration::from_millis(idle_ms) > idle).then_some((stream, consumer)));
        }
    }
    due.sort_by_key(|(_, consumer)| &consumer.name);
    let (mut names, mut offsets) = (BTreeSet::new(), 0);
    for of_one in due.chunk_by(|a, b| a.1.name == b.1.name) {
        for part in of_one.chunks(REQUEST_MAX) {
            if !dry_run && !delete(&client, part).await? {
                break;
            }
            offsets += part.len() as u64;
            if names.insert(&part[0].1.name) && !json {
                output::line(visible(&part[0].1.name).as_bytes())?;
            }
        }
    }
    if json {
        output::line(
            json!({ "consumers": names, "offsets": offsets, "dry_run": dry_run }).to_string(),
        )?;
        return Ok(0);
    }
    let (offsets, consumers) = (count(offsets, "offset"), count(names.len() as u64, "consumer"));
    let (verb, idle) = (if dry_run { "would delete" } else { "deleted" }, show_duration(idle));
    output::note(&format!("{verb} {offsets} of {consumers} idle for more than {idle}"));
    Ok(0)
}

/// Deletes offsets of one consumer. Returns false if it has moved one of them since they were listed.
async fn delete(client: &Client, offsets: &[Offset<'_>]) -> anyhow::Result<bool> {
    let request = offsets.iter().fold(client.atomic(), |request, (stream, consumer)| {
        let position = Position::deleted(&consumer.name).expecting(Some(consumer.next_seq));
        request.position(&client.stream(&stream.name).with_id(stream.id), position)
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
