//! The requests that wait for the log: submits for their commit, and reads for an applied index.
//! Each of them gets exactly one answer.
//!
//! A *submit* is a client's request with an entry. A *barrier* is a linearizable read that a leader
//! has confirmed. The driver knows each by its *tag*. The *throttle* slows a writer whose topic
//! grows too fast: it holds the answer back for a while, although the entry is committed.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tercet_raft::{Index, Raft, RoleKind, Time};
use tercet_streams::{Hold, TransactionStep};

use crate::dedup::{KEPT_MS, RequestRecord};
use crate::io::{Effect, SubmitError, Submitted};
use crate::{Command, Order, Request, RequestName};

/// The longest time for which the throttle holds an answer back. It is well below the usual
/// timeouts of clients.
pub(super) const HOLD_MAX: Duration = Duration::from_secs(2);

/// The parts of a request that are needed to answer it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requester {
    /// The driver's number for the request.
    pub(super) tag: u64,
    /// Its place among the requests of its connection.
    pub(super) order: Order,
    /// Whether the answer waits until every member has the entry.
    pub(super) wait_all: bool,
    /// Whether it has an idempotency key. The answer then says how long that is remembered.
    pub(super) has_key: bool,
    /// Whether the answer has results: those of operations, or a producer's new epoch.
    pub(super) has_results: bool,
    /// The throttle that delays a successful answer, and the deadline of that delay.
    pub(super) hold: Option<(Hold, Time)>,
}

impl Requester {
    pub(super) fn of(tag: u64, request: &Request) -> Self {
        let gets_epoch = if let Command::Transaction(transaction) = &request.command {
            matches!(
                transaction.step,
                TransactionStep::Init { .. } | TransactionStep::EndEpoch { .. }
            )
        } else {
            false
        };
        Self {
            tag,
            order: request.order,
            wait_all: request.wait_all,
            has_key: matches!(request.name, RequestName::Key(_)),
            has_results: !request.operations().is_empty() || gets_epoch,
            hold: None,
        }
    }
}

/// A submit whose records are in the log, and which has not been answered yet.
#[derive(Clone, Debug)]
pub(super) struct PendingSubmit {
    pub(super) caller: Requester,
    /// The term of its entry, or 0 if that is trimmed.
    pub(super) term: u64,
    /// The index and the results of its entry.
    pub(super) record: RequestRecord,
    /// Whether an earlier attempt has appended the entry.
    pub(super) duplicate: bool,
}

impl PendingSubmit {
    /// Returns the answer to this submit. Its records must be committed.
    pub(super) fn submitted(&self, raft: &Raft, log_time_ms: u64) -> Submitted {
        let RequestRecord { index, first_seq, record_count, time_ms, ref more, .. } = self.record;
        let results =
            [first_seq].into_iter().chain(more.iter().flat_map(|more| more.iter().copied()));
        Submitted {
            first_seq,
            last_seq: (first_seq + u64::from(record_count)).saturating_sub(1),
            term: self.term,
            index,
            duplicate: self.duplicate,
            key_held_ms: self
                .caller
                .has_key
                .then(|| time_ms.saturating_add(KEPT_MS).saturating_sub(log_time_ms)),
            durable_on: raft.durable_on(Index(index)),
            results: if self.caller.has_results { results.collect() } else { Vec::new() },
        }
    }

    fn leadership_lost(self) -> Effect {
        Effect::Submitted { tag: self.caller.tag, result: Err(SubmitError::LeadershipLost) }
    }
}

/// The requests that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// The submits that wait for their entries to be committed, in the order of the log.
    for_commit: VecDeque<PendingSubmit>,
    /// The submits that wait until all members have their committed entries, by index.
    for_all: BTreeMap<u64, Vec<PendingSubmit>>,
    /// The answers to committed submits that the throttle holds back.
    held: Vec<((Hold, Time), Effect)>,
    /// The tags of the confirmed read barriers that wait for an index to be applied, by that index.
    barriers: BTreeMap<u64, Vec<u64>>,
}

impl Waiters {
    /// Lets a submit wait for the entry that is appended now.
    pub(super) fn push(&mut self, pending: PendingSubmit) {
        self.for_commit.push_back(pending);
    }

    /// Lets a submit wait for an entry that is already in the log.
    pub(super) fn attach(&mut self, pending: PendingSubmit) {
        let at =
            self.for_commit.partition_point(|other| other.record.index <= pending.record.index);
        self.for_commit.insert(at, pending);
    }

    /// Answers the submits whose records are durable on a majority, or on all members if they wait
    /// for that. This node need not be part of the majority: committed entries are kept in any
    /// case.
    pub(super) fn answer_submits(
        &mut self,
        raft: &Raft,
        log_time_ms: u64,
        effects: &mut VecDeque<Effect>,
    ) {
        let success = |pending: PendingSubmit| Effect::Submitted {
            tag: pending.caller.tag,
            result: Ok(pending.submitted(raft, log_time_ms)),
        };
        let commit = raft.commit().0;
        while let Some(pending) = self.for_commit.pop_front_if(|next| next.record.index <= commit) {
            let index = pending.record.index;
            // A repeated request may be older than the log.
            let holds = raft.term_at(Index(index)).map_or(0, |term| term.0) == pending.term;
            assert!(holds, "entry {index} of a leader is the one that was submitted");
            if pending.caller.wait_all {
                self.for_all.entry(index).or_default().push(pending);
            } else if let Some(hold) = pending.caller.hold {
                self.held.push((hold, success(pending)));
            } else {
                effects.push_back(success(pending));
            }
        }
        if raft.role() != RoleKind::Leader {
            // Only a leader throttles, so all held answers go out.
            self.release(Time::default(), |_| false, effects);
            // This node cannot know what becomes of the other records.
            self.truncate(0, effects);
            let for_all = std::mem::take(&mut self.for_all).into_values().flatten();
            effects.extend(for_all.map(PendingSubmit::leadership_lost));
        }
        while let Some(first) = self.for_all.first_entry()
            && raft.durable_on(Index(*first.key())).len() == raft.member_count()
        {
            effects.extend(first.remove().into_iter().map(success));
        }
    }

    /// Gives the answers that are held back no longer.
    pub(super) fn release(
        &mut self,
        now: Time,
        is_held: impl Fn(Hold) -> bool,
        effects: &mut VecDeque<Effect>,
    ) {
        let due = self.held.extract_if(.., |((hold, until), _)| *until <= now || !is_held(*hold));
        effects.extend(due.map(|(_, answer)| answer));
    }

    pub(super) const fn has_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// Fails the submits that wait for the commit of an entry from `from` on.
    pub(super) fn truncate(&mut self, from: u64, effects: &mut VecDeque<Effect>) {
        let kept = self.for_commit.partition_point(|pending| pending.record.index < from);
        effects.extend(self.for_commit.drain(kept..).map(PendingSubmit::leadership_lost));
    }

    /// Lets a confirmed read barrier wait until `index` is applied.
    pub(super) fn push_barrier(&mut self, index: u64, tag: u64) {
        self.barriers.entry(index).or_default().push(tag);
    }

    pub(super) fn first_barrier(&self) -> Option<u64> {
        self.barriers.keys().next().copied()
    }

    /// Answers the read barriers that wait for an index up to `applied`.
    pub(super) fn answer_barriers(&mut self, applied: u64, effects: &mut VecDeque<Effect>) {
        let later = self.barriers.split_off(&(applied + 1));
        for tag in std::mem::replace(&mut self.barriers, later).into_values().flatten() {
            effects.push_back(Effect::BarrierDone { tag, confirmed: true });
        }
    }
}
