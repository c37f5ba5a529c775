//! A bounded queue between a node's log and standard error. A reader that stalls costs lines, and
//! never stops the node.

use std::io::{self, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::time::Duration;

/// The most lines that wait. Further ones are dropped.
const LINES_MAX: usize = 4096;

#[derive(Debug)]
enum Queued {
    Line(Vec<u8>),
    /// The sender is dropped when all earlier lines are written.
    Flush(#[expect(dead_code, reason = "only its end counts")] SyncSender<()>),
}

/// The sending end of the queue. Each write is one line of the log.
#[derive(Clone, Debug)]
pub(super) struct LogQueue {
    lines: SyncSender<Queued>,
    dropped: Arc<AtomicU64>,
}

impl LogQueue {
    /// Starts the thread that writes the lines to standard error.
    pub(crate) fn start() -> io::Result<Self> {
        let (lines, queue) = sync_channel(LINES_MAX);
        let dropped = Arc::new(AtomicU64::new(0));
        let count = Arc::clone(&dropped);
        std::thread::Builder::new().name("tercet-log".to_owned()).spawn(move || {
            while let Ok(first) = queue.recv() {
                for queued in std::iter::once(first).chain(queue.try_iter()) {
                    if let Queued::Line(line) = queued {
                        // The node works without a reader of its log.
                        let _ = io::stderr().write_all(&line);
                    }
                }
                let count = count.swap(0, Ordering::Relaxed);
                if count > 0 {
                    tracing::warn!("{count} lines are missing here: standard error was not read");
                }
            }
        })?;
        Ok(Self { lines, dropped })
    }

    /// Waits until the queued lines are written. Returns `false` if that takes longer than `timeout`.
    pub(crate) fn drain(&self, timeout: Duration) -> bool {
        let (flush, flushed) = sync_channel(0);
        self.lines.try_send(Queued::Flush(flush)).is_ok()
            && flushed.recv_timeout(timeout) != Err(std::sync::mpsc::RecvTimeoutError::Timeout)
    }
}

impl Write for LogQueue {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        if self.lines.try_send(Queued::Line(line.to_vec())).is_err() {
            self.dropped.fetch_add(1, Ordering::Relaxed);
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
