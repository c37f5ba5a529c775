//! A real file that may give up its file descriptor, and opens itself again when it is needed. So a
//! log of any length needs only [`OPEN_MAX`] descriptors for its old files.
//!
//! The descriptor is open while someone holds it. A file holds (*pins*) its own until
//! `allow_close`. After that, `OpenFiles` holds it until newer ones push it out.

use std::collections::VecDeque;
use std::fs::{File, Metadata};
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::identity::FileIdentity;
use super::reclaimer::{Discarded, ReclaimTicket};
use crate::disk::DiskFile;

/// The most files that stay open although they may be closed.
const OPEN_MAX: usize = 64;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The descriptors of the files that may be closed, the oldest first.
#[derive(Default, Debug)]
pub(super) struct OpenFiles(Mutex<VecDeque<Arc<File>>>);

impl OpenFiles {
    fn keep(&self, file: Arc<File>) {
        let mut files = lock(&self.0);
        if files.len() == OPEN_MAX {
            files.pop_front();
        }
        files.push_back(file);
    }
}

/// A file of a [`FileDisk`](crate::FileDisk).
#[derive(Debug)]
pub struct RealFile {
    path: PathBuf,
    open_files: Arc<OpenFiles>,
    state: Mutex<FileState>,
}

#[derive(Debug)]
struct FileState {
    /// Tells whether the file at the path is still this one.
    identity: FileIdentity,
    descriptor: Weak<File>,
    /// Keeps the descriptor open. A write sets it until the sync, because another descriptor could miss its error.
    pinned: Option<Arc<File>>,
    /// Whether `allow_close` was called.
    may_close: bool,
    /// It is set if the file was discarded. The drop then hands the file to the thread that frees
    /// it.
    ticket: Option<ReclaimTicket>,
}

impl RealFile {
    pub(super) fn new(file: File, path: PathBuf, open_files: Arc<OpenFiles>) -> io::Result<Self> {
        let file = Arc::new(file);
        let state = FileState {
            identity: FileIdentity::of(&file)?,
            descriptor: Arc::downgrade(&file),
            pinned: Some(file),
            may_close: false,
            ticket: None,
        };
        Ok(Self { path, open_files, state: Mutex::new(state) })
    }

    /// Describes the file at a path, if it is this one.
    pub(super) fn find_at(&self, path: &Path) -> io::Result<Option<Metadata>> {
        let mut state = lock(&self.state);
        match state.descriptor.upgrade() {
            Some(_kept_open) => state.identity.find_open(path),
            None => state.identity.find_closed(path),
        }
    }

    pub(super) fn may_close(&self) -> bool {
        lock(&self.state).may_close
    }

    /// Lets the file be freed when it is dropped.
    pub(super) fn reclaim_by(&self, ticket: ReclaimTicket) {
        lock(&self.state).ticket = Some(ticket);
    }

    /// Returns a descriptor, or `None` if the file is gone.
    fn open(&self) -> io::Result<Option<Arc<File>>> {
        let mut state = lock(&self.state);
        if let Some(file) = state.descriptor.upgrade() {
            return Ok(Some(file));
        }
        Ok(state.identity.reopen(&self.path)?.map(Arc::new).inspect(|file| {
            state.descriptor = Arc::downgrade(file);
            self.open_files.keep(Arc::clone(file));
        }))
    }

    /// Returns a descriptor that stays open at least until the next sync.
    fn pin(&self) -> io::Result<Arc<File>> {
        let file = self.open()?.ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::clone(lock(&self.state).pinned.get_or_insert(file)))
    }

    /// Gives the page cache a hint about these bytes, unless the file cannot be opened.
    fn advise(&self, advice: fn(&File, Range<u64>), bytes: Range<u64>) {
        if let Ok(Some(file)) = self.open() {
            advice(&file, bytes);
        }
    }
}

impl Drop for RealFile {
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        lock(&self.open_files.0).retain(|open| Arc::as_ptr(open) != state.descriptor.as_ptr());
        // A discarded file has lost its name already, unless it may be closed.
        let pinned = state.pinned.take().filter(|_| !state.may_close);
        if let Some(ticket) = state.ticket.take() {
            ticket.queue(match pinned {
                Some(file) => Discarded::Unlinked(file),
                None => Discarded::Named(std::mem::take(&mut self.path), state.identity),
            });
        }
    }
}

impl DiskFile for RealFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.open()?.map_or(Ok(0), |file| file.read_at(buffer, offset))
    }

    /// It does not fill the buffer with zeros first, which would take as long as a read from the page cache.
    fn read_vec(&self, length: usize, offset: u64) -> io::Result<Option<Vec<u8>>> {
        let Some(file) = self.open()? else { return Ok(None) };
        let mut buffer = Vec::with_capacity(length);
        while buffer.len() < length {
            let at = offset + buffer.len() as u64;
            if rustix::io::pread(&*file, rustix::buffer::spare_capacity(&mut buffer), at)? == 0 {
                return Ok(None);
            }
        }
        buffer.truncate(length);
        Ok(Some(buffer))
    }

    /// It opens no descriptor, and does not wait for a thread that opens one.
    #[cfg(target_os = "linux")]
    fn read_cached(&self, length: usize, offset: u64) -> Option<Vec<u8>> {
        let file = self.state.try_lock().ok()?.descriptor.upgrade()?;
        let mut buffer = vec![0; length];
        let flags = rustix::io::ReadWriteFlags::NOWAIT;
        let read =
            rustix::io::preadv2(&*file, &mut [io::IoSliceMut::new(&mut buffer)], offset, flags);
        (read == Ok(length)).then_some(buffer)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.pin()?.write_at(bytes, offset)
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()> {
        self.pin()?.write_pieces_at(pieces, offset)
    }

    fn sync(&self) -> io::Result<()> {
        self.pin()?.sync()?;
        let mut state = lock(&self.state);
        if state.may_close
            && let Some(file) = state.pinned.take()
        {
            state.identity.note_looks(&file);
        }
        Ok(())
    }

    fn prefetch(&self, bytes: Range<u64>) {
        self.advise(File::prefetch, bytes);
    }

    fn write_back(&self, bytes: Range<u64>) {
        self.advise(File::write_back, bytes);
    }

    fn len(&self) -> io::Result<u64> {
        let open = lock(&self.state).descriptor.upgrade();
        match open {
            Some(file) => file.len(),
            None => Ok(self.find_at(&self.path)?.map_or(0, |found| found.len())),
        }
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.pin()?.set_len(bytes)
    }

    fn forget_cache(&self, bytes: Range<u64>) {
        self.advise(File::forget_cache, bytes);
    }

    fn validate_cache(&self, bytes: Range<u64>) {
        self.advise(File::validate_cache, bytes);
    }

    fn allow_close(&self) {
        let mut state = lock(&self.state);
        state.may_close = true;
        if let Some(file) = state.pinned.take() {
            state.identity.note_looks(&file);
            self.open_files.keep(file);
        }
    }
}
