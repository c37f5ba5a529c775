//! Frees the space of discarded files on a thread of its own.
//!
//! While a file system frees a whole segment, it can hold all syncs up for tens of milliseconds. So a file is
//! truncated in small steps, with pauses between them.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use super::identity::FileIdentity;

/// The bytes that a step frees.
const STEP_BYTES: u64 = 512 << 10;
/// The same while the space is needed.
const URGENT_STEP_BYTES: u64 = 8 << 20;
/// A pause takes so many times as long as its step, up to [`PAUSE_MAX`].
const PAUSE_TIMES: u32 = 4;
const PAUSE_MAX: Duration = Duration::from_millis(10);

#[derive(Debug)]
pub(super) enum Discarded {
    /// An open file whose name is removed.
    Unlinked(Arc<File>),
    /// A closed file that still has its name.
    Named(PathBuf, FileIdentity),
}

#[derive(Debug)]
struct ReclaimerState {
    /// Each file comes with its size. `None` ends the thread.
    queue: mpsc::Sender<Option<(Discarded, u64)>>,
    /// The size of the discarded files, as far as they are not freed yet.
    pending_bytes: AtomicU64,
    is_stopping: AtomicBool,
}

#[derive(Debug)]
pub(super) struct Reclaimer {
    shared: Arc<ReclaimerState>,
    thread: Option<JoinHandle<()>>,
}

/// The right of a file with this size to join the queue, when its last reader is done.
#[derive(Debug)]
pub(super) struct ReclaimTicket(Arc<ReclaimerState>, u64);

impl ReclaimTicket {
    pub(super) fn queue(self, file: Discarded) {
        // If the directory is closed, its next opening removes the file.
        let _ = self.0.queue.send(Some((file, self.1)));
    }
}

impl Reclaimer {
    pub(super) fn start() -> io::Result<Self> {
        let (queue, files) = mpsc::channel();
        let shared = Arc::new(ReclaimerState {
            queue,
            pending_bytes: AtomicU64::new(0),
            is_stopping: AtomicBool::new(false),
        });
        let own = Arc::clone(&shared);
        let thread =
            std::thread::Builder::new().name("tercet-reclaim".to_owned()).spawn(move || {
                while let Ok(Some((file, mut left))) = files.recv() {
                    // After an error, the close or the next opening of the directory frees the rest.
                    let _ = own.free(file, &mut left);
                    own.pending_bytes.fetch_sub(left, Ordering::Relaxed);
                }
            })?;
        Ok(Self { shared, thread: Some(thread) })
    }

    pub(super) fn ticket(&self, bytes: u64) -> ReclaimTicket {
        self.shared.pending_bytes.fetch_add(bytes, Ordering::Relaxed);
        ReclaimTicket(Arc::clone(&self.shared), bytes)
    }

    pub(super) fn pending_bytes(&self) -> u64 {
        self.shared.pending_bytes.load(Ordering::Relaxed)
    }
}

impl Drop for Reclaimer {
    fn drop(&mut self) {
        self.shared.is_stopping.store(true, Ordering::Relaxed);
        let _ = self.shared.queue.send(None);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

impl ReclaimerState {
    /// Frees a file, of which `counted` bytes are in `pending_bytes`.
    fn free(&self, file: Discarded, counted: &mut u64) -> io::Result<()> {
        let file = match file {
            Discarded::Unlinked(file) => file,
            Discarded::Named(path, mut identity) => {
                let file = identity.reopen(&path)?.ok_or(io::ErrorKind::NotFound)?;
                fs::remove_file(path)?;
                Arc::new(file)
            }
        };
        let found = file.metadata()?;
        // A hard link is somebody's copy, which must stay whole.
        let mut length = if found.nlink() == 0 { found.len() } else { 0 };
        while length > 0 && !self.is_stopping.load(Ordering::Relaxed) {
            let stat = rustix::fs::fstatvfs(&*file)?;
            let begun = Instant::now();
            // The node counts pending bytes as free. So hurry if they exceed a quarter of the space
            // that is really free.
            let is_needed = self.pending_bytes.load(Ordering::Relaxed)
                > stat.f_bavail.saturating_mul(stat.f_frsize) / 4;
            length = length.saturating_sub(if is_needed { URGENT_STEP_BYTES } else { STEP_BYTES });
            file.set_len(length)?;
            self.pending_bytes.fetch_sub(counted.saturating_sub(length), Ordering::Relaxed);
            *counted = length.min(*counted);
            if !is_needed {
                std::thread::sleep(PAUSE_MAX.min(begun.elapsed() * PAUSE_TIMES));
            }
        }
        Ok(())
    }
}
