//! A log of many real segments: its descriptors, and how its files are freed.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use tercet_wal::{Disk, DiskFile, FileDisk, Head, Wal, WalError};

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

fn await_discarded_below(disk: &FileDisk, bytes: u64) {
    let begun = Instant::now();
    while disk.discarded_bytes() > bytes {
        assert!(begun.elapsed() < Duration::from_mins(1));
        std::thread::sleep(Duration::from_millis(1));
    }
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
    await_discarded_below(&disk, linked.len() as u64);
    assert_eq!(unread.read().unwrap(), [entry(1, 2, &[7; 100_000])]);
    await_discarded_below(&disk, 0);
    assert_eq!(disk.list("wal").unwrap().len(), 2, "the head, and the last segment");
    assert!(fs::read(&link).unwrap() == linked);
}

/// Gives a file a new inode, and keeps its bytes and its time. The log cannot tell that from a file system that
/// numbers its files anew.
fn renumber(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let modified = fs::metadata(path).unwrap().modified().unwrap();
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    let copy = path.with_extension("copy");
    fs::write(&copy, bytes).unwrap();
    fs::File::open(&copy).unwrap().set_modified(modified).unwrap();
    fs::rename(&copy, path).unwrap();
}

#[test]
fn a_closed_segment_with_a_new_inode_number_is_read_checked_and_freed() {
    let dir = tempfile::tempdir().unwrap();
    let (mut disk, mut wal) = long_log(&dir);
    let path = disk.dir().join(segment(3));

    renumber(&path, |_| ());
    (0..2 * ENTRIES).for_each(|_| wal.check_files(&disk).unwrap());
    renumber(&path, |_| ());
    assert_eq!(read_all(&wal).unwrap().len() as u64, ENTRIES);
    renumber(&path, |_| ());
    wal.trim(&mut disk, Head { index: ENTRIES - 1, term: 1, content: "head".into() }).unwrap();
    await_discarded_below(&disk, 0);
    assert!(!path.exists());
}

#[test]
fn a_closed_segment_with_a_new_inode_number_and_other_bytes_is_lost() {
    let changes: [fn(&mut Vec<u8>); 3] = [
        |bytes| bytes.truncate(bytes.len() - 1),
        // The id of the log.
        |bytes| bytes[40] ^= 1,
        // A copy from before the seal.
        |bytes| bytes[512..544].fill(0),
    ];
    for change in changes {
        let dir = tempfile::tempdir().unwrap();
        let (disk, mut wal) = long_log(&dir);
        renumber(&disk.dir().join(segment(3)), change);
        let noticed = (0..2 * ENTRIES).find_map(|_| wal.check_files(&disk).err());
        assert!(matches!(noticed, Some(WalError::Lost { .. })), "{noticed:?}");
        assert!(matches!(read_all(&wal), Err(WalError::Lost { .. })));
    }
}

#[test]
fn a_closed_file_is_recognised_after_a_write() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = FileDisk::open(dir.path().join("n1")).unwrap();
    let file = disk.create("repaired").unwrap();
    file.allow_close();
    file.write_at(b"new", 0).unwrap();
    file.sync().unwrap();
    let others = Vec::from_iter((0..ENTRIES).map(|name| disk.create(&name.to_string()).unwrap()));
    others.iter().for_each(DiskFile::allow_close);

    renumber(&disk.dir().join("repaired"), |_| ());
    assert_eq!(file.read_vec(3, 0).unwrap().unwrap(), b"new");
}
