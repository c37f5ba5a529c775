//! The file operations that a node needs, on files inside one directory.
//! [`FileDisk`](crate::FileDisk) works on real files; tests and the simulator use `MemDisk`.

use std::fmt;
use std::io;
use std::ops::Range;

/// An open file.
pub trait DiskFile: fmt::Debug {
    /// Reads at most `buffer.len()` bytes at `offset` and returns how many it read; 0 means the end
    /// of the file.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize>;
    /// Returns so many bytes from `offset` on, or `None` if the file ends before that.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn read_vec(&self, length: usize, offset: u64) -> io::Result<Option<Vec<u8>>>
    where
        Self: Sized,
    {
        let mut buffer = vec![0; length];
        Ok(crate::entry_range::read_full(self, &mut buffer, offset)?.then_some(buffer))
    }
    /// Returns so many bytes from `offset` on, if the page cache has them all. It does not wait for the disk.
    fn read_cached(&self, _length: usize, _offset: u64) -> Option<Vec<u8>> {
        None
    }
    /// Writes all of `bytes` at `offset`. They are not durable before [`Self::sync`] returns.
    ///
    /// # Errors
    /// Returns the file system's error. Some of the bytes may have been written.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Writes all `pieces` at `offset`, one directly after the other.
    ///
    /// # Errors
    /// Returns the file system's error. Some of the bytes may have been written.
    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()>;
    /// Makes all earlier writes and the length of the file durable.
    ///
    /// # Errors
    /// Returns the file system's error. Data that was not synced before may be lost. Do not sync
    /// again: the operating system may have marked the failed pages as clean, and a second sync
    /// would succeed without writing them.
    fn sync(&self) -> io::Result<()>;
    /// Begins to write these bytes to the disk, and does not wait for it. This makes nothing durable.
    fn write_back(&self, _bytes: Range<u64>) {}
    /// Begins to read these bytes into the page cache, and does not wait for it.
    fn prefetch(&self, _bytes: Range<u64>) {}
    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn len(&self) -> io::Result<u64>;
    /// Returns whether the file has no bytes.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
    /// Truncates the file to `bytes`, or extends it with zeros.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// Drops these bytes from the page cache, so that the next read gets them from the disk. Pages
    /// that could not be written may look clean in the cache.
    fn forget_cache(&self, bytes: Range<u64>);
    /// Makes the next read of these bytes return what the disk holds. Unlike [`Self::forget_cache`], it
    /// may keep cached pages that are equal to the disk. The bytes must not be written meanwhile.
    fn validate_cache(&self, bytes: Range<u64>) {
        self.forget_cache(bytes);
    }

    /// Says that the file keeps its name and is seldom used, so that it needs no descriptor of its own. If another
    /// program then deletes or replaces it, it may read as empty.
    fn allow_close(&self) {}
}

/// The directory of a node. File names are relative to it and contain at most one `/`.
pub trait Disk: fmt::Debug {
    /// An open file of this directory.
    type File: DiskFile;
    /// Opens a file, or returns `None` if it does not exist.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn open(&mut self, name: &str) -> io::Result<Option<Self::File>>;
    /// Creates an empty file, and its folder if that does not exist.
    ///
    /// # Errors
    /// Returns the file system's error. Fails if the file exists.
    fn create(&mut self, name: &str) -> io::Result<Self::File>;
    /// Starts to create a file of `bytes` zeros in the background, for a later
    /// [`Self::create_zeroed`]. The zeros are really written: a sync of the data that replaces them
    /// then writes no file system metadata.
    fn prepare(&mut self, name: &str, bytes: u64);
    /// Returns a file of `bytes` zeros. The file and its directory entry are durable. Uses the file
    /// that [`Self::prepare`] created under this name, or creates a new one.
    ///
    /// # Errors
    /// Returns the file system's error. No part of the file remains.
    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<Self::File>;
    /// Does the same as [`Self::create_zeroed`], but may only allocate the space. That saves writing the
    /// zeros, and each sync of new data then writes metadata, too.
    ///
    /// # Errors
    /// Returns the file system's error. No part of the file remains.
    fn create_allocated(&mut self, name: &str, bytes: u64) -> io::Result<Self::File> {
        self.create_zeroed(name, bytes)
    }
    /// Removes a file.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn remove(&mut self, name: &str) -> io::Result<()>;
    /// Removes a file that may be large. It can be used until it is dropped, and its space may be freed later. After
    /// [`DiskFile::allow_close`], its name may stay until then, too.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn discard(&mut self, name: &str, _file: &Self::File) -> io::Result<()> {
        self.remove(name)
    }

    /// Returns the size of the discarded files whose space is not free yet. [`Self::free_bytes`] includes it.
    fn discarded_bytes(&self) -> u64 {
        0
    }

    /// Renames a file, and creates the folder of the new name if that does not exist.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn rename(&mut self, from: &str, to: &str) -> io::Result<()>;
    /// Returns the names of the files in a folder, sorted; no names if the folder does not exist.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn list(&mut self, folder: &str) -> io::Result<Vec<String>>;
    /// Makes the directory entries of a folder durable; `""` is the node's directory itself.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn sync_dir(&mut self, folder: &str) -> io::Result<()>;
    /// Returns whether `name` still refers to the open file.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn same_file(&self, file: &Self::File, name: &str) -> io::Result<bool>;
    /// Returns how many bytes this process can still write to the disk.
    ///
    /// # Errors
    /// Returns the file system's error.
    fn free_bytes(&self) -> io::Result<u64>;
}

/// The error number of a disk that cannot read or write a block.
const EIO: i32 = 5;

/// The bytes of a block: the unit in which the operating system reads, and in which a disk is
/// expected to lose data.
pub(crate) const BLOCK: u64 = 4096;

/// Returns whether a read failed because the disk cannot return these bytes. Other bytes may be
/// readable.
pub(crate) fn is_unreadable(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

/// The error of a read of bytes that the disk cannot return.
pub(crate) fn unreadable_error() -> io::Error {
    io::Error::from_raw_os_error(EIO)
}

/// The bytes of a sector: the unit in which a crash keeps or loses data that was not synced.
pub(crate) const SECTOR: u64 = 512;
