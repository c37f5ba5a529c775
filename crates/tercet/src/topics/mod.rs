//! `tercet topics`.

pub(crate) mod args;
mod compaction;
mod prune;
pub(crate) mod streams;

use std::collections::BTreeMap;

use serde_json::{Value, json};
use tercet_client::{Reason, StreamHandle, v1};
use tercet_text::{shortened, show_size, visible};

use self::args::StreamsArgs;
use self::streams::{consumers_text, has_part, list, policy_text, rank, table};
use crate::cli::connect::open;
use crate::output::{self, Failure, read_failure};

/// Prints all topics, or one with its partitions and groups.
pub(crate) async fn show(args: StreamsArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let Some(name) = args.name else {
        let mut streams = list(&client, &args).await?;
        streams.retain(|stream| has_part(stream.partition().0, args.contains.as_deref()));
        streams.sort_by_cached_key(|stream| {
            let (topic, number) = stream.partition();
            (topic.to_owned(), number)
        });
        let mut topics =
            Vec::from_iter(streams.chunk_by(|a, b| a.partition().0 == b.partition().0));
        topics.sort_by_cached_key(|partitions| rank(partitions, args.sort));
        let topics = topics.into_iter();
        if json {
            output::line(json!({ "topics": Vec::from_iter(topics.map(object)) }).to_string())?;
        } else {
            output::text(topics_table(topics))?;
            note_whole_batches(&streams);
        }
        return Ok(0);
    };
    let partitions = partitions_of(&client.stream(name), args.local).await?;
    if json {
        output::line(object(&partitions).to_string())?;
        return Ok(0);
    }
    output::text(topics_table([&partitions[..]].into_iter()))?;
    output::text(format!("\n{}", partitions_table(&partitions)))?;
    let groups = groups_of(&partitions);
    if !groups.is_empty() {
        let row = |it: &v1::ConsumerInfo| {
            [visible(&shortened(&it.name)).into_owned(), it.lag.to_string()]
        };
        output::text(format!("\n{}", table(["group", "lag"], groups.iter().map(row))))?;
    }
    note_whole_batches(&partitions);
    Ok(0)
}

/// Returns the partitions of a topic, in order.
pub(crate) async fn partitions_of(
    topic: &StreamHandle,
    local: bool,
) -> anyhow::Result<Vec<v1::StreamInfo>> {
    let name = topic.name();
    if let Some((topic, _)) = name.split_once(':') {
        let why = format!(
            "{name} is one partition of the topic {topic}: name the topic, or use `tercet read --stream {name}` \
             and `tercet streams {name}`"
        );
        return Err(Failure::new(2, why).into());
    }
    let found = if local { topic.local_partitions().await } else { topic.partitions().await };
    found.map_err(|mut error| {
        if error.reason == Reason::NotFound {
            error.message = format!("there is no topic {name}: `tercet topics` lists them");
        }
        read_failure(&error)
    })
}

/// Returns a topic as `GET /v1/topics/NAME` does.
fn object(partitions: &[v1::StreamInfo]) -> Value {
    let (records, bytes) = totals(partitions);
    json!({ "name": partitions[0].partition().0, "records": records, "bytes": bytes, "partitions": partitions })
}

/// Returns the name that means only this partition, also if it is the first.
pub(crate) fn numbered_name(stream: &v1::StreamInfo) -> String {
    let (topic, number) = stream.partition();
    format!("{topic}:{number}")
}

fn totals(partitions: &[v1::StreamInfo]) -> (u64, u64) {
    let records = partitions.iter().map(v1::StreamInfo::record_count).sum();
    (records, partitions.iter().map(|stream| stream.bytes).sum())
}

/// Returns the number of records, which includes those of aborted transactions.
fn records_text(partitions: &[v1::StreamInfo]) -> String {
    let has_aborted = partitions.iter().any(|it| it.aborted_seq > Some(it.first_seq));
    format!("{}{}", if has_aborted { "up to " } else { "" }, totals(partitions).0)
}

/// Returns the consumers of a topic, each with the sum of its lags.
fn groups_of(partitions: &[v1::StreamInfo]) -> Vec<v1::ConsumerInfo> {
    let mut lags = BTreeMap::<&str, u64>::new();
    for consumer in partitions.iter().flat_map(|stream| &stream.consumers) {
        *lags.entry(&consumer.name).or_default() += consumer.lag;
    }
    let group =
        |(name, lag): (&str, _)| v1::ConsumerInfo { name: name.into(), lag, ..Default::default() };
    lags.into_iter().map(group).collect()
}

/// Returns the limits of a topic. A limit of size or of records holds for each partition.
fn topic_policy_text(partitions: &[v1::StreamInfo]) -> String {
    let v1::Retention { bytes, records, .. } = partitions[0].retention.unwrap_or_default();
    let is_for_each = partitions.len() > 1 && bytes.or(records).is_some();
    policy_text(&partitions[0]) + if is_for_each { " in each partition" } else { "" }
}

/// Explains a size that a trim has not made smaller.
fn note_whole_batches(streams: &[v1::StreamInfo]) {
    // One batch makes no difference to a large partition.
    let may_matter = |it: &v1::StreamInfo| it.first_seq > 1 && (1..16 << 20).contains(&it.bytes);
    if streams.iter().any(may_matter) {
        output::note(
            "note: a batch of records keeps its whole size until its last record is trimmed",
        );
    }
}

fn topics_table<'a>(topics: impl Iterator<Item = &'a [v1::StreamInfo]>) -> String {
    let row = |partitions: &[v1::StreamInfo]| {
        let (_, bytes) = totals(partitions);
        [
            partitions[0].partition().0.to_owned(),
            partitions.len().to_string(),
            records_text(partitions),
            show_size(bytes),
            topic_policy_text(partitions),
            consumers_text(&groups_of(partitions)),
        ]
    };
    table(["topic", "partitions", "records", "size", "retention", "groups"], topics.map(row))
}

fn partitions_table(partitions: &[v1::StreamInfo]) -> String {
    let row = |stream: &v1::StreamInfo| {
        [
            stream.partition().1.to_string(),
            if partitions.len() > 1 { numbered_name(stream) } else { stream.name.clone() },
            records_text(std::slice::from_ref(stream)),
            show_size(stream.bytes),
            (stream.first_seq - 1).to_string(),
            (stream.next_seq - 1).to_string(),
        ]
    };
    let header = ["partition", "stream", "records", "size", "start offset", "end offset"];
    table(header, partitions.iter().map(row))
}
