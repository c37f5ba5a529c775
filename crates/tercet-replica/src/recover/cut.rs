//! Makes a log whole from which a cluster is to be recovered: takes it back from `lost/` if need
//! be, and cuts it at its damage. Its node is the *survivor*. `lost/` is where a node has moved a
//! log that it found corrupt.
//!
//! A member must never run with a log that was cut, because it would deny entries that it has
//! acknowledged. So there are three steps: `begin` states the intent in an empty file, the caller
//! makes the identity a survivor's, and only then `finish` changes the log. After a crash, the
//! survivor's start calls `finish` again.

use std::io;

use tercet_wal::{Disk, DiskFile as _, WalError, WalOptions, cut_at_damage};

use crate::dedup::Checkpoint;
use crate::replica::LOST_DIR;

/// The log that a survivor goes on with.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum SurvivingLog {
    /// The one in `wal/`.
    Own,
    /// The one that the node set aside when it found it corrupt. It has received no entry since.
    Lost,
}

impl SurvivingLog {
    const ALL: [Self; 2] = [Self::Own, Self::Lost];

    /// Returns the name of the empty file that states the intent.
    const fn marker(self) -> &'static str {
        match self {
            Self::Own => "recovering",
            Self::Lost => "recovering-lost",
        }
    }
}

/// States durably which log [`finish`] is to cut, if any.
pub(super) fn begin<D: Disk>(disk: &mut D, wanted: Option<SurvivingLog>) -> io::Result<()> {
    for source in SurvivingLog::ALL {
        if disk.open(source.marker())?.is_some() {
            disk.remove(source.marker())?;
        }
    }
    if wanted == Some(SurvivingLog::Lost) {
        for name in disk.list("wal")? {
            disk.remove(&format!("wal/{name}"))?;
        }
        disk.sync_dir("wal")?;
    }
    if let Some(source) = wanted {
        disk.create(source.marker())?.sync()?;
    }
    disk.sync_dir("")
}

/// Does what [`begin`] has stated, unless that is done. Returns the damage at which the log was
/// cut.
pub(crate) fn finish<D: Disk>(
    disk: &mut D,
    options: &WalOptions,
) -> Result<Option<String>, WalError> {
    let failed = |source| WalError::Io { op: "recover", path: "wal".to_owned(), source };
    let names = disk.list("").map_err(failed)?;
    let is_stated = |source: &SurvivingLog| names.iter().any(|name| name == source.marker());
    let Some(source) = SurvivingLog::ALL.into_iter().find(is_stated) else { return Ok(None) };
    prepare(disk, source).map_err(failed)?;
    let damage = cut_at_damage(disk, options)?;
    // The work is done, so the file with the intent goes.
    begin(disk, None).map_err(failed)?;
    Ok(damage)
}

/// Puts the surviving log into `wal/`, and removes the files that were derived from a log.
fn prepare<D: Disk>(disk: &mut D, source: SurvivingLog) -> io::Result<()> {
    if source == SurvivingLog::Lost {
        for name in disk.list(LOST_DIR)?.into_iter().filter(|name| !name.starts_with("values")) {
            disk.rename(&format!("{LOST_DIR}/{name}"), &format!("wal/{name}"))?;
        }
        disk.sync_dir("wal")?;
        disk.sync_dir(LOST_DIR)?;
    }
    // These may describe entries after the cut, whose terms and indexes are used again.
    Checkpoint::remove(disk)?;
    tercet_streams::remove_files(disk)
}
