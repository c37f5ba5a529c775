//! A directory of real files: the [`Disk`] of a running node.
//!
//! A lock keeps other processes out, and no symbolic link is followed. Two slow tasks run on
//! threads of their own: a file is *prepared* by filling it with zeros before the log needs it, and
//! the *reclaimer* frees the space of discarded files.

mod file;
mod identity;
mod reclaimer;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write as _};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::Duration;

use self::file::OpenFiles;
pub use self::file::RealFile;
use self::reclaimer::Reclaimer;
use crate::disk::{Disk, DiskFile};
use crate::page_cache;

/// The reason why a directory cannot be opened for this process.
#[derive(Debug, thiserror::Error)]
pub enum OpenDirError {
    /// Another process uses the directory.
    #[error("the directory is in use by another process{}: stop that one, or give this node its own directory", .pid.map(|pid| format!(" (pid {pid})")).unwrap_or_default())]
    Locked {
        /// The id of that process, if it is known.
        pid: Option<u32>,
    },
    /// The file system failed.
    #[error("{op}: {source}")]
    Io {
        /// The operation that failed.
        op: &'static str,
        /// The file system's error.
        source: io::Error,
    },
}

/// A directory of real files, locked for this process. A clone is another handle to it, for
/// another thread. The lock is held until the last one is dropped.
#[derive(Clone, Debug)]
pub struct FileDisk {
    dir: PathBuf,
    shared: Arc<DiskState>,
}

#[derive(Debug)]
struct DiskState {
    /// It is declared first, so that its thread ends before the lock is released.
    reclaimer: Reclaimer,
    open_files: Arc<OpenFiles>,
    /// The open lock file. The lock is held until it is closed.
    _lock: File,
    /// The files that are being created in the background, by name.
    prepared: Mutex<BTreeMap<String, PreparedFile>>,
}

/// A file that a thread of its own fills with zeros.
#[derive(Debug)]
struct PreparedFile {
    done: mpsc::Receiver<io::Result<File>>,
    /// Tells the thread that the log waits for the file.
    is_awaited: Arc<AtomicBool>,
}

impl PreparedFile {
    fn wait(self) -> Option<File> {
        self.is_awaited.store(true, Ordering::Relaxed);
        self.done.recv().ok()?.ok()
    }
}

impl DiskState {
    fn prepared(&self) -> MutexGuard<'_, BTreeMap<String, PreparedFile>> {
        self.prepared.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of zeros that are written between two syncs. It is small because the syncs of the log
/// wait for these writes.
const ZEROS_BYTES: u64 = 256 << 10;
/// The number of zeros in one write. Linux caches each write as one unit (a folio), and every later
/// write and sync of a frame goes through all blocks of its unit.
const ZEROS_WRITE_BYTES: usize = 16 << 10;

impl Drop for DiskState {
    /// Waits for the files that are being created in the background. Their threads must not write
    /// to a directory that this process has unlocked.
    fn drop(&mut self) {
        for prepared in std::mem::take(&mut *self.prepared()).into_values() {
            prepared.wait();
        }
    }
}

impl FileDisk {
    /// Locks a directory for this process, and creates it (mode 0700) if it does not exist.
    ///
    /// # Errors
    /// Returns [`OpenDirError::Locked`] if another process uses the directory, or the file system's
    /// error.
    pub fn open(dir: PathBuf) -> Result<Self, OpenDirError> {
        let io = |op| move |source| OpenDirError::Io { op, source };
        fs::DirBuilder::new()
            .recursive(true)
            .mode(0o700)
            .create(&dir)
            .map_err(io("make the directory"))?;
        let path = dir.join("lock");
        let mut lock =
            open_file(options(true).truncate(false), &path).map_err(io("open its lock file"))?;
        match rustix::fs::flock(&lock, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => {
                let pid = fs::read_to_string(&path).ok().and_then(|text| text.trim().parse().ok());
                return Err(OpenDirError::Locked { pid });
            }
            Err(error) => return Err(io("lock it")(error.into())),
        }
        // The process id is only information for people: without it the lock is still held.
        let _ = lock.set_len(0).and_then(|()| writeln!(lock, "{}", std::process::id()));
        sync_path(&dir).map_err(io("sync it"))?;
        if let Some(parent) =
            dir.canonicalize().ok().and_then(|dir| dir.parent().map(Path::to_owned))
        {
            match sync_path(&parent) {
                // A directory that this user cannot read was set up by another one, long enough ago.
                Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {}
                synced => synced.map_err(io("sync the directory above it"))?,
            }
        }
        let reclaimer = Reclaimer::start().map_err(io("start a thread"))?;
        let (open_files, prepared) = Default::default();
        Ok(Self {
            dir,
            shared: Arc::new(DiskState { reclaimer, open_files, _lock: lock, prepared }),
        })
    }

    /// Returns the path of the directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Returns whether other users can delete and replace files in the directory.
    ///
    /// # Errors
    /// Returns the file system's error.
    pub fn is_writable_by_others(&self) -> io::Result<bool> {
        const WRITABLE_BY_GROUP_OR_ALL: u32 = 0o022;
        Ok(fs::metadata(&self.dir)?.mode() & WRITABLE_BY_GROUP_OR_ALL != 0)
    }

    /// Wraps an open file of this directory.
    fn adopt(&self, name: &str, file: File) -> io::Result<RealFile> {
        RealFile::new(file, self.dir.join(name), Arc::clone(&self.shared.open_files))
    }

    /// Creates the folder of the file `name`, unless it exists.
    fn make_folder(&self, name: &str) -> io::Result<()> {
        let Some((folder, _)) = name.rsplit_once('/') else {
            return Ok(());
        };
        let path = self.dir.join(folder);
        match fs::DirBuilder::new().mode(0o700).create(&path) {
            Ok(()) => sync_path(&self.dir),
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => refuse_link(&path),
            Err(error) => Err(error),
        }
    }
}

/// Opens a file and refuses a symbolic link. Through a link, a user who can write to the directory
/// could make the node overwrite any file that it has access to.
fn open_file(options: &OpenOptions, path: &Path) -> io::Result<File> {
    let not_follow = rustix::fs::OFlags::NOFOLLOW.bits().cast_signed();
    options.clone().custom_flags(not_follow).open(path).map_err(|error| {
        let is_link = error.raw_os_error() == Some(rustix::io::Errno::LOOP.raw_os_error());
        if is_link { link_error(path) } else { error }
    })
}

fn link_error(path: &Path) -> io::Error {
    io::Error::other(format!(
        "{} is a symbolic link, and a node follows none in its directory: put in its place what it \
         leads to",
        path.display()
    ))
}

/// Fails if this path is a symbolic link.
fn refuse_link(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(found) if found.is_symlink() => Err(link_error(path)),
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(_) | Err(_) => Ok(()),
    }
}

/// Returns the options to read and write a file. With `create`, a missing one is made.
fn options(create: bool) -> OpenOptions {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(create).mode(0o600);
    options
}

fn sync_path(path: &Path) -> io::Result<()> {
    with_descriptor(|| File::open(path))?.sync_all()
}

/// The maximum number of attempts to open a file while no file descriptor is free, and the pause
/// between them.
const DESCRIPTOR_TRIES: (u32, Duration) = (500, Duration::from_millis(10));

/// Opens a file, and retries while the process or the system has no free file descriptor. This is
/// not a failure of the disk and usually passes.
fn with_descriptor(open: impl Fn() -> io::Result<File>) -> io::Result<File> {
    let is_missing = |error: &io::Error| {
        let errno = rustix::io::Errno::from_io_error(error);
        matches!(errno, Some(rustix::io::Errno::MFILE | rustix::io::Errno::NFILE))
    };
    for _ in 0..DESCRIPTOR_TRIES.0 {
        match open() {
            Err(error) if is_missing(&error) => std::thread::sleep(DESCRIPTOR_TRIES.1),
            result => return result,
        }
    }
    open().map_err(|error| match is_missing(&error) {
        true => io::Error::other(format!(
            "{error}: the disk is well, but this process needs more descriptors (ulimit -n, \
             LimitNOFILE=)"
        )),
        false => error,
    })
}

/// Creates a file, lets `fill` give it its length, and makes it and its directory entry durable.
fn make_file(path: &Path, fill: impl FnOnce(&File) -> io::Result<()>) -> io::Result<File> {
    let make = || {
        let file = open_file(options(true).truncate(true), path)?;
        fill(&file)?;
        file.sync_all()?;
        sync_path(path.parent().expect("a file has a folder"))?;
        Ok(file)
    };
    make().inspect_err(|_| {
        // An incomplete file is useless and takes space, which may be what is missing.
        let _ = fs::remove_file(path);
    })
}

/// Fills a file with zeros. Once the log waits for the file, there are no syncs of the log to make way
/// for, and one sync is enough.
fn write_zeros(file: &File, bytes: u64, is_awaited: &AtomicBool) -> io::Result<()> {
    let zeros = vec![0; ZEROS_WRITE_BYTES];
    let mut at = 0;
    while at < bytes {
        let length = (bytes - at).min(ZEROS_WRITE_BYTES as u64);
        file.write_all_at(&zeros[..usize::try_from(length).expect("16 KiB")], at)?;
        at += length;
        if at.is_multiple_of(ZEROS_BYTES) && !is_awaited.load(Ordering::Relaxed) {
            file.sync_data()?;
        }
    }
    Ok(())
}

impl Disk for FileDisk {
    type File = RealFile;

    fn open(&mut self, name: &str) -> io::Result<Option<RealFile>> {
        match open_file(&options(false), &self.dir.join(name)) {
            Ok(file) => self.adopt(name, file).map(Some),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    fn create(&mut self, name: &str) -> io::Result<RealFile> {
        self.make_folder(name)?;
        self.adopt(
            name,
            with_descriptor(|| options(false).create_new(true).open(self.dir.join(name)))?,
        )
    }

    fn prepare(&mut self, name: &str, bytes: u64) {
        if self.shared.prepared().contains_key(name) || self.make_folder(name).is_err() {
            return;
        }
        let (made, done) = mpsc::channel();
        let path = self.dir.join(name);
        let thread = std::thread::Builder::new().name("tercet-prepare".to_owned());
        let prepared = PreparedFile { done, is_awaited: Arc::default() };
        let is_awaited = Arc::clone(&prepared.is_awaited);
        let spawned = thread.spawn(move || {
            let _ = made.send(make_file(&path, |file| write_zeros(file, bytes, &is_awaited)));
        });
        if spawned.is_ok() {
            self.shared.prepared().insert(name.to_owned(), prepared);
        }
    }

    fn create_zeroed(&mut self, name: &str, bytes: u64) -> io::Result<RealFile> {
        let prepared = self.shared.prepared().remove(name);
        if let Some(file) = prepared.and_then(PreparedFile::wait)
            && file.metadata()?.len() == bytes
            && let file = self.adopt(name, file)?
            && Disk::same_file(self, &file, name)?
        {
            return Ok(file);
        }
        self.make_folder(name)?;
        let fill = |file: &File| write_zeros(file, bytes, &AtomicBool::new(true));
        self.adopt(name, make_file(&self.dir.join(name), fill)?)
    }

    #[cfg(target_os = "linux")]
    fn create_allocated(&mut self, name: &str, bytes: u64) -> io::Result<RealFile> {
        if self.shared.prepared().contains_key(name) {
            return self.create_zeroed(name, bytes);
        }
        self.make_folder(name)?;
        let file = make_file(&self.dir.join(name), |file| {
            // Not every file system can allocate. If space or the disk is the cause, the zeros fail, too.
            rustix::fs::fallocate(file, rustix::fs::FallocateFlags::empty(), 0, bytes)
                .or_else(|_| write_zeros(file, bytes, &AtomicBool::new(true)))
        })?;
        self.adopt(name, file)
    }

    fn remove(&mut self, name: &str) -> io::Result<()> {
        fs::remove_file(self.dir.join(name))
    }

    fn discard(&mut self, name: &str, file: &RealFile) -> io::Result<()> {
        // A file that may be closed keeps its name until it is freed. Without a name it would have
        // to stay open, and a trim of a thousand segments would need a thousand descriptors.
        if !file.may_close() {
            self.remove(name)?;
        }
        file.reclaim_by(self.shared.reclaimer.ticket(file.len()?));
        Ok(())
    }

    fn discarded_bytes(&self) -> u64 {
        self.shared.reclaimer.pending_bytes()
    }

    fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        self.make_folder(to)?;
        fs::rename(self.dir.join(from), self.dir.join(to))
    }

    fn list(&mut self, folder: &str) -> io::Result<Vec<String>> {
        let folder = self.dir.join(folder);
        refuse_link(&folder)?;
        let entries = match fs::read_dir(folder) {
            Ok(entries) => entries,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(error),
        };
        let mut names = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type()?.is_symlink() {
                return Err(link_error(&entry.path()));
            }
            if entry.file_type()?.is_file()
                && let Ok(name) = entry.file_name().into_string()
            {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&mut self, folder: &str) -> io::Result<()> {
        match sync_path(&self.dir.join(folder)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        }
    }

    fn same_file(&self, file: &RealFile, name: &str) -> io::Result<bool> {
        Ok(file.find_at(&self.dir.join(name))?.is_some())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let stat = rustix::fs::statvfs(&self.dir)?;
        Ok(stat.f_bavail.saturating_mul(stat.f_frsize).saturating_add(self.discarded_bytes()))
    }
}

/// Writes all pieces, even if `write_some` writes only a part of them.
fn write_pieces(
    pieces: &[&[u8]],
    mut offset: u64,
    write_some: impl Fn(&[io::IoSlice<'_>], u64) -> io::Result<usize>,
    write_all: impl Fn(&[u8], u64) -> io::Result<()>,
) -> io::Result<()> {
    // The operating system accepts at most 1024 pieces in one call.
    for chunk in pieces.chunks(1024) {
        let total: usize = chunk.iter().map(|piece| piece.len()).sum();
        let slices: Vec<io::IoSlice<'_>> = chunk.iter().map(|p| io::IoSlice::new(p)).collect();
        let mut written = write_some(&slices, offset)?;
        if written < total {
            // A short write is rare, so write the rest piece by piece.
            let mut at = offset + written as u64;
            for piece in chunk {
                let skip = written.min(piece.len());
                written -= skip;
                write_all(&piece[skip..], at)?;
                at += (piece.len() - skip) as u64;
            }
        }
        offset += total as u64;
    }
    Ok(())
}

impl DiskFile for File {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        FileExt::read_at(self, buffer, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        FileExt::write_all_at(self, bytes, offset)
    }

    fn write_pieces_at(&self, pieces: &[&[u8]], offset: u64) -> io::Result<()> {
        write_pieces(
            pieces,
            offset,
            |slices, at| Ok(rustix::io::pwritev(self, slices, at)?),
            |bytes, at| FileExt::write_all_at(self, bytes, at),
        )
    }

    fn sync(&self) -> io::Result<()> {
        self.sync_data()
    }

    #[cfg(not(target_vendor = "apple"))]
    fn prefetch(&self, bytes: Range<u64>) {
        if let length @ Some(_) = std::num::NonZeroU64::new(bytes.end - bytes.start) {
            let _ = rustix::fs::fadvise(self, bytes.start, length, rustix::fs::Advice::WillNeed);
        }
    }

    fn write_back(&self, bytes: Range<u64>) {
        page_cache::write_back(self, &bytes);
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        Self::set_len(self, bytes)
    }

    fn forget_cache(&self, bytes: Range<u64>) {
        page_cache::evict(self, &bytes);
    }

    fn validate_cache(&self, bytes: Range<u64>) {
        page_cache::validate(self, &bytes);
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;

    use super::*;

    /// The operating system may write less than requested without an error.
    #[test]
    fn what_a_short_write_leaves_is_written_too() {
        let pieces: [&[u8]; 5] = [b"one", b"", b"two and", b" ", b"three"];
        let whole = pieces.concat();
        for short in 0..=whole.len() {
            let file = RefCell::new(vec![0; 7 + whole.len()]);
            let calls = RefCell::new(0);
            let put = |bytes: &[u8], at: u64| {
                let at = usize::try_from(at).unwrap();
                file.borrow_mut()[at..at + bytes.len()].copy_from_slice(bytes);
            };
            let write_some = |slices: &[io::IoSlice<'_>], at: u64| {
                put(
                    &slices.iter().flat_map(|slice| slice.to_vec()).collect::<Vec<_>>()[..short],
                    at,
                );
                Ok(short)
            };
            let write_all = |bytes: &[u8], at: u64| {
                *calls.borrow_mut() += 1;
                put(bytes, at);
                Ok(())
            };
            write_pieces(&pieces, 7, write_some, write_all).unwrap();
            assert_eq!(file.borrow()[7..], whole, "after {short} bytes");
            assert_eq!(*calls.borrow() == 0, short == whole.len(), "after {short} bytes");
        }
    }

    /// Other users of the machine may take all file descriptors for a moment. The node must not
    /// stop because of that.
    #[test]
    fn a_descriptor_is_waited_for() {
        let tries = std::cell::Cell::new(0);
        let open = || {
            tries.set(tries.get() + 1);
            match tries.get() {
                1 => Err(rustix::io::Errno::MFILE.into()),
                2 => Err(rustix::io::Errno::NFILE.into()),
                _ => File::open("/dev/null"),
            }
        };
        assert!(with_descriptor(open).is_ok());
        let missing = with_descriptor(|| File::open("/dev/null/nothing"));
        assert_eq!(missing.unwrap_err().kind(), io::ErrorKind::NotADirectory);
    }

    /// More pieces than the operating system accepts at a time are written in several calls.
    #[test]
    fn many_pieces_are_written_in_turns() {
        let bytes: Vec<u8> = (0..=255).cycle().take(2500).collect();
        let pieces: Vec<&[u8]> = bytes.chunks(1).collect();
        let file = RefCell::new(Vec::new());
        let write_some = |slices: &[io::IoSlice<'_>], at: u64| {
            assert_eq!(at, file.borrow().len() as u64);
            assert!(slices.len() <= 1024);
            slices.iter().for_each(|slice| file.borrow_mut().extend_from_slice(slice));
            Ok(slices.len())
        };
        write_pieces(&pieces, 0, write_some, |_, _| panic!("nothing is left")).unwrap();
        assert_eq!(*file.borrow(), bytes);
    }
}
