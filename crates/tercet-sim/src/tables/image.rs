//! Directories of a cluster, built once and copied for each case, with the location of every entry
//! in them (docs/internals/wal-format.md).

use bytes::Bytes;
use tercet_raft::NodeId;
use tercet_replica::Identity;
use tercet_replica::prepare::{PreparedEntry, identities, prepare};
use tercet_wal::{CrashSurvival, Disk, Entry, MemDisk, StoredHardState, Wal, WalBatch};

use crate::{World, WorldConfig};

/// The size of a block of the disk, in bytes.
pub(crate) const BLOCK: u64 = 4096;
/// The size of a frame's header, in bytes.
const FRAME_HEADER_BYTES: u64 = 64;
/// The size of an identifier, in bytes.
const ID_BYTES: u64 = 48;

/// The location of an entry, of the frame around it, and of the identifiers of both. All offsets
/// are in bytes from the start of the segment.
#[derive(Clone, Debug)]
pub(crate) struct Place {
    pub(crate) segment: String,
    /// The start of the frame, which is the start of its header.
    pub(crate) frame: u64,
    /// The start of the entry, after the frame's header.
    pub(crate) entry: u64,
    /// The end of the entry and of the frame.
    pub(crate) end: u64,
    /// The start of the frame's identifier.
    pub(crate) frame_id: u64,
    /// The start of the entry's identifier.
    pub(crate) entry_id: u64,
}

/// The hard state and the log that a node's directory is built with.
#[derive(Clone, Debug)]
pub(crate) struct DirectoryContents {
    pub(crate) hard_state: StoredHardState,
    pub(crate) log: Vec<PreparedEntry>,
}

/// The directories of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Image {
    pub(crate) config: WorldConfig,
    disks: Vec<MemDisk>,
    /// The locations of the entries of each node, in the order of their indexes.
    pub(crate) places: Vec<Vec<Place>>,
}

/// A kind of damage to a range of bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Damage {
    /// One bit in the middle of the range flips.
    Flip,
    /// The range is zeros.
    Zero,
    /// The range cannot be read.
    Unreadable,
}

impl Image {
    /// Builds a directory for each node, with each entry in a frame of its own.
    pub(crate) fn new(config: WorldConfig, nodes: &[DirectoryContents]) -> Self {
        let ids = identities("lab", &config.node_ids(), config.seed);
        let made: Vec<(MemDisk, Vec<Place>)> =
            ids.iter().zip(nodes).map(|(identity, holds)| make(&config, identity, holds)).collect();
        let (disks, places) = made.into_iter().unzip();
        Self { config, disks, places }
    }

    /// Returns a world with copies of the directories. No node is running.
    pub(crate) fn world(&self) -> World {
        let mut world = World::new(self.config.clone());
        for (id, disk) in world.node_ids().into_iter().zip(&self.disks) {
            *world.disk(id) = disk.after_crash(CrashSurvival::All);
        }
        world
    }

    pub(crate) fn place(&self, node: NodeId, index: u64) -> Option<&Place> {
        let at = usize::try_from(index.checked_sub(1)?).ok()?;
        self.places[usize::from(node.slot() - 1)].get(at)
    }
}

/// Builds a directory, and returns it with the locations of its entries.
fn make(
    config: &WorldConfig,
    identity: &Identity,
    holds: &DirectoryContents,
) -> (MemDisk, Vec<Place>) {
    const MADE: &str = "a directory in memory can be made";
    let options = config.wal();
    let mut scratch = MemDisk::new();
    prepare(&mut scratch, identity, holds.hard_state, &holds.log, options.clone()).expect(MADE);
    let (scratch_wal, _) = Wal::open(&mut scratch, options.clone()).expect(MADE);
    let mut disk = MemDisk::new();
    identity.store(&mut disk, 1).expect(MADE);
    let mut wal = Wal::create(&mut disk, options).expect(MADE);
    let mut entries: Vec<Entry> = Vec::new();
    for index in 1..=scratch_wal.last_index() {
        entries.extend(scratch_wal.read(index, index, u64::MAX).expect(MADE));
    }
    let mut hard_state = Some(holds.hard_state);
    if entries.is_empty() {
        wal.stage(WalBatch { hard_state, ..WalBatch::default() });
        wal.commit(&mut disk).expect(MADE);
    }
    for entry in &entries {
        let entries = vec![entry.clone()];
        wal.stage(WalBatch { hard_state: hard_state.take(), entries, ..WalBatch::default() });
        wal.commit(&mut disk).expect(MADE);
    }
    drop(wal);
    let places = find(&mut disk, &entries);
    (disk, places)
}

/// Returns the locations of the entries in a directory.
fn find(disk: &mut MemDisk, entries: &[Entry]) -> Vec<Place> {
    let names = disk.list("wal").expect("a directory in memory can be listed");
    let mut left = entries;
    let mut places = Vec::new();
    for name in names {
        let segment = format!("wal/{name}");
        let bytes = disk.contents(&segment).expect("it was just listed");
        let mut at = usize::try_from(BLOCK).expect("4096");
        let mut ids = bytes.len() as u64;
        while let [first, rest @ ..] = left {
            let frame = at as u64;
            let start = at + usize::try_from(FRAME_HEADER_BYTES).expect("64");
            let end = start + first.frame.len();
            if bytes.get(start..end) != Some(&first.frame[..]) {
                break;
            }
            places.push(Place {
                segment: segment.clone(),
                frame,
                entry: start as u64,
                end: end as u64,
                frame_id: ids - ID_BYTES,
                entry_id: ids - 2 * ID_BYTES,
            });
            ids -= 2 * ID_BYTES;
            at = end.next_multiple_of(8);
            left = rest;
        }
    }
    assert!(left.is_empty(), "every entry stands somewhere");
    places
}

/// Damages a range of bytes in a file.
pub(crate) fn harm(disk: &MemDisk, name: &str, from: u64, to: u64, harm: Damage) {
    let start = usize::try_from(from).expect("a file in memory");
    match harm {
        Damage::Flip => disk.damage(
            name,
            usize::midpoint(start, usize::try_from(to).expect("a file in memory")),
            &[1],
        ),
        Damage::Zero => {
            let bytes = disk.contents(name).unwrap_or_default();
            let end = usize::try_from(to).expect("a file in memory").min(bytes.len());
            disk.damage(name, start, bytes.get(start..end).unwrap_or(&[]));
        }
        Damage::Unreadable => disk.fail_reads(name, from..to),
    }
}

/// Returns a value of `bytes` bytes that contains its index.
pub(crate) fn value(index: u64, bytes: usize) -> Bytes {
    let mut text = format!("value {index} ").into_bytes();
    while text.len() < bytes {
        text.push(b'a' + u8::try_from((index + text.len() as u64) % 26).expect("below 26"));
    }
    Bytes::from(text)
}
