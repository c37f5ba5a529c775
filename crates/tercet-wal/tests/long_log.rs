//! A log of many real segments: its descriptors, and how its files are freed.

use std::fs;
use std::time::{Duration, Instant};

use tercet_wal::{Disk, FileDisk, Head, Wal, WalError};

use crate::support::{append, entry, read_all, segment, small, write};

/// Each entry fills a segment.
const ENTRIES: u64 = 80;

fn long_log(dir: &tempfile::TempDir) -> (FileDisk, Wal<FileDisk>) {
    let mut disk = FileDisk::open(dir.path().join("n1")).unwrap();
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    (1..=ENTRIES)
        .for_each(|index| write(&mut wal, &mut disk, append(vec![entry(1, index, &[7; 100_000])])));
    assert!(disk.list("wal").unwrap().len() as u64 >= ENTRIES);
    (disk, wal)
}

#[test]
#[cfg(target_os = "linux")]
fn old_segments_are_closed_and_their_loss_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let check = |wal: &Wal<FileDisk>| {
        assert_eq!(read_all(wal).unwrap().len() as u64, ENTRIES);
        let targets = fs::read_dir("/proc/self/fd")
            .unwrap()
            .filter_map(|it| fs::read_link(it.ok()?.path()).ok());
        assert!((2..70).contains(&targets.filter(|it| it.starts_with(dir.path())).count()));
    };
    check(&long_log(&dir).1);
    let mut disk = FileDisk::open(dir.path().join("n1")).unwrap();
    let (mut wal, _) = Wal::open(&mut disk, small()).unwrap();
    check(&wal);
    (0..2 * ENTRIES).for_each(|_| wal.check_files(&disk).unwrap());

    let (path, copy) = (disk.dir().join(segment(3)), dir.path().join("copy"));
    fs::copy(&path, &copy).and_then(|_| fs::rename(&copy, &path)).unwrap();
    assert!(matches!(read_all(&wal), Err(WalError::Lost { .. })));
    assert!((0..2 * ENTRIES).any(|_| matches!(wal.check_files(&disk), Err(WalError::Lost { .. }))));
}

#[test]
fn a_trim_frees_its_files_but_spares_readers_and_hard_links() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, mut wal) = long_log(&dir);
    let link = dir.path().join("link");
    fs::hard_link(disk.dir().join(segment(9)), &link).unwrap();
    let (linked, unread) = (fs::read(&link).unwrap(), wal.find(2, 2, 1).unwrap());
    wal.trim(&mut disk, Head { index: ENTRIES - 1, term: 1, content: "head".into() }).unwrap();
    let await_below = |bytes| {
        let begun = Instant::now();
        while disk.discarded_bytes() > bytes {
            assert!(begun.elapsed() < Duration::from_mins(1));
            std::thread::sleep(Duration::from_millis(1));
        }
    };
    await_below(linked.len() as u64);
    assert_eq!(unread.read().unwrap(), [entry(1, 2, &[7; 100_000])]);
    await_below(0);
    assert_eq!(disk.list("wal").unwrap().len(), 2, "the head, and the last segment");
    assert!(fs::read(&link).unwrap() == linked);
}
