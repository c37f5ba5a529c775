//! The index against a plain list.

use std::time::Duration;

use tercet_raft::Random;
use tercet_wal::{Disk as _, EntryPlace, KIND_RELOCATE, MemDisk, MemFile, Wal, WalOptions};

use super::*;
use crate::format::{EncodedBatch, Span};
use crate::index::{LookupBounds, StreamIndex};

fn run_jobs(index: &mut StreamIndex<MemFile>, disk: &mut MemDisk) {
    while let Some(mut job) = index.begin_job(u64::MAX) {
        job.run(disk);
        index.end_job(job).unwrap();
        index.refresh(2, [].into());
    }
}

/// New batches and copies come at random. The index must name the last copy of each record: from memory,
/// from merged files, after a start, and after a corrupt file was made again.
#[test]
fn the_index_finds_what_a_list_has() {
    let (mut random, mut disk, mut catalog) = (Random::new(1), MemDisk::new(), begun());
    let mut index: StreamIndex<MemFile> = StreamIndex::new(7, 1);
    let (mut list, mut entries, mut next): (Vec<(Span, u64)>, Vec<Entry>, _) =
        (Vec::new(), Vec::new(), [1; 5]);
    let place = |index| EntryPlace { index, offset: 0, bytes: 0 };
    for at in 2..3000 {
        let span = if at > 10 && random.below(4) == 0 {
            list[usize::try_from(random.below(list.len() as u64)).unwrap()].0
        } else {
            let (stream, count) = (random.below(5), u32::try_from(1 + random.below(3)).unwrap());
            let next = &mut next[usize::try_from(stream).unwrap()];
            *next += u64::from(count);
            Span {
                stream,
                first_seq: *next - u64::from(count),
                count,
                log_ms: at,
                bytes_before: at,
            }
        };
        let mut body = vec![0; 8];
        let values = vec![NewRecord::default(); span.count as usize];
        EncodedBatch::encode(
            &mut body,
            &span,
            (0, 0),
            &ClientName::ANONYMOUS,
            &format::BatchContent::List(values.into()),
        );
        entries.push(entry(at, KIND_RELOCATE, (1, 0), &[&body]));
        catalog.index = at;
        index.add(&entries[entries.len() - 1], place(at), &catalog, 4000);
        list.push((span, at));
        run_jobs(&mut index, &mut disk);
    }
    let check = |index: &StreamIndex<MemFile>| {
        for (span, _) in &list {
            let last = list.iter().rfind(|(other, _)| other == span).unwrap().1;
            let by_seq = LookupBounds {
                stream: span.stream,
                seq: span.next_seq() - 1,
                ..LookupBounds::default()
            };
            for bounds in [by_seq, LookupBounds { seq: 1, log_ms: span.log_ms, ..by_seq }] {
                let rows = index.lookup_many(bounds, 20, 20).run().unwrap();
                assert_eq!((rows[0].span, rows[0].place.index), (*span, last), "{bounds:?}");
                assert!(rows.is_sorted_by(|a, b| a.span.next_seq() == b.span.first_seq));
            }
        }
    };
    check(&index);
    let names = disk.list("streams").unwrap();
    assert!(names.len() < 16, "files are merged: {names:?}");

    let oldest = names.iter().find(|name| name.starts_with("2-")).unwrap();
    disk.damage(&format!("streams/{oldest}"), 100, &[1]);
    let mut index: StreamIndex<MemFile> = StreamIndex::new(7, catalog.index());
    index.open_files(&mut disk, None, |_| true);
    let all = |stream| {
        index
            .lookup_many(LookupBounds { stream, seq: 1, ..LookupBounds::default() }, u64::MAX, 4096)
            .run()
    };
    assert!((0..5).any(|stream| all(stream).is_err()));
    assert_eq!(index.refresh(2, [].into()), Some(format!("streams/{oldest}")));
    while let Some(gap) = index.gap() {
        index.fill(&entries[usize::try_from(gap.start - 2).unwrap()], place(gap.start), 4000);
        run_jobs(&mut index, &mut disk);
    }
    check(&index);

    let mut of_another_disk: StreamIndex<MemFile> = StreamIndex::new(8, catalog.index());
    of_another_disk.open_files(&mut disk, None, |_| true);
    assert_eq!(disk.list("streams").unwrap(), ["catalog"]);
}

#[test]
fn a_checkpoint_that_cannot_be_written_is_a_problem_only_until_its_backoff_ends() {
    let mut disk = MemDisk::new();
    let options = WalOptions { segment_bytes: 64 << 10, ..WalOptions::default() };
    let (wal, mut streams) = (Wal::create(&mut disk, options).unwrap(), Streams::new(7, 1, 1));
    streams.catalog = begun();
    streams.index.request_checkpoint(&streams.catalog);
    disk.fail_sync(1);
    let mut job = streams.begin_job(&wal, Duration::ZERO, None).unwrap();
    job.run(&mut disk);
    streams.end_job(&wal, Duration::ZERO, None, job).unwrap();
    for (now, has_problem) in [(Duration::ZERO, true), (Duration::from_mins(1), false)] {
        assert!(streams.begin_job(&wal, now, None).is_none());
        assert_eq!(streams.problem(&wal).is_some(), has_problem);
    }
}
