//! `tercet verify` and `tercet inspect`, which read the data directories of stopped nodes.

use std::collections::BTreeMap;
use std::io::BufRead;
use std::path::{Path, PathBuf};

use super::stored_streams::{
    describe_lacking, describe_named, describe_stream, lacking_json, streams_json,
};
use anyhow::Context as _;
use bytes::Bytes;
use serde_json::json;
use std::ops::Range;
use tercet_raft::SlotState;
use tercet_replica::{
    Identity, IdentityState, Member, Migration, RESTORED_FILE, Replay, Restored, Roster,
    check_known, escape_value, first_seq_after, lines_from, migrated_entry, records_of,
};
use tercet_streams::format::is_readable;
use tercet_streams::{Name, StreamInfo, batches_of, copied_values};
use tercet_wal::inspect::{InspectedItem, walk};
use tercet_wal::{Entry, EntryHeader, StoredHardState};

use crate::output::{self, Failure};

const OLD_FORMAT: &str = "; in the format of release 0.1.0, which the next start migrates";

/// The contents of a data directory.
#[derive(Debug, Default)]
struct Summary {
    /// The index of the last entry that was trimmed, or 0.
    trimmed: u64,
    /// The entry that stands for the trimmed ones.
    head: Option<Entry>,
    segments: usize,
    frames: u64,
    hard_state: StoredHardState,
    /// The term and the checksum of each intact entry, without the entries that were truncated.
    entries: BTreeMap<u64, (u64, u32)>,
    /// The term of each corrupt entry.
    damaged: BTreeMap<u64, u64>,
    records: u64,
    /// The format of the identity, if there is one.
    format: Option<u8>,
    torn: Option<String>,
    faults: Vec<String>,
    /// Why each entry cannot be applied that is intact, by index.
    unreadable: BTreeMap<u64, String>,
    /// Whether an entry is of a kind that streams add.
    has_streams: bool,
    /// The streams, as far as the entries are intact.
    streams: Vec<StreamInfo>,
    /// The first record that each stream lacks, if the node was still catching up.
    lacking: Vec<(Name, u64)>,
}

impl Summary {
    fn last_index(&self) -> u64 {
        let last = |entries: Option<&u64>| entries.copied().unwrap_or(0);
        let entries = last(self.entries.keys().next_back());
        entries.max(last(self.damaged.keys().next_back())).max(self.trimmed)
    }

    /// Describes the corrupt entries. One sentence covers consecutive entries of the same term.
    fn damaged_words(&self) -> Vec<String> {
        let mut runs: Vec<(u64, u64, u64)> = Vec::new();
        for (index, term) in &self.damaged {
            match runs.last_mut() {
                Some((_, last, of)) if *last + 1 == *index && of == term => *last = *index,
                Some(_) | None => runs.push((*index, *index, *term)),
            }
        }
        let words = |(first, last, term)| {
            let what = if first == last {
                format!("entry {first} of term {term} is damaged: the node repairs it")
            } else {
                format!(
                    "entries {first} to {last} of term {term} are damaged: the node repairs them"
                )
            };
            format!("{what} from another one when it runs")
        };
        runs.into_iter().map(words).chain(self.unreadable.values().next().cloned()).collect()
    }

    /// Describes everything that is wrong with the log.
    fn all_faults(&self) -> Vec<String> {
        self.faults.iter().cloned().chain(self.damaged_words()).collect()
    }

    fn damaged_json(&self) -> Vec<serde_json::Value> {
        let one = |(index, term): (&u64, &u64)| json!({ "index": index, "term": term });
        self.damaged.iter().map(one).collect()
    }
}

/// Reads the log of a node. Calls `each` with every intact entry, also with those that a later
/// frame truncates, but not with trimmed ones. Entries of release 0.1.0 come in today's form.
fn read(dir: &Path, mut each: impl FnMut(&Entry)) -> anyhow::Result<Summary> {
    let is_old = Identity::load_from(dir).is_ok_and(|found| found.migration == Migration::Due);
    let readable = |entry: &Entry| -> anyhow::Result<Entry> {
        check_known(entry)?;
        let entry = if is_old { migrated_entry(entry)? } else { entry.clone() };
        if entry.header.record_count > 0 {
            records_of(&entry)?;
        }
        Ok(entry)
    };
    let mut summary = Summary::default();
    walk(dir, |found| match found {
        InspectedItem::Trimmed { index, content } => {
            (summary.trimmed, summary.head) = (index, Entry::parse(content).ok());
        }
        InspectedItem::Segment { hard_state, .. } => {
            summary.segments += 1;
            summary.hard_state = hard_state;
        }
        InspectedItem::Frame { hard_state, truncate_from, entries, faulty, .. } => {
            summary.frames += 1;
            summary.hard_state = hard_state;
            if let Some(from) = truncate_from {
                summary.entries.split_off(&from);
                summary.damaged.split_off(&from);
                summary.unreadable.split_off(&from);
            }
            let trimmed = summary.trimmed;
            summary.damaged.extend(faulty.into_iter().filter(|(index, _)| *index > trimmed));
            for entry in entries.iter().filter(|entry| entry.header.index > trimmed) {
                let entry = readable(entry).unwrap_or_else(|error| {
                    summary.unreadable.insert(entry.header.index, error.to_string());
                    entry.clone()
                });
                let header = &entry.header;
                summary.has_streams |= matches!(kind(header), "catalog" | "append" | "relocate");
                summary.entries.insert(header.index, (header.term, header.crc));
                each(&entry);
            }
        }
        InspectedItem::Unused { .. } => {}
        InspectedItem::TornTail { segment, offset } => {
            summary.torn = Some(format!("{segment} at byte {offset}"));
        }
        InspectedItem::Fault { segment, offset, what } => {
            summary.faults.push(format!("{segment} at byte {offset}: {what}"));
        }
    })
    .with_context(|| {
        format!("{}: its log cannot be read. Is it the directory of a node?", dir.display())
    })?;
    Ok(summary)
}

/// Reads a log with streams again, now that it is known which entries stay. Adds the streams to the
/// summary, and a fault for each one that lacks a record. Returns the copies of the records of `default`
/// whose own entries are trimmed, or `None` if some may be missing.
fn read_streams(dir: &Path, summary: &mut Summary) -> anyhow::Result<Option<BTreeMap<u64, Bytes>>> {
    let mut replay = summary.head.as_ref().map(Replay::after).unwrap_or_default();
    let (mut next, mut copies) = (summary.trimmed + 1, BTreeMap::new());
    if !summary.has_streams && replay.catalog_index().is_none() {
        return Ok(Some(copies));
    }
    let mut undecodable = None;
    read(dir, |entry| {
        let EntryHeader { index, term, crc, .. } = entry.header;
        if index == next && summary.entries.get(&index) == Some(&(term, crc)) {
            replay.take(entry);
            undecodable = undecodable.or_else(|| (!is_readable(entry)).then_some(index));
            copies.extend(copied_values(entry));
            next += 1;
        }
    })?;
    summary.streams = replay.streams();
    summary.unreadable.extend(undecodable.map(|index| {
        (index, format!("entry {index} is intact, but has a batch that cannot be decoded"))
    }));
    if let Some(entry) = replay.inconsistent() {
        summary.unreadable.insert(entry.index, entry.to_string());
        return Ok(None);
    }
    if next <= summary.last_index() {
        return Ok(None);
    }
    if !replay.is_complete() {
        summary.lacking = replay.missing();
        return Ok(None);
    }
    let missing = replay.missing().into_iter();
    summary.unreadable.extend(
        missing
            .take(1)
            .map(|(name, seq)| (next, format!("no entry has record {seq} of stream {name}"))),
    );
    Ok(Some(copies))
}

/// Compares `values.log` with the lines that follow from the log, which begins with the record
/// `first_seq`. Returns the number of lines from there on, or an error that names the first line that
/// differs. Lines may be missing at the end. If the log has corrupt entries, `is_all` is false and
/// `lines` ends before the first one. Later lines are not checked then.
fn check_values(dir: &Path, first_seq: u64, lines: &[u8], is_all: bool) -> Result<u64, String> {
    let path = dir.join("values.log");
    let file = std::fs::read(&path).map_err(|error| format!("{}: {error}", path.display()))?;
    let values = lines_from(&file, first_seq).unwrap_or(&file);
    if lines.starts_with(values) || (!is_all && values.starts_with(lines)) {
        return Ok(count_lines(values) as u64);
    }
    let split = |bytes| BufRead::split(bytes, b'\n').map_while(Result::ok);
    let same = split(values).zip(split(lines)).take_while(|(a, b)| a == b).count();
    let line = count_lines(&file[..file.len() - values.len()]) + same + 1;
    Err(format!("{}:{line}: this line does not match the records in wal/", path.display()))
}

fn render(value: &[u8], lines: &mut Vec<u8>) {
    lines.extend_from_slice(b"write ");
    escape_value(value, lines);
    lines.push(b'\n');
}

/// Counts lines with the standard library's search, which is optimised even if this crate is not.
fn count_lines(mut bytes: &[u8]) -> usize {
    std::iter::from_fn(|| bytes.skip_until(b'\n').ok().filter(|length| *length > 0)).count()
}

/// Returns the identity of a directory, or `None` if it is restored and its node has not started yet.
fn identity_of(dir: &Path) -> anyhow::Result<Option<Identity>> {
    let shown = dir.display();
    if let Ok(mark) = std::fs::read(dir.join(RESTORED_FILE)) {
        let why =
            || format!("{shown}: a restore into it was interrupted: run `tercet restore` again");
        return Restored::decode(&mark).map(|_| None).with_context(why);
    }
    let identity = Identity::load_from(dir)
        .with_context(|| format!("{shown}: its identity cannot be read"))?;
    anyhow::ensure!(
        identity.migration != Migration::Committed,
        "{shown}: its migration from release 0.1.0 was interrupted: start its node, which completes it"
    );
    Ok(Some(identity))
}

pub(crate) fn verify(locations: &[PathBuf], json: bool) -> anyhow::Result<u8> {
    let (backups, dirs): (Vec<_>, Vec<_>) =
        locations.iter().partition(|it| tercet_backup::is_backup(it) && !it.join("wal").exists());
    let unverified = |backup: &&PathBuf| crate::backup::verify(backup, json).err();
    let mut faults: Vec<String> =
        backups.iter().filter_map(unverified).map(|error| error.to_string()).collect();
    let bar = output::progress(dirs.len() as u64, "directories");
    let mut summaries = Vec::new();
    for dir in dirs {
        let identity = identity_of(dir);
        let mut rendered: BTreeMap<u64, Vec<u8>> = BTreeMap::new();
        let mut first_seq = 1;
        let mut summary = read(dir, |entry| {
            if rendered.last_key_value().is_some_and(|(last, _)| *last >= entry.header.index) {
                rendered.split_off(&entry.header.index);
            }
            let mut lines = Vec::new();
            if rendered.is_empty() {
                first_seq = entry.header.first_seq;
            }
            if entry.header.record_count > 0
                && let Ok(records) = records_of(entry)
            {
                records.values.iter().for_each(|value| render(value, &mut lines));
            }
            rendered.insert(entry.header.index, lines);
        })?;
        let copies = read_streams(dir, &mut summary)?;
        let shown = dir.display();
        faults.extend(summary.faults.iter().map(|fault| format!("{shown}/wal/{fault}")));
        faults.extend(summary.damaged_words().iter().map(|fault| format!("{shown}: {fault}")));
        faults.extend(identity.as_ref().err().map(|error| format!("{error:#}")));
        let first_damaged = summary.damaged.keys().chain(summary.unreadable.keys()).min().copied();
        if let Some(first) = first_damaged {
            rendered.split_off(&first);
        }
        let mut lines = Vec::new();
        let kept = summary.head.as_ref().and_then(first_seq_after).filter(|kept| *kept < first_seq);
        if let Some((kept, copies)) = kept.zip(copies) {
            copies.range(kept..first_seq).for_each(|(_, value)| render(value, &mut lines));
            first_seq = kept;
        }
        rendered.into_values().for_each(|more| lines.extend_from_slice(&more));
        let is_recovered = matches!(&identity, Ok(Some(it)) if it.state == IdentityState::Survivor);
        let values = match check_values(dir, first_seq, &lines, first_damaged.is_none()) {
            // The node writes the file when it starts.
            _ if matches!(identity, Ok(None)) => count_lines(&lines) as u64,
            Ok(count) => count,
            // The log may have been cut. The node sets the other lines aside when it starts.
            Err(_) if is_recovered => count_lines(&lines) as u64,
            Err(fault) => {
                faults.push(fault);
                0
            }
        };
        let format = identity.ok().flatten().map(|identity| identity.format());
        summaries.push((dir, Summary { records: values, format, ..summary }));
        bar.inc(1);
    }
    bar.finish_and_clear();
    for (position, (dir, summary)) in summaries.iter().enumerate() {
        for (other_dir, other) in &summaries[position + 1..] {
            if let Some(fault) =
                other_history(dir, other_dir).or_else(|| difference(summary, other))
            {
                faults.push(format!("{} and {}: {fault}", dir.display(), other_dir.display()));
            }
        }
    }
    for (dir, summary) in &summaries {
        let text = if json {
            json!({
                "dir": dir.display().to_string(), "segments": summary.segments, "frames": summary.frames,
                "last_index": summary.last_index(), "values": summary.records,
                "torn_tail": summary.torn, "faults": summary.all_faults(),
                "damaged": summary.damaged_json(), "format": summary.format, "streams": streams_json(&summary.streams),
                "lacking": lacking_json(&summary.lacking),
            })
            .to_string()
        } else {
            let torn = summary
                .torn
                .as_ref()
                .map_or(String::new(), |at| format!(", a torn tail in {at} (never acknowledged)"));
            let named = describe_lacking(&summary.lacking)
                .or_else(|| describe_named(&summary.streams))
                .map_or(String::new(), |named| format!(", {named}"));
            let old = summary.format.filter(|format| *format <= 2).map_or("", |_| OLD_FORMAT);
            format!(
                "{}: {} entries in {} segments, {} values{named}{torn}{old}",
                dir.display(),
                summary.last_index() - summary.trimmed,
                summary.segments,
                summary.records
            )
        };
        output::line(text)?;
    }
    if faults.is_empty() {
        if !json {
            let and =
                if summaries.is_empty() { "no file is missing" } else { "the directories agree" };
            output::line(format!("ok: every checksum fits, and {and}"))?;
        }
        return Ok(0);
    }
    Err(Failure::new(1, faults.join("\n")).into())
}

/// Says so if two directories are of different clusters or generations. Their entries cannot show that
/// if they do not overlap.
fn other_history(a: &Path, b: &Path) -> Option<String> {
    let [a, b] =
        [a, b].map(|dir| Identity::load_from(dir).ok().map(|identity| identity.generation));
    let (a, b) = (a?, b?);
    if a.origin? != b.origin? {
        return Some(format!(
            "they belong to different clusters, {:032x} and {:032x}",
            a.origin?, b.origin?
        ));
    }
    (a.number != b.number).then(|| {
        format!("they belong to the generations {} and {} of their cluster", a.number, b.number)
    })
}

/// Returns the members in one line.
pub(super) fn describe_members(members: &[Member]) -> String {
    let describe = |Member { node, state, address, .. }: &Member| {
        let at = if address.is_empty() { String::new() } else { format!(" at {address}") };
        let state = match state {
            SlotState::Learner => " (learner)",
            SlotState::Joining => " (joining)",
            SlotState::Voter | SlotState::Gone => "",
        };
        format!("{node}{at}{state}")
    };
    members.iter().map(describe).collect::<Vec<_>>().join(", ")
}

/// Describes how two logs contradict each other, if they do. By the Log Matching Property (§5.3),
/// logs that share an entry also share all entries before it.
fn difference(a: &Summary, b: &Summary) -> Option<String> {
    let mut differs = None;
    for (index, entry) in &a.entries {
        match b.entries.get(index) {
            Some(other) if other.0 == entry.0 && other.1 != entry.1 => {
                return Some(format!("entry {index} of term {} is not the same", entry.0));
            }
            Some(other) if other.0 == entry.0 && differs.is_some() => {
                return Some(format!("entry {index} is the same, but an earlier one is not"));
            }
            Some(other) if other.0 != entry.0 => differs = Some(index),
            _ => {}
        }
    }
    None
}

pub(crate) fn inspect(dir: &Path, entries: bool, json: bool) -> anyhow::Result<u8> {
    let identity = identity_of(dir)?.with_context(|| {
        format!("{}: it is restored, and belongs to no node before its first start. `tercet verify` checks it", dir.display())
    })?;
    let batch_json = |(id, seqs): (u64, Range<u64>)| json!({ "stream_id": id, "first_seq": seqs.start, "next_seq": seqs.end });
    let (mut listed, mut marks) = (Vec::new(), BTreeMap::new());
    let mut summary = read(dir, |entry| {
        // Trims and sessions are many, and change neither members nor names.
        if matches!(kind(&entry.header), "readmit" | "member" | "revoke") {
            marks.insert(entry.header.index, entry.clone());
        }
        if entries {
            let header = entry.header;
            let client = records_of(entry).ok().map(|records| records.client.to_string());
            listed.push(json!({
                "index": header.index, "term": header.term, "kind": kind(&header), "first_seq": header.first_seq,
                "records": header.record_count, "bytes": entry.frame.len(), "time_ms": header.time_ms,
                "client": client.filter(|client| !client.is_empty()),
                "batches": batches_of(entry).into_iter().map(batch_json).collect::<Vec<_>>(),
            }));
        }
    })?;
    read_streams(dir, &mut summary)?;
    let stays = |entry: &&Entry| {
        summary.entries.get(&entry.header.index) == Some(&(entry.header.term, entry.header.crc))
    };
    let Roster { members, revoked } =
        Roster::of(&identity, summary.head.as_ref(), marks.values().filter(stays));
    let revoked: Vec<String> = revoked.iter().map(ToString::to_string).collect();
    let member_json = |member: &Member| json!({ "id": member.node.slot(), "peer_address": member.address, "learner": member.state == SlotState::Learner });
    let incarnation = identity.incarnation.to_string();
    let cluster_id = identity.cluster_id.map(|id| format!("{id:032x}"));
    let origin_id = identity.generation.origin.map(|id| format!("{id:032x}"));
    if json {
        output::line(
            json!({
                "node": identity.node.slot(), "incarnation": incarnation, "cluster_name": identity.cluster_name,
                "cluster_id": cluster_id, "generation": identity.generation.number, "state": identity.state.as_str(), "term": summary.hard_state.term,
                "vote": summary.hard_state.vote, "segments": summary.segments, "frames": summary.frames,
                "last_index": summary.last_index(), "torn_tail": summary.torn,
                "faults": summary.all_faults(), "damaged": summary.damaged_json(), "entries": listed,
                "first_index": summary.trimmed + 1, "revoked": revoked,
                "format": identity.format(), "cluster_version": identity.version,
                "streams": streams_json(&summary.streams), "lacking": lacking_json(&summary.lacking),
                "origin_id": origin_id,
                "members": members.iter().map(member_json).collect::<Vec<_>>(),
            })
            .to_string(),
        )?;
        return Ok(u8::from(!summary.all_faults().is_empty()));
    }
    output::line(format!("node         n{}", identity.node.slot()))?;
    output::line(format!("state        {}", identity.state.as_str()))?;
    output::line(format!("incarnation  {incarnation}"))?;
    output::line(format!(
        "cluster      {} ({})",
        identity.cluster_name,
        cluster_id.unwrap_or_else(|| "not formed yet".to_owned())
    ))?;
    let old = if identity.migration == Migration::Due { OLD_FORMAT } else { "" };
    output::line(format!("version      {}{old}", identity.version))?;
    if let Some(recovery) = identity.generation.recovery {
        let how = match recovery.digest {
            Some(_) => "restored from a backup".to_owned(),
            None => format!("recovered from {}", recovery.survivor),
        };
        output::line(format!(
            "generation   {}, {how} with its log up to {}",
            identity.generation.number, recovery.floor
        ))?;
        // Each generation has its own id. The configuration names the first one.
        output::line(format!("cluster.id   {}", origin_id.unwrap_or_default()))?;
    }
    // The survivor of a recovery has no members until its generation begins.
    if identity.cluster_id.is_some() {
        output::line(format!("members      {}", describe_members(&members)))?;
    }
    if !revoked.is_empty() {
        output::line(format!("revoked      {revoked:?}"))?;
    }
    let vote = summary.hard_state.vote.map_or("nobody".to_owned(), |vote| format!("n{vote}"));
    output::line(format!("term         {}, voted for {vote}", summary.hard_state.term))?;
    output::line(format!(
        "log          {} entries, up to entry {}, {} frames, {} segments",
        summary.last_index() - summary.trimmed,
        summary.last_index(),
        summary.frames,
        summary.segments
    ))?;
    if let Some(torn) = &summary.torn {
        output::line(format!("torn tail    {torn}: cut short by a crash, never acknowledged"))?;
    }
    if let Some(lacking) = describe_lacking(&summary.lacking) {
        output::line(format!("streams      {lacking}"))?;
    }
    for stream in &summary.streams {
        let lacks = summary.lacking.iter().find(|(name, _)| *name == stream.name);
        let lacks = lacks.map_or(String::new(), |(_, seq)| {
            format!("; this node's first gap is at record {seq}")
        });
        output::line(format!("stream       {}{lacks}", describe_stream(stream)))?;
    }
    for entry in listed {
        let batches = entry["batches"].as_array().map_or(&[][..], Vec::as_slice);
        let held = match batches {
            [] => String::new(),
            [one] => format!(
                ", has {} up to before {} of stream id {}",
                one["first_seq"], one["next_seq"], one["stream_id"]
            ),
            _ => format!(", has {} batches", batches.len()),
        };
        let by = entry["client"].as_str().map_or(String::new(), |name| format!(", by {name}"));
        output::line(format!(
            "  {:>8}@{:<5} {:<8} {} records from {}, {} bytes{held}{by}",
            entry["index"],
            entry["term"],
            entry["kind"].as_str().unwrap_or(""),
            entry["records"],
            entry["first_seq"],
            entry["bytes"]
        ))?;
    }
    let faults = summary.all_faults();
    if faults.is_empty() {
        return Ok(0);
    }
    Err(Failure::new(1, faults.join("\n")).into())
}

fn kind(header: &EntryHeader) -> &'static str {
    match header.kind {
        1 => "noop",
        2 if header.record_count == 0 => "session",
        2 => "records",
        3 => "readmit",
        4 => "member",
        5 => "trim",
        6 => "revoke",
        7 => "catalog",
        8 => "append",
        9 => "relocate",
        _ => "unknown",
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used, reason = "a test fails out loud")]
mod tests {
    use tercet_wal::{FileDisk, Wal, WalBatch, WalOptions};

    use super::*;

    /// Creates a log of `count` entries without records, in frames of two. Returns the path of the
    /// segment.
    fn make_log(dir: &Path, count: u64, kind: u8) -> PathBuf {
        let mut disk = FileDisk::open(dir.to_owned()).unwrap();
        let options = WalOptions { segment_bytes: 0, ..WalOptions::default() };
        let mut wal = Wal::create(&mut disk, options).unwrap();
        for first in (1..=count).step_by(2) {
            let entries = [first, first + 1].map(|index| {
                let header = EntryHeader {
                    term: 3,
                    index,
                    first_seq: 1,
                    record_count: 0,
                    kind,
                    flags: 0,
                    log_id: 0,
                    time_ms: 1,
                    body_bytes: 0,
                    crc: 0,
                };
                Entry::new(&header, &[b"body"])
            });
            wal.stage(WalBatch { entries: entries.to_vec(), ..WalBatch::default() });
            wal.commit(&mut disk).unwrap();
        }
        dir.join("wal/00000001.seg")
    }

    /// Returns the offset of an entry in that segment.
    fn place(index: usize) -> usize {
        4096 + (index - 1) / 2 * 168 + 64 + (index - 1) % 2 * 52
    }

    #[test]
    fn damaged_entries_are_told_with_what_becomes_of_them() {
        let dir = tempfile::tempdir().unwrap();
        let segment = make_log(dir.path(), 10, 1);
        let whole = read(dir.path(), |_| {}).unwrap();
        assert_eq!((whole.last_index(), whole.all_faults()), (10, Vec::new()));
        let mut bytes = std::fs::read(&segment).unwrap();
        for index in [3, 6, 7, 8, 10] {
            bytes[place(index) + 50] ^= 1;
        }
        std::fs::write(&segment, bytes).unwrap();
        let mut seen = Vec::new();
        let summary = read(dir.path(), |entry| seen.push(entry.header.index)).unwrap();
        assert_eq!(seen, [1, 2, 4, 5, 9]);
        assert_eq!((summary.last_index(), summary.faults.len()), (10, 0));
        let words = [
            "entry 3 of term 3 is damaged: the node repairs it from another one when it runs",
            "entries 6 to 8 of term 3 are damaged: the node repairs them from another one when it runs",
            "entry 10 of term 3 is damaged: the node repairs it from another one when it runs",
        ];
        assert_eq!(summary.all_faults(), words);
        assert_eq!(summary.damaged_json()[4], json!({ "index": 10, "term": 3 }));
        // A corrupt entry is a fault of its directory, but it does not contradict a directory that
        // has the entry.
        std::fs::write(dir.path().join("values.log"), b"").unwrap();
        let error = verify(&[dir.path().to_owned()], true).unwrap_err();
        let failure = error.downcast::<Failure>().unwrap();
        assert!(failure.to_string().contains(": entries 6 to 8 of term 3"), "{failure}");
        assert_eq!(difference(&whole, &summary), None);
    }

    #[test]
    fn an_entry_of_an_unknown_kind_is_a_fault() {
        let dir = tempfile::tempdir().unwrap();
        make_log(dir.path(), 2, 77);
        let faults = read(dir.path(), |_| {}).unwrap().all_faults();
        assert!(faults[0].contains("entry 1 (kind 77)") && faults.len() == 1, "{faults:?}");
    }

    /// The log can neither confirm nor contradict the values after a corrupt entry.
    #[test]
    fn values_are_compared_up_to_the_damage() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("values.log"), b"write 1\nwrite 2\n").unwrap();
        assert_eq!(check_values(dir.path(), 1, b"write 1\n", false), Ok(2));
        assert_eq!(check_values(dir.path(), 1, b"write 1\nwrite 2\nwrite 3\n", true), Ok(2));
        assert!(check_values(dir.path(), 1, b"write 1\n", true).is_err());
        assert!(check_values(dir.path(), 1, b"write 7\n", false).is_err());
        // The file may begin with trimmed records, and its first line may name the first of them.
        assert_eq!(check_values(dir.path(), 2, b"write 2\n", true), Ok(1));
        std::fs::write(dir.path().join("values.log"), b"from 8\nwrite 8\nwrite 9\n").unwrap();
        assert_eq!(check_values(dir.path(), 9, b"write 9\n", true), Ok(1));
        let error = check_values(dir.path(), 9, b"write 7\n", true).unwrap_err();
        assert!(error.contains("values.log:3: "), "{error}");
        assert!(check_values(dir.path(), 7, b"write 7\nwrite 8\nwrite 9\n", true).is_err());
    }
}
