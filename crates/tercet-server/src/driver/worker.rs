//! A worker thread for jobs that wait for the disk, so that the driver can handle inputs meanwhile.

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

use tokio::sync::Notify;

/// A handle to worker threads that turn each job `T` into a result `R`. They begin the jobs in FIFO
/// order.
#[derive(Debug)]
pub(crate) struct Worker<T, R> {
    jobs: Arc<JobQueue<T>>,
    /// The results that were not taken yet. A panic is passed on, or other threads would hide it.
    done: Receiver<std::thread::Result<R>>,
    /// Notified after each job.
    ended: Arc<Notify>,
    threads: Vec<JoinHandle<()>>,
}

/// The jobs that no thread has begun. A new one wakes only the thread that takes it.
#[derive(Debug)]
struct JobQueue<T> {
    waiting: Mutex<WaitingJobs<T>>,
    changed: Condvar,
}

#[derive(Debug)]
struct WaitingJobs<T> {
    jobs: VecDeque<T>,
    /// Whether the threads end after these.
    is_closed: bool,
}

impl<T> JobQueue<T> {
    const fn new() -> Self {
        let waiting = WaitingJobs { jobs: VecDeque::new(), is_closed: false };
        Self { waiting: Mutex::new(waiting), changed: Condvar::new() }
    }

    fn waiting(&self) -> MutexGuard<'_, WaitingJobs<T>> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, job: T) {
        self.waiting().jobs.push_back(job);
        self.changed.notify_one();
    }

    /// Waits for a job. Returns `None` when the queue is closed and empty.
    fn pop(&self) -> Option<T> {
        let is_idle = |waiting: &mut WaitingJobs<T>| waiting.jobs.is_empty() && !waiting.is_closed;
        self.changed.wait_while(self.waiting(), is_idle).ok()?.jobs.pop_front()
    }

    fn close(&self) {
        self.waiting().is_closed = true;
        self.changed.notify_all();
    }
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
        let (results, done) = channel();
        let jobs = Arc::new(JobQueue::new());
        let mut worker = Self { jobs, done, ended: Arc::default(), threads: Vec::new() };
        for does in functions {
            let jobs = Arc::clone(&worker.jobs);
            let results = results.clone();
            let ended = worker.ended();
            let builder = std::thread::Builder::new().name(name.to_owned());
            worker.threads.push(builder.spawn(move || run_jobs(does, &jobs, &results, &ended))?);
        }
        Ok(worker)
    }

    /// Queues a job.
    pub(crate) fn begin(&self, next: T) {
        self.jobs.push(next);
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
    jobs: &JobQueue<T>,
    results: &Sender<std::thread::Result<R>>,
    ended: &Notify,
) {
    while let Some(job) = jobs.pop() {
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
        self.jobs.close();
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}
