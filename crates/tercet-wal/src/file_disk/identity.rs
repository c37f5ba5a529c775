//! Recognises a file again after it was closed.
//!
//! Only an open file is sure to keep its inode number. A file system in user space may give it another once the
//! kernel has forgotten it. So a closed file with a new number is still the same if it looks as it did.

use std::fs::{self, File, Metadata};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::SystemTime;

use super::{open_file, options, with_descriptor};

/// The first bytes of a file that tell it from others. A segment has its header, its seal and its summary there.
const HEAD_BYTES: u64 = 4096;

/// The facts that tell a file from any other that takes its name.
#[derive(Clone, Copy, Debug)]
pub(super) struct FileIdentity {
    inode: Inode,
    /// As of its last write. It is `None` until the file may be closed, or if it could not be read then.
    looks: Option<FileLooks>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Inode {
    device: u64,
    number: u64,
    /// A new file may get the number of a deleted one.
    created: Option<SystemTime>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct FileLooks {
    length: u64,
    /// A file of the index that is made again has the same name and bytes, and must not be freed for the old one.
    modified: SystemTime,
    head_checksum: u32,
}

impl Inode {
    fn of(found: &Metadata) -> Self {
        Self { device: found.dev(), number: found.ino(), created: found.created().ok() }
    }
}

impl FileLooks {
    fn of(file: &File) -> io::Result<Self> {
        let found = file.metadata()?;
        let mut head = vec![0; usize::try_from(found.len().min(HEAD_BYTES)).expect("4 KiB")];
        file.read_exact_at(&mut head, 0)?;
        let head_checksum = crc32c::crc32c(&head);
        Ok(Self { length: found.len(), modified: found.modified()?, head_checksum })
    }
}

impl FileIdentity {
    pub(super) fn of(file: &File) -> io::Result<Self> {
        Ok(Self { inode: Inode::of(&file.metadata()?), looks: None })
    }

    /// Remembers how the file looks. Call it after the last write before the file is closed.
    pub(super) fn note_looks(&mut self, file: &File) {
        self.looks = FileLooks::of(file).ok();
    }

    /// Describes the file at a path, if it is this one, which is open.
    pub(super) fn find_open(&self, path: &Path) -> io::Result<Option<Metadata>> {
        Ok(regular_file_at(path)?.filter(|found| Inode::of(found) == self.inode))
    }

    /// Describes the file at a path, if it is this one, which is closed.
    pub(super) fn find_closed(&mut self, path: &Path) -> io::Result<Option<Metadata>> {
        let Some(found) = regular_file_at(path)? else { return Ok(None) };
        if Inode::of(&found) == self.inode {
            return Ok(Some(found));
        }
        self.reopen(path)?.map(|file| file.metadata()).transpose()
    }

    /// Opens the file at a path, if it is this one, and takes over its present number.
    pub(super) fn reopen(&mut self, path: &Path) -> io::Result<Option<File>> {
        let may_create = false;
        let file = match with_descriptor(|| open_file(&options(may_create), path)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let inode = Inode::of(&file.metadata()?);
        if inode != self.inode && self.looks != Some(FileLooks::of(&file)?) {
            return Ok(None);
        }
        self.inode = inode;
        Ok(Some(file))
    }
}

fn regular_file_at(path: &Path) -> io::Result<Option<Metadata>> {
    match fs::symlink_metadata(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        found => Ok(Some(found?).filter(Metadata::is_file)),
    }
}
