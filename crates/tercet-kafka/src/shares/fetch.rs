//! The rules of a `ShareFetch` or a `ShareAcknowledge`. The caller does what they ask for:
//!
//! ```text
//!  begin ─┬─► acknowledgements: a request to this node's log for each partition ─┬─► closing ─► response
//!         └─► unbegun, want: the queue's dispatcher gives jobs of one partition ─┘
//! ```
//! Kafka's *share group* is the queue with its name. A request acknowledges jobs, and a fetch also
//! has a *demand* for new ones. A partition is *unbegun* while the queue has no cursor in it.
//!
//! A member holds its jobs in one term, because Kafka's clients acknowledge only at the node from
//! which they have fetched.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tercet_replica::Order;
use tercet_streams::{
    Catalog, ConsumerName, Delivery, Holder, Name, Operation, PENDING_MAX, QueueAction, QueueInfo,
    QueueRefusal, QueueScope, QueueSettings, StreamInfo, StreamRefusal, Verdict, Want,
};
use tercet_text::shortened;

use super::{Demand, SharePartition, ShareRequest, ShareResponse, ShareSessions, SharedPartition};
use crate::coordinator::{InLog, Rights};
use crate::host::{in_log, out_of_reach};
use crate::{Code, Failure, Refusal, TopicIds, encode_page};

/// The most partitions of a response that get the message of their refusal. More copies would make
/// it large.
const MESSAGES_MAX: usize = 256;

/// The sender of a request.
#[derive(Debug)]
pub struct ShareMember {
    /// Its group.
    pub queue: ConsumerName,
    /// The hash of its client and its member id.
    pub hash: u64,
    /// The rights of that client.
    pub rights: Rights,
}

/// The node that answers.
#[derive(Clone, Copy, Debug)]
pub struct ShareNode<'a> {
    /// The node's applied state.
    pub catalog: &'a Catalog,
    /// The ids of its cluster's topics.
    pub topic_ids: TopicIds,
    /// Its term.
    pub term: u64,
    /// Whether it leads.
    pub leads: bool,
    /// The time since it started.
    pub now: Duration,
}

#[derive(Clone, Debug)]
struct SharedStream {
    name: Name,
    id: u64,
    has_append_time: bool,
}

/// A request that its session has taken.
#[derive(Debug)]
pub struct ShareFetch {
    request: ShareRequest,
    queue: ConsumerName,
    holder: Holder,
    term: u64,
    lease: Duration,
    may_renew: bool,
    /// The stream of each partition that the request or its session names.
    streams: BTreeMap<SharePartition, Result<SharedStream, Refusal>>,
    /// The ids of the session's streams.
    scope: BTreeSet<u64>,
    /// The partitions in which the queue has no cursor yet.
    unbegun: Vec<StreamInfo>,
}

impl ShareFetch {
    /// Checks a request, and takes it as the next one of its session.
    ///
    /// # Errors
    /// Returns the refusal of the whole request.
    pub fn begin(
        request: ShareRequest,
        member: &ShareMember,
        node: ShareNode<'_>,
        sessions: &mut ShareSessions,
    ) -> Result<Self, Refusal> {
        let ShareMember { queue: name, hash, rights } = member;
        if in_log(node.catalog.consumer(name.as_str()), rights) == InLog::Foreign {
            let group = shortened(name.as_str());
            let why = format!("the group {group:?} has topics that this client may not read");
            return Err(Code::GroupAuthorizationFailed.because(why));
        }
        let queue = node.catalog.queue(name.as_str());
        let no_settings = BTreeMap::new();
        let stored = queue.map_or(&no_settings, |queue| queue.stored_settings());
        let lease = QueueSettings::of(stored).lease;
        let session = sessions.step(node.now, (&rights.name, lease), &request)?;

        let mut streams = BTreeMap::new();
        let mut scope = BTreeSet::new();
        let mut unbegun = Vec::new();
        let fetched = session.iter().filter(|_| request.demand.is_some());
        for at in fetched.chain(request.partitions.keys()) {
            let stream = locate(node, queue, rights, *at);
            if let Ok(SharedStream { name, id, .. }) = &stream
                && session.contains(at)
            {
                let is_new = scope.insert(*id);
                if is_new && queue.is_some_and(|queue| !queue.has_cursor(*id)) {
                    // The list begins at this name, so its first item describes this stream.
                    unbegun.extend(node.catalog.list(name.as_str()).next());
                }
            }
            streams.insert(*at, stream);
        }
        Ok(Self {
            request,
            queue: name.clone(),
            holder: Holder::of_member(*hash, node.term),
            term: node.term,
            lease,
            may_renew: stored.get(QueueSettings::RENEWALS).is_none_or(|value| value != "false"),
            streams,
            scope,
            unbegun,
        })
    }

    /// Returns the member's group.
    pub const fn queue(&self) -> &ConsumerName {
        &self.queue
    }

    /// Returns the order of all its requests to the log: only the leader of this term may take
    /// them.
    pub const fn order(&self) -> Order {
        Order { term: Some(self.term), place: None }
    }

    /// Returns the operation for each partition that has acknowledgements, or their refusal.
    pub fn acknowledgements(&self) -> Vec<(SharePartition, Result<Operation, Refusal>)> {
        let named = self.request.partitions.iter();
        let acknowledged =
            named.filter(|(_, verdicts)| !verdicts.as_ref().is_ok_and(Vec::is_empty));
        acknowledged.map(|(at, _)| (*at, self.acknowledgement(at))).collect()
    }

    fn acknowledgement(&self, at: &SharePartition) -> Result<Operation, Refusal> {
        let stream = self.streams[at].clone()?;
        let verdicts = self.request.partitions[at].clone();
        let verdicts = verdicts.map_err(|why| Code::InvalidRequest.because(why))?;
        let renews = verdicts.iter().any(|(_, verdict)| matches!(verdict, Verdict::Renew(_)));
        if renews && !self.may_renew {
            let why = format!("the group has {}=false", QueueSettings::RENEWALS);
            return Err(Code::InvalidRecordState.because(why));
        }
        let action = QueueAction::Acknowledge(self.holder, verdicts);
        Ok(Operation::of_jobs(&self.queue, (&stream.name, stream.id), action))
    }

    /// Returns the refusal of an acknowledgement that the log has not confirmed.
    pub fn refusal_of(failure: &Failure) -> Refusal {
        match failure.of_stream() {
            Some(StreamRefusal::Queue(QueueRefusal::NotHeld(seq))) => {
                Code::InvalidRecordState.because(format!(
                    "this member does not hold offset {}: its lease has run out, the leader has changed, or it \
                     is acknowledged already",
                    seq - 1
                ))
            }
            Some(StreamRefusal::Queue(_)) => Code::InvalidRecordState.because(failure.to_string()),
            Some(StreamRefusal::NotFound | StreamRefusal::Recreated) => Refusal::unknown_topic_id(),
            _ => failure.refusal(),
        }
    }

    /// Returns whether the fetch must wait for the acknowledgements. Released jobs come before new
    /// ones, so the dispatcher must see them. Otherwise both run at once, and share a sync.
    pub fn acknowledges_first(&self) -> bool {
        let mut verdicts = self.request.partitions.values().flatten().flatten();
        verdicts.any(|(_, verdict)| matches!(verdict, Verdict::Release(_)))
    }

    /// Returns whether it closes its session.
    pub const fn closes(&self) -> bool {
        self.request.epoch == ShareRequest::CLOSES
    }

    /// Returns its demand, if it waits for jobs.
    pub fn demand(&self) -> Option<&Demand> {
        self.request.demand.as_ref().filter(|demand| demand.records_max > 0 && !self.closes())
    }

    /// Returns what to ask the dispatcher for, unless no job can come.
    pub fn want(&self) -> Option<Want> {
        let demand =
            self.demand().filter(|demand| demand.bytes_max > 0 && !self.scope.is_empty())?;
        Some(Want {
            holder: self.holder,
            limit: demand.records_max.min(PENDING_MAX),
            bytes_max: demand.bytes_max as usize,
            lease: None,
            scope: QueueScope::Streams(self.scope.clone().into()),
        })
    }

    /// Returns the streams in which the queue must [begin](QueueAction::Begin) before that.
    pub fn unbegun(&self) -> &[StreamInfo] {
        &self.unbegun
    }

    /// Returns the operation that releases the jobs of a member which closes its session, if it
    /// holds any.
    pub fn closing(&self, catalog: &Catalog) -> Option<Operation> {
        let queue = catalog.queue(self.queue.as_str()).filter(|_| self.closes())?;
        let mut runs = queue.partitions().flat_map(|(_, partition)| partition.runs());
        runs.any(|run| run.state.holder() == Some(self.holder))
            .then(|| Operation::of_queue(&self.queue, QueueAction::ReleaseAll(self.holder)))
    }

    /// Returns the response, with the refusals of acknowledgements and the result of the wait.
    pub fn response(
        &self,
        unacknowledged: Vec<(SharePartition, Refusal)>,
        fetched: Result<Option<&Delivery>, &Refusal>,
    ) -> ShareResponse {
        let named = self.request.partitions.keys();
        let mut partitions = BTreeMap::from_iter(named.map(|at| (*at, SharedPartition::default())));
        for (at, refusal) in unacknowledged {
            partitions.entry(at).or_default().unacknowledged = Some(refusal);
        }
        for (at, stream) in self.streams.iter().filter(|_| self.request.demand.is_some()) {
            match (stream, fetched) {
                (Err(why), _) | (_, Err(why)) => {
                    let has_message = partitions.len() <= MESSAGES_MAX;
                    let why = if has_message { why.clone() } else { why.code.because("") };
                    partitions.entry(*at).or_default().refusal = Some(why);
                }
                (Ok(stream), Ok(Some(delivery))) if stream.id == delivery.stream_id => {
                    fill(partitions.entry(*at).or_default(), delivery, stream.has_append_time);
                }
                (Ok(_), Ok(_)) => {}
            }
        }
        ShareResponse { lease: self.lease, partitions }
    }
}

/// Returns the stream of a partition, if the client may read it and the queue may have it.
fn locate(
    node: ShareNode<'_>,
    queue: Option<QueueInfo<'_>>,
    rights: &Rights,
    at: SharePartition,
) -> Result<SharedStream, Refusal> {
    let (topic_id, number) = at;
    let catalog = node.catalog;
    if !node.leads {
        return Err(Code::NotLeaderOrFollower.because(""));
    }
    let topic = node.topic_ids.stream_id(topic_id).and_then(|id| catalog.topic_name(id));
    let topic = topic.ok_or_else(Refusal::unknown_topic_id)?;
    if !rights.may_read(topic.as_str()) {
        // The usual message would tell the name.
        return Err(Code::TopicAuthorizationFailed.because("use another token for this topic"));
    }
    if queue.is_some_and(|queue| !queue.reach().has(topic.as_str())) {
        return Err(Code::TopicAuthorizationFailed.because(out_of_reach(topic.as_str()).message));
    }
    // A queue that was created for a topic has no other.
    if queue.is_none_or(|queue| queue.own_topic().is_some_and(|own| own != topic.as_str())) {
        let why = "the group does not read this topic: join it first";
        return Err(Code::UnknownTopicOrPartition.because(why));
    }
    let name = u32::try_from(number).ok().and_then(|number| topic.partition(number));
    let name = name.ok_or_else(Refusal::no_such_partition)?;
    let id = catalog.id_of(name.as_str()).ok_or_else(Refusal::no_such_partition)?;
    Ok(SharedStream { has_append_time: catalog.has_append_time(&name), name, id })
}

/// Puts the jobs into a partition's answer: their records, and the ranges of consecutive jobs with
/// the same number of deliveries.
fn fill(partition: &mut SharedPartition, delivery: &Delivery, has_append_time: bool) {
    let records = Vec::from_iter(delivery.jobs.iter().map(|(record, _)| record.clone()));
    let mut batches = Vec::new();
    encode_page(&mut batches, &records, &[], has_append_time);
    partition.records = batches.into();
    for (record, deliveries) in &delivery.jobs {
        match partition.acquired.last_mut() {
            Some((seqs, count)) if seqs.end == record.seq && count == deliveries => seqs.end += 1,
            Some(_) | None => partition.acquired.push((record.seq..record.seq + 1, *deliveries)),
        }
    }
}
