//! Answers `ShareFetch` and `ShareAcknowledge`. [`ShareFetch`] has the rules, and this file does the waiting.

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

type FetchedJobs = Result<Option<Reserved<Delivery>>, Refusal>;

impl Client {
    pub(in crate::kafka) async fn share(
        &self,
        request: ShareRequest,
    ) -> Result<ShareResponse, Refusal> {
        let fetch = self.begin_share(request).await?;
        let acknowledged = self.acknowledge(&fetch);
        let fetched = self.await_jobs(&fetch);
        let (unacknowledged, fetched) = match fetch.acknowledges_first() {
            true => (acknowledged.await, fetched.await),
            false => tokio::join!(biased; acknowledged, fetched),
        };
        // After a failure here, the member's leases run out.
        if fetch.closes()
            && let Ok(view) = self.local_view().await
            && let Some(release) = fetch.closing(&view.catalog)
        {
            drop(view);
            let _ = self.step(&fetch, release).await;
        }
        let delivery = fetched.as_ref().map(|jobs| jobs.as_ref().map(|reserved| &reserved.0));
        Ok(fetch.response(unacknowledged, delivery))
    }

    async fn local_view(&self) -> Result<Box<CatalogView>, Refusal> {
        let view = self.node().view(false, self.deadline()).await;
        view.map_err(|error| Code::NotLeaderOrFollower.because(error.message))
    }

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

    /// Hands a step to this node's log.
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
        for (at, operation) in fetch.acknowledgements() {
            steps.push(async move {
                let refusal = match operation {
                    Ok(step) => ShareFetch::refusal_of(&self.step(fetch, step).await.err()?),
                    Err(refusal) => refusal,
                };
                Some((at, refusal))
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
            // The client would ask again without a pause, which helps only if another node leads.
            if !matches!(result, Ok(Some(_))) && self.leads() {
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

    async fn acquire(&self, fetch: &ShareFetch, until: Instant) -> FetchedJobs {
        let Some(want) = fetch.want() else { return Ok(None) };
        if !fetch.unbegun().is_empty() {
            self.begin_queue(fetch).await?;
        }
        let acquired = self.context.acquire_jobs(fetch.queue(), want, fetch.order().term, until);
        acquired.await.map_err(refusal_of_read)
    }

    /// Gives the queue the cursors that it lacks, where its settings say.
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
