//! A worker thread for jobs that wait for the disk, so that the driver can handle inputs meanwhile.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;

use tokio::sync::Notify;

/// A handle to worker threads that turn each job `T` into a result `R`. They begin the jobs in FIFO
/// order.
#[derive(Debug)]
pub(crate) struct Worker<T, R> {
    /// The queue of jobs. It is `None` once the thread must end.
    work: Option<Sender<T>>,
    /// The results that were not taken yet. A panic is passed on, or other threads would hide it.
    done: Receiver<std::thread::Result<R>>,
    /// Notified after each job.
    ended: Arc<Notify>,
    threads: Vec<JoinHandle<()>>,
}

impl<T: Send + 'static, R: Send + 'static> Worker<T, R> {
    /// Starts a thread that runs `does` for each job.
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub(crate) fn start(name: &str, does: impl FnMut(T) -> R + Send + 'static) -> io::Result<Self> {
        Self::start_all(name, [does])
    }

    /// Starts a thread for each function. They share one queue.
    pub(crate) fn start_all(
        name: &str,
        functions: impl IntoIterator<Item = impl FnMut(T) -> R + Send + 'static>,
    ) -> io::Result<Self> {
        let (work, jobs) = channel();
        let (results, done) = channel();
        let jobs = Arc::new(Mutex::new(jobs));
        let ended = Arc::new(Notify::new());
        let mut threads = Vec::new();
        for does in functions {
            let jobs = Arc::clone(&jobs);
            let results = results.clone();
            let ended = Arc::clone(&ended);
            let builder = std::thread::Builder::new().name(name.to_owned());
            threads.push(builder.spawn(move || run_jobs(does, &jobs, &results, &ended))?);
        }
        Ok(Self { work: Some(work), done, ended, threads })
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
        Some(self.done.try_recv().ok()?.unwrap_or_else(|panic| resume_unwind(panic)))
    }

    /// Blocks until the next job has ended. At least one must be pending.
    pub(crate) fn wait(&self) -> R {
        self.done
            .recv()
            .expect("the thread answers whatever it was given")
            .unwrap_or_else(|panic| resume_unwind(panic))
    }
}

/// The loop of one thread. It ends when its [`Worker`] is dropped.
fn run_jobs<T, R>(
    mut does: impl FnMut(T) -> R,
    jobs: &Mutex<Receiver<T>>,
    results: &Sender<std::thread::Result<R>>,
    ended: &Notify,
) {
    // The lock is held only within this call, so that the other threads can take jobs meanwhile.
    let next_job = || jobs.lock().ok()?.recv().ok();
    while let Some(job) = next_job() {
        let result = catch_unwind(AssertUnwindSafe(|| does(job)));
        if results.send(result).is_err() {
            return;
        }
        ended.notify_one();
    }
}

impl<T, R> Drop for Worker<T, R> {
    /// Blocks until the thread has finished its jobs. It must not use files of a directory that the
    /// node has already released.
    fn drop(&mut self) {
        self.work = None;
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
