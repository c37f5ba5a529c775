//! Answers `ShareFetch` and `ShareAcknowledge`. Kafka's *share group* is the queue with its name:
//! its records are jobs, which a member holds for a lease, and then acknowledges.
//!
//! A request begins in its session, submits its acknowledgements, waits for jobs, and releases the
//! member's jobs if it closes the session. [`ShareFetch`] has the rules and makes the operations;
//! this file submits them, and does the waiting.

use std::sync::PoisonError;
use std::time::Instant;

use futures_util::{StreamExt as _, stream};
use tercet_kafka::shares::{
    ShareFetch, ShareMember, ShareNode, SharePartition, ShareRequest, ShareResponse,
};
use tercet_kafka::{Code, Failure, Refusal};
use tercet_replica::Request;
use tercet_streams::{Delivery, Operation, QueueAction};
use tercet_text::shortened;

use crate::command::{CatalogView, Reserved};
use crate::kafka::Client;
use crate::kafka::fetch::{WAIT_MAX, refusal_of_read};
use crate::service::groups::rights_of;
use crate::service::queues::holder_hash;
use crate::service::topics::settings::group::start_of;
use crate::service::write::submit::hand_over;

/// The most partitions of a request whose acknowledgements are in flight together.
const IN_FLIGHT_MAX: usize = 256;

/// The jobs that a request has acquired, with their memory, or `None` if there were none in time.
type FetchedJobs = Result<Option<Reserved<Delivery>>, Refusal>;

impl Client {
    /// Carries out either request. A `ShareAcknowledge` is a fetch that wants no jobs.
    pub(in crate::kafka) async fn share(
        &self,
        request: ShareRequest,
    ) -> Result<ShareResponse, Refusal> {
        let fetch = self.begin_share(request).await?;
        let acknowledging = self.acknowledge(&fetch);
        let fetching = self.await_jobs(&fetch);
        let unacknowledged;
        let fetched;
        // Jobs that this request releases come before new ones, so the dispatcher must see them.
        // Otherwise both steps run at once, and share a sync.
        if fetch.acknowledges_first() {
            unacknowledged = acknowledging.await;
            fetched = fetching.await;
        } else {
            (unacknowledged, fetched) = tokio::join!(biased; acknowledging, fetching);
        }
        if fetch.closes() {
            self.release_jobs(&fetch).await;
        }
        let delivery = fetched.as_ref().map(|jobs| jobs.as_ref().map(|reserved| &reserved.0));
        Ok(fetch.response(unacknowledged, delivery))
    }

    /// Gives back the jobs of a member that closes its session. If that fails, its leases run out.
    async fn release_jobs(&self, fetch: &ShareFetch) {
        let Ok(view) = self.local_view().await else { return };
        let Some(release) = fetch.closing(&view.catalog) else { return };
        drop(view);
        let _ = self.step(fetch, release).await;
    }

    /// Returns the catalog as this node has it, without a read barrier.
    async fn local_view(&self) -> Result<Box<CatalogView>, Refusal> {
        let is_linearizable = false;
        let view = self.node().view(is_linearizable, self.deadline()).await;
        view.map_err(|error| Code::NotLeaderOrFollower.because(error.message))
    }

    /// Checks the client's rights, and enters the request into its session.
    async fn begin_share(&self, request: ShareRequest) -> Result<ShareFetch, Refusal> {
        if request.group.is_empty() || request.member.is_empty() {
            let why = "the name of the group or of the member is empty";
            return Err(Code::InvalidRequest.because(why));
        }
        let member = ShareMember {
            queue: self.own_group(&request.group)?,
            hash: holder_hash(&self.node().client, &request.member),
            rights: rights_of(&self.principal),
        };
        let term = self.node().progress.borrow().term;
        let view = self.local_view().await?;
        let node = ShareNode {
            catalog: &view.catalog,
            topic_ids: self.topic_ids(),
            term,
            leads: self.leads(),
            now: self.port.started.elapsed(),
        };
        let mut sessions = self.port.share_sessions.lock().unwrap_or_else(PoisonError::into_inner);
        let fetch = ShareFetch::begin(request, &member, node, &mut sessions);
        drop(sessions);
        if let Err(why) = &fetch
            && matches!(why.code, Code::GroupAuthorizationFailed | Code::ShareSessionLimitReached)
        {
            self.log(why);
        }
        fetch
    }

    /// Submits one operation of a request to this node's log, and waits for its commit.
    async fn step(&self, fetch: &ShareFetch, operation: Operation) -> Result<(), Failure> {
        let client = self.node().client.clone();
        let request = Request { client, order: fetch.order(), ..Request::of([operation]) };
        let outcome = hand_over(self.node(), request, None).outcome(self.deadline()).await;
        if let Err(failure) = &outcome
            && failure.is_lasting()
        {
            let group = shortened(fetch.queue().as_str());
            self.log(&format_args!("the group {group:?}: {failure}"));
        }
        outcome.map(drop)
    }

    /// Submits the acknowledgements, and returns the refusals.
    async fn acknowledge(&self, fetch: &ShareFetch) -> Vec<(SharePartition, Refusal)> {
        let mut steps = Vec::new();
        for (partition, operation) in fetch.acknowledgements() {
            steps.push(async move {
                let operation = match operation {
                    Ok(operation) => operation,
                    Err(refusal) => return Some((partition, refusal)),
                };
                match self.step(fetch, operation).await {
                    Ok(()) => None,
                    Err(failure) => Some((partition, ShareFetch::refusal_of(&failure))),
                }
            });
        }
        let refusals: Vec<_> = stream::iter(steps).buffered(IN_FLIGHT_MAX).collect().await;
        refusals.into_iter().flatten().collect()
    }

    /// Waits for jobs, until the time is up or the client has closed the connection.
    async fn await_jobs(&self, fetch: &ShareFetch) -> FetchedJobs {
        let Some(demand) = fetch.demand() else { return Ok(None) };
        let until = Instant::now() + demand.wait.min(WAIT_MAX);
        let paced = async {
            let result = self.acquire(fetch, until).await;
            // After an early answer without jobs, the client would ask again at once. That helps
            // only if another node leads.
            let has_jobs = matches!(result, Ok(Some(_)));
            if !has_jobs && self.leads() {
                tokio::time::sleep_until(until.into()).await;
            }
            result
        };
        let mut has_closed = self.has_closed.subscribe();
        tokio::select! {
            biased;
            _ = has_closed.wait_for(|has_closed| *has_closed) => Ok(None),
            result = paced => result,
        }
    }

    /// Asks the queue's dispatcher for jobs.
    async fn acquire(&self, fetch: &ShareFetch, until: Instant) -> FetchedJobs {
        let Some(want) = fetch.want() else { return Ok(None) };
        // These are the partitions in which the queue has no cursor yet.
        if !fetch.unbegun().is_empty() {
            self.begin_queue(fetch).await?;
        }
        let acquired = self.context.acquire_jobs(fetch.queue(), want, fetch.order().term, until);
        acquired.await.map_err(refusal_of_read)
    }

    /// Gives the queue a cursor in each partition that lacks one. Its settings say where.
    async fn begin_queue(&self, fetch: &ShareFetch) -> Result<(), Refusal> {
        let view = self.local_view().await?;
        let queue = view.catalog.queue(fetch.queue().as_str());
        let start = queue.map(|queue| start_of(queue.stored_settings())).unwrap_or_default();
        drop(view);
        let cursors = self.context.cursors(fetch.unbegun().to_vec(), start, self.deadline()).await;
        let begin = QueueAction::Begin(cursors.map_err(refusal_of_read)?);
        let begun = self.step(fetch, Operation::of_queue(fetch.queue(), begin)).await;
        begun.map_err(|failure| Code::KafkaStorageError.because(failure.to_string()))
    }
}
