//! A worker. It repeats an acquisition under the same lease, as the native clients do, or is a member of a Kafka
//! group, which asks only the leader.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use tercet_raft::{NodeId, Random, Time};
use tercet_streams::{
    Action, ConsumerName, Delivery, Holder, Name, Operation, QueueAction, QueueScope, Verdict,
    WaitTicket, Want,
};

use super::share::{Member, Sessions};
use crate::swarm::run::Found;
use crate::swarm::streams::requests::name;
use crate::swarm::watch::Watch;
use crate::world::World;

/// How long a worker waits at one node.
const WAIT: Duration = Duration::from_millis(500);

/// A new wait at a node, and the term for which its requests are.
type Wait = (NodeId, WaitTicket, Want, Option<u64>);
type Verdicts = Vec<(Range<u64>, Verdict)>;

/// The inputs and the requests of one step of a worker.
pub(super) struct Turn<'a> {
    pub(super) world: &'a World,
    pub(super) random: &'a mut Random,
    pub(super) sessions: &'a mut Sessions,
    pub(super) watch: &'a mut Watch,
    pub(super) has_mishaps: bool,
    /// The ticket for a new wait.
    pub(super) ticket: WaitTicket,
    pub(super) wait: Option<Wait>,
    /// The requests to send, each with the term for which it is.
    pub(super) requests: Vec<(Vec<Operation>, Option<u64>)>,
}

/// A worker's step after its work.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Ending {
    Renews,
    Crashes,
    /// It releases all its jobs, as the end of a session does.
    Closes,
    /// It repeats its request without a name.
    Repeats,
    Acknowledges,
}

#[derive(Debug)]
pub(super) struct Worker {
    pub(super) queue: ConsumerName,
    member: Option<Member>,
    /// The lease of a native worker, until it has acknowledged the jobs.
    lease: Option<Holder>,
    ticket: Option<WaitTicket>,
    delivery: Option<Delivery>,
    next_at: Time,
}

impl Worker {
    pub(super) fn new(queue: ConsumerName, topic: Name, random: &mut Random) -> Self {
        let member =
            random.chance(30).then(|| Member::new(queue.clone(), topic, random.below(u64::MAX)));
        Self { queue, member, lease: None, ticket: None, delivery: None, next_at: Time(0) }
    }

    pub(super) fn waits_with(&self, ticket: WaitTicket) -> bool {
        self.ticket == Some(ticket)
    }

    pub(super) fn take(&mut self, delivery: Delivery, now: Time, random: &mut Random) -> Found {
        if let Some(member) = &mut self.member {
            member.check_response(&delivery)?;
        }
        let work_ms = if random.chance(10) { 2_500 } else { 40 };
        self.ticket = None;
        self.delivery = Some(delivery);
        self.next_at = now.after(Duration::from_millis(random.below(work_ms)));
        Ok(())
    }

    pub(super) fn act(&mut self, turn: &mut Turn<'_>) {
        if turn.world.now() < self.next_at {
            return;
        }
        match self.delivery.take() {
            Some(delivery) => self.finish(delivery, turn),
            None => self.wait(turn),
        }
    }

    fn wait(&mut self, turn: &mut Turn<'_>) {
        self.ticket = Some(turn.ticket);
        self.next_at = turn.world.now().after(WAIT);
        let limit = 1 << turn.random.below(5);
        if let Some(member) = &mut self.member {
            member.fetch(turn, limit);
            return;
        }
        let ids = turn.world.node_ids();
        let id = ids[usize::try_from(turn.random.below(ids.len() as u64)).expect("few nodes")];
        let holder = *self.lease.get_or_insert(Holder::of_lease(2 * turn.ticket.0));
        let scope = QueueScope::Prefixes(Arc::new([String::new()]));
        let want = Want { holder, limit, bytes_max: usize::MAX, lease: None, scope };
        turn.wait = Some((id, turn.ticket, want, None));
    }

    fn finish(&mut self, delivery: Delivery, turn: &mut Turn<'_>) {
        let ending = match turn.random.below(100) {
            _ if !turn.has_mishaps => Ending::Acknowledges,
            0..10 => Ending::Renews,
            10..15 => Ending::Crashes,
            15..18 => Ending::Closes,
            18..25 => Ending::Repeats,
            _ => Ending::Acknowledges,
        };
        let mut verdicts = Vec::new();
        for (job, _) in &delivery.jobs {
            verdicts.push((job.seq..job.seq + 1, verdict(job.seq, ending, turn)));
        }
        match ending {
            Ending::Crashes => {}
            Ending::Closes => self.close(&delivery, turn),
            Ending::Renews | Ending::Acknowledges => self.acknowledge(&delivery, verdicts, turn),
            Ending::Repeats => {
                self.acknowledge(&delivery, verdicts.clone(), turn);
                self.acknowledge(&delivery, verdicts, turn);
            }
        }
        if ending == Ending::Renews {
            self.delivery = Some(delivery);
        } else {
            self.lease = None;
        }
    }

    fn close(&mut self, delivery: &Delivery, turn: &mut Turn<'_>) {
        if let Some(member) = &mut self.member {
            return member.acknowledge(turn, delivery.stream_id, Vec::new(), true);
        }
        let release = QueueAction::ReleaseAll(self.lease.expect("it has jobs"));
        turn.requests.push((vec![Operation::of_queue(&self.queue, release)], None));
    }

    /// A native worker appends a result for each job that it accepts.
    fn acknowledge(&mut self, delivery: &Delivery, verdicts: Verdicts, turn: &mut Turn<'_>) {
        let Delivery { stream, stream_id, .. } = delivery;
        if let Some(member) = &mut self.member {
            return member.acknowledge(turn, *stream_id, verdicts, false);
        }
        let accepted = verdicts.iter().filter(|(_, verdict)| *verdict == Verdict::Accept);
        let results = accepted.map(|(seqs, _)| bytes::Bytes::from(format!("{stream} {seqs:?}")));
        let records = Vec::from_iter(results.map(Into::into));
        let mut request = Vec::new();
        if !records.is_empty() {
            let append = Action::Append { records, expect_next: None };
            request.push(Operation::new(name("results"), append));
        }
        let action = QueueAction::Acknowledge(self.lease.expect("it has jobs"), verdicts);
        request.push(Operation::of_jobs(&self.queue, (stream, *stream_id), action));
        turn.requests.push((request, None));
    }
}

/// Each thirteenth job always fails.
fn verdict(seq: u64, ending: Ending, turn: &mut Turn<'_>) -> Verdict {
    match turn.random.below(20) {
        _ if ending == Ending::Renews => Verdict::Renew(None),
        _ if seq.is_multiple_of(13) => Verdict::Release(None),
        0 if turn.has_mishaps => {
            Verdict::Release(Some(Duration::from_millis(turn.random.below(500))))
        }
        1 if turn.has_mishaps => Verdict::Reject,
        _ => Verdict::Accept,
    }
}
