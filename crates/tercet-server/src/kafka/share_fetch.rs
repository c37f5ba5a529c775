//! Answers `ShareFetch` and `ShareAcknowledge`. A share group is the queue with its name, so this only translates:
//!
//! ```text
//!  session ─► partitions ─┬─► acknowledgements: a request to this node's log for each partition ─┬─► one response
//!                         └─► the queue's dispatcher: the jobs of one partition ─────────────────┘
//! ```
//! Both run at once, and share a sync. A member holds its jobs in one term, because Kafka's clients acknowledge only
//! at the node from which they have fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::PoisonError;
use std::time::{Duration, Instant};

use futures_util::{StreamExt as _, stream};
use tercet_client::v1;
use tercet_kafka::coordinator::InLog;
use tercet_kafka::host::{in_log, out_of_reach};
use tercet_kafka::shares::{
    Demand, SharePartition, ShareRequest, Shared, SharedPartition, Verdicts,
};
use tercet_kafka::{Code, Failure, Refusal, Topic, encode_page};
use tercet_replica::{
    Catalog, ConsumerName, Delivery, Holder, Name, Operation, Order, PENDING_MAX, QueueAction,
    QueueInfo, QueueRefusal, QueueScope, QueueSettings, Request, SettingsReach, StreamInfo,
    StreamRefusal, Verdict, Want,
};
use tercet_text::shortened;

use super::fetch::{WAIT_MAX, refusal_of_read};
use super::locate::unknown;
use super::{Client, no_such_partition};
use crate::command::Reserved;
use crate::service::groups::rights_of;
use crate::service::queues::holder_hash;
use crate::service::settings::group::{RENEWALS, start_of};
use crate::service::submit::hand_over;

/// The most partitions of a request whose acknowledgements are in flight together.
const IN_FLIGHT_MAX: usize = 256;

/// The name and the id of the stream of each partition.
type Streams = BTreeMap<SharePartition, Result<(Name, u64), Refusal>>;

/// The sender of a request.
struct Member {
    queue: ConsumerName,
    holder: Holder,
    term: u64,
}

/// The partitions and settings that a request needs from the catalog.
#[derive(Default)]
struct Plan {
    streams: Streams,
    lease: Duration,
    may_renew: bool,
    /// The ids of the session's streams, and those in which the queue has not begun yet.
    scope: BTreeSet<u64>,
    unbegun: Vec<StreamInfo>,
    start: v1::QueueStart,
    has_append_time: BTreeSet<u64>,
}

impl Client {
    pub(super) async fn share(&self, request: ShareRequest) -> Result<Shared, Refusal> {
        if request.group.is_empty() || request.member.is_empty() {
            return Err(
                Code::InvalidRequest.because("the name of the group or of the member is empty")
            );
        }
        let queue = self.own_group(&request.group)?;
        let (term, client) = (self.node().progress.borrow().term, &self.node().client);
        let holder = Holder::of_member(holder_hash(client, &request.member), term);
        let member = &Member { queue, holder, term };
        let mut plan = self.plan(&request).await?;
        let (unbegun, closes) =
            (std::mem::take(&mut plan.unbegun), request.epoch == ShareRequest::CLOSES);
        let (plan, named) = (&plan, &request.partitions);
        let steps = named.iter().filter(|(_, it)| !it.as_ref().is_ok_and(Vec::is_empty));
        let steps = Vec::from_iter(steps.map(|(at, verdicts)| async move {
            (*at, self.acknowledge(member, (plan, at), verdicts).await.err())
        }));
        let acknowledged = stream::iter(steps).buffered(IN_FLIGHT_MAX).collect::<Vec<_>>();
        let fetched = async {
            match request.demand.as_ref().filter(|it| it.records_max > 0 && !closes) {
                Some(demand) => self.await_jobs(member, (plan, unbegun), demand).await,
                None => Ok(None),
            }
        };
        // Released jobs come before new ones, so the dispatcher must see them.
        let mut verdicts = named.values().flatten().flatten();
        let (outcomes, fetched) = match verdicts.any(|it| matches!(it.1, Verdict::Release(_))) {
            true => (acknowledged.await, fetched.await),
            false => tokio::join!(biased; acknowledged, fetched),
        };
        if closes {
            self.release_all(member).await;
        }

        let mut partitions =
            BTreeMap::from_iter(named.keys().map(|at| (*at, SharedPartition::default())));
        for (at, refusal) in outcomes {
            partitions.entry(at).or_default().unacknowledged = refusal;
        }
        for (at, stream) in plan.streams.iter().filter(|_| request.demand.is_some()) {
            match (stream, &fetched) {
                (Err(why), _) | (_, Err(why)) => {
                    // A copy of the message for each of many partitions would make the response large.
                    let why = if partitions.len() > IN_FLIGHT_MAX {
                        why.code.because("")
                    } else {
                        why.clone()
                    };
                    partitions.entry(*at).or_default().refusal = Some(why);
                }
                (Ok((_, id)), Ok(Some(Reserved(delivery, _)))) if *id == delivery.stream_id => {
                    fill(
                        partitions.entry(*at).or_default(),
                        delivery,
                        plan.has_append_time.contains(id),
                    );
                }
                (Ok(_), Ok(_)) => {}
            }
        }
        Ok(Shared { lease: plan.lease, partitions })
    }

    /// Checks a request, and takes it as the next one of its session.
    async fn plan(&self, request: &ShareRequest) -> Result<Plan, Refusal> {
        let view = self.node().view(false, self.deadline()).await;
        let view = view.map_err(|error| Code::NotLeaderOrFollower.because(error.message))?;
        let (catalog, rights) = (&view.catalog, rights_of(&self.principal));
        if in_log(catalog.consumer(&request.group), &rights) == InLog::Foreign {
            let why = format!(
                "the group {:?} has topics that this client may not read",
                shortened(&request.group)
            );
            return Err(self.logged(Code::GroupAuthorizationFailed.because(why)));
        }
        let (queue, none) = (catalog.queue(&request.group), BTreeMap::new());
        let stored = queue.map_or(&none, |queue| queue.stored_settings());
        let QueueSettings { lease, topic, .. } = QueueSettings::of(stored);
        let session = (self.port.share_sessions.lock().unwrap_or_else(PoisonError::into_inner))
            .step(self.port.started.elapsed(), (&rights.name, lease), request);
        let session = session.inspect_err(|why| {
            if why.code == Code::ShareSessionLimitReached {
                self.log(why);
            }
        })?;
        let may_renew = stored.get(RENEWALS).is_none_or(|it| it != "false");
        let mut plan = Plan { lease, may_renew, start: start_of(stored), ..Plan::default() };
        let (queue, wanted) =
            (queue.zip(Some(topic.as_ref())), request.demand.as_ref().map(|_| &*session));
        let (leads, ids) = (self.leads(), self.topic_ids());
        for at @ (id, number) in wanted.into_iter().flatten().chain(request.partitions.keys()) {
            let topic = ids.stream_id(*id).and_then(|id| catalog.topic_name(id));
            let stream = match topic {
                _ if !leads => Err(Code::NotLeaderOrFollower.because("")),
                None => Err(unknown(&Topic::Id(*id))),
                // The usual message would tell the name.
                Some(topic) if !rights.may_read(topic.as_str()) => {
                    Err(Code::TopicAuthorizationFailed.because("use another token for this topic"))
                }
                Some(topic) if !SettingsReach::of(stored).has(topic.as_str()) => {
                    Err(Code::TopicAuthorizationFailed
                        .because(out_of_reach(topic.as_str()).message))
                }
                Some(topic) => stream_of(catalog, queue, (topic, *number)),
            };
            if let (Ok((name, id)), Some((queue, _))) = (&stream, queue)
                && session.contains(at)
                && plan.scope.insert(*id)
            {
                plan.unbegun.extend((!queue.has_cursor(*id)).then(|| view.stream(name)).flatten());
                plan.has_append_time.extend(catalog.has_append_time(name).then_some(*id));
            }
            plan.streams.insert(*at, stream);
        }
        Ok(plan)
    }

    /// Hands a step to this node's log, in the member's term.
    async fn step(&self, member: &Member, operation: Operation) -> Result<(), Failure> {
        let (client, order) =
            (self.node().client.clone(), Order { term: Some(member.term), place: None });
        let request = Request { client, order, ..Request::of([operation]) };
        let outcome = hand_over(self.node(), request, None).outcome(self.deadline()).await;
        outcome.map(drop).inspect_err(|failure| {
            if failure.is_lasting() {
                self.log(&format_args!(
                    "the group {:?}: {failure}",
                    shortened(member.queue.as_str())
                ));
            }
        })
    }

    async fn acknowledge(
        &self,
        member: &Member,
        (plan, at): (&Plan, &SharePartition),
        verdicts: &Verdicts,
    ) -> Result<(), Refusal> {
        let (name, id) = plan.streams[at].clone()?;
        let verdicts = verdicts.clone().map_err(|why| Code::InvalidRequest.because(why))?;
        if !plan.may_renew && verdicts.iter().any(|it| matches!(it.1, Verdict::Renew(_))) {
            return Err(Code::InvalidRecordState.because(format!("the group has {RENEWALS}=false")));
        }
        let action = QueueAction::Acknowledge(member.holder, verdicts);
        let outcome =
            self.step(member, Operation::of_jobs(&member.queue, (&name, id), action)).await;
        outcome.map_err(|failure| match failure.of_stream() {
            Some(StreamRefusal::Queue(QueueRefusal::NotHeld(seq))) => Code::InvalidRecordState.because(format!(
                "this member does not hold offset {}: its lease has run out, the leader has changed, or it is \
                 acknowledged already",
                seq - 1
            )),
            Some(StreamRefusal::Queue(_)) => Code::InvalidRecordState.because(failure.to_string()),
            Some(StreamRefusal::NotFound | StreamRefusal::Recreated) => unknown(&Topic::Id(at.0)),
            _ => failure.refusal(),
        })
    }

    /// Releases the jobs of a member that closes its session. After a failure, their leases run out.
    async fn release_all(&self, member: &Member) {
        let holds = |catalog: &Catalog| {
            let partitions =
                catalog.queue(member.queue.as_str()).into_iter().flat_map(|it| it.partitions());
            partitions
                .flat_map(|it| it.1.runs())
                .any(|run| run.state.holder() == Some(member.holder))
        };
        if self.node().inspect(false, self.deadline(), holds).await.unwrap_or(true) {
            let action = QueueAction::ReleaseAll(member.holder);
            let _ = self.step(member, Operation::of_queue(&member.queue, action)).await;
        }
    }

    /// Waits for jobs, until the time is up or the client has closed the connection.
    async fn await_jobs(
        &self,
        member: &Member,
        (plan, unbegun): (&Plan, Vec<StreamInfo>),
        demand: &Demand,
    ) -> Result<Option<Reserved<Delivery>>, Refusal> {
        let until = Instant::now() + demand.wait.min(WAIT_MAX);
        let acquired = async {
            if plan.scope.is_empty() || demand.bytes_max == 0 {
                return Ok(None);
            } else if !unbegun.is_empty() {
                let cursors = self.context.cursors(unbegun, plan.start, self.deadline()).await;
                let action = QueueAction::Begin(cursors.map_err(refusal_of_read)?);
                let begun = self.step(member, Operation::of_queue(&member.queue, action)).await;
                begun.map_err(|failure| Code::KafkaStorageError.because(failure.to_string()))?;
            }
            let want = Want {
                holder: member.holder,
                limit: demand.records_max.min(PENDING_MAX),
                bytes_max: demand.bytes_max as usize,
                lease: None,
                scope: QueueScope::Streams(plan.scope.clone().into()),
            };
            let acquired = self.context.acquire_jobs(&member.queue, want, Some(member.term), until);
            acquired.await.map_err(refusal_of_read)
        };
        let paced = async {
            let result = acquired.await;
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
}

/// Returns the stream of a partition, if the queue exists and may have it. One that was created for a topic has no other.
fn stream_of(
    catalog: &Catalog,
    queue: Option<(QueueInfo<'_>, Option<&Name>)>,
    (topic, number): (&Name, i32),
) -> Result<(Name, u64), Refusal> {
    if queue.is_none_or(|(_, own)| own.is_some_and(|own| own != topic)) {
        return Err(Code::UnknownTopicOrPartition
            .because("the group does not read this topic: join it first"));
    }
    let name = u32::try_from(number).ok().and_then(|number| topic.partition(number));
    name.and_then(|name| catalog.id_of(name.as_str()).map(|id| (name, id)))
        .ok_or_else(no_such_partition)
}

fn fill(partition: &mut SharedPartition, delivery: &Delivery, has_append_time: bool) {
    let (records, mut batches) =
        (Vec::from_iter(delivery.jobs.iter().map(|job| job.0.clone())), Vec::new());
    encode_page(&mut batches, &records, &[], has_append_time);
    let runs = delivery.jobs.chunk_by(|job, next| (job.0.seq + 1, job.1) == (next.0.seq, next.1));
    partition.acquired =
        runs.map(|run| (run[0].0.seq..run[0].0.seq + run.len() as u64, run[0].1)).collect();
    partition.records = batches.into();
}
