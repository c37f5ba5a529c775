//! Threads that each have a runtime of their own: those that serve clients, and the one that sends
//! large frames to peers.
//!
//! Such a runtime runs tasks in the order in which they were woken. So the answers that are ready
//! together share one write to the socket. Tokio's runtime for several threads runs the connection
//! after every single answer.

use std::io;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::runtime::{Builder, Handle};
use tokio::sync::oneshot;

/// How long a thread that ends waits for its blocking tasks.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(100);

/// A thread with a runtime. Its tasks are cancelled when this is dropped.
#[derive(Debug)]
pub(crate) struct RuntimeThread {
    pub(crate) runtime: Handle,
    /// The thread, and the sender whose drop ends it; `None` only during the drop.
    running: Option<(oneshot::Sender<()>, JoinHandle<()>)>,
}

impl RuntimeThread {
    /// Starts a thread.
    ///
    /// # Errors
    /// Fails if the system refuses a thread or a descriptor.
    pub(crate) fn start(name: &str) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().thread_name(name).enable_all().build()?;
        let handle = runtime.handle().clone();
        let (stop, stopped) = oneshot::channel();
        let thread = std::thread::Builder::new().name(name.to_owned()).spawn(move || {
            let _ = runtime.block_on(stopped);
            runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
        })?;
        Ok(Self { runtime: handle, running: Some((stop, thread)) })
    }
}

impl Drop for RuntimeThread {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.running.take() {
            drop(stop);
            let _ = thread.join();
        }
    }
}
