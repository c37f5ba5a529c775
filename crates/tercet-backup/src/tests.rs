//! Backups of made-up logs: a copier gets the messages that a node would send.

#[cfg(feature = "s3")]
mod s3;
mod stores;

use std::fs;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use proptest::prelude::*;
use tercet_client::v1;
use tercet_replica::{RESTORED_FILE, RequestId, records_body};
use tercet_streams::ClientName;
use tercet_wal::{Entry, EntryHeader};

use super::*;

/// Returns the entry at an index. It has two records, and the time of day `1000 * index`.
fn entry(index: u64, value: &'static str) -> Entry {
    entry_at(index, value, 1000 * index)
}

fn entry_at(index: u64, value: &'static str, time_of_day_ms: u64) -> Entry {
    let values = [value; 2].map(|value| Bytes::from_static(value.as_bytes()));
    let body = records_body(
        time_of_day_ms,
        &ClientName::ANONYMOUS,
        &RequestId::from(u128::from(index)),
        &values,
    );
    let header = EntryHeader {
        term: 1,
        index,
        first_seq: 2 * index - 1,
        record_count: 2,
        kind: tercet_wal::KIND_RECORDS,
        flags: 0,
        log_id: 0,
        time_ms: 1000 * index,
        body_bytes: 0,
        crc: 0,
    };
    Entry::new(&header, &[&body.concat()])
}

fn message(cluster_id: u128, entries: &[Entry]) -> v1::ReadEntriesResponse {
    let history = v1::History {
        cluster_name: "demo".to_owned(),
        origin_id: "7".to_owned(),
        cluster_id: format!("{cluster_id:x}"),
        generation: 1,
        cluster_version: 1,
    };
    v1::ReadEntriesResponse {
        history: Some(history),
        head: Bytes::new(),
        entries: entries.iter().flat_map(|entry| entry.frame.clone()).collect(),
        end_index: entries.last().map_or(0, |entry| entry.header.index),
        caught_up: true,
    }
}

fn runtime() -> tokio::runtime::Runtime {
    tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap()
}

fn copy(dir: &Path, message: v1::ReadEntriesResponse) -> Result<(), Error> {
    runtime().block_on(async { Copier::open(dir).await?.take(message, &mut drop).await })
}

/// Returns a directory with the backup `b`: three files, with the records 1 to 6.
fn three_files(value: &'static str) -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("b");
    for last in 1..=3 {
        let entries: Vec<Entry> =
            (last.max(2) - 1..=last).map(|index| entry(index, value)).collect();
        copy(&backup, message(7, &entries)).unwrap();
    }
    (dir, backup)
}

fn restored(backup: &Path, until: Option<Until>) -> Result<RestoreReport, String> {
    let data = backup.with_file_name("node");
    let options = RestoreOptions { until, ..RestoreOptions::default() };
    let report = restore(backup, &data, options, &mut |_, _| {});
    assert_eq!(data.exists(), report.is_ok(), "no half-restored node");
    let _ = fs::remove_dir_all(data);
    report.map_err(|error| error.to_string())
}

fn verified(backup: &Path) -> Result<Contents, String> {
    verify(backup, &mut |_, _| {}).map_err(|error| error.to_string())
}

#[test]
#[ignore = "run by cargo xtask test"]
fn each_file_that_is_missing_cut_or_corrupt_is_named() {
    let (_dir, backup) = three_files("x");
    let contents = verified(&backup).unwrap();
    assert_eq!((contents.records, contents.times), (1..7, Some((1000, 3000))));
    let (_other_dir, other) = three_files("y");
    for number in 1..=3 {
        let name = format!("{number:010}.backup");
        let (path, whole) = (backup.join(&name), fs::read(backup.join(&name)).unwrap());
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        for (bytes, why) in [
            (None, "missing"),
            (Some(Vec::new()), "cut short"),
            (Some(whole[..whole.len() - 1].to_vec()), "cut short"),
            (Some(flipped), "corrupt"),
            (
                Some(fs::read(backup.join(format!("{:010}.backup", number % 3 + 1))).unwrap()),
                "content of",
            ),
            (Some(fs::read(other.join(&name)).unwrap()), "different backups"),
        ] {
            bytes.map_or_else(|| fs::remove_file(&path), |bytes| fs::write(&path, bytes)).unwrap();
            for error in [verified(&backup).unwrap_err(), restored(&backup, None).unwrap_err()] {
                assert!(error.contains(&name) && error.contains(why), "{name}, {why}: {error}");
            }
            if number == 3 {
                assert!(verified(&backup).unwrap_err().contains("--until 4"));
                for until in [Until::Record(4), Until::Time(2000), Until::Entry(2)] {
                    let report = restored(&backup, Some(until)).unwrap();
                    assert!(report.records == (1..5) && report.warnings[0].contains(&name));
                }
                assert!(restored(&backup, Some(Until::Time(2001))).unwrap_err().contains(&name));
            }
        }
        fs::write(path, whole).unwrap();
    }
    fs::remove_file(backup.join("0000000003.end")).unwrap();
    assert!(restored(&backup, None).unwrap_err().contains("0000000003.end"));
    assert_eq!(restored(&backup, Some(Until::Record(6))).unwrap().records, 1..7);
    copy(&backup, message(7, &[entry(3, "x")])).unwrap();
    assert_eq!(restored(&backup, None).unwrap().records, 1..7);
}

#[test]
fn a_run_fails_on_an_older_file_that_is_corrupt() {
    let (_dir, backup) = three_files("x");
    let (_other_dir, other) = three_files("y");
    let run = || copy(&backup, message(7, &[entry(3, "x"), entry(4, "x")]));
    for name in ["0000000001.backup", "0000000002.backup"] {
        let path = backup.join(name);
        let whole = fs::read(&path).unwrap();
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        fs::write(&path, flipped).unwrap();
        let error = run().unwrap_err().to_string();
        assert!(error.contains(name) && error.contains("into a new directory"), "{error}");
        fs::copy(other.join(name), &path).unwrap();
        assert!(run().unwrap_err().to_string().contains("different backups"));
        fs::write(&path, whole).unwrap();
    }
    run().unwrap();
    assert_eq!(verified(&backup).unwrap().records, 1..9);
}

#[test]
fn a_restore_ends_with_a_whole_request() {
    let (_dir, backup) = three_files("x");
    for (until, expected) in [
        (Until::Record(2), Ok(1..3)),
        (Until::Record(6), Ok(1..7)),
        (Until::Time(2000), Ok(1..5)),
        (Until::Time(1999), Ok(1..3)),
        (Until::Time(u64::MAX), Ok(1..7)),
        (Until::Entry(1), Ok(1..3)),
        (Until::Entry(3), Ok(1..7)),
        (Until::Entry(0), Err("the entries 1 to 3")),
        (Until::Entry(4), Err("the entries 1 to 3")),
        (Until::Record(3), Err("take 2 or 4")),
        (Until::Record(0), Err("has records 1 to 6")),
        (Until::Record(7), Err("has records 1 to 6")),
        (Until::Time(999), Err("is of 1970-01-01T00:00:01.000Z")),
    ] {
        match (restored(&backup, Some(until)), expected) {
            (Ok(report), Ok(records)) => assert_eq!(report.records, records),
            (Err(error), Err(text)) => assert!(error.contains(text), "{error}"),
            (found, _) => panic!("{until:?}: {found:?}"),
        }
    }
}

#[test]
fn a_wrong_clock_cuts_no_restore_short_in_silence() {
    const YEAR_MS: u64 = 365 * 86_400_000;
    for wrong in [1, 11] {
        let dir = tempfile::tempdir().unwrap();
        let backup = dir.path().join("b");
        let time = |index| 1000 * index + if index == wrong { YEAR_MS } else { 0 };
        let entries: Vec<_> = (1..=101).map(|index| entry_at(index, "x", time(index))).collect();
        copy(&backup, message(7, &entries)).unwrap();
        let steps = verified(&backup).unwrap().steps_back;
        assert_eq!((steps.count, steps.longest.unwrap().0.index), (1, wrong));
        let said = restored(&backup, Some(Until::Time(100_500)))
            .map_or_else(|error| error, |it| it.warnings.concat());
        assert!(said.ends_with("--until-entry 100"), "{said}");
        let report = restored(&backup, Some(Until::Entry(100))).unwrap();
        assert_eq!((report.records, report.last_entry, report.warnings.len()), (1..201, 100, 0));
    }
}

#[test]
fn entries_that_spill_to_the_disk_are_restored_as_they_were() {
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("b");
    let (second, last) = (entry(2, "x"), 30_000);
    let noop =
        |index| Entry::new(&EntryHeader { index, kind: 1, record_count: 0, ..second.header }, &[]);
    let end = Entry::new(&EntryHeader { index: last, ..second.header }, &[second.body()]);
    let entries: Vec<_> =
        [entry(1, "x")].into_iter().chain((2..last).map(noop)).chain([end]).collect();
    copy(&backup, message(7, &entries)).unwrap();
    assert_eq!(
        restored(&backup, Some(Until::Record(4))).unwrap(),
        restored(&backup, None).unwrap()
    );
    assert_eq!(restored(&backup, Some(Until::Time(1500))).unwrap().last_entry, 1);
    assert_eq!(restored(&backup, Some(Until::Entry(7))).unwrap().last_entry, 7);
}

#[test]
fn nothing_is_added_after_a_missing_file() {
    for number in 1..=3 {
        let ((_dir, backup), name) = (three_files("x"), store::file_name(number));
        fs::remove_file(backup.join(&name)).unwrap();
        let error = copy(&backup, message(7, &[entry(4, "x")])).unwrap_err().to_string();
        assert!(error.contains(&format!("{name}: the file is missing")), "{error}");
    }
}

#[test]
fn two_histories_are_never_mixed() {
    let (_dir, backup) = three_files("x");
    for (why, message) in [
        ("another generation", message(8, &[entry(3, "x"), entry(4, "x")])),
        ("another entry under the same id", message(7, &[entry(3, "y"), entry(4, "y")])),
        ("a shorter log", message(7, &[])),
    ] {
        assert!(matches!(copy(&backup, message), Err(Error::OtherHistory(_))), "{why}");
    }
    assert_eq!(verified(&backup).unwrap().files, 3);
}

#[test]
fn of_two_copiers_one_fails_and_the_backup_stays_whole() {
    let (_dir, backup) = three_files("x");
    let error = runtime().block_on(async {
        let mut late = Copier::open(&backup).await.unwrap();
        let mut early = Copier::open(&backup).await.unwrap();
        early.take(message(7, &[entry(4, "x")]), &mut drop).await.unwrap();
        late.take(message(7, &[entry(4, "x"), entry(5, "x")]), &mut drop).await.unwrap_err()
    });
    assert!(error.to_string().contains("run only one"), "{error}");
    assert_eq!(verified(&backup).unwrap().records, 1..9);
}

#[test]
fn only_an_interrupted_restore_is_overwritten() {
    let (dir, backup) = three_files("x");
    let data = dir.path().join("node");
    let again = || restore(&backup, &data, RestoreOptions::default(), &mut |_, _| {});
    let first = again().unwrap();
    assert!(again().unwrap_err().to_string().contains("is not empty"));
    fs::write(data.join(RESTORED_FILE), b"").unwrap();
    assert_eq!(again().unwrap(), first);
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_file_comes_back_and_no_change_of_it_passes(
        name in ".{0,40}",
        count in 1..4_u64,
        has_head: bool,
        at: prop::sample::Index,
        mask in 1..=u8::MAX,
    ) {
        let history = History { name, origin: 1, cluster_id: u128::MAX, generation: 2, version: 1 };
        let (head, entries) = (has_head.then(|| entry(9, "head")), (1..=count).map(|index| entry(index, "x")).collect());
        let file = BackupFile { number: count, previous: 5, history, head, entries };
        let (bytes, crc) = file.encode();
        prop_assert_eq!(BackupFile::decode(bytes.clone()), Ok((file, crc)));
        let at = at.index(bytes.len());
        prop_assert_eq!(BackupFile::decode(bytes.slice(..at)), Err(FileError::Cut));
        let mut changed = bytes.to_vec();
        changed[at] ^= mask;
        prop_assert!(matches!(BackupFile::decode(changed.into()), Err(FileError::Cut | FileError::Corrupt)));
    }
}
