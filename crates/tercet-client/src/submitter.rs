//! Batching of many values. All values that are submitted while a request is in flight go into the
//! next request.
//!
//! Nothing is delayed to make a batch larger. With few submits, no value waits for others; with
//! many, several values share a request. The node writes to its disk in the same way.

use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tokio::sync::{Semaphore, mpsc, oneshot};

use crate::client::{Client, SubmitOptions};
use crate::error::{ApiError, Outcome, Reason};
use crate::streams::StreamHandle;

/// The maximum number of values in one request.
const BATCH_VALUES_MAX: usize = 10_000;
/// The maximum number of bytes of values in one request. A single value may be longer.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// The approximate memory use of a value in addition to its bytes.
const OVERHEAD: usize = 128;

/// Options of a [`Submitter`].
#[derive(Clone, Debug)]
pub struct SubmitterOptions {
    /// Whether to wait until every member has a value on disk, not only a majority.
    pub wait_all: bool,
    /// The minimum time for which a value is tried, from its submit.
    pub timeout: Duration,
    /// The number of bytes of values that may wait for their answers. Further submits wait until
    /// there is room.
    pub buffer_bytes: usize,
}

impl Default for SubmitterOptions {
    fn default() -> Self {
        let SubmitOptions { wait_all, timeout, .. } = SubmitOptions::default();
        Self { wait_all, timeout, buffer_bytes: 16 << 20 }
    }
}

/// A queue that submits values in order without waiting for each. [`Client::submitter`] and
/// [`StreamHandle::submitter`] create it. Clones are cheap and share one order.
///
/// The log gets the values in the order in which they were submitted, each once, even if the leader
/// changes. If a value fails, later values may still be appended.
///
/// ```no_run
/// # async fn example(client: tercet_client::Client) -> Result<(), tercet_client::ApiError> {
/// let submitter = client.submitter();
/// let mut under_way = Vec::new();
/// for value in ["1", "2", "3"] {
///     under_way.push(submitter.submit(value).await);
/// }
/// for submission in under_way {
///     println!("record {} is on disk on a majority", submission.await?);
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Submitter {
    values: mpsc::UnboundedSender<Value>,
    room: Arc<Semaphore>,
    room_max: u32,
    timeout: Duration,
}

/// A submitted value. This future returns the sequence number when a majority has the value on
/// disk. Dropping it does not cancel the submit.
#[derive(Debug)]
#[must_use = "whether the value is in the log is known only from this"]
pub struct Submission(oneshot::Receiver<Result<u64, ApiError>>);

impl Future for Submission {
    type Output = Result<u64, ApiError>;

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(context).map(|answer| {
            answer.unwrap_or_else(|_| {
                let why = "the runtime ended with the value in flight";
                Err(ApiError::new(Reason::Internal, why))
            })
        })
    }
}

#[derive(Debug)]
struct Value {
    bytes: Bytes,
    room: u32,
    deadline: Instant,
    done: oneshot::Sender<Result<u64, ApiError>>,
}

impl Client {
    /// Creates a [`Submitter`], which is faster than [`Self::submit`] for many single values.
    ///
    /// # Panics
    /// Panics outside of a Tokio runtime.
    pub fn submitter(&self) -> Submitter {
        self.submitter_with(SubmitterOptions::default())
    }

    /// Creates a [`Submitter`] with options.
    ///
    /// # Panics
    /// Panics outside of a Tokio runtime.
    pub fn submitter_with(&self, options: SubmitterOptions) -> Submitter {
        Submitter::start(self.clone(), None, &options)
    }
}

impl StreamHandle {
    /// Creates a [`Submitter`], which is faster than [`Self::append`] for many single values.
    ///
    /// # Panics
    /// Panics outside of a Tokio runtime.
    pub fn submitter(&self) -> Submitter {
        self.submitter_with(SubmitterOptions::default())
    }

    /// Creates a [`Submitter`] with options.
    ///
    /// # Panics
    /// Panics outside of a Tokio runtime.
    pub fn submitter_with(&self, options: SubmitterOptions) -> Submitter {
        Submitter::start(self.client().clone(), Some(self.clone()), &options)
    }
}

impl Submitter {
    fn start(client: Client, stream: Option<StreamHandle>, options: &SubmitterOptions) -> Self {
        let room_max = u32::try_from(options.buffer_bytes).unwrap_or(u32::MAX).max(1);
        let room_max = room_max.min(u32::try_from(Semaphore::MAX_PERMITS).unwrap_or(u32::MAX));
        let (values, inbox) = mpsc::unbounded_channel();
        let room = Arc::new(Semaphore::new(room_max as usize));
        let timeout = options.timeout;
        let sender = Sender {
            client,
            stream,
            inbox,
            waiting: VecDeque::new(),
            room: Arc::clone(&room),
            wait_all: options.wait_all,
            batch_max: BATCH_VALUES_MAX,
        };
        tokio::spawn(sender.run());
        Self { values, room, room_max, timeout }
    }

    /// Submits a value after all values that were submitted before. Waits only while the buffer is
    /// full. The returned [`Submission`] has the result.
    ///
    /// # Errors
    /// This call does not fail. If the submission does, [`ApiError::outcome`] states whether the
    /// value was certainly not appended or may have been.
    pub async fn submit(&self, value: impl Into<Bytes>) -> Submission {
        let bytes = value.into();
        // A value that is larger than the whole buffer waits until the buffer is empty.
        let room = u32::try_from(bytes.len().saturating_add(OVERHEAD)).unwrap_or(u32::MAX);
        let room = room.min(self.room_max);
        match self.room.acquire_many(room).await {
            // The sender returns the permits when the value is answered.
            Ok(permit) => permit.forget(),
            Err(_) => unreachable!("nobody closes it"),
        }
        let (done, submission) = oneshot::channel();
        let deadline = Instant::now() + self.timeout;
        // If the sender has ended, the submission returns an error.
        let _ = self.values.send(Value { bytes, room, deadline, done });
        Submission(submission)
    }
}

/// The task that sends one request after the other.
struct Sender {
    client: Client,
    /// The stream that gets the values, if it is given by name.
    stream: Option<StreamHandle>,
    inbox: mpsc::UnboundedReceiver<Value>,
    waiting: VecDeque<Value>,
    room: Arc<Semaphore>,
    wait_all: bool,
    /// The maximum number of values in one request. It is reduced if a node refuses a request as
    /// too large.
    batch_max: usize,
}

impl Sender {
    async fn run(mut self) {
        let mut arrived = Vec::new();
        loop {
            if self.waiting.is_empty()
                && self.inbox.recv_many(&mut arrived, BATCH_VALUES_MAX).await == 0
            {
                return;
            }
            self.waiting.extend(arrived.drain(..));
            // Tasks that submit several values may have sent only the first ones. Let these tasks
            // run, so that the others get into the same request.
            let mut before = 0;
            while self.waiting.len() > before && self.waiting.len() < self.batch_max {
                before = self.waiting.len();
                tokio::task::yield_now().await;
                while let Ok(value) = self.inbox.try_recv() {
                    self.waiting.push_back(value);
                }
            }
            let batch = self.next_batch();
            self.submit(batch).await;
        }
    }

    /// Removes the values of the next request from the queue.
    fn next_batch(&mut self) -> Vec<Value> {
        let (mut count, mut bytes) = (0, 0);
        for value in self.waiting.iter().take(self.batch_max) {
            bytes += value.bytes.len();
            if count > 0 && bytes > BATCH_BYTES_MAX {
                break;
            }
            count += 1;
        }
        self.waiting.drain(..count).collect()
    }

    async fn submit(&mut self, mut batch: Vec<Value>) {
        // Values whose deadline has passed were never sent.
        let now = Instant::now();
        let late = |value: &mut Value| value.deadline <= now;
        for value in batch.extract_if(.., late) {
            let why = "the time was up before the value could be sent";
            let error = ApiError::new(Reason::Deadline, why).with_outcome(Outcome::NotAppended);
            self.room.add_permits(value.room as usize);
            let _ = value.done.send(Err(error));
        }
        let Some(deadline) = batch.iter().map(|value| value.deadline).max() else { return };
        let options = SubmitOptions {
            wait_all: self.wait_all,
            timeout: deadline - now,
            ..SubmitOptions::default()
        };
        let records = batch.iter().map(|value| value.bytes.clone());
        let result = match &self.stream {
            Some(stream) => stream.append_with(records, options).await,
            None => self.client.submit_with(records, options).await,
        };
        if let Err(error) = &result
            && error.reason == Reason::TooLarge
            && batch.len() > 1
        {
            // The node accepts only smaller requests, or one of the values is too large. Try again
            // with half as many values.
            self.batch_max = batch.len() / 2;
            for value in batch.into_iter().rev() {
                self.waiting.push_front(value);
            }
            return;
        }
        self.room.add_permits(batch.iter().map(|value| value.room as usize).sum());
        match result {
            Ok(done) => {
                for (seq, value) in (done.first_seq..).zip(batch) {
                    let _ = value.done.send(Ok(seq));
                }
            }
            Err(error) => {
                if error.reason == Reason::TooLarge {
                    // The value itself was too large, so the smaller limit is not needed.
                    self.batch_max = BATCH_VALUES_MAX;
                }
                for value in batch {
                    let _ = value.done.send(Err(error.clone()));
                }
            }
        }
    }
}
