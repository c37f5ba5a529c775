//! The threads that produce the load.
//!
//! Each thread runs all clients of its connections. So a client waits for no lock and no wake-up of
//! another thread, and the load takes little processor time from nodes on the same machine.

use std::io;
use std::thread::JoinHandle;

use anyhow::Context as _;
use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

use crate::measure::{SampleSink, Samples};

/// A thread, and the place where its clients record their measurements.
#[derive(Debug)]
pub struct Thread {
    /// Runs the clients. They are cancelled when the thread ends.
    pub runtime: Handle,
    /// Takes their measurements.
    pub sink: SampleSink,
    stop: Option<oneshot::Sender<()>>,
    ended: Option<JoinHandle<()>>,
}

impl Thread {
    fn start(number: usize) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            // The thread ends when it gets the signal, or when the sender is dropped.
            let _ = runtime.block_on(stopped);
        };
        let ended = std::thread::Builder::new().name(format!("load-{number}")).spawn(run)?;
        Ok(Self {
            runtime: handle,
            sink: SampleSink::default(),
            stop: Some(stop),
            ended: Some(ended),
        })
    }
}

impl Drop for Thread {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(ended) = self.ended.take() {
            // The panic of a client has been printed already.
            let _ = ended.join();
        }
    }
}

/// All threads of a load. There is at least one.
#[derive(Debug)]
pub struct Threads(Vec<Thread>);

impl Threads {
    /// Starts so many threads.
    ///
    /// # Errors
    /// Fails if the system refuses a thread.
    pub fn start(count: usize) -> anyhow::Result<Self> {
        let threads = (1..=count.max(1)).map(Thread::start).collect::<Result<_, _>>();
        Ok(Self(threads.context("no thread for the load")?))
    }

    /// Returns the thread that runs the clients of a connection.
    pub fn of(&self, connection: usize) -> &Thread {
        &self.0[connection % self.0.len()]
    }

    /// Returns the measurements of all threads since the last call.
    pub fn take(&self) -> Samples {
        let mut seen = Samples::default();
        self.0.iter().for_each(|thread| seen.add(thread.sink.take()));
        seen
    }
}
