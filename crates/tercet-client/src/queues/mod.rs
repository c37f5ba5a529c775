//! The calls of the service `Queues`. `job` has what a worker does with the jobs that it holds, and `lease`
//! keeps them.

mod calls;
mod job;
mod lease;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures_util::TryFutureExt as _;
use tonic::{Request, Response, Status};

pub(crate) use self::calls::IdleCalls;
pub use self::job::Job;
pub(crate) use self::lease::Renewals;
use crate::client::{Client, Node, SubmitOptions};
use crate::error::{ApiError, Outcome, Reason};
use crate::retry::{Repeatable, TIMEOUT, random_u64};
use crate::v1;
use crate::v1::change_queue_request::Change;
use crate::v1::queues_client::QueuesClient;
use crate::write::Write;

/// The longest wait at one node. One that is paused is noticed only afterwards.
const POLL: Duration = Duration::from_secs(2);

/// A queue, which hands each record of its topic to one worker at a time. [`Client::queue`] returns it. Clones are
/// cheap.
///
/// ```no_run
/// # async fn example(client: tercet_client::Client) -> Result<(), tercet_client::ApiError> {
/// let (queue, sent) = (client.queue("mailer"), client.stream("sent"));
/// loop {
///     let job = queue.next().await?;
///     let result = format!("mail {} is sent", job.record().seq);
///     client.atomic().append(&sent, [result]).accept(&job).send().await?;
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct QueueHandle {
    client: Client,
    name: Arc<str>,
    /// The lease ids of calls that have ended without jobs. The next call gets what one may hold nevertheless.
    unused: Arc<Mutex<Vec<String>>>,
}

/// A lease id that goes back to its queue unless it is taken.
struct LeaseId<'a>(&'a QueueHandle, Option<String>);

impl Drop for LeaseId<'_> {
    fn drop(&mut self) {
        lock(&self.0.unused).extend(self.1.take());
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Client {
    /// Returns the queue with a name, which need not exist yet.
    pub fn queue(&self, name: &str) -> QueueHandle {
        QueueHandle { client: self.clone(), name: name.into(), unused: Arc::default() }
    }

    /// Lists the queues that the request selects, by name and without their partitions.
    ///
    /// # Errors
    /// [`ApiError::reason`] is the reason of the failure.
    pub async fn queues(
        &self,
        mut request: v1::ListQueuesRequest,
    ) -> Result<Vec<v1::QueueInfo>, ApiError> {
        let mut queues = Vec::new();
        loop {
            let page = self.call(request.clone(), |node, call| async move {
                client(&node).list_queues(call).await
            });
            let page = page.await?;
            request.after = page.queues.last().map(|last| last.name.clone()).filter(|_| page.more);
            queues.extend(page.queues);
            if request.after.is_none() {
                return Ok(queues);
            }
        }
    }
}

impl QueueHandle {
    /// Waits for one job, also through an outage of the cluster.
    ///
    /// # Errors
    /// Only those that no retry helps, such as [`Reason::NotFound`].
    pub async fn next(&self) -> Result<Job, ApiError> {
        loop {
            match self.acquire(1, Duration::MAX).await {
                Ok(mut jobs) => return Ok(jobs.remove(0)),
                Err(error) if error.is_retryable() || error.reason == Reason::Deadline => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Takes up to `limit` jobs of one partition, or none if none comes within `wait`. If the call fails or is
    /// cancelled, the next one gets the jobs that it may have acquired.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such queue.
    pub async fn acquire(&self, limit: u32, wait: Duration) -> Result<Vec<Job>, ApiError> {
        let begun = Instant::now();
        self.client.renewals.let_pass().await;
        let unused = lock(&self.unused).pop();
        let lease_id =
            unused.unwrap_or_else(|| format!("{:016x}{:016x}", random_u64(), random_u64()));
        let mut kept = LeaseId(self, Some(lease_id.clone()));
        let millis = |time: Duration| time.as_millis().try_into().expect("an attempt is short");
        let mut is_repetition = false;
        loop {
            let left = wait.saturating_sub(begun.elapsed());
            let attempt = |node, timeout| {
                let request = v1::AcquireRequest {
                    queue: self.name.to_string(),
                    lease_id: lease_id.clone(),
                    limit,
                    wait_ms: millis(left.min(POLL)),
                    lease_ms: None,
                    timeout_ms: millis(timeout),
                };
                let asked = Instant::now();
                let answer = calls::acquire(node, &self.client.pin, request);
                answer.map_ok(move |answer| answer.map(|answer| (answer, asked)))
            };
            let mut maybe_done = false;
            let answer =
                self.client.retry((TIMEOUT, left.min(POLL)), attempt, &mut maybe_done).await;
            let outcome = if maybe_done { Outcome::Unknown } else { Outcome::NotAppended };
            let (answer, asked) = answer.map_err(|error| error.with_outcome(outcome))?;
            // The lease began at an unknown time of the wait, and this process may have been paused since. A
            // repetition gets the jobs only if they are still held, and begins their lease again.
            let is_old = asked.elapsed() > Duration::from_millis(answer.lease_ms) / 3;
            is_repetition = !answer.jobs.is_empty() && is_old && !is_repetition;
            if is_repetition {
                continue;
            } else if !answer.jobs.is_empty() {
                kept.1 = None;
                return Ok(Job::all_of(self, answer, asked));
            } else if left <= POLL {
                return Ok(Vec::new());
            }
        }
    }

    /// Returns its settings, and the counts of its jobs.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such queue.
    pub async fn info(&self) -> Result<v1::QueueInfo, ApiError> {
        let request = v1::GetQueueRequest { queue: self.name.to_string(), ..Default::default() };
        let info = self
            .client
            .call(request, |node, call| async move { client(&node).get_queue(call).await });
        info.await
    }

    /// Creates the queue with the default settings. Like all calls below, it needs the right to operate.
    ///
    /// # Errors
    /// [`Reason::Exists`] if it exists with other settings, or if a group has its name.
    pub async fn create(&self, topic: &str) -> Result<(), ApiError> {
        self.create_with(v1::NewQueue { topic: topic.to_owned(), ..Default::default() }).await
    }

    /// Creates the queue.
    ///
    /// # Errors
    /// As [`Self::create`].
    pub async fn create_with(&self, queue: v1::NewQueue) -> Result<(), ApiError> {
        self.change(Change::Create(queue)).await
    }

    /// Changes the settings that are given.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such queue.
    pub async fn configure(&self, settings: v1::QueueSettings) -> Result<(), ApiError> {
        self.change(Change::Configure(settings)).await
    }

    /// Ends all leases, and makes a new job of each record from `start` on.
    ///
    /// # Errors
    /// [`Reason::Conflict`] while Kafka's clients are members.
    pub async fn reset(&self, start: v1::QueueStart) -> Result<(), ApiError> {
        self.change(Change::Reset(start)).await
    }

    /// Deletes the queue. Its topic and its dead letters stay.
    ///
    /// # Errors
    /// As [`Self::reset`].
    pub async fn delete(&self) -> Result<(), ApiError> {
        self.change(Change::Delete(true)).await
    }

    async fn change(&self, change: Change) -> Result<(), ApiError> {
        let request = v1::ChangeQueueRequest {
            queue: self.name.to_string(),
            change: Some(change),
            ..Default::default()
        };
        self.client.write(request, SubmitOptions::default()).await.map(drop)
    }

    /// Makes jobs of the dead letters that were not retried yet, and returns their counts. If the queue has room for
    /// only some of them, the answer says `more`.
    ///
    /// # Errors
    /// [`Reason::TooMany`] if it has room for none. An error after the first steps has
    /// [`Outcome::Unknown`], and says how many they have retried. The call can be repeated, and retries no dead
    /// letter twice.
    pub async fn retry_dead_letters(&self) -> Result<v1::RetryDeadLettersResponse, ApiError> {
        retry_in_steps(|end_seq| {
            let request = v1::RetryDeadLettersRequest { queue: self.name.to_string(), end_seq };
            self.client.call(request, |node, call| async move {
                client(&node).retry_dead_letters(call).await
            })
        })
        .await
    }
}

/// Makes the steps of a retry, and adds up their counts. Each gets the end that the one before has named.
async fn retry_in_steps<F>(
    step: impl Fn(Option<u64>) -> F,
) -> Result<v1::RetryDeadLettersResponse, ApiError>
where
    F: Future<Output = Result<v1::RetryDeadLettersResponse, ApiError>>,
{
    let mut sum = step(None).await?;
    while sum.more {
        let done = match step(Some(sum.end_seq)).await {
            Ok(done) => done,
            Err(error) if sum.retried + sum.skipped == 0 => return Err(error),
            Err(error) if error.reason == Reason::TooMany => break,
            Err(error) => return Err(after_steps(error, &sum)),
        };
        sum = v1::RetryDeadLettersResponse {
            retried: sum.retried + done.retried,
            appended: sum.appended + done.appended,
            skipped: sum.skipped + done.skipped,
            ..done
        };
    }
    Ok(sum)
}

/// Adds to the error of a step what the earlier steps have done.
fn after_steps(mut error: ApiError, done: &v1::RetryDeadLettersResponse) -> ApiError {
    error.message = format!(
        "{}; before that, {} dead letters were retried and {} skipped",
        error.message, done.retried, done.skipped
    );
    error.with_outcome(Outcome::Unknown)
}

fn client(node: &Node) -> QueuesClient<crate::Channel> {
    QueuesClient::new(node.channel.clone()).max_decoding_message_size(usize::MAX)
}

impl Repeatable for v1::ListQueuesRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::GetQueueRequest {
    const CHANGES: bool = false;
}

impl Repeatable for v1::RetryDeadLettersRequest {
    const CHANGES: bool = true;
}

/// Without an id, a repeated reset would deliver jobs again that were done in between.
impl Write for v1::ChangeQueueRequest {
    type Done = v1::ChangeQueueResponse;

    fn id_fields(&mut self) -> (&mut String, &mut Option<v1::SessionRequest>) {
        (&mut self.key, &mut self.in_session)
    }

    async fn send(
        self,
        sender: &Client,
        node: Node,
        timeout: Duration,
    ) -> Result<Response<Self::Done>, Status> {
        let mut call = Request::new(self);
        call.set_timeout(timeout);
        sender.pin.add_to(call.metadata_mut(), false);
        client(&node).change_queue(call).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_retry_that_fails_halfway_says_what_it_has_done() {
        let fail_second = |reason| {
            retry_in_steps(move |end_seq| {
                let first =
                    v1::RetryDeadLettersResponse { retried: 150, more: true, ..Default::default() };
                let refusal = ApiError::new(reason, "refused");
                std::future::ready(if end_seq.is_none() { Ok(first) } else { Err(refusal) })
            })
        };
        let full = fail_second(Reason::TooMany).await.unwrap();
        assert_eq!((full.retried, full.more), (150, true));
        let error = fail_second(Reason::NoLeader).await.unwrap_err();
        assert_eq!(error.outcome, Outcome::Unknown);
        assert!(error.message.contains("150 dead letters were retried"), "{error}");
    }
}
