//! A job that a worker holds, and its acknowledgements. `lease` keeps it meanwhile.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::runtime::Handle;

use super::QueueHandle;
use super::lease::Lease;
use crate::client::SubmitOptions;
use crate::error::ApiError;
#[cfg(doc)]
use crate::error::Reason;
use crate::v1;

/// The time limit for an acknowledgement. The work is done by then, so it is worth a long wait for a leader.
const TIMEOUT: Duration = Duration::from_mins(1);
/// The longest time between two looks at a lease by [`Job::lost`].
const LOOK_INTERVAL: Duration = Duration::from_millis(100);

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

impl Job {
    /// Returns the jobs of an acquisition that was sent at `asked`.
    pub(super) fn all_of(
        queue: &QueueHandle,
        answer: v1::AcquireResponse,
        asked: Instant,
    ) -> Vec<Self> {
        let v1::AcquireResponse { jobs, lease_id, stream, stream_id, lease_ms } = answer;
        let blank = v1::Acknowledgement {
            queue: queue.name.to_string(),
            lease_id,
            stream,
            stream_id: Some(stream_id),
            lease_ms: Some(lease_ms),
            ..Default::default()
        };
        let seqs = jobs.iter().flat_map(|job| &job.record).map(|record| record.seq);
        let lease = Lease::keep(queue.client.clone(), blank, seqs, asked);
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

    /// Returns until when no other worker can get the job. Each renewal moves that time on, so it is past only if
    /// the worker was paused or cut off. Returns `None` if the job is acknowledged, or known to be lost.
    pub fn held_until(&self) -> Option<Instant> {
        self.0.lease.held_until(self.0.record.seq)
    }

    /// Completes when [`Self::held_until`] is past or `None`. Another worker may have the job then, so let this
    /// race against the work, as in `select!`.
    pub async fn lost(&self) {
        while let Some(until) = self.held_until()
            && let Some(left) = until.checked_duration_since(Instant::now())
        {
            tokio::time::sleep(left.min(LOOK_INTERVAL)).await;
        }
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
}
