//! Where a restore by time ends, in made-up logs with entries that have no records.

use bytes::{BufMut as _, Bytes};
use tercet_backup::{BackupFile, Error, History, RestoreOptions, RestoreReport, Until, restore};
use tercet_replica::{RequestId, Unlisted, records_body};
use tercet_streams::format::{KIND_CATALOG, put_text};
use tercet_streams::{CatalogReplay, ClientName};
use tercet_wal::{Entry, EntryHeader, KIND_APPEND, KIND_RECORDS};

use Made::{Create, Delete, Expire, Noop};

/// The content of an entry. All times are in seconds.
#[derive(Clone, Copy)]
enum Made {
    /// A client creates the stream `t` at this time of day.
    Create(u64),
    Delete(u64),
    /// The leader deletes `t` by itself, with the stale time of the first record.
    Expire,
    Noop,
}

impl Made {
    /// Returns the kind and the body, as docs/internals/data-format.md has them.
    fn encode(self) -> (u8, Vec<u8>) {
        let (time, label) = match self {
            Create(time) | Delete(time) => (time, RequestId::Unlisted(Unlisted::Unnamed)),
            Expire => (100, RequestId::Trim { before: 0 }),
            Noop => return (1, Vec::new()),
        };
        let receipt = [&(time * 1000).to_le_bytes()[..], &label.to_bytes(), &[0; 4]].concat();
        let mut change = 1_u64.to_le_bytes().to_vec();
        if let Create(_) = self {
            change.put_u8(1);
            put_text(&mut change, "t");
            change.put_bytes(0, 24);
        } else {
            change.put_u8(6);
        }
        let length = |part: &[u8]| u32::try_from(part.len()).expect("it is short").to_le_bytes();
        (KIND_APPEND, [&length(&receipt)[..], &length(&change), &receipt, &change].concat())
    }
}

/// Returns a log with a record of the time 100 and log time 0, the beginning of the catalog, and from index 3
/// on these entries, each with its term and log time.
fn log_with(rest: &[(u64, u64, Made)]) -> Vec<Entry> {
    let record =
        records_body(100_000, &ClientName::ANONYMOUS, &RequestId::from(1_u128), &[Bytes::new()]);
    let catalog = [1, 1, 100_000].map(u64::to_le_bytes).concat();
    let first = [(1, 0, (KIND_RECORDS, record.concat())), (1, 0, (KIND_CATALOG, catalog))];
    let all =
        first.into_iter().chain(rest.iter().map(|&(term, time, it)| (term, time, it.encode())));
    let entries = all.zip(1_u64..).map(|((term, time, (kind, body)), index)| {
        let header = EntryHeader {
            term,
            index,
            first_seq: index.min(2),
            record_count: u32::from(index == 1),
            kind,
            flags: 0,
            log_id: 0,
            time_ms: time * 1000,
            body_bytes: 0,
            crc: 0,
        };
        Entry::new(&header, &[&body])
    });
    entries.collect()
}

fn restored(rest: &[(u64, u64, Made)], until: u64) -> RestoreReport {
    restore_file(None, log_with(rest), until).expect("it is restored")
}

/// Restores a backup that begins after entry 2, with a head whose catalog has seen all entries.
fn restore_cleaned(rest: &[(u64, u64, Made)], until: u64) -> Result<RestoreReport, Error> {
    let mut entries = log_with(rest);
    restore_file(Some(head_after(2, &entries)), entries.split_off(2), until)
}

/// Returns a head that trims the entries up to `index`, and whose catalog has seen all of these.
fn head_after(index: u64, entries: &[Entry]) -> Entry {
    let (mut replay, mut body) = (CatalogReplay::default(), vec![0; 8]);
    entries.iter().for_each(|entry| replay.take(entry));
    replay.catalog().expect("it has begun").encode(&mut body);
    // The next record; then no log time, lost disks or revoked names; then one voter.
    body.extend([2, 0, 0, 0].map(u64::to_le_bytes).concat());
    body.extend([1, 1, 3, 1, 0]);
    body.put_u128_le(1);
    let requests = [index, 1, 0, 0].map(u64::to_le_bytes).concat();
    body.put_u32_le(crc32c::crc32c(&requests));
    let last = entries[entries.len() - 1].header;
    Entry::new(&EntryHeader { index: last.index + 1, kind: 5, ..last }, &[&body, &requests])
}

fn restore_file(
    head: Option<Entry>,
    entries: Vec<Entry>,
    until: u64,
) -> Result<RestoreReport, Error> {
    let history =
        History { name: "demo".to_owned(), origin: 1, cluster_id: 1, generation: 1, version: 3 };
    let file = BackupFile { number: 1, previous: 0, history, head, entries };
    let dir = tempfile::tempdir().expect("a directory");
    std::fs::write(dir.path().join("0000000001.backup"), file.encode().0).expect("it is written");
    let options =
        RestoreOptions { until: Some(Until::Time(until * 1000)), ..RestoreOptions::default() };
    restore(dir.path(), &dir.path().join("node"), options, &mut |_, _| {})
}

#[test]
fn a_request_without_records_counts_by_its_own_time() {
    // Log time has paused before the first request, and jumped before the second.
    let log = [(2, 1, Create(200)), (3, 900, Delete(300))];
    for (until, last_entry, has_stream) in
        [(199, 2, false), (200, 3, true), (299, 3, true), (300, 4, false)]
    {
        let report = restored(&log, until);
        assert_eq!(
            (report.last_entry, report.last_time_ms),
            (last_entry, Some(100_000)),
            "{until}"
        );
        assert_eq!(report.streams.iter().any(|it| it.name.as_str() == "t"), has_stream, "{until}");
    }
}

#[test]
fn an_entry_of_the_leader_is_dated_by_the_requests_of_its_term() {
    let created = (1, 10, Create(110));
    for (why, log, time, before, after) in [
        ("an earlier request", &[created, (1, 50, Expire)][..], 150, 3, 4),
        ("a later one", &[created, (2, 11, Noop), (3, 12, Noop), (3, 22, Delete(510))], 500, 3, 5),
        ("a suspended machine", &[created, (1, 20, Noop), (1, 30, Delete(510))], 500, 3, 4),
    ] {
        let ends = [time - 1, time + 1].map(|until| restored(log, until).last_entry);
        assert_eq!(ends, [before, after], "{why}");
    }
}

#[test]
fn a_deletion_of_unknown_time_is_undone_with_a_warning() {
    let log = [(1, 10, Create(110)), (1, 20, Noop), (2, 30, Expire)];
    let RestoreReport { last_entry, warnings, .. } = restored(&log, 999);
    assert!(
        last_entry == 4 && warnings[0].starts_with("entry 5 (deletes t) is undone"),
        "{warnings:?}"
    );
    assert_eq!(restored(&log, 115).warnings, [""; 0], "it follows an entry that is later");
}

#[test]
fn a_cleaned_log_keeps_no_later_deletion_in_silence() {
    let created = (1, 10, Create(110));
    let error = restore_cleaned(&[created, (1, 50, Delete(150))], 120).unwrap_err().to_string();
    assert!(error.contains("cannot restore a moment before 1970-01-01T00:02:30"), "{error}");
    let warnings =
        |until| restore_cleaned(&[created, (1, 50, Expire)], until).unwrap().warnings.concat();
    assert!(warnings(149).contains("may be later, but cannot be undone"));
    assert_eq!(warnings(151), "");
}

#[test]
fn the_first_request_after_a_cleaning_can_be_undone() {
    let restore = |term, until| {
        let mut entries = log_with(&[(1, 10, Create(110)), (1, 20, Noop), (term, 50, Delete(150))]);
        restore_file(Some(head_after(3, &entries[..4])), entries.split_off(3), until)
    };
    for until in [121, 149] {
        assert!(restore(1, until).unwrap().streams.iter().any(|it| it.name.as_str() == "t"));
    }
    let (early, undated) = (restore(1, 119).unwrap_err(), restore(2, 149).unwrap_err());
    assert!(early.to_string().contains("before 1970-01-01T00:02:01"), "{early}");
    assert!(undated.to_string().contains("--until-entry 4 "), "{undated}");
}
