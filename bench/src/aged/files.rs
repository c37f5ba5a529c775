//! Reads the segments of a node past the page cache, to learn the speed of the disk itself.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::PathBuf;

use rustix::fs::{Advice, fadvise};
use tercet_testkit::Cluster;

/// Returns the segments of a node's log, in order.
pub(super) fn segments(cluster: &Cluster, id: usize) -> anyhow::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(cluster.data(id).join("wal"))? {
        paths.push(entry?.path());
    }
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "seg"));
    paths.sort();
    Ok(paths)
}

/// Opens the files that cleaning has not deleted meanwhile.
fn opened(paths: &[PathBuf]) -> impl Iterator<Item = io::Result<File>> {
    paths
        .iter()
        .map(File::open)
        .filter(|file| !matches!(file, Err(error) if error.kind() == io::ErrorKind::NotFound))
}

/// Drops the files' pages from the page cache, so that the next read comes from the disk.
pub(super) fn forget(paths: &[PathBuf]) -> anyhow::Result<()> {
    for file in opened(paths) {
        let file = file?;
        // Only clean pages can be dropped.
        file.sync_all()?;
        fadvise(&file, 0, None, Advice::DontNeed)?;
    }
    Ok(())
}

/// Reads files from beginning to end.
pub(super) fn read_files(paths: &[PathBuf]) -> anyhow::Result<()> {
    let mut piece = vec![0; 1 << 20];
    for file in opened(paths) {
        let mut file = file?;
        fadvise(&file, 0, None, Advice::Sequential)?;
        while file.read(&mut piece)? > 0 {}
    }
    Ok(())
}

/// Returns the number of bytes that a process has read from the disk since it started.
pub(super) fn from_disk(pid: u32) -> anyhow::Result<u64> {
    let io = fs::read_to_string(format!("/proc/{pid}/io"))?;
    let line = io.lines().find_map(|line| line.strip_prefix("read_bytes:"));
    Ok(line.map_or(Ok(0), |number| number.trim().parse())?)
}
