//! The jobs of one acquisition share a lease, which a task renews for as long as one of them is open.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::runtime::Handle;
use tokio::sync::Notify;

use super::{QueueHandle, lock};
use crate::client::{Client, SubmitOptions};
use crate::error::{ApiError, Reason};
use crate::v1;

/// The time limit for an acknowledgement. The work is done by then, so it is worth a long wait for a leader.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The longest pause after a renewal has failed.
const BACKOFF: Duration = Duration::from_secs(1);

/// A record that this worker holds. Its lease is renewed in the background, so do not block the runtime.
/// A job that is dropped without an acknowledgement is released. Clones stand for the same job.
///
/// Each acknowledgement fails with [`Reason::Conflict`] if the lease is lost. Another worker then does the job.
#[derive(Clone, Debug)]
pub struct Job(Arc<Held>);

#[derive(Debug)]
struct Held {
    record: v1::StreamRecord,
    deliveries: u32,
    lease: Arc<Lease>,
}

#[derive(Debug)]
struct Lease {
    client: Client,
    /// An acknowledgement without jobs.
    blank: v1::Acknowledgement,
    /// The jobs that are neither acknowledged nor lost.
    open: Mutex<BTreeSet<u64>>,
    /// It is notified when none is left.
    ended: Notify,
}

impl Job {
    pub(super) fn all_of(queue: &QueueHandle, answer: v1::AcquireResponse) -> Vec<Self> {
        let v1::AcquireResponse { jobs, lease_id, stream, stream_id, lease_ms } = answer;
        let blank = v1::Acknowledgement {
            queue: queue.name.to_string(),
            lease_id,
            stream,
            stream_id: Some(stream_id),
            lease_ms: Some(lease_ms),
            ..Default::default()
        };
        let open = Mutex::new(jobs.iter().flat_map(|job| &job.record).map(|it| it.seq).collect());
        let lease =
            Arc::new(Lease { client: queue.client.clone(), blank, open, ended: Notify::new() });
        tokio::spawn(Arc::clone(&lease).keep(Duration::from_millis(lease_ms) / 3));
        let job = |v1::Job { record, deliveries }| {
            Self(Arc::new(Held {
                record: record.unwrap_or_default(),
                deliveries,
                lease: Arc::clone(&lease),
            }))
        };
        jobs.into_iter().map(job).collect()
    }

    /// Returns the record.
    pub fn record(&self) -> &v1::StreamRecord {
        &self.0.record
    }

    /// Returns the stream of its partition, such as `jobs` or `jobs:1`.
    pub fn stream(&self) -> &str {
        &self.0.lease.blank.stream
    }

    /// Returns how often the job was acquired, including this time.
    pub fn deliveries(&self) -> u32 {
        self.0.deliveries
    }

    /// Says that the job is done. [`AtomicRequest::accept`](crate::AtomicRequest::accept) also stores its results.
    ///
    /// # Errors
    /// See [`Job`].
    pub async fn accept(self) -> Result<(), ApiError> {
        self.acknowledge(|ack| ack.accept.push(self.0.record.seq)).await
    }

    /// Says that this attempt has failed. The next one comes after `delay`, or else the queue's retry delay.
    ///
    /// # Errors
    /// See [`Job`].
    pub async fn release(self, delay: Option<Duration>) -> Result<(), ApiError> {
        let delay_ms = delay.map(|delay| delay.as_millis().try_into().unwrap_or(u64::MAX));
        self.acknowledge(|ack| (ack.release, ack.delay_ms) = (vec![self.0.record.seq], delay_ms))
            .await
    }

    /// Says that no attempt can succeed. The job becomes a dead letter.
    ///
    /// # Errors
    /// See [`Job`].
    pub async fn reject(self) -> Result<(), ApiError> {
        self.acknowledge(|ack| ack.reject.push(self.0.record.seq)).await
    }

    async fn acknowledge(
        &self,
        fill: impl FnOnce(&mut v1::Acknowledgement),
    ) -> Result<(), ApiError> {
        self.0.lease.send(fill).await.map(|()| self.close())
    }

    /// Adds its acceptance to the acknowledgements of a request.
    pub(crate) fn accept_in(&self, acks: &mut Vec<v1::Acknowledgement>) {
        let Held { record, lease, .. } = &*self.0;
        match acks.iter_mut().find(|ack| ack.lease_id == lease.blank.lease_id) {
            Some(ack) => ack.accept.push(record.seq),
            None => {
                acks.push(v1::Acknowledgement { accept: vec![record.seq], ..lease.blank.clone() });
            }
        }
    }

    /// Records that it is acknowledged.
    pub(crate) fn close(&self) {
        self.0.lease.close(self.0.record.seq);
    }
}

impl Drop for Held {
    fn drop(&mut self) {
        let seq = self.record.seq;
        if self.lease.close(seq)
            && let Ok(runtime) = Handle::try_current()
        {
            let lease = Arc::clone(&self.lease);
            // If this fails, the lease runs out.
            runtime.spawn(async move { lease.send(|ack| ack.release.push(seq)).await });
        }
    }
}

impl Lease {
    async fn send(&self, fill: impl FnOnce(&mut v1::Acknowledgement)) -> Result<(), ApiError> {
        let mut request =
            v1::AppendRequest { acks: vec![self.blank.clone()], ..Default::default() };
        fill(&mut request.acks[0]);
        self.client
            .write(request, SubmitOptions { timeout: TIMEOUT, ..Default::default() })
            .await
            .map(drop)
    }

    /// Stops renewing a job, and returns whether it was open.
    fn close(&self, seq: u64) -> bool {
        let mut open = lock(&self.open);
        let was_open = open.remove(&seq);
        if open.is_empty() {
            self.ended.notify_one();
        }
        was_open
    }

    async fn keep(self: Arc<Self>, interval: Duration) {
        let mut pause = interval;
        while tokio::time::timeout(pause, self.ended.notified()).await.is_err() {
            // Boxed, because most leases end before their first renewal.
            pause =
                if Box::pin(self.renew()).await.is_ok() { interval } else { interval.min(BACKOFF) };
        }
    }

    async fn renew(&self) -> Result<(), ApiError> {
        let open = Vec::from_iter(lock(&self.open).iter().copied());
        let renew_one = |seq| async move {
            let renewed = self.send(|ack| ack.renew.push(seq)).await;
            renewed.inspect_err(|error| {
                if matches!(error.reason, Reason::Conflict | Reason::NotFound | Reason::Recreated) {
                    self.close(seq);
                }
            })
        };
        match self.send(|ack| ack.renew.clone_from(&open)).await {
            // One job that was acknowledged meanwhile fails the renewal of all.
            Err(error) if !error.is_retryable() => {
                join_all(open.into_iter().map(renew_one)).await.into_iter().collect()
            }
            renewed => renewed,
        }
    }
}
