//! A worker. It repeats an acquisition under the same lease, as the native clients do, or is a member of a Kafka
//! group, which asks only the leader.

use std::sync::Arc;
use std::time::Duration;

use tercet_raft::{NodeId, Random, Time};
use tercet_replica::{
    Action, ConsumerName, Delivery, Holder, Operation, QueueAction, QueueScope, Ticket, Verdict,
    Want,
};

use crate::swarm::faults::leader;
use crate::swarm::streams::requests::name;
use crate::world::World;

/// How long a worker waits at one node.
const WAIT: Duration = Duration::from_millis(500);

/// A new wait at a node, and the term for which its requests are.
type Wait = (NodeId, Ticket, Want, Option<u64>);

#[derive(Debug)]
pub(super) struct Worker {
    pub(super) queue: ConsumerName,
    /// The hash of its member id, if it is a member.
    member: Option<u64>,
    /// Its holder, until it has acknowledged the jobs.
    holder: Option<Holder>,
    ticket: Option<Ticket>,
    delivery: Option<Delivery>,
    next_at: Time,
}

impl Worker {
    pub(super) fn new(queue: ConsumerName, random: &mut Random) -> Self {
        let member = random.chance(30).then(|| random.below(u64::MAX));
        Self { queue, member, holder: None, ticket: None, delivery: None, next_at: Time(0) }
    }

    pub(super) fn waits_with(&self, ticket: Ticket) -> bool {
        self.ticket == Some(ticket)
    }

    pub(super) fn take(&mut self, delivery: Delivery, now: Time, random: &mut Random) {
        let work_ms = if random.chance(10) { 2_500 } else { 40 };
        (self.ticket, self.delivery) = (None, Some(delivery));
        self.next_at = now.after(Duration::from_millis(random.below(work_ms)));
    }

    /// Returns a new wait, and the requests to send.
    pub(super) fn act(
        &mut self,
        world: &World,
        (random, serial): (&mut Random, &mut u64),
        has_mishaps: bool,
    ) -> (Option<Wait>, Vec<Vec<Operation>>) {
        if world.now() < self.next_at {
            return (None, Vec::new());
        }
        match self.holder.zip(self.delivery.take()) {
            Some((holder, delivery)) => {
                (None, self.acknowledge(holder, delivery, random, has_mishaps))
            }
            None => {
                *serial += 1;
                self.next_at = world.now().after(WAIT);
                (self.wait(world, Ticket(*serial), random), Vec::new())
            }
        }
    }

    fn wait(&mut self, world: &World, ticket: Ticket, random: &mut Random) -> Option<Wait> {
        self.ticket = Some(ticket);
        let (id, holder, term) = match self.member {
            Some(hash) => {
                let term = world.status(leader(world)?)?.hard_state.term.0;
                (leader(world)?, Holder::of_member(hash, term), Some(term))
            }
            None => {
                let ids = world.node_ids();
                let id = ids[usize::try_from(random.below(ids.len() as u64)).expect("few nodes")];
                (id, self.holder.unwrap_or(Holder::of_lease(2 * ticket.0)), None)
            }
        };
        self.holder = Some(holder);
        let (limit, scope) =
            (1 << random.below(5), QueueScope::Prefixes(Arc::new([String::new()])));
        let bytes_max = if self.member.is_some() { 100 } else { usize::MAX };
        Some((id, ticket, Want { holder, limit, bytes_max, lease: None, scope }, term))
    }

    fn acknowledge(
        &mut self,
        holder: Holder,
        delivery: Delivery,
        random: &mut Random,
        has_mishaps: bool,
    ) -> Vec<Vec<Operation>> {
        let draw = if has_mishaps { random.below(100) } else { u64::MAX };
        let verdict = |seq: u64| match random.below(20) {
            _ if draw < 10 => Verdict::Renew(None),
            _ if seq.is_multiple_of(13) => Verdict::Release(None),
            0 if has_mishaps => Verdict::Release(Some(Duration::from_millis(random.below(500)))),
            1 if has_mishaps => Verdict::Reject,
            _ => Verdict::Accept,
        };
        let seqs = delivery.jobs.iter().map(|(job, _)| job.seq);
        let verdicts = Vec::from_iter(seqs.clone().map(|seq| seq..seq + 1).zip(seqs.map(verdict)));
        let accepted = verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Accept);
        let result =
            |(seqs, _): &(_, _)| bytes::Bytes::from(format!("{} {seqs:?}", delivery.stream)).into();
        let records = Vec::from_iter(accepted.map(result));
        let append = (!records.is_empty() && self.member.is_none()).then(|| {
            Operation::new(name("results"), Action::Append { records, expect_next: None })
        });
        let (stream, action) =
            ((&delivery.stream, delivery.stream_id), QueueAction::Acknowledge(holder, verdicts));
        let request = Vec::from_iter(append.into_iter().chain([Operation::of_jobs(
            &self.queue,
            stream,
            action,
        )]));
        if draw < 10 {
            self.delivery = Some(delivery);
            return vec![request];
        }
        self.holder = None;
        match draw {
            // It has crashed, has closed its session, or repeats its request without a name.
            10..15 => Vec::new(),
            15..18 => vec![vec![Operation::of_queue(&self.queue, QueueAction::ReleaseAll(holder))]],
            18..25 => vec![request.clone(), request],
            _ => vec![request],
        }
    }
}
