//! Keeps the leases of a client's jobs, and knows until when each job is surely held.
//!
//! The jobs of one acquisition share a lease, which is renewed after a third of its length. The renewals that are due
//! at about the same time share a request, so a worker with thousands of jobs needs only a few. While renewals are
//! slow, acquisitions wait: more jobs would cost the worker those that it has.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::{BoxFuture, join, join_all};
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::{timeout, timeout_at};

use super::lock;
use crate::client::Client;
use crate::error::{ApiError, Reason};
use crate::v1;
use crate::write::Write as _;

/// How long a renewal waits for others.
const GATHER: Duration = Duration::from_millis(20);
/// The most leases and jobs in a request that a node takes.
const LEASES_MAX: usize = 100;
const JOBS_MAX: usize = 10_000;
/// The longest time for one renewal.
const TIMEOUT_MAX: Duration = Duration::from_secs(5);
/// After this time, a renewal counts as slow.
const SLOW_AFTER: Duration = Duration::from_millis(500);
/// The longest wait of an acquisition for slow renewals. In an outage, it must still get its error.
const YIELD_MAX: Duration = Duration::from_secs(5);
/// The longest pause after a renewal has failed.
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A leader ends no lease until its disks have had space for this long.
const FULL_DISK_GRACE: Duration = Duration::from_secs(10);

#[derive(Debug)]
pub(super) struct Lease {
    pub(super) client: Client,
    /// An acknowledgement without jobs.
    pub(super) blank: v1::Acknowledgement,
    length: Duration,
    /// The jobs that are neither acknowledged nor lost, each with the time until which it is surely held. That counts
    /// from the sending of a request, so it is never later than the leader's.
    open: Mutex<BTreeMap<u64, Instant>>,
    /// It is notified when none is left.
    ended: Notify,
}

/// The renewals of a client.
#[derive(Debug, Default)]
pub(crate) struct Renewals {
    /// The renewals that wait for their request.
    waiting: Mutex<Vec<Due>>,
    /// The number of those that are slow.
    slow: watch::Sender<usize>,
}

#[derive(Debug)]
struct Due {
    lease: Arc<Lease>,
    /// It is dropped when the renewal has ended, in whatever way.
    _done: oneshot::Sender<()>,
}

/// A job in a renewal.
#[derive(Clone, Copy)]
struct Renewed<'a> {
    lease: &'a Lease,
    seq: u64,
}

impl Renewals {
    /// Waits a while until no renewal is slow.
    pub(super) async fn let_pass(&self) {
        let mut slow = self.slow.subscribe();
        let _ = timeout(YIELD_MAX, slow.wait_for(|count| *count == 0)).await;
    }
}

impl Lease {
    /// Begins to keep a lease whose acquisition was sent at `asked`.
    pub(super) fn keep(
        client: Client,
        blank: v1::Acknowledgement,
        seqs: impl Iterator<Item = u64>,
        asked: Instant,
    ) -> Arc<Self> {
        let length = Duration::from_millis(blank.lease_ms());
        let open = Mutex::new(seqs.map(|seq| (seq, asked + length)).collect());
        let lease = Arc::new(Self { client, blank, length, open, ended: Notify::new() });
        tokio::spawn(Arc::clone(&lease).renew_until_ended());
        lease
    }

    pub(super) fn held_until(&self, seq: u64) -> Option<Instant> {
        lock(&self.open).get(&seq).copied()
    }

    /// Stops renewing a job, and returns whether it was open.
    pub(super) fn close(&self, seq: u64) -> bool {
        let mut open = lock(&self.open);
        let was_open = open.remove(&seq).is_some();
        if open.is_empty() {
            self.ended.notify_one();
        }
        was_open
    }

    fn extend(&self, seq: u64, until: Instant) {
        lock(&self.open).entry(seq).and_modify(|known| *known = until.max(*known));
    }

    /// Returns when the next renewal is due, or `None` if no job is open.
    fn due(&self) -> Option<Instant> {
        let until = lock(&self.open).values().min().copied()?;
        Some(until.checked_sub(self.length * 2 / 3).unwrap_or_else(Instant::now))
    }

    async fn renew_until_ended(self: Arc<Self>) {
        let mut earliest = Instant::now();
        while let Some(due) = self.due()
            && timeout_at(due.max(earliest).into(), self.ended.notified()).await.is_err()
        {
            let mut renewal = self.ask_for_renewal();
            if timeout(SLOW_AFTER, &mut renewal).await.is_err() {
                let slow = &self.client.renewals.slow;
                slow.send_modify(|count| *count += 1);
                let _ = renewal.await;
                slow.send_modify(|count| *count -= 1);
            }
            earliest = Instant::now() + BACKOFF_MAX.min(self.length / 30);
        }
    }

    /// Adds this lease to the next renewals. The result completes when they have ended.
    fn ask_for_renewal(self: &Arc<Self>) -> oneshot::Receiver<()> {
        let (done, ended) = oneshot::channel();
        let mut waiting = lock(&self.client.renewals.waiting);
        if waiting.is_empty() {
            self.client.dialer.runtime.spawn(renew_waiting(self.client.clone()));
        }
        waiting.push(Due { lease: Arc::clone(self), _done: done });
        ended
    }
}

async fn renew_waiting(client: Client) {
    tokio::time::sleep(GATHER).await;
    let mut waiting = std::mem::take(&mut *lock(&client.renewals.waiting));
    while !waiting.is_empty() {
        let batch = waiting.split_off(waiting.len().saturating_sub(LEASES_MAX));
        tokio::spawn(renew_batch(client.clone(), batch));
    }
}

async fn renew_batch(client: Client, batch: Vec<Due>) {
    let mut jobs = Vec::new();
    for Due { lease, .. } in &batch {
        jobs.extend(lock(&lease.open).keys().map(|&seq| Renewed { lease, seq }));
    }
    let mut requests = Vec::new();
    for part in jobs.chunks(JOBS_MAX) {
        requests.push(renew(&client, part));
    }
    join_all(requests).await;
}

/// Renews those of these jobs that are still open. The jobs of one lease stand together.
fn renew<'a>(client: &'a Client, jobs: &'a [Renewed<'a>]) -> BoxFuture<'a, ()> {
    Box::pin(async move {
        let mut jobs = jobs.to_vec();
        jobs.retain(|job| job.lease.held_until(job.seq).is_some());
        let Some(shortest) = jobs.iter().map(|job| job.lease.length).min() else { return };
        let request = request_for(&jobs);
        let send = || send_renewal(client, &request, TIMEOUT_MAX.min(shortest / 3));
        // All copies are sent while the lease still holds.
        let error = match client.hedged(shortest / 8, send).await {
            Ok(asked) => {
                for job in jobs {
                    job.lease.extend(job.seq, asked + job.lease.length);
                }
                return;
            }
            Err(error) => error,
        };
        if error.reason == Reason::DiskFull {
            for job in jobs {
                job.lease.extend(job.seq, Instant::now() + FULL_DISK_GRACE);
            }
        } else if is_about_one_job(error.reason) {
            if let [job] = jobs[..] {
                job.lease.close(job.seq);
                return;
            }
            // One job that is lost, or was acknowledged meanwhile, fails the whole request.
            let (first, second) = jobs.split_at(jobs.len() / 2);
            join(renew(client, first), renew(client, second)).await;
        }
    })
}

/// Returns when the renewal was sent. It has no id, because a repeated one does no harm.
async fn send_renewal(
    client: &Client,
    request: &v1::AppendRequest,
    time_limit: Duration,
) -> Result<Instant, ApiError> {
    let asked = Instant::now();
    let attempt = |node, left| request.clone().send(client, node, left);
    client.retry((time_limit, Duration::ZERO), attempt, &mut false).await?;
    Ok(asked)
}

const fn is_about_one_job(reason: Reason) -> bool {
    matches!(reason, Reason::Conflict | Reason::NotFound | Reason::Recreated | Reason::Forbidden)
}

fn request_for(jobs: &[Renewed<'_>]) -> v1::AppendRequest {
    let acks = jobs.chunk_by(|job, next| std::ptr::eq(job.lease, next.lease)).map(|of_lease| {
        let renew = of_lease.iter().map(|job| job.seq).collect();
        v1::Acknowledgement { renew, ..of_lease[0].lease.blank.clone() }
    });
    v1::AppendRequest { acks: acks.collect(), ..Default::default() }
}
