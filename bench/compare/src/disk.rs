//! The writes to a block device, whoever causes them: the journal counts, too.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::Duration;

use rustix::fs::{major, minor, syncfs};

/// The time for nodes that lag to write the last values.
const CATCH_UP: Duration = Duration::from_secs(2);
/// The unit of the kernel's statistics, in bytes.
const SECTOR: u64 = 512;
/// The time between two syncs of [`keep_syncing`].
const SYNC_INTERVAL: Duration = Duration::from_millis(250);

/// Syncs the file system of a directory from now on. Otherwise a short run does not pay for what it leaves in
/// the page cache, because its files are deleted before Linux writes them.
pub(crate) fn keep_syncing(dir: &Path) -> std::io::Result<()> {
    let dir = File::open(dir)?;
    std::thread::spawn(move || {
        loop {
            syncfs(&dir).expect("the disk of the comparison works");
            std::thread::sleep(SYNC_INTERVAL);
        }
    });
    Ok(())
}

/// A count that has begun.
pub(crate) struct WriteCounter {
    dir: File,
    before: u64,
}

impl WriteCounter {
    /// Begins to count for the device of a directory. Returns `None` if the kernel names no device.
    pub(crate) fn start(dir: &Path) -> Option<Self> {
        let dir = File::open(dir).ok()?;
        Some(Self { before: written(&dir)?, dir })
    }

    /// Returns the bytes since the start.
    pub(crate) fn stop(self) -> Option<u64> {
        std::thread::sleep(CATCH_UP);
        Some(written(&self.dir)? - self.before)
    }
}

/// Writes the page cache back, and returns all bytes that the device has written.
fn written(dir: &File) -> Option<u64> {
    syncfs(dir).ok()?;
    let device = dir.metadata().ok()?.dev();
    let path = format!("/sys/dev/block/{}:{}/stat", major(device), minor(device));
    let sectors: u64 = fs::read_to_string(path).ok()?.split_whitespace().nth(6)?.parse().ok()?;
    Some(sectors * SECTOR)
}
