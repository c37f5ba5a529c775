//! Two views of a directory, by which the code of the log reads an old log and writes a new one.
//!
//! Both logs are in the same folder. The view of the old log drops all writes. The view of the new
//! log adds a suffix to each name, and shows no other files.

use std::io;
use std::ops::Range;

use tercet_wal::{Disk, DiskFile};

/// The end of the names of the new segments. No release takes such a file for a segment.
pub(super) const SUFFIX: &str = ".migrated";

/// A directory as the code of the log sees it.
#[derive(Debug)]
pub(super) struct MigrationDisk<'a, D> {
    disk: &'a mut D,
    is_new: bool,
}

/// A file of a [`MigrationDisk`]. Opening a log repairs it, so the writes to the old one are
/// dropped.
#[derive(Debug)]
pub(super) struct ViewFile<F> {
    file: F,
    is_new: bool,
}

impl<'a, D: Disk> MigrationDisk<'a, D> {
    /// Shows the old log, and changes nothing.
    pub(super) const fn old(disk: &'a mut D) -> Self {
        Self { disk, is_new: false }
    }

    /// Shows only the files with [`SUFFIX`], without it.
    pub(super) const fn new(disk: &'a mut D) -> Self {
        Self { disk, is_new: true }
    }

    /// Turns the view of the old log into that of the new one.
    pub(super) const fn show_new(&mut self) {
        self.is_new = true;
    }

    fn name(&self, name: &str) -> String {
        format!("{name}{}", if self.is_new { SUFFIX } else { "" })
    }

    fn wrap(&self, file: D::File) -> ViewFile<D::File> {
        ViewFile { file, is_new: self.is_new }
    }
}

impl<D: Disk> Disk for MigrationDisk<'_, D> {
    type File = ViewFile<D::File>;

    fn open(&mut self, name: &str) -> io::Result<Option<Self::File>> {
        Ok(self.disk.open(&self.name(name))?.map(|file| self.wrap(file)))
    }

    fn create(&mut self, name: &str) -> io::Result<Self::File> {
        assert!(self.is_new, "opening a log creates no file");
        self.disk.create(&self.name(name)).map(|file| self.wrap(file))
    }

    fn prepare(&mut self, _name: &str, _bytes: u64) {}

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<Self::File> {
        assert!(self.is_new, "opening a log creates no file");
        self.disk.create_zeroed(&self.name(name), bytes).map(|file| self.wrap(file))
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        if self.is_new { self.disk.remove(&self.name(name)) } else { Ok(()) }
    }

    fn rename(&mut self, _from: &str, _to: &str) -> io::Result<()> {
        unreachable!("a log without a head renames nothing")
    }

    fn list(&mut self, folder: &str) -> io::Result<Vec<String>> {
        let names = self.disk.list(folder)?;
        if !self.is_new {
            return Ok(names);
        }
        Ok(names.iter().filter_map(|name| Some(name.strip_suffix(SUFFIX)?.to_owned())).collect())
    }

    fn sync_dir(&mut self, folder: &str) -> io::Result<()> {
        self.disk.sync_dir(folder)
    }

    fn same_file(&self, file: &Self::File, name: &str) -> io::Result<bool> {
        self.disk.same_file(&file.file, &self.name(name))
    }

    fn free_bytes(&self) -> io::Result<u64> {
        self.disk.free_bytes()
    }
}

impl<F: DiskFile> ViewFile<F> {
    fn change(&self, change: impl FnOnce(&F) -> io::Result<()>) -> io::Result<()> {
        if self.is_new { change(&self.file) } else { Ok(()) }
    }
}

impl<F: DiskFile> DiskFile for ViewFile<F> {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.file.read_at(buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.change(|file| file.write_at(bytes, offset))
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()> {
        self.change(|file| file.write_pieces_at(pieces, offset))
    }

    fn sync(&self) -> io::Result<()> {
        self.change(F::sync)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.change(|file| file.set_len(bytes))
    }

    fn forget_cache(&self, bytes: Range<u64>) {
        self.file.forget_cache(bytes);
    }
}
