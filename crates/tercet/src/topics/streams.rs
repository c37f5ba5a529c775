//! `tercet streams`, `tercet stream` and `tercet consumer`.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::time::Duration;

use comfy_table::{Table, presets};
use serde_json::json;
use tercet_client::{Client, ListOptions, Position, Reason, Start, StreamSettings, v1};
use tercet_text::{shortened, show_duration, show_size, visible};

use super::args::{ConsumerCommand, Place, StreamCommand, StreamLimits, StreamOrder, StreamsArgs};
use super::{compaction, numbered_name};
use crate::cli::connect::open;
use crate::groups::{check_no_members, shell_word};
use crate::output::{self, Failure, change_failure, read_failure};
use crate::topics;

/// The most consumers that a row of the list names.
const CONSUMERS_SHOWN: usize = 3;

/// Prints all streams, or one with its consumers.
pub(crate) async fn show(args: StreamsArgs, json: bool) -> anyhow::Result<u8> {
    let client = open(&args.nodes)?;
    let Some(name) = &args.name else {
        let mut streams = list(&client, &args).await?;
        streams.retain(|stream| has_part(&stream.name, args.contains.as_deref()));
        streams.sort_by_key(|stream| rank(std::slice::from_ref(stream), args.sort));
        if json {
            output::line(format!(r#"{{"streams":{}}}"#, serde_json::to_string(&streams)?))?;
        } else {
            output::text(streams_table(&streams))?;
        }
        return Ok(0);
    };
    let stream = client.stream(name);
    let info = if args.local { stream.local_info().await } else { stream.info().await };
    let info = match info {
        Err(error) if error.reason == Reason::Partitioned => return topics::show(args, json).await,
        info => info.map_err(|error| read_failure(&error))?,
    };
    if json {
        output::line(serde_json::to_string(&info)?)?;
        return Ok(0);
    }
    output::text(streams_table(std::slice::from_ref(&info)))?;
    if let Some(compaction) = info.compaction {
        output::text(format!("\n{}", compaction::describe(compaction)))?;
    }
    if let Some(seq) = info.stable_seq {
        output::text(format!(
            "\nA transaction is open from record {seq} on, and readers wait there: see tercet transactions"
        ))?;
    }
    if info.import_finished == Some(false) {
        output::text(
            "\nIt is being imported, and takes no other records until tercet import finish.",
        )?;
    }
    if info.aborted_seq.is_some() {
        let holes = info
            .import_finished
            .map_or("aborted transactions", |_| "the gaps of its import and of aborts");
        output::text(format!("\nThe counts include {holes}, which readers skip."))?;
    }
    if !info.consumers.is_empty() {
        output::text(format!("\n{}", consumers_table(&info)))?;
    }
    Ok(0)
}

pub(crate) async fn list(
    client: &Client,
    args: &StreamsArgs,
) -> anyhow::Result<Vec<v1::StreamInfo>> {
    let mut options = ListOptions::default();
    (options.prefix, options.local) = (args.prefix.clone().unwrap_or_default(), args.local);
    client.streams_with(options).await.map_err(|error| read_failure(&error))
}

/// Returns whether a name passes `--contains`.
pub(crate) fn has_part(name: &str, part: Option<&str>) -> bool {
    part.is_none_or(|part| name.to_lowercase().contains(&part.to_lowercase()))
}

/// Returns the key by which a row with these streams is sorted. Equal rows stay in the order of their names.
pub(crate) fn rank(streams: &[v1::StreamInfo], order: StreamOrder) -> Reverse<u64> {
    let figure = |stream: &v1::StreamInfo| match order {
        StreamOrder::Name => 0,
        StreamOrder::Size => stream.bytes,
        StreamOrder::Records => stream.record_count(),
    };
    Reverse(streams.iter().map(figure).sum())
}

/// Returns the number of partitions of a stream. It only adds to a message, so an error counts as one.
async fn count_partitions(client: &Client, name: &str, local: bool) -> usize {
    let stream = client.stream(name);
    let found = if local { stream.local_partitions().await } else { stream.partitions().await };
    found.map_or(1, |partitions| partitions.len())
}

fn streams_table(streams: &[v1::StreamInfo]) -> String {
    let partitioned = BTreeSet::from_iter(
        streams
            .iter()
            .map(v1::StreamInfo::partition)
            .filter(|place| place.1 > 0)
            .map(|(topic, _)| topic),
    );
    let row = |info: &v1::StreamInfo| {
        [
            if partitioned.contains(&*info.name) { numbered_name(info) } else { info.name.clone() },
            info.record_count().to_string(),
            info.first_seq.to_string(),
            info.next_seq.to_string(),
            show_size(info.bytes),
            policy_text(info),
            consumers_text(&info.consumers),
        ]
    };
    let header = ["stream", "records", "first", "next", "size", "retention", "consumers"];
    table(header, streams.iter().map(row))
}

fn consumers_table(info: &v1::StreamInfo) -> String {
    let row = |consumer: &v1::ConsumerInfo| {
        let trimmed = if consumer.next_seq < info.first_seq { " (trimmed)" } else { "" };
        [
            visible(&shortened(&consumer.name)).into_owned(),
            format!("{}{trimmed}", consumer.next_seq),
            consumer.lag.to_string(),
            visible(&consumer.note).into_owned(),
        ]
    };
    table(["consumer", "next", "lag", "note"], info.consumers.iter().map(row))
}

pub(crate) fn table<const N: usize>(
    header: [&str; N],
    rows: impl Iterator<Item = [String; N]>,
) -> String {
    let mut table = Table::new();
    table.load_style(presets::NOTHING);
    table.set_header(header).add_rows(rows);
    for column in table.column_iter_mut() {
        column.set_padding((0, 2));
    }
    table.trim_fmt()
}

pub(super) fn policy_text(info: &v1::StreamInfo) -> String {
    let is_compacted = info.compaction.is_some_and(|compaction| compaction.enabled);
    retention_text(info.retention.unwrap_or_default(), is_compacted)
}

/// Writes a limit of size without rounding it.
fn limit_text(bytes: u64) -> String {
    let shown = show_size(bytes);
    if tercet_text::parse_size(&shown) == Ok(bytes) { shown } else { format!("{bytes} B") }
}

fn retention_text(retention: v1::Retention, is_compacted: bool) -> String {
    let limits = [
        is_compacted.then(|| "latest of each key".to_owned()),
        retention.age_ms.map(|age| show_duration(Duration::from_millis(age))),
        retention.bytes.map(limit_text),
        retention.records.map(|count| format!("{count} records")),
    ];
    let limits: Vec<String> = limits.into_iter().flatten().collect();
    if limits.is_empty() { "no limit".to_owned() } else { limits.join(", ") }
}

/// Names the consumers that are furthest behind.
pub(super) fn consumers_text(consumers: &[v1::ConsumerInfo]) -> String {
    let mut by_lag: Vec<&v1::ConsumerInfo> = consumers.iter().collect();
    by_lag.sort_by_key(|consumer| Reverse(consumer.lag));
    let shown = by_lag.iter().take(CONSUMERS_SHOWN);
    let mut parts: Vec<String> =
        shown.map(|it| format!("{} (lag {})", visible(&shortened(&it.name)), it.lag)).collect();
    if consumers.len() > CONSUMERS_SHOWN {
        parts.push(format!("and {} more", consumers.len() - CONSUMERS_SHOWN));
    }
    if parts.is_empty() { "-".to_owned() } else { parts.join(", ") }
}

const fn retention_of(limits: &StreamLimits) -> v1::Retention {
    v1::Retention { age_ms: limits.age_ms, bytes: limits.bytes, records: limits.records }
}

fn without_zeros(v1::Retention { age_ms, bytes, records }: v1::Retention) -> v1::Retention {
    let [age_ms, bytes, records] =
        [age_ms, bytes, records].map(|limit| limit.filter(|limit| *limit > 0));
    v1::Retention { age_ms, bytes, records }
}

fn settings_of(
    flags: &StreamLimits,
    retention: v1::Retention,
    compaction: Option<v1::Compaction>,
) -> StreamSettings {
    let mut settings = StreamSettings::default();
    (settings.retention, settings.compaction) = (retention, compaction);
    settings.partitions = flags.partitions;
    settings.accept_loss = flags.accept_loss;
    // The flags had their units.
    settings.exact_units = true;
    settings
}

fn partitions_text(flags: &StreamLimits) -> String {
    flags.partitions.map_or_else(String::new, |count| format!("partitions: {count}, "))
}

/// Creates, configures, compacts or deletes a stream.
pub(crate) async fn change(command: StreamCommand, json: bool) -> anyhow::Result<u8> {
    let (object, sentence) = match command {
        StreamCommand::Create(limits) => {
            let (name, retention) = (&limits.name, without_zeros(retention_of(&limits)));
            let compaction = compaction::of_new_stream(&limits)?;
            let stream = open(&limits.nodes)?.stream(name);
            let created = stream.create_with(settings_of(&limits, retention, compaction)).await;
            let shown = retention_text(retention, compaction.is_some());
            let id = created.map_err(|error| change_failure(&error))?;
            (
                json!({ "stream": name, "stream_id": id }),
                format!(
                    "the stream {name} exists ({}retention: {shown})",
                    partitions_text(&limits)
                ),
            )
        }
        StreamCommand::Set(limits) => {
            let (name, change) = (&limits.name, retention_of(&limits));
            let stream = open(&limits.nodes)?.stream(name);
            let compaction = compaction::named_in(&limits);
            let changed = stream.configure_with(settings_of(&limits, change, compaction)).await;
            changed.map_err(|error| change_failure(&error))?;
            // The right to operate does not include reading the limits that have stayed.
            let info = stream.partitions().await.ok().and_then(|all| all.into_iter().next());
            let shown = match &info {
                Some(info) => format!("retention: {}", policy_text(info)),
                None => {
                    format!("changed to: {}", retention_text(without_zeros(change), limits.compact))
                }
            };
            let retention = info.as_ref().map(|info| info.retention.unwrap_or_default());
            let is_off = info.as_ref().is_some_and(|it| !it.compaction.unwrap_or_default().enabled);
            if is_off && limits.tombstone_retention.or(limits.compaction_lag).is_some() {
                output::note(&format!(
                    "warning: {name} is not compacted, so that has no effect until --compact"
                ));
            }
            let compaction = info.and_then(|info| info.compaction);
            (
                json!({ "stream": name, "retention": retention, "compaction": compaction }),
                format!("the limits of {name} are set ({}{shown})", partitions_text(&limits)),
            )
        }
        StreamCommand::Compact { name, timeout, no_wait, nodes } => {
            compaction::run(&open(&nodes)?, &name, (!no_wait).then_some(timeout)).await?
        }
        StreamCommand::Delete { name, nodes } => {
            let client = open(&nodes)?;
            let with = match count_partitions(&client, &name, true).await {
                1 => String::new(),
                count => format!(", with all {count} partitions"),
            };
            client.stream(&name).delete().await.map_err(|error| change_failure(&error))?;
            (json!({ "stream": name }), format!("the stream {name} is deleted{with}"))
        }
    };
    output::text(if json { object.to_string() } else { sentence })?;
    Ok(0)
}

/// Sets or deletes the position of a consumer.
pub(crate) async fn change_consumer(command: ConsumerCommand, json: bool) -> anyhow::Result<u8> {
    let has_offset = matches!(command, ConsumerCommand::Set { offset: Some(_), .. });
    let (consumer, place) = match command {
        ConsumerCommand::Set { consumer, position, offset } => {
            (consumer, position.or(offset.map(Place::Seq)))
        }
        ConsumerCommand::Delete(consumer) => (consumer, None),
        ConsumerCommand::Prune(args) => return super::prune::run(args, json).await,
    };
    let (client, name) = (open(&consumer.nodes)?, consumer.name);
    let stream = client.stream(&consumer.stream);
    let info = match stream.info().await {
        Err(error) if error.reason == Reason::Partitioned => {
            let word = shell_word(&name);
            let topic = stream.name();
            let command = match place {
                Some(_) => format!(
                    "`tercet group reset {word} first|end|TIME --topic {topic}` moves it in all"
                ),
                None => format!("`tercet group delete {word}` deletes all its offsets"),
            };
            return Err(Failure::new(1, format!("{}\n{command}", error.message)).into());
        }
        info => info.map_err(|error| read_failure(&error))?,
    };
    if !consumer.force {
        let refuse = |why| Failure::new(1, format!("{why}; --force changes the offset anyway"));
        check_no_members(&stream, &name).await.map_err(refuse)?;
    }
    let next_seq = match place {
        None => None,
        Some(Place::First) => Some(info.first_seq),
        Some(Place::Seq(seq)) => Some(seq),
        Some(Place::End) => Some(info.stable_seq.unwrap_or(info.next_seq)),
        Some(Place::Since(time_ms)) => {
            let reader = stream.with_id(info.id).follow(Start::SinceMs(time_ms)).await;
            Some(reader.map_err(|error| read_failure(&error))?.position())
        }
    };
    let position = next_seq.map_or(Position::deleted(&name), |seq| Position::at(&name, seq));
    let position = if consumer.force { position.forced() } else { position };
    let request = client.atomic().position(&stream.with_id(info.id), position);
    request.send().await.map_err(|error| change_failure(&error))?;
    if next_seq.is_some() && info.position(&name).is_none() {
        output::note(&format!("note: {} had no offset in {} before", visible(&name), info.name));
    }
    if let Some(seq) = next_seq.filter(|seq| info.position(&name) == Some(*seq)) {
        output::note(&format!(
            "note: nothing has moved, because it was there already. Record {seq} has Kafka's offset {}, \
             and `tercet group skip` moves past it",
            seq - 1
        ));
    }
    let stream = consumer.stream;
    output::text(match next_seq {
        _ if json => {
            json!({ "stream": stream, "consumer": name, "next_seq": next_seq }).to_string()
        }
        Some(seq) if has_offset => {
            format!("{} goes on at offset {} of {stream}", visible(&name), seq - 1)
        }
        Some(seq) => format!("{} goes on with record {seq} of {stream}", visible(&name)),
        None => format!("{} has no position in {stream}", visible(&name)),
    })?;
    Ok(0)
}
