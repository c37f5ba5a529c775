//! A node's directory, for writing a whole log once.
//!
//! A node fills each segment with zeros first, so that its many small syncs write no metadata. Here that
//! would double the writes, so the space is only allocated, as a node does for large frames.

use std::io;

use tercet_wal::{Disk, DiskFile as _, FileDisk, RealFile};

#[derive(Debug)]
pub(crate) struct BulkDisk {
    disk: FileDisk,
    newest: Option<RealFile>,
}

impl BulkDisk {
    pub(crate) const fn new(disk: FileDisk) -> Self {
        Self { disk, newest: None }
    }
}

impl Disk for BulkDisk {
    type File = RealFile;

    fn prepare(&mut self, _name: &str, _bytes: u64) {}

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<RealFile> {
        let file = self.disk.create_allocated(name, bytes)?;
        // A long log must not push everything else out of the page cache.
        if let Some(full) = std::mem::replace(&mut self.newest, self.disk.open(name)?) {
            full.forget_cache(0..full.len()?);
        }
        Ok(file)
    }

    fn open(&mut self, name: &str) -> io::Result<Option<RealFile>> {
        self.disk.open(name)
    }

    fn create(&mut self, name: &str) -> io::Result<RealFile> {
        self.disk.create(name)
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

    fn same_file(&self, file: &RealFile, name: &str) -> io::Result<bool> {
        self.disk.same_file(file, name)
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}
