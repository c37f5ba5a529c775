//! Queues, for all protocols. This file has the two requests of a worker. It *acquires* jobs, which
//! it then holds for a limited time: a *lease*, known by its lease id. And it *acknowledges* each
//! job with a verdict: accept, release, reject, or renew the lease.
//!
//! ```text
//!  acquire ─► dispatch.rs: this node's dispatcher reads records ─┐
//!  acknowledge: an operation of an atomic request ───────────────┼─► the leader decides
//!  admin.rs, dead_letters.rs, retry.rs ──────────────────────────┘
//! ```
//! A client sees a queue if it may read all of the queue's topics.

mod admin;
mod dead_letters;
pub(crate) mod describe;
mod dispatch;
mod ranking;
mod retry;

use std::time::{Duration, Instant};

use ring::digest::{SHA256, digest};
use tercet_client::{ApiError, Reason, v1};
use tercet_streams::{
    ClientName, ConsumerName, Delivery, Holder, LEASE_MAX, Operation, PENDING_MAX, QueueAction,
    QueueInfo, QueueScope, Verdict, Want,
};
use tercet_text::show_duration;

pub(crate) use self::dead_letters::write_dead_letters;
pub(super) use self::dispatch::Dispatchers;
use self::dispatch::WorkerTimes;
use super::Context;
use super::groups::rights_of;
use super::write::operations::ITEMS_MAX;
use crate::command::steps::{group_name, name_of};
use crate::command::{CatalogView, Reserved, invalid, quoted};
use crate::security::random_u128;

/// The most jobs of one acquisition.
const JOBS_MAX: u32 = 1000;
/// The longest wait for a job.
const WAIT_MAX: Duration = Duration::from_mins(1);
/// A leader ends leases once a second, and a shorter one is more likely a number of seconds.
const LEASE_MIN: Duration = Duration::from_secs(1);
const LEASE_ID_BYTES_MAX: usize = 64;

/// Returns the hash for the holder with a lease id or a member id. Another client with the same id
/// is another holder.
pub(crate) fn holder_hash(client: &ClientName, id: &str) -> u64 {
    let hash = digest(&SHA256, format!("{client}\0{id}").as_bytes());
    u64::from_le_bytes(*hash.as_ref().first_chunk().expect("a hash has 32 bytes"))
}

fn holder_of(client: &ClientName, lease_id: &str) -> Result<Holder, ApiError> {
    if !(1..=LEASE_ID_BYTES_MAX).contains(&lease_id.len()) {
        return Err(invalid(format!("a lease id has 1 to {LEASE_ID_BYTES_MAX} bytes")));
    }
    Ok(Holder::of_lease(holder_hash(client, lease_id)))
}

fn queue_name(text: &str) -> Result<ConsumerName, ApiError> {
    if text.is_empty() { Err(invalid("the name of the queue is empty")) } else { group_name(text) }
}

fn no_such_queue(name: &ConsumerName) -> ApiError {
    let why = format!(
        "there is no queue {}: see tercet queues, or tercet queue create",
        quoted(name.as_str())
    );
    ApiError::new(Reason::NotFound, why)
}

/// Checks the length of a lease or of a delay.
fn time_of(what: &str, ms: Option<u64>, least: Duration) -> Result<Option<Duration>, ApiError> {
    match ms.map(Duration::from_millis) {
        Some(time) if !(least..=LEASE_MAX).contains(&time) => {
            let time = show_duration(time);
            let least = show_duration(least);
            let most = show_duration(LEASE_MAX);
            Err(invalid(format!("a {what} of {time} is not allowed: give {least} to {most}")))
        }
        time => Ok(time),
    }
}

/// Returns the operations for the acknowledgements in a client's atomic request.
pub(crate) fn acknowledgements(
    client: &ClientName,
    acks: &[v1::Acknowledgement],
) -> Result<Vec<Operation>, ApiError> {
    let lists = acks.iter().flat_map(|ack| [&ack.accept, &ack.release, &ack.reject, &ack.renew]);
    let jobs: usize = lists.map(Vec::len).sum();
    if acks.len() > ITEMS_MAX || jobs > PENDING_MAX as usize {
        let why = format!(
            "a request has at most {ITEMS_MAX} acknowledgements, of {PENDING_MAX} jobs together: split it"
        );
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    acks.iter().map(|ack| acknowledgement(client, ack)).collect()
}

fn acknowledgement(client: &ClientName, ack: &v1::Acknowledgement) -> Result<Operation, ApiError> {
    let lists = [
        (&ack.accept, Verdict::Accept),
        (&ack.release, Verdict::Release(time_of("delay", ack.delay_ms, Duration::ZERO)?)),
        (&ack.reject, Verdict::Reject),
        (&ack.renew, Verdict::Renew(time_of("lease", ack.lease_ms, LEASE_MIN)?)),
    ];
    let mut verdicts = Vec::new();
    for (seqs, verdict) in lists {
        // Consecutive numbers share one range.
        for run in seqs.chunk_by(|seq, next| seq.checked_add(1) == Some(*next)) {
            let end_seq = run[0].saturating_add(run.len() as u64);
            verdicts.push((run[0]..end_seq, verdict));
        }
    }
    if verdicts.is_empty() {
        return Err(invalid("an acknowledgement names a job in accept, release, reject or renew"));
    }
    let action = QueueAction::Acknowledge(holder_of(client, &ack.lease_id)?, verdicts);
    let stream = name_of("stream", &ack.stream)?;
    let queue = queue_name(&ack.queue)?;
    Ok(Operation { stream, stream_id: ack.stream_id, ..Operation::of_queue(&queue, action) })
}

impl Context {
    /// Waits for jobs, and returns them with the id of their lease. `timeout` counts from the end
    /// of the wait.
    pub(crate) async fn acquire(
        &self,
        request: v1::AcquireRequest,
        timeout: Option<Duration>,
    ) -> Result<(String, Option<Reserved<Delivery>>), ApiError> {
        let v1::AcquireRequest { queue, mut lease_id, limit, wait_ms, lease_ms, .. } = request;
        let wait = Duration::from_millis(wait_ms.into()).min(WAIT_MAX);
        let until = Instant::now() + wait;
        let deadline = self.deadline(timeout) + wait;
        if lease_id.is_empty() {
            lease_id = format!("{:032x}", random_u128());
        }
        let queue = queue_name(&queue)?;
        let rights = rights_of(self.principal()?);
        self.allow_group(queue.as_str())?;
        // Without this check, a worker with the wrong token would wait for ever, in silence.
        let may_read_all = rights.may_read("");
        if !may_read_all {
            self.check_queue_is_visible(&queue, deadline).await?;
        }
        let want = Want {
            holder: holder_of(&self.node.client, &lease_id)?,
            limit: limit.clamp(1, JOBS_MAX),
            bytes_max: usize::MAX,
            lease: time_of("lease", lease_ms, LEASE_MIN)?,
            scope: QueueScope::Prefixes(rights.prefixes.into()),
        };
        let times = WorkerTimes { until, deadline };
        // Only the members of Kafka's groups are bound to a term.
        let term = None;
        let jobs = self.acquire_within(&queue, want, term, times).await?;
        Ok((lease_id, jobs))
    }

    /// Refuses a queue that the client cannot see. Only a refusal needs a read barrier.
    async fn check_queue_is_visible(
        &self,
        name: &ConsumerName,
        deadline: Instant,
    ) -> Result<(), ApiError> {
        let needs_barrier = false;
        let local = self.node.view(needs_barrier, deadline).await?;
        if self.find_queue(&local, name).is_ok() {
            return Ok(());
        }
        drop(local);
        // This node may not have applied the creation of the queue yet.
        let needs_barrier = true;
        let current = self.node.view(needs_barrier, deadline).await?;
        self.find_queue(&current, name)?;
        Ok(())
    }

    /// Returns a queue, unless it is hidden from the client.
    fn find_queue<'a>(
        &self,
        view: &'a CatalogView,
        name: &ConsumerName,
    ) -> Result<QueueInfo<'a>, ApiError> {
        let rights = rights_of(self.principal()?);
        let queue = view.catalog.queue(name.as_str());
        queue
            .filter(|queue| queue.is_visible_to(&rights.prefixes))
            .ok_or_else(|| view.lacks_streams.clone().unwrap_or_else(|| no_such_queue(name)))
    }
}
