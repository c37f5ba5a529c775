//! Tests of real files: the lock, the file modes, and changes to the files of a running log. Tests
//! of failing disks: after an error nothing more is written and no sync is repeated, and a full
//! disk is not an error.

use std::cell::Cell;
use std::fs::{self, Permissions};
use std::io;
use std::ops::Range;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;
use std::rc::Rc;

use crate::support::{Model, Rng, append, entry, open_all, segment, small, state, write};
use tempfile::TempDir;
use tercet_wal::{
    CrashSurvival, Disk, DiskFile, DiskRoom, FileDisk, MemDisk, MemFile, OpenDirError, Wal,
    WalBatch, WalError, WalOptions,
};

fn open_dir(dir: &TempDir) -> FileDisk {
    FileDisk::open(dir.path().join("n1")).unwrap()
}

fn files(dir: &TempDir) -> Vec<String> {
    open_dir(dir).list("wal").unwrap()
}

/// The number of segments that [`write_log`] creates.
const SEGMENTS: u32 = 4;

/// Writes a log of several segments and returns it with its expected content.
fn write_log<D: Disk>(disk: &mut D) -> (Wal<D>, Model) {
    let mut wal = Wal::create(disk, small()).unwrap();
    let mut model = Model::default();
    let mut rng = Rng::new(1);
    for term in 1..=6 {
        let from = (term == 4).then_some(3);
        let kept = from.map_or(model.last(), |from| from - 1);
        let entries = (kept + 1..=kept + 3).map(|index| entry(term, index, &rng.bytes(12_000)));
        let batch = WalBatch {
            hard_state: state(term, 1).hard_state,
            new_head: None,
            truncate_from: from,
            entries: entries.collect(),
        };
        model.apply(&batch);
        write(&mut wal, disk, batch);
    }
    let last = format!("{SEGMENTS:08}.seg");
    assert!(disk.list("wal").unwrap().contains(&last), "it has {SEGMENTS} segments");
    (wal, model)
}

#[test]
fn a_directory_is_one_process_s() {
    let dir = tempfile::tempdir().unwrap();
    let first = open_dir(&dir);
    let second = FileDisk::open(dir.path().join("n1")).unwrap_err();
    let pid = std::process::id();
    assert!(matches!(second, OpenDirError::Locked { pid: Some(found) } if found == pid));
    let words = format!(
        "the directory is in use by another process (pid {pid}): stop that one, or give this node \
         its own directory"
    );
    assert_eq!(second.to_string(), words);
    drop(first);
    drop(open_dir(&dir));
}

#[test]
fn nobody_else_can_read_the_files() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    drop(write_log(&mut disk));
    disk.create("identity").unwrap();
    drop(disk);
    let mut seen = 0;
    let mut look = |path: &Path| {
        let mode = fs::metadata(path).unwrap().permissions().mode();
        assert_eq!(mode & 0o077, 0, "{} has mode {mode:o}", path.display());
        seen += 1;
    };
    let top = dir.path().join("n1");
    look(&top);
    for folder in [top.clone(), top.join("wal")] {
        fs::read_dir(folder).unwrap().for_each(|entry| look(&entry.unwrap().path()));
    }
    assert!(seen >= 6, "{seen} files were looked at");
}

/// Through a symbolic link a node would write to files that are not its own. Only the directory
/// itself may be a link.
#[test]
fn no_symbolic_link_is_followed_in_the_directory() {
    let dir = tempfile::tempdir().unwrap();
    let (top, foreign) = (dir.path().join("n1"), dir.path().join("foreign"));
    fs::write(&foreign, b"not a node's").unwrap();
    let mut disk = open_dir(&dir);
    drop(write_log(&mut disk));
    let replace = |name: &str, by: &Path| {
        let path = top.join(name);
        let _ = fs::rename(&path, dir.path().join("moved"));
        symlink(by, &path).unwrap();
        path
    };
    let refused = |result: io::Result<()>, path: &Path| {
        let expected = format!("{} is a symbolic link, and a node follows none", path.display());
        let error = result.unwrap_err().to_string();
        assert!(error.starts_with(&expected), "{error}");
    };

    let path = replace("identity", &foreign);
    refused(disk.open("identity").map(drop), &path);
    disk.create("identity").unwrap_err();
    // This removes the link and not the file that it leads to.
    disk.remove("identity").unwrap();
    let path = replace("identity", &foreign);
    refused(disk.create_zeroed("identity", 4096).map(drop), &path);

    let open = disk.open(&segment(2)).unwrap().unwrap();
    let path = replace(&segment(2), &dir.path().join("moved"));
    assert!(!disk.same_file(&open, &segment(2)).unwrap(), "a link to it is not the file");
    refused(disk.list("wal").map(drop), &path);
    fs::remove_file(path).unwrap();

    let path = replace("lost", dir.path());
    refused(disk.list("lost").map(drop), &path);
    refused(disk.create("lost/a").map(drop), &path);
    refused(disk.rename(&segment(1), "lost/a"), &path);

    drop(disk);
    fs::remove_file(top.join("lock")).unwrap();
    symlink(&foreign, top.join("lock")).unwrap();
    let OpenDirError::Io { op: "open its lock file", source } =
        FileDisk::open(top.clone()).unwrap_err()
    else {
        panic!("another error");
    };
    refused(Err(source), &top.join("lock"));
    assert_eq!(fs::read(&foreign).unwrap(), b"not a node's");

    fs::remove_file(top.join("lock")).unwrap();
    symlink(&top, dir.path().join("link")).unwrap();
    assert!(!FileDisk::open(dir.path().join("link")).unwrap().list("wal").unwrap().is_empty());
}

#[test]
fn a_directory_that_others_may_write_to_is_told() {
    let dir = tempfile::tempdir().unwrap();
    let disk = open_dir(&dir);
    for (mode, expected) in [(0o700, false), (0o755, false), (0o775, true), (0o707, true)] {
        fs::set_permissions(disk.dir(), Permissions::from_mode(mode)).unwrap();
        assert_eq!(disk.is_writable_by_others().unwrap(), expected, "{mode:o}");
    }
}

#[test]
fn opening_again_finds_everything() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let (wal, mut model) = write_log(&mut disk);
    assert!(wal.last_index() == model.last() && wal.first_index() == 1);
    drop((wal, disk));
    for round in 0..3 {
        let mut disk = open_dir(&dir);
        let (mut wal, recovered, found) = open_all(&mut disk, small()).unwrap();
        assert_eq!((recovered.torn_tail, found), (None, model.clone()), "round {round}");
        let batch = append(vec![entry(7 + round, model.last() + 1, &[1; 40_000])]);
        model.apply(&batch);
        write(&mut wal, &mut disk, batch);
        assert_eq!(crate::support::read_all(&wal).unwrap(), model.entries);
    }
    assert!(files(&dir).len() >= 4, "{:?}", files(&dir));
    // A new log is not created over an existing one.
    let error = Wal::create(&mut open_dir(&dir), small()).unwrap_err();
    assert!(matches!(&error, WalError::Io { source, .. }
        if source.kind() == io::ErrorKind::AlreadyExists));
}

/// The operating system accepts at most 1024 pieces in one write.
#[test]
fn a_frame_of_thousands_of_entries_is_one_frame() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    let mut model = Model::default();
    let lengths = [0, 1, 7, 8, 9];
    let entries = (1..=3000).map(|index| {
        let body = vec![7; lengths[usize::try_from(index).unwrap() % 5]];
        entry(1, index, &body)
    });
    let batch = append(entries.collect());
    model.apply(&batch);
    write(&mut wal, &mut disk, batch);
    drop((wal, disk));
    let (_, _, found) = open_all(&mut open_dir(&dir), small()).unwrap();
    assert!(found == model);
}

#[test]
fn a_read_ends_at_its_limits() {
    let mut disk = MemDisk::new();
    let (wal, model) = write_log(&mut disk);
    let (reopened, _) = Wal::open(&mut disk.clone(), small()).unwrap();
    let last = model.last();
    for log in [&wal, &reopened] {
        for first in 1..=last {
            for to in first..=last {
                for limit in [0, 1, 12_100, 30_000, u64::MAX] {
                    let found = log.read(first, to, limit).unwrap();
                    let bytes: u64 = found.iter().map(|entry| entry.frame.len() as u64).sum();
                    let all = &model.entries[usize::try_from(first).unwrap() - 1..];
                    assert_eq!(found, all[..found.len()], "{first}..={to}, {limit}");
                    assert!(!found.is_empty() && found.len() as u64 <= to - first + 1);
                    assert!(found.len() == 1 || bytes <= limit, "{first}..={to}, {limit}");
                }
            }
        }
    }
}

/// Applies a change to each file of a running log in turn. Asserts that the log notices it before
/// it has checked all files once.
fn assert_noticed(change: impl Fn(&Path), what: &str) {
    for number in 1..=SEGMENTS {
        let dir = tempfile::tempdir().unwrap();
        let mut disk = open_dir(&dir);
        let (mut wal, _) = write_log(&mut disk);
        for _ in 0..10 {
            wal.check_files(&disk).unwrap();
        }
        change(&dir.path().join("n1").join(segment(number)));
        let noticed = (0..SEGMENTS).find_map(|_| wal.check_files(&disk).err());
        match noticed {
            Some(error @ WalError::Lost { .. }) => {
                let words = format!(
                    "{} was deleted, replaced or shortened while the node ran",
                    segment(number)
                );
                assert_eq!(error.to_string(), words, "{what}");
            }
            other => panic!("{what}: {other:?}"),
        }
    }
}

#[test]
fn a_segment_that_is_deleted_is_noticed() {
    assert_noticed(|path| fs::remove_file(path).unwrap(), "deleted");
    assert_noticed(|path| fs::rename(path, path.with_extension("old")).unwrap(), "renamed");
}

#[test]
fn a_segment_that_is_replaced_is_noticed() {
    assert_noticed(
        |path| {
            let copy = path.with_extension("copy");
            fs::copy(path, &copy).unwrap();
            fs::rename(&copy, path).unwrap();
        },
        "replaced by its copy",
    );
}

#[test]
fn a_segment_that_is_shortened_is_noticed() {
    assert_noticed(
        |path| {
            let file = fs::OpenOptions::new().write(true).open(path).unwrap();
            let length = file.metadata().unwrap().len();
            file.set_len(length - 1).unwrap();
        },
        "shortened",
    );
}

#[test]
fn a_log_whose_folder_is_gone_is_noticed() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let (mut wal, _) = write_log(&mut disk);
    fs::remove_dir_all(dir.path().join("n1/wal")).unwrap();
    assert!(matches!(wal.check_files(&disk), Err(WalError::Lost { .. })));
    drop((wal, disk));
    let opened = Wal::open(&mut open_dir(&dir), small());
    assert!(matches!(opened, Err(WalError::Missing { .. })));
}

/// A read from a shortened file returns an error, not a panic and not zeros.
#[test]
fn a_read_behind_a_shortened_file_s_end_fails() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let (wal, _) = write_log(&mut disk);
    let path = dir.path().join("n1").join(segment(1));
    fs::OpenOptions::new().write(true).open(path).unwrap().set_len(6000).unwrap();
    assert!(matches!(wal.read(1, 1, 10), Err(WalError::Lost { path }) if path == segment(1)));
}

#[test]
fn a_prepared_file_is_the_one_that_is_used() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let path = dir.path().join("n1").join(segment(2));
    let length = 300_000;
    let other = disk.clone();
    let is_zeroed = |file: &tercet_wal::RealFile| {
        let mut bytes = vec![1; length];
        assert_eq!(file.read_at(&mut bytes, 0).unwrap(), length);
        assert!(bytes.iter().all(|byte| *byte == 0));
        assert_eq!(file.len().unwrap(), length as u64);
        assert!(other.same_file(file, &segment(2)).unwrap());
    };
    // The prepared file has the right length.
    disk.prepare(&segment(2), length as u64);
    disk.prepare(&segment(2), 1);
    is_zeroed(&disk.create_zeroed(&segment(2), length as u64).unwrap());
    // The prepared file has another length.
    disk.prepare(&segment(2), 1000);
    is_zeroed(&disk.create_zeroed(&segment(2), length as u64).unwrap());
    // No file was prepared, but one with this name exists.
    fs::write(&path, [7; 1000]).unwrap();
    is_zeroed(&disk.create_zeroed(&segment(2), length as u64).unwrap());
    // A file that is only allocated reads the same, and has its space.
    fs::write(&path, [7; 1000]).unwrap();
    is_zeroed(&disk.create_allocated(&segment(2), length as u64).unwrap());
    assert!(fs::metadata(&path).unwrap().blocks() * 512 >= length as u64);
    disk.prepare(&segment(2), 1000);
    is_zeroed(&disk.create_allocated(&segment(2), length as u64).unwrap());
}

/// A caller that needs a file before all its zeros are written waits for them.
#[test]
fn a_prepared_file_that_is_wanted_at_once_is_whole() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let bytes: u64 = 16 << 20;
    disk.prepare(&segment(1), bytes);
    disk.create_zeroed(&segment(1), bytes).unwrap();
    let metadata = fs::metadata(disk.dir().join(segment(1))).unwrap();
    assert_eq!(metadata.len(), bytes);
    assert!(metadata.blocks() * 512 >= bytes, "{} blocks", metadata.blocks());
    let found = fs::read(dir.path().join("n1").join(segment(1))).unwrap();
    assert!(found.iter().all(|byte| *byte == 0));
}

/// Dropping the disk waits for files in preparation, so that nothing writes to the directory later.
#[test]
fn a_disk_that_is_dropped_finishes_what_it_prepares() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    let bytes = 32 << 20;
    disk.prepare(&segment(1), bytes);
    drop(disk);
    let found = fs::metadata(dir.path().join("n1").join(segment(1))).unwrap().len();
    assert_eq!(found, bytes);
}

/// An impossible name is an error of the file system. It is not treated as a missing file.
#[test]
fn an_impossible_name_is_an_error() {
    let dir = tempfile::tempdir().unwrap();
    let mut disk = open_dir(&dir);
    assert!(disk.free_bytes().unwrap() > 1 << 20);
    let file = disk.create("identity").unwrap();
    assert!(DiskFile::is_empty(&file).unwrap());
    DiskFile::write_at(&file, b"x", 0).unwrap();
    assert!(!DiskFile::is_empty(&file).unwrap());
    // A file cannot be used as a folder.
    assert!(disk.open("identity/x").is_err());
    assert!(disk.list("identity").is_err());
    assert!(disk.same_file(&file, "identity/x").is_err());
    assert!(disk.sync_dir("identity/x").is_err());
    assert!(disk.create("identity/x").is_err());
    // A missing file is not an error.
    assert!(disk.open("other").unwrap().is_none());
    assert!(disk.list("other").unwrap().is_empty());
    assert!(!disk.same_file(&file, "other").unwrap());
    disk.sync_dir("other").unwrap();
}

/// Checks the behaviour that the node relies on, for real files and for files in memory.
fn disk_contract<D: Disk>(disk: &mut D) {
    assert!(disk.open("a").unwrap().is_none());
    assert!(disk.list("wal").unwrap().is_empty());
    let file = disk.create("a").unwrap();
    assert!(file.is_empty().unwrap());
    assert_eq!(disk.create("a").unwrap_err().kind(), io::ErrorKind::AlreadyExists);
    file.write_at(b"hello", 3).unwrap();
    file.write_pieces_at(&[b"", b"w", b"orld", b""], 5).unwrap();
    file.sync().unwrap();
    let mut buffer = [9; 16];
    assert_eq!(file.read_at(&mut buffer, 0).unwrap(), 10);
    assert_eq!(&buffer[..11], b"\0\0\0heworld\x09");
    assert_eq!(file.read_at(&mut buffer, 10).unwrap(), 0);
    assert_eq!(file.read_at(&mut buffer, 99).unwrap(), 0);
    // Not every file system can read without waiting.
    assert!(file.read_cached(5, 5).is_none_or(|bytes| bytes == b"world"));
    assert_eq!(file.read_cached(6, 5), None);
    file.set_len(4).unwrap();
    file.set_len(6).unwrap();
    assert_eq!(file.read_at(&mut buffer, 0).unwrap(), 6);
    assert_eq!(&buffer[..6], b"\0\0\0h\0\0");
    assert_eq!(file.len().unwrap(), 6);
    file.forget_cache(0..u64::MAX);
    disk.rename("a", "folder/b").unwrap();
    assert!(disk.open("a").unwrap().is_none());
    assert!(disk.same_file(&file, "folder/b").unwrap());
    assert!(!disk.same_file(&file, "a").unwrap());
    let other = disk.create("folder/a").unwrap();
    assert!(!disk.same_file(&other, "folder/b").unwrap());
    assert_eq!(disk.list("folder").unwrap(), ["a", "b"]);
    disk.sync_dir("folder").unwrap();
    disk.sync_dir("").unwrap();
    assert_eq!(disk.create_zeroed("folder/b", 9).unwrap().len().unwrap(), 9);
    disk.remove("folder/b").unwrap();
    assert_eq!(disk.remove("folder/b").unwrap_err().kind(), io::ErrorKind::NotFound);
    assert!(!disk.same_file(&file, "folder/b").unwrap());
    assert!(disk.rename("folder/b", "c").is_err());
    assert!(disk.free_bytes().unwrap() > 0);
}

#[test]
fn files_and_memory_behave_alike() {
    let dir = tempfile::tempdir().unwrap();
    disk_contract(&mut open_dir(&dir));
    disk_contract(&mut MemDisk::new());
}

/// A disk that counts the requested changes and fails one of them with an I/O error.
#[derive(Clone, Debug)]
struct Faulty {
    disk: MemDisk,
    asked: Rc<Cell<u64>>,
    fails_at: u64,
    /// The error number that every read returns, if it is set.
    reads_fail: Rc<Cell<Option<i32>>>,
}

#[derive(Debug)]
struct FaultyFile(MemFile, Faulty);

fn eio() -> io::Error {
    io::Error::from_raw_os_error(5)
}

impl Faulty {
    fn new(disk: &MemDisk, fails_at: u64) -> Self {
        Self { disk: disk.clone(), asked: Rc::default(), fails_at, reads_fail: Rc::default() }
    }

    fn ask(&self) -> io::Result<()> {
        self.asked.set(self.asked.get() + 1);
        if self.asked.get() == self.fails_at { Err(eio()) } else { Ok(()) }
    }

    fn wrap(&self, file: MemFile) -> FaultyFile {
        FaultyFile(file, self.clone())
    }
}

impl Disk for Faulty {
    type File = FaultyFile;

    fn open(&mut self, name: &str) -> io::Result<Option<FaultyFile>> {
        Ok(self.disk.open(name)?.map(|file| self.wrap(file)))
    }

    fn create(&mut self, name: &str) -> io::Result<FaultyFile> {
        self.ask()?;
        self.disk.create(name).map(|file| self.wrap(file))
    }

    fn prepare(&mut self, _name: &str, _bytes: u64) {}

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<FaultyFile> {
        self.ask()?;
        self.disk.create_zeroed(name, bytes).map(|file| self.wrap(file))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.ask()?;
        self.disk.remove(name)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.ask()?;
        self.disk.rename(from, to)
    }

    fn list(&mut self, folder: &str) -> io::Result<Vec<String>> {
        self.disk.list(folder)
    }

    fn sync_dir(&mut self, folder: &str) -> io::Result<()> {
        self.ask()?;
        self.disk.sync_dir(folder)
    }

    fn same_file(&self, file: &FaultyFile, name: &str) -> io::Result<bool> {
        self.disk.same_file(&file.0, name)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

impl DiskFile for FaultyFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        match self.1.reads_fail.get() {
            Some(error) => Err(io::Error::from_raw_os_error(error)),
            None => self.0.read_at(buffer, offset),
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.1.ask()?;
        self.0.write_at(bytes, offset)
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()> {
        self.1.ask()?;
        self.0.write_pieces_at(pieces, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.1.ask()?;
        self.0.sync()
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.1.ask()?;
        self.0.set_len(bytes)
    }

    fn forget_cache(&self, bytes: Range<u64>) {
        self.0.forget_cache(bytes);
    }
}

/// Asserts that the log refuses all writes and requests no changes of the disk.
fn assert_poisoned(wal: &mut Wal<Faulty>, disk: &mut Faulty, label: &str) {
    let asked = disk.asked.get();
    for round in 0..3 {
        assert!(matches!(wal.commit(disk), Err(WalError::Poisoned)), "{label}, round {round}");
        wal.stage(state(100 + round, 1));
    }
    let error = wal.commit(disk).unwrap_err();
    assert_eq!(
        error.to_string(),
        "an earlier write to the log failed: the node must be started again"
    );
    assert_eq!(disk.asked.get(), asked, "{label}: nothing is tried again");
}

#[test]
fn after_any_failed_change_nothing_more_is_written() {
    let mut failed_ops = Vec::new();
    for fails_at in 1.. {
        let memory = MemDisk::new();
        let mut probe = Faulty::new(&memory, u64::MAX);
        drop(Wal::create(&mut probe, small()).unwrap());
        // Count the changes that opening the log requests.
        let mut probe = Faulty::new(&memory, u64::MAX);
        drop(Wal::open(&mut probe, small()).unwrap());
        let mut disk = Faulty::new(&memory, probe.asked.get() + fails_at);
        let (mut wal, _) = Wal::open(&mut disk, small()).unwrap();
        let mut synced = Model::default();
        let mut failed = false;
        for index in 1..=8 {
            // One entry is large, so that its frame needs a larger segment.
            let body = vec![3; if index == 4 { 700_000 } else { 20_000 }];
            let batch = WalBatch { entries: vec![entry(index, index, &body)], ..state(index, 1) };
            let mut next = synced.clone();
            next.apply(&batch);
            wal.stage(batch);
            match wal.commit(&mut disk) {
                Ok(()) => synced = next,
                Err(WalError::Io { op, path, source }) => {
                    assert_eq!(source.raw_os_error(), Some(5), "{path}: {op}");
                    let label = format!("change {fails_at}, {path}: {op}");
                    assert_poisoned(&mut wal, &mut disk, &label);
                    for survive in [CrashSurvival::None, CrashSurvival::All] {
                        let mut after = memory.after_crash(survive);
                        let (_, _, found) = open_all(&mut after, small()).expect(&label);
                        assert!(found == synced || found == next, "{label}");
                    }
                    failed_ops.push(op);
                    failed = true;
                    break;
                }
                Err(other) => panic!("{other}"),
            }
        }
        if !failed {
            break;
        }
    }
    for op in ["write", "sync", "make a segment"] {
        assert!(failed_ops.contains(&op), "{op} failed once: {failed_ops:?}");
    }
}

#[test]
fn a_failed_sync_is_told_with_its_file() {
    let mut disk = MemDisk::new();
    let (mut wal, model) = write_log(&mut disk);
    disk.fail_sync(1);
    wal.stage(append(vec![entry(9, model.last() + 1, b"lost")]));
    let error = wal.commit(&mut disk).unwrap_err();
    assert_eq!(error.to_string(), "wal/00000004.seg: sync: Input/output error (os error 5)");
    // Another sync would succeed, so the log must not try one.
    assert!(matches!(wal.commit(&mut disk), Err(WalError::Poisoned)));
    let (_, _, found) = open_all(&mut disk.after_crash(CrashSurvival::None), small()).unwrap();
    assert_eq!(found, model, "what was synced before is there");
}

#[test]
fn a_failed_read_is_an_error_of_that_read() {
    let memory = MemDisk::new();
    let mut disk = Faulty::new(&memory, u64::MAX);
    let (mut wal, mut model) = write_log(&mut disk);
    // Error 19 means that the device does not exist.
    disk.reads_fail.set(Some(19));
    let error = wal.read(1, 1, 10).unwrap_err();
    assert_eq!(error.to_string(), "wal/00000001.seg: read: No such device (os error 19)");
    let error = Wal::open(&mut disk, small()).unwrap_err();
    assert_eq!(error.to_string(), "wal/00000001.seg: read: No such device (os error 19)");
    // Error 5 means that the disk cannot return these bytes. Other nodes have copies of them.
    disk.reads_fail.set(Some(5));
    let last = wal.last_index();
    let error = wal.header(last - 1).unwrap_err();
    assert!(matches!(error, WalError::Faulty { term: 0, .. }), "{error}");
    // If no byte of a segment can be read, the disk has failed.
    let error = wal.read(1, 1, 10).unwrap_err();
    assert!(matches!(error, WalError::Io { op: "read", .. }), "{error}");
    disk.reads_fail.set(None);
    let batch = append(vec![entry(9, model.last() + 1, b"still writes")]);
    model.apply(&batch);
    write(&mut wal, &mut disk, batch);
    assert_eq!(crate::support::read_all(&wal).unwrap(), model.entries);
    disk.reads_fail.set(Some(5));
    assert!(matches!(Wal::open(&mut disk, small()), Err(WalError::Io { op: "read", .. })));
}

/// A disk that is gone is not corrupt. The repair must not write to it.
#[test]
fn a_repair_is_not_written_where_nothing_can_be_read() {
    let memory = MemDisk::new();
    let mut disk = Faulty::new(&memory, u64::MAX);
    let (mut wal, model) = write_log(&mut disk);
    let first = crate::support::made::HEADER + crate::support::made::FRAME_HEADER;
    memory.damage(&segment(1), first + 70, &[1]);
    assert!(wal.note_faulty(1).unwrap());
    let before = crate::support::image(&memory);
    disk.reads_fail.set(Some(19));
    let error = wal.repair(&model.entries[..1]).unwrap_err();
    assert!(matches!(error, WalError::Io { op: "repair", .. }), "{error}");
    assert!(matches!(wal.repair(&model.entries[..1]), Err(WalError::Poisoned)));
    disk.reads_fail.set(None);
    assert!(crate::support::image(&memory) == before);
}

#[test]
fn a_full_disk_is_no_error_and_passes() {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    let mut model = Model::default();
    let free = disk.free_bytes().unwrap();
    disk.set_free_bytes(0);
    let mut refused = None;
    for index in 1..20 {
        let batch = append(vec![entry(1, index, &[5; 10_000])]);
        wal.stage(batch.clone());
        match wal.commit(&mut disk) {
            Ok(()) => model.apply(&batch),
            Err(WalError::Full) => {
                refused = Some(batch);
                break;
            }
            Err(other) => panic!("{other}"),
        }
    }
    let refused = refused.expect("a segment does not hold everything");
    assert!(model.last() > 2, "what fits is written");
    let mut full = disk.after_crash(CrashSurvival::None);
    let (mut voting, _, found) = open_all(&mut full, small()).unwrap();
    assert_eq!(found, model, "nothing of what was refused is there");
    // The refused entry stays staged and can be read. It is written when there is space again.
    assert!(wal.is_staged() && matches!(wal.commit(&mut disk), Err(WalError::Full)));
    assert_eq!(wal.last_index(), model.last() + 1);
    // Without entries to write, a node can still vote hundreds of times.
    for term in 1..=500 {
        write(&mut voting, &mut full, state(term, 3));
    }
    let (_, recovered) = Wal::open(&mut full, small()).unwrap();
    assert_eq!((recovered.hard_state.term, recovered.hard_state.vote), (500, Some(3)));
    disk.set_free_bytes(free);
    wal.commit(&mut disk).unwrap();
    model.apply(&refused);
    assert!(!wal.is_staged());
    assert_eq!(open_all(&mut disk, small()).unwrap().2, model);
}

#[test]
fn room_is_what_is_left_above_the_reserve() {
    let mut disk = MemDisk::new();
    let options = WalOptions { reserve_bytes: 1000, ..small() };
    let mut wal = Wal::create(&mut disk, options).unwrap();
    for (free, room) in [(999, DiskRoom::Full), (1000, DiskRoom::Enough), (0, DiskRoom::Full)] {
        disk.set_free_bytes(free);
        assert_eq!(wal.room(&disk), room, "{free} bytes are free");
    }
    wal.set_reserve_bytes(0);
    assert_eq!(wal.room(&disk), DiskRoom::Enough);
    wal.set_reserve_bytes(1);
    assert_eq!(wal.room(&disk), DiskRoom::Full);
}
