//! Exact limits: the entries that one read returns, the entries in memory, the bytes that a scrub
//! reads, the size at which a segment is full, and the time at which the next one is prepared.

use std::io;

use crate::support::made::{FRAME_HEADER, HEADER, ID};
use crate::support::{
    Model, append, disk_of, entry, image, open_all, segment, small, state, write,
};
use tercet_wal::{Disk, Entry, MemDisk, MemFile, Wal, WalBatch, WalError, WalOptions, WriteResult};

/// The length of each entry on disk.
const FRAME: usize = 200;
/// The bytes that every segment reserves for votes.
const VOTES: usize = 64 << 10;

/// Returns an entry of [`FRAME`] bytes.
fn even(index: u64) -> Entry {
    let body = vec![u8::try_from(index % 251).unwrap(); FRAME - entry(1, 1, b"").frame.len()];
    let entry = entry(1, index, &body);
    assert_eq!(entry.frame.len(), FRAME);
    entry
}

fn options(tail_bytes: usize) -> WalOptions {
    WalOptions { tail_bytes, ..small() }
}

/// Creates a log with this many entries, each in its own frame.
fn log(count: u64, tail_bytes: usize) -> (Wal<MemDisk>, MemDisk) {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, options(tail_bytes)).unwrap();
    for index in 1..=count {
        write(&mut wal, &mut disk, append(vec![even(index)]));
    }
    (wal, disk)
}

/// Returns the offset of an entry of [`log`].
const fn at(index: usize) -> usize {
    HEADER + (index - 1) * (FRAME_HEADER + FRAME) + FRAME_HEADER
}

fn damage(disk: &MemDisk, index: u64) {
    disk.damage(&segment(1), at(usize::try_from(index).unwrap()) + 100, &[1]);
}

fn indexes(entries: &[Entry]) -> Vec<u64> {
    entries.iter().map(|entry| entry.header.index).collect()
}

/// Returns the entries that can be read while everything on disk is corrupt.
fn in_memory(wal: &Wal<MemDisk>, disk: &MemDisk) -> Vec<u64> {
    let all = vec![0x55; disk.contents(&segment(1)).unwrap().len() - HEADER];
    disk.damage(&segment(1), HEADER, &all);
    let readable = |index: &u64| {
        let is_readable = wal.read(*index, *index, 0).is_ok();
        assert_eq!(wal.header(*index).is_ok(), is_readable, "entry {index}");
        is_readable
    };
    let found = (1..=wal.last_index()).filter(readable).collect();
    disk.damage(&segment(1), HEADER, &all);
    found
}

/// A read returns all requested entries that fit and at least one, from memory and from disk.
#[test]
fn a_read_gives_what_fits() {
    for tail_bytes in [0, 1 << 20] {
        let (mut wal, mut disk) = log(0, tail_bytes);
        write(&mut wal, &mut disk, append((1..=9).map(even).collect()));
        assert_eq!(in_memory(&wal, &disk).len(), if tail_bytes == 0 { 1 } else { 9 });
        for (first, last) in [(1, 9), (1, 1), (2, 5), (4, 8)] {
            for fits in 0..10 {
                for bytes_max in [fits * FRAME, (fits + 1) * FRAME - 1] {
                    let expected: Vec<u64> = (first..=last).take(fits.max(1)).collect();
                    let found = wal.read(first, last, bytes_max as u64).unwrap();
                    assert_eq!(indexes(&found), expected, "{first}..={last} in {bytes_max}");
                }
            }
        }
        for index in 1..=9 {
            assert_eq!(wal.header(index).unwrap(), even(index).header);
        }
    }
}

/// Corruption after the requested entries does not affect a read. A read stops before an entry that
/// is known to be corrupt.
#[test]
fn a_read_ends_before_damage() {
    let (mut wal, disk) = log(9, 0);
    damage(&disk, 4);
    // Two entries fit. The third is not read, even if the limit ends exactly where it begins.
    for bytes_max in [2 * FRAME, 2 * (FRAME_HEADER + FRAME)] {
        assert_eq!(indexes(&wal.read(2, 9, bytes_max as u64).unwrap()), [2, 3]);
    }
    assert!(!wal.is_faulty(4));
    assert!(wal.note_faulty(4).unwrap());
    assert!(wal.is_faulty(4) && !wal.is_faulty(3) && !wal.is_faulty(5));
    assert_eq!(indexes(&wal.read(1, 9, u64::MAX).unwrap()), [1, 2, 3]);
    assert_eq!(indexes(&wal.read(5, 9, u64::MAX).unwrap()), [5, 6, 7, 8, 9]);
}

/// The latest entries stay in memory, as many as fit and at least the last one.
#[test]
fn the_tail_in_memory_is_as_long_as_it_may_be() {
    let (mut wal, mut disk) = log(20, 10 * FRAME);
    assert_eq!(in_memory(&wal, &disk), (11..=20).collect::<Vec<_>>());
    // Truncated entries make room for others.
    let entries = (15..=18).map(even).collect();
    write(
        &mut wal,
        &mut disk,
        WalBatch { truncate_from: Some(15), entries, ..WalBatch::default() },
    );
    assert_eq!(in_memory(&wal, &disk), (11..=18).collect::<Vec<_>>());
    write(&mut wal, &mut disk, append((19..=20).map(even).collect()));
    assert_eq!(in_memory(&wal, &disk), (11..=20).collect::<Vec<_>>());
    write(&mut wal, &mut disk, append((21..=23).map(even).collect()));
    assert_eq!(in_memory(&wal, &disk), (14..=23).collect::<Vec<_>>());
    let (wal, disk) = log(3, FRAME - 1);
    assert_eq!(in_memory(&wal, &disk), [3]);
}

/// Staged entries are read from memory before they are on disk, regardless of their size.
#[test]
fn what_is_staged_is_read_from_memory() {
    let (mut wal, mut disk) = log(3, 0);
    wal.stage(append((4..=6).map(even).collect()));
    assert_eq!(indexes(&wal.read(4, 6, u64::MAX).unwrap()), [4, 5, 6]);
    assert_eq!(indexes(&wal.read(1, 6, u64::MAX).unwrap()), [1, 2, 3]);
    wal.commit(&mut disk).unwrap();
    assert_eq!(in_memory(&wal, &disk), [6]);
}

/// A scrub reads whole entries until it has read the requested number of bytes. Corrupt entries
/// count, too.
#[test]
fn a_scrub_reads_what_it_was_asked_for() {
    let (mut wal, disk) = log(9, 0);
    let frames = |count: usize| (count * FRAME) as u64;
    assert_eq!(wal.scrub(1, frames(2)).unwrap(), (3, vec![]));
    assert_eq!(wal.scrub(1, frames(2) - 1).unwrap(), (3, vec![]), "one whole entry more");
    assert_eq!(wal.scrub(7, frames(2)).unwrap(), (9, vec![]));
    assert_eq!(wal.scrub(9, frames(2)).unwrap(), (1, vec![]), "that it is in memory is no matter");
    for index in [1, 2, 3] {
        damage(&disk, index);
    }
    // A corrupt entry counts as the length of its header.
    assert_eq!(wal.scrub(1, 1).unwrap(), (2, vec![1]));
    for index in [1, 2, 3] {
        assert!(wal.note_faulty(index).unwrap());
    }
    assert_eq!(wal.scrub(1, frames(2)).unwrap(), (3, vec![]), "known ones cost what they are");
    // Staged entries do not affect the scrub of the entries before them.
    damage(&disk, 8);
    wal.stage(append((10..=12).map(even).collect()));
    assert_eq!(wal.scrub(4, frames(9)).unwrap(), (1, vec![8]));
}

/// The descriptor of an entry is found among thousands in a segment.
#[test]
fn one_identifier_is_found_among_thousands() {
    let mut disk = MemDisk::new();
    let options = WalOptions { segment_bytes: 1 << 20, ..options(0) };
    let mut wal = Wal::create(&mut disk, options).unwrap();
    write(&mut wal, &mut disk, append((1..=3000).map(|index| entry(1, index, b"x")).collect()));
    assert_eq!(image(&disk).len(), 1);
    let length = entry(1, 1, b"x").frame.len();
    for index in [1, 2, 1500, 2999] {
        let place = HEADER + FRAME_HEADER + (index - 1) * length;
        disk.damage(&segment(1), place + length - 1, &[1]);
        let index = index as u64;
        assert!(matches!(wal.read(index, index, 0), Err(WalError::Faulty { .. })));
        assert!(wal.note_faulty(index).unwrap(), "entry {index}");
    }
    assert_eq!(wal.faulty().collect::<Vec<_>>(), [(1, 1), (2, 1), (1500, 1), (2999, 1)]);
}

/// Returns the length of a segment with the options of [`small`].
fn segment_bytes() -> usize {
    image(&log(0, 0).1)[&segment(1)].len()
}

/// Returns how many bytes of a segment a frame takes that has one entry of this length.
const fn taken(entry_bytes: usize) -> usize {
    (FRAME_HEADER + entry_bytes).next_multiple_of(8) + 2 * ID
}

/// Returns an entry whose frame takes this many bytes of a segment.
fn taking(bytes: usize) -> Entry {
    let empty = entry(1, 1, b"").frame.len();
    let body = vec![7; bytes - 2 * ID - FRAME_HEADER - empty];
    let entry = entry(1, 1, &body);
    assert_eq!(taken(entry.frame.len()), bytes);
    entry
}

/// Entries fill a segment exactly up to the bytes that are reserved for votes.
#[test]
fn a_segment_is_filled_up_to_the_room_for_votes() {
    let room = segment_bytes() - HEADER - VOTES;
    for (bytes, segments) in [(room, 1), (room + 8, 2)] {
        let mut disk = MemDisk::new();
        let mut wal = Wal::create(&mut disk, small()).unwrap();
        write(&mut wal, &mut disk, append(vec![taking(bytes)]));
        assert_eq!(image(&disk).len(), segments, "{bytes}");
        write(&mut wal, &mut disk, state(1, 1));
        assert_eq!(image(&disk).len(), segments, "a vote has its place");
        let more = entry(1, 2, b"");
        write(&mut wal, &mut disk, append(vec![more]));
        assert_eq!(image(&disk).len(), 2);
    }
}

/// A disk that records which files it was asked to prepare or to allocate.
#[derive(Debug, Default)]
struct Watched {
    disk: MemDisk,
    prepared: Vec<(String, u64)>,
    allocated: Vec<String>,
}

impl Disk for Watched {
    type File = MemFile;

    fn open(&mut self, name: &str) -> io::Result<Option<MemFile>> {
        self.disk.open(name)
    }

    fn create(&mut self, name: &str) -> io::Result<MemFile> {
        self.disk.create(name)
    }

    fn prepare(&mut self, name: &str, bytes: u64) {
        self.prepared.push((name.to_owned(), bytes));
    }

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<MemFile> {
        self.disk.create_zeroed(name, bytes)
    }

    fn create_allocated(&mut self, name: &str, bytes: u64) -> io::Result<MemFile> {
        self.allocated.push(name.to_owned());
        self.disk.create_allocated(name, bytes)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        self.disk.remove(name)
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn list(&mut self, folder: &str) -> io::Result<Vec<String>> {
        self.disk.list(folder)
    }

    fn sync_dir(&mut self, folder: &str) -> io::Result<()> {
        self.disk.sync_dir(folder)
    }

    fn same_file(&self, file: &MemFile, name: &str) -> io::Result<bool> {
        self.disk.same_file(file, name)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

/// The next segment is prepared when more than half of the current one is used, unless the disk is
/// nearly full.
#[test]
fn the_next_segment_is_prepared_at_half_of_one() {
    let half = segment_bytes() / 2 - HEADER;
    for has_room in [true, false] {
        let mut disk = Watched::default();
        let options = WalOptions { reserve_bytes: 1000, ..small() };
        let mut wal = Wal::create(&mut disk, options).unwrap();
        disk.disk.set_free_bytes(if has_room { 1 << 30 } else { 999 });
        wal.room(&disk);
        wal.stage(append(vec![taking(half)]));
        wal.commit(&mut disk).unwrap();
        assert_eq!(disk.prepared, [], "exactly half is used");
        wal.stage(state(1, 1));
        wal.commit(&mut disk).unwrap();
        let next = (segment(2), segment_bytes() as u64);
        let expected = if has_room { vec![next] } else { vec![] };
        assert_eq!(disk.prepared, expected, "has room: {has_room}");
    }
}

#[test]
fn no_zeros_are_written_ahead_of_large_frames() {
    let mut disk = Watched::default();
    let options = WalOptions { segment_bytes: 1 << 20, ..small() };
    let mut wal = Wal::create(&mut disk, options).unwrap();
    let mut fill_up_to = |disk: &mut Watched, number, body_bytes| {
        while disk.open(&segment(number)).unwrap().is_none() {
            let next = entry(1, wal.last_index() + 1, &vec![1; body_bytes]);
            write(&mut wal, disk, append(vec![next]));
        }
    };
    fill_up_to(&mut disk, 3, 70_000);
    assert_eq!((&disk.prepared, &disk.allocated), (&vec![], &vec![segment(2), segment(3)]));
    fill_up_to(&mut disk, 4, 60_000);
    assert_eq!((disk.prepared, disk.allocated.len()), (vec![(segment(4), 1 << 20)], 2));
}

/// Stages an entry that needs a new segment, and `later` while that is made. Returns the log after
/// each further write as a power failure would leave it, and whether that write had all that was staged.
fn stage_while_a_segment_is_made(later: WalBatch) -> (MemDisk, Vec<(Model, bool)>) {
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, small()).unwrap();
    wal.stage(WalBatch { entries: vec![entry(1, 1, &vec![1; 200_000])], ..state(1, 0) });
    let (mut later, mut steps) = (Some(later), Vec::new());
    while let Some(pending) = wal.begin_write().unwrap() {
        let is_frame = pending.is_frame();
        if let Some(batch) = later.take() {
            wal.stage(batch);
        }
        let written = wal.end_write(pending.write(&mut disk).sync()).unwrap();
        assert_eq!(written == WriteResult::Frame, is_frame);
        steps.push((open_all(&mut disk_of(&image(&disk)), small()).unwrap().2, is_frame));
    }
    (disk, steps)
}

#[test]
fn a_new_segment_takes_the_entries_for_which_it_was_made() {
    let (disk, steps) = stage_while_a_segment_is_made(append(vec![entry(1, 2, &vec![2; 200_000])]));
    let lasts: Vec<_> = steps.iter().map(|(log, is_frame)| (log.last(), *is_frame)).collect();
    assert_eq!(lasts, [(0, false), (1, false), (1, false), (2, true)]);
    let bytes: usize = image(&disk).values().skip(1).map(Vec::len).sum();
    assert!(bytes < 700_000, "no segment stays empty: {bytes}");
}

/// A new term or a truncation is never durable without the entries that were staged with it.
#[test]
fn a_new_segment_takes_no_part_of_a_batch() {
    let large = |index| entry(2, index, &vec![2; 200_000]);
    let of_new_term = WalBatch { entries: vec![large(2)], ..state(2, 0) };
    let replacing = WalBatch { truncate_from: Some(1), ..append(vec![large(1), large(2)]) };
    for later in [of_new_term, replacing] {
        let (_, steps) = stage_while_a_segment_is_made(later);
        let (last, before) = steps.split_last().unwrap();
        assert_eq!((last.0.last(), last.1), (2, true));
        assert!(before.iter().all(|(log, _)| *log == Model::default()));
    }
}

#[test]
fn a_large_batch_fills_one_segment_after_the_other() {
    let options = WalOptions { segment_bytes: 1 << 20, ..small() };
    let mut disk = MemDisk::new();
    let mut wal = Wal::create(&mut disk, options.clone()).unwrap();
    wal.fill_segments();
    let entries = Vec::from_iter((1..=100).map(|index| entry(1, index, &vec![7; 50_000])));
    wal.stage(append(entries.clone()));
    let mut partial_writes = Vec::new();
    while let Some(pending) = wal.begin_write().unwrap() {
        let written = wal.end_write(pending.write(&mut disk).sync()).unwrap();
        assert_eq!(
            written == WriteResult::Frame,
            !wal.is_staged(),
            "only the last write acknowledges"
        );
        partial_writes.push(wal.partial_writes());
    }
    partial_writes.dedup();
    assert_eq!(partial_writes, [1, 2, 3, 4, 5, 6, 7, 8, 9, 0]);
    assert_eq!(
        Vec::from_iter(wal.segment_ends().iter().map(|end| end.index)),
        [19, 38, 57, 76, 95]
    );
    drop(wal);
    let (wal, _) = Wal::open(&mut disk, options).unwrap();
    for entry in entries {
        assert_eq!(wal.read(entry.header.index, 100, 0).unwrap()[0].frame, entry.frame);
    }
}
