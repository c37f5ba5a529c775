//! The migration of a directory of release 0.1.0. Its entries with records have another body
//! (`compat.rs`), so the log is written anew.
//!
//! ```text
//!  identity:   format 2 (due)           │ format 5 (committed)        │ format 4
//!  steps:      check ► write *.migrated │ rename them over the old log │ run
//!  a crash:    the old program still    │ the next start goes on;      │
//!              opens the directory      │ older programs refuse it     │
//! ```

mod view;

use tercet_wal::{Disk, Entry, StoredHardState, Wal, WalBatch, WalError, WalOptions};

use self::view::{MigrationDisk, SUFFIX};
use crate::compat::migrated_entry;
use crate::error::{OpenError, io};
use crate::identity::{Identity, IdentityState, Migration};

/// The size of the entries that are read at a time, in bytes.
const READ_BYTES: u64 = 512 << 10;
/// The most entries of a frame, in bytes. Each frame costs a sync.
const FRAME_BYTES_MAX: u64 = 4 << 20;
/// The space that the log takes for an entry besides its bytes: its descriptor.
const ENTRY_OVERHEAD: u64 = 48;

/// The reason why a directory was not migrated. It is as it was.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    /// A part of the log is corrupt or missing.
    #[error(
        "this directory is of release 0.1.0, and its log is damaged ({0}). Nothing was changed. If no \
         other node is migrated yet, that release repairs it when all nodes run. Or, if the directories \
         of all other nodes are whole, move this one away, and the node rejoins"
    )]
    Damaged(String),
    /// The disk cannot hold the log twice.
    #[error(
        "this directory is of release 0.1.0, and its migration writes the log anew: that needs {} MiB \
         of free space, and there are {} MiB. Nothing was changed. Make space, and start the node again",
        needed.div_ceil(1 << 20),
        free >> 20
    )]
    NoSpace {
        /// The free space that the migration needs, in bytes.
        needed: u64,
        /// The free space, in bytes.
        free: u64,
    },
}

/// Migrates a directory, or completes a migration that a crash has interrupted. `count` is that of
/// the identity's stores.
pub(crate) fn run<D: Disk>(
    disk: &mut D,
    options: &WalOptions,
    identity: &mut Identity,
    count: &mut u64,
) -> Result<(), OpenError> {
    let mut store = |disk: &mut D, identity: &mut Identity, migration| {
        identity.migration = migration;
        *count += 1;
        identity.store(disk, *count)
    };
    if identity.migration == Migration::Due {
        discard(disk).map_err(io("remove the files of an interrupted migration"))?;
        if has_log(disk, identity)? {
            rewrite(disk, options).inspect_err(|_| {
                // The next attempt removes what stays.
                let _ = discard(disk);
            })?;
        }
        store(disk, identity, Migration::Committed)?;
    }
    replace(disk).map_err(io("put the migrated log in its place"))?;
    Ok(store(disk, identity, Migration::Done)?)
}

/// Returns whether the node will open the log in its directory. It sets any other one aside.
fn has_log<D: Disk>(disk: &mut D, identity: &Identity) -> Result<bool, OpenError> {
    let is_used = match identity.state {
        IdentityState::Survivor => true,
        IdentityState::Voter | IdentityState::Quarantined => identity.cluster_id.is_some(),
        IdentityState::Fresh | IdentityState::Removed => false,
    };
    Ok(is_used && !identity.has_remains && !disk.list("wal").map_err(io("list wal"))?.is_empty())
}

/// Writes the new log next to the old one. The old one is read twice, so that nothing is written
/// unless all of it is whole and fits.
fn rewrite<D: Disk>(disk: &mut D, options: &WalOptions) -> Result<(), OpenError> {
    let free = disk.free_bytes().map_err(io("look at the free space"))?;
    let mut view = MigrationDisk::old(disk);
    let (old, recovered) = Wal::open(&mut view, options.clone()).map_err(unreadable)?;
    let mut bytes = 0;
    each_part(&old, |entries| {
        bytes += entries.iter().map(|entry| entry.frame.len() as u64 + ENTRY_OVERHEAD).sum::<u64>();
        Ok(())
    })?;
    // A segment ends up to one frame before its end, and the last one is written in its full
    // length.
    let needed = bytes + bytes / 4 + options.segment_bytes + options.reserve_bytes;
    let no_space = || OpenError::from(MigrationError::NoSpace { needed, free });
    if free < needed {
        return Err(no_space());
    }
    view.show_new();
    match copy(&old, recovered.hard_state, &mut view, options) {
        Err(OpenError::Wal(WalError::Full)) => Err(no_space()),
        copied => copied,
    }
}

/// Writes a new log with the term, the vote and the migrated entries of the old one.
fn copy<D: Disk>(
    old: &Wal<D>,
    hard_state: StoredHardState,
    disk: &mut D,
    options: &WalOptions,
) -> Result<(), OpenError> {
    let frame_bytes = (options.segment_bytes / 16).min(FRAME_BYTES_MAX);
    let mut new = Wal::create(disk, options.clone())?;
    new.stage(WalBatch { hard_state: Some(hard_state), ..WalBatch::default() });
    each_part(old, |entries| {
        for entry in entries {
            new.stage(WalBatch { entries: vec![entry], ..WalBatch::default() });
            if new.staged_bytes() as u64 >= frame_bytes {
                new.commit(disk)?;
            }
        }
        Ok(())
    })?;
    Ok(new.commit(disk)?)
}

/// Passes all entries of the old log to `take`, migrated and in order.
fn each_part<D: Disk>(
    old: &Wal<D>,
    mut take: impl FnMut(Vec<Entry>) -> Result<(), OpenError>,
) -> Result<(), OpenError> {
    let mut next = 1;
    while next <= old.last_index() {
        let entries = old.read(next, old.last_index(), READ_BYTES).map_err(unreadable)?;
        next += entries.len() as u64;
        let migrated = entries.iter().map(migrated_entry).collect::<Result<_, _>>();
        take(migrated.map_err(|error| MigrationError::Damaged(error.to_string()))?)?;
    }
    Ok(())
}

fn unreadable(error: WalError) -> OpenError {
    if let WalError::Corrupt { .. } | WalError::Missing { .. } | WalError::Faulty { .. } = error {
        return MigrationError::Damaged(error.to_string()).into();
    }
    error.into()
}

/// Removes the new segments.
fn discard<D: Disk>(disk: &mut D) -> std::io::Result<()> {
    let mut new = MigrationDisk::new(disk);
    new.list("wal")?.iter().try_for_each(|name| new.remove(&format!("wal/{name}")))
}

/// Puts the new segments in the place of the old ones. The last one is renamed last: as long as it
/// has its suffix, it shows that the segments with higher numbers are old.
fn replace<D: Disk>(disk: &mut D) -> std::io::Result<()> {
    let mut new = MigrationDisk::new(disk).list("wal")?;
    let Some(last) = new.pop() else { return Ok(()) };
    for name in disk.list("wal")?.iter().filter(|name| name.ends_with(".seg") && **name > last) {
        disk.remove(&format!("wal/{name}"))?;
    }
    for names in [new, vec![last]] {
        for name in names {
            disk.rename(&format!("wal/{name}{SUFFIX}"), &format!("wal/{name}"))?;
        }
        disk.sync_dir("wal")?;
    }
    Ok(())
}
