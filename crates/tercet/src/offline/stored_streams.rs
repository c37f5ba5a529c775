//! Descriptions of the streams in a directory or a backup.

use serde_json::{Value, json};
use tercet_streams::{Name, StreamInfo};

/// Returns a number with its noun.
pub(crate) fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Returns whether the count of a stream may include records that no reader gets.
const fn has_aborts(stream: &StreamInfo) -> bool {
    stream.aborted_seq > stream.first_seq || stream.stable_seq < stream.next_seq
}

/// Sums up the streams other than `default`. Returns `None` without such a stream.
pub(crate) fn describe_named(streams: &[StreamInfo]) -> Option<String> {
    let named = || streams.iter().filter(|stream| !stream.name.is_default());
    let records = named().map(StreamInfo::records).sum();
    let is_bound = named().any(|it| it.needs_read(it.first_seq) || has_aborts(it));
    let bound = if is_bound { "at most " } else { "" };
    named().next().map(|_| {
        format!(
            "{} with {bound}{}",
            count(named().count() as u64, "named stream"),
            count(records, "record")
        )
    })
}

/// Says what a restore does with the transactions that are open. Returns `None` without such a transaction.
pub(crate) fn describe_open(streams: &[StreamInfo]) -> Option<String> {
    const NAMED_MAX: usize = 5;
    let open = Vec::from_iter(streams.iter().filter(|it| it.stable_seq < it.next_seq));
    let places = open.iter().map(|it| format!("{} from record {}", it.name, it.stable_seq));
    let mut places = Vec::from_iter(places.take(NAMED_MAX));
    if open.len() > NAMED_MAX {
        places.push(format!("and {} more", open.len() - NAMED_MAX));
    }
    (!open.is_empty()).then(|| {
        format!("a restore aborts the transactions that are open at its end: {}", places.join(", "))
    })
}

/// Says that a node lacks records of its streams. Returns `None` if it lacks none.
pub(super) fn describe_lacking(lacking: &[(Name, u64)]) -> Option<String> {
    let streams = count(lacking.len() as u64, "stream");
    (!lacking.is_empty())
        .then(|| format!("incomplete: the node was catching up or its log was cut, and lacks records of {streams}"))
}

pub(super) fn lacking_json(lacking: &[(Name, u64)]) -> Value {
    lacking.iter().map(|(name, seq)| json!({ "stream": name.as_str(), "seq": seq })).collect()
}

/// Describes one stream in one line.
pub(super) fn describe_stream(stream: &StreamInfo) -> String {
    let mut records = tercet_backup::describe(&(stream.first_seq..stream.next_seq));
    if stream.compaction.is_some_and(|it| it.compacted_seq > 0) {
        let bound = if stream.needs_read(stream.first_seq) { "at most " } else { "" };
        records = format!("{records}, of which compaction has left {bound}{}", stream.records());
    }
    if stream.aborted_seq > stream.first_seq {
        records.push_str(", with aborted ones");
    }
    if stream.stable_seq < stream.next_seq {
        records = format!("{records}, an open transaction from {}", stream.stable_seq);
    }
    let consumers = stream.consumers.iter().map(|(name, position)| {
        format!(", {} at {}", tercet_text::visible(name.as_str()), position.next_seq)
    });
    format!("{} (id {}): {records}{}", stream.name, stream.id, consumers.collect::<String>())
}

pub(crate) fn streams_json(streams: &[StreamInfo]) -> Value {
    let one = |stream: &StreamInfo| {
        let consumers = stream.consumers.iter();
        let consumers = consumers.map(
            |(name, position)| json!({ "name": name.as_str(), "next_seq": position.next_seq }),
        );
        json!({
            "name": stream.name.as_str(), "id": stream.id, "first_seq": stream.first_seq,
            "next_seq": stream.next_seq, "bytes": stream.bytes, "consumers": consumers.collect::<Value>(),
            "records": stream.records(), "compacted_seq": stream.compaction.map_or(0, |it| it.compacted_seq),
            "stable_seq": stream.stable_seq, "aborted_seq": stream.aborted_seq,
        })
    };
    streams.iter().map(one).collect()
}
