//! Chooses the file system for the data of a test's nodes.
//!
//! Any other program can stall the syncs of a shared disk for longer than an election timeout. The
//! nodes then elect another leader, which is right, but fails a test that expects the leader to
//! stay. Such tests keep their data in memory.

use std::path::PathBuf;

use tempfile::TempDir;

/// The tmpfs that Linux mounts for everybody.
const TMPFS: &str = "/dev/shm";
/// The free space that it must have. A node takes 64 MiB, and many tests can run at once.
const FREE_BYTES_MIN: u64 = 3 << 30;

/// Returns a directory in memory, or the usual one for temporary files if the machine has none
/// that is large enough.
pub(crate) fn memory_root() -> PathBuf {
    let free = rustix::fs::statvfs(TMPFS).map_or(0, |stat| stat.f_bavail * stat.f_frsize);
    if free >= FREE_BYTES_MIN { TMPFS.into() } else { std::env::temp_dir() }
}

/// Creates a temporary directory in [`memory_root`].
pub(crate) fn memory_dir() -> std::io::Result<TempDir> {
    tempfile::Builder::new().prefix("tercet-").tempdir_in(memory_root())
}
