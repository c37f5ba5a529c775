//! A worker thread for jobs that wait for the disk, so that the driver can handle inputs meanwhile.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use tokio::sync::Notify;

/// A handle to a worker thread that turns each job `T` into a result `R`, in FIFO order.
#[derive(Debug)]
pub(crate) struct Worker<T, R> {
    /// The queue of jobs. It is `None` once the thread must end.
    work: Option<Sender<T>>,
    /// The results that were not taken yet.
    done: Receiver<R>,
    /// Notified after each job.
    ended: Arc<Notify>,
    thread: Option<JoinHandle<()>>,
}

impl<T: Send + 'static, R: Send + 'static> Worker<T, R> {
    /// Starts a thread that runs `does` for each job.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(
        name: &str,
        mut does: impl FnMut(T) -> R + Send + 'static,
    ) -> io::Result<Self> {
        let (work, works) = channel();
        let (dones, done) = channel();
        let ended = Arc::new(Notify::new());
        let tells = Arc::clone(&ended);
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            for next in works {
                if dones.send(does(next)).is_err() {
                    return;
                }
                tells.notify_one();
            }
        })?;
        Ok(Self { work: Some(work), done, ended, thread: Some(thread) })
    }

    /// Queues a job.
    pub(crate) fn begin(&self, next: T) {
        let work = self.work.as_ref().expect("it ends with its owner");
        work.send(next).expect("the thread lives as long as there may be work");
    }

    /// Returns a notification that fires when a job has ended. It may also fire for a result that
    /// was already taken.
    pub(crate) fn ended(&self) -> Arc<Notify> {
        Arc::clone(&self.ended)
    }

    /// Returns the next result, if a job has ended.
    pub(crate) fn take(&self) -> Option<R> {
        self.done.try_recv().ok()
    }

    /// Blocks until the next job has ended. At least one must be pending.
    pub(crate) fn wait(&self) -> R {
        self.done.recv().expect("the thread answers whatever it was given")
    }
}

impl<T, R> Drop for Worker<T, R> {
    /// Blocks until the thread has finished its jobs. It must not use files of a directory that the
    /// node has already released.
    fn drop(&mut self) {
        self.work = None;
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}
