//! Lookups of records by their sequence numbers, in logs of many segments that were truncated.

use crate::support::{Rng, read_all, small};
use tercet_wal::{Entry, EntryHeader, MemDisk, Wal, WalBatch, WalOptions};

fn entry(index: u64, first_seq: u64, record_count: u32, body: &[u8]) -> Entry {
    let header = EntryHeader {
        term: 1,
        index,
        first_seq,
        record_count,
        kind: 1,
        flags: 0,
        log_id: 7,
        time_ms: 0,
        body_bytes: 0,
        crc: 0,
    };
    Entry::new(&header, &[body])
}

fn check(wal: &Wal<MemDisk>, label: &str) {
    for entry in read_all(wal).unwrap() {
        let EntryHeader { index, first_seq, record_count, .. } = entry.header;
        for seq in first_seq..first_seq + u64::from(record_count) {
            assert_eq!(wal.index_of_record(seq).unwrap(), index, "{label}: record {seq}");
            if wal.is_record_sealed(seq) {
                let found =
                    wal.files().find_record(seq, &(wal.first_index()..=wal.last_index()), 3, 1000);
                let found = found.expect(label).read().unwrap();
                assert_eq!(
                    found,
                    wal.read(index, index + found.len() as u64 - 1, u64::MAX).unwrap(),
                    "{label}"
                );
            }
        }
    }
}

#[test]
fn every_record_is_found() {
    for seed in 0..20 {
        let mut rng = Rng::new(seed);
        let mut disk = MemDisk::new();
        let options = WalOptions { tail_bytes: 2000, ..small() };
        let mut wal = Wal::create(&mut disk, options.clone()).unwrap();
        // The first sequence number of each index, including the next one.
        let mut begins = vec![1];
        for _ in 0..400 {
            let mut batch = WalBatch::default();
            let last = begins.len() as u64 - 1;
            if last > 0 && rng.one_in(12) {
                let from = last + 1 - rng.below(last.min(60)).max(1);
                begins.truncate(usize::try_from(from).unwrap());
                batch.truncate_from = Some(from);
            }
            for _ in 0..rng.below(6) {
                let (index, first) = (begins.len() as u64, *begins.last().unwrap());
                let count = u32::try_from(rng.below(4)).unwrap();
                let body = rng.bytes(1 + 400 * u64::from(count));
                batch.entries.push(entry(index, first, count, &body));
                begins.push(first + u64::from(count));
            }
            wal.stage(batch);
            wal.commit(&mut disk).unwrap();
            // The locations that this caches must not outlive a later truncation.
            if rng.one_in(100) {
                check(&wal, &format!("seed {seed}, while it grows"));
            }
        }
        check(&wal, &format!("seed {seed}"));
        drop(wal);
        let (wal, _) = Wal::open(&mut disk, options).unwrap();
        check(&wal, &format!("seed {seed}, opened again"));
    }
}

#[test]
fn neighbouring_records_share_one_search() {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, WalOptions { tail_bytes: 0, ..small() }).unwrap();
    for index in 1..=3000 {
        wal.stage(WalBatch {
            entries: vec![entry(index, index, 1, b"value")],
            ..WalBatch::default()
        });
        wal.commit(&mut disk).unwrap();
    }
    let searches = (1..=1000).filter(|seq| {
        let before = disk.read_bytes();
        wal.files().find_record(*seq, &(1..=3000), 1, 1000).unwrap();
        disk.read_bytes() > before
    });
    let searches = searches.count();
    assert!(searches < 250, "{searches}");
}
