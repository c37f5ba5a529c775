//! A member of a share group. Its requests go through the server's rules and sessions, at the leader.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use tercet_kafka::TopicIds;
use tercet_kafka::coordinator::Rights;
use tercet_kafka::shares::{
    Demand, ShareFetch, ShareMember, ShareNode, SharePartition, ShareRequest, ShareSessions,
};
use tercet_raft::{Invariant, NodeId, Time};
use tercet_streams::{Catalog, ConsumerName, Delivery, Name, Operation, QueueAction, Verdict};

use super::catalog_of;
use super::worker::Turn;
use crate::swarm::faults::leader;
use crate::swarm::run::Found;
use crate::swarm::streams::oracle::ensure;

const TOPIC_IDS: TopicIds = TopicIds::of_cluster(0);

/// The sessions of each node, by how often it had been started.
pub(super) type Sessions = BTreeMap<(NodeId, u64), ShareSessions>;

#[derive(Debug)]
pub(super) struct Member {
    identity: ShareMember,
    topic: Name,
    /// The epoch of its next request.
    epoch: i32,
    /// The partitions of its session, by the ids of their streams.
    partitions: BTreeMap<u64, SharePartition>,
    /// The fetch whose response it waits for.
    fetch: Option<ShareFetch>,
}

impl Member {
    pub(super) fn new(queue: ConsumerName, topic: Name, hash: u64) -> Self {
        let rights = Rights { name: String::new(), prefixes: vec![topic.to_string()] };
        Self {
            identity: ShareMember { queue, hash, rights },
            topic,
            epoch: ShareRequest::OPENS,
            partitions: BTreeMap::new(),
            fetch: None,
        }
    }

    /// Sends a request to the leader, and its acknowledgements on to the log.
    fn send(
        &mut self,
        turn: &mut Turn<'_>,
        id: NodeId,
        catalog: &Catalog,
        request: ShareRequest,
    ) -> Option<ShareFetch> {
        let world = turn.world;
        let node = ShareNode {
            catalog,
            topic_ids: TOPIC_IDS,
            term: world.status(id)?.hard_state.term.0,
            leads: true,
            now: world.now().since(Time(0)),
        };
        let group = self.identity.queue.to_string();
        let request = ShareRequest { group, member: self.identity.hash.to_string(), ..request };
        let sessions = turn.sessions.entry((id, world.life(id))).or_default();
        let Ok(fetch) = ShareFetch::begin(request, &self.identity, node, sessions) else {
            turn.watch.count("a share session refused");
            self.epoch = ShareRequest::OPENS;
            return None;
        };
        self.epoch = if fetch.closes() { ShareRequest::OPENS } else { self.epoch + 1 };
        let acknowledgements = fetch.acknowledgements().into_iter().flat_map(|(_, step)| step);
        for step in acknowledgements.chain(fetch.closing(catalog)) {
            turn.requests.push((vec![step], fetch.order().term));
        }
        Some(fetch)
    }

    /// Fetches from the partitions of its topic. With mishaps, it leaves some of them to others.
    pub(super) fn fetch(&mut self, turn: &mut Turn<'_>, records_max: u32) -> Option<()> {
        let id = leader(turn.world)?;
        let catalog = catalog_of(turn.world, id)?;
        let topic = catalog.topic(self.topic.as_str())?;
        let mut wanted = BTreeMap::new();
        for (number, partition) in (0..).zip(&topic.partitions) {
            if !(turn.has_mishaps && turn.random.chance(10)) {
                wanted.insert(partition.id, (TOPIC_IDS.topic_id(topic.id), number));
            }
        }
        if self.epoch == ShareRequest::OPENS {
            self.partitions.clear();
        }
        let added = wanted.iter().filter(|(id, _)| !self.partitions.contains_key(id));
        let partitions = added.map(|(_, at)| (*at, Ok(Vec::new()))).collect();
        let dropped = self.partitions.iter().filter(|(id, _)| !wanted.contains_key(id));
        let forgotten = dropped.map(|(_, at)| *at).collect();
        self.partitions = wanted;
        let demand = Some(Demand { wait: Duration::ZERO, records_max, bytes_max: 100, forgotten });
        let request = ShareRequest { epoch: self.epoch, partitions, demand, ..Default::default() };

        let fetch = self.send(turn, id, &catalog, request)?;
        let want = fetch.want()?;
        let term = fetch.order().term;
        if !fetch.unbegun().is_empty() {
            let cursors = fetch.unbegun().iter().map(|stream| (stream.id, stream.first_seq));
            let begin = Operation::of_queue(fetch.queue(), QueueAction::Begin(cursors.collect()));
            turn.requests.push((vec![begin], term));
        }
        turn.wait = Some((id, turn.ticket, want, term));
        self.fetch = Some(fetch);
        Some(())
    }

    /// Checks that the response to its fetch has these jobs, in a partition of its session, and no others.
    pub(super) fn check_response(&mut self, delivery: &Delivery) -> Found {
        let fetch = self.fetch.take().expect("it has waited");
        let response = fetch.response(Vec::new(), Ok(Some(delivery)));
        let mut told = Vec::new();
        for (at, partition) in &response.partitions {
            for (seqs, count) in &partition.acquired {
                told.extend(seqs.clone().map(|seq| (Some(at), seq, *count)));
            }
        }
        let at = self.partitions.get(&delivery.stream_id);
        let held = delivery.jobs.iter().map(|(record, count)| (at, record.seq, *count));
        ensure(held.eq(told.iter().copied()), Invariant::SameContent, || {
            format!("a member holds {delivery:?}, and is told of {told:?}")
        })
    }

    /// Acknowledges jobs of the stream with an id. With `closes`, its session ends.
    pub(super) fn acknowledge(
        &mut self,
        turn: &mut Turn<'_>,
        stream_id: u64,
        verdicts: Vec<(Range<u64>, Verdict)>,
        closes: bool,
    ) {
        let Some(id) = leader(turn.world) else { return };
        let Some(catalog) = catalog_of(turn.world, id) else { return };
        let epoch = if closes { ShareRequest::CLOSES } else { self.epoch };
        let partitions = [(self.partitions[&stream_id], Ok(verdicts))].into();
        self.send(turn, id, &catalog, ShareRequest { epoch, partitions, ..Default::default() });
    }
}
