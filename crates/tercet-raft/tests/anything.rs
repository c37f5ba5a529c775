//! A core must survive any message in any order: it must not panic or make its own state
//! inconsistent. Raft does not defend against nodes that lie, so a lie may still do other harm.
//!
//! There is one exception. A message whose entries would replace committed ones stops the node,
//! because a node that stops is better than a node that lies. The random test leaves such messages
//! out, and the last test of this file covers them.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proptest::prelude::*;
use proptest::test_runner::TestRunner;
use tercet_raft::invariants::{check_state, check_step};
use tercet_raft::{
    AppendOutcome, BarrierId, Config, ConflictHint, DenyReason, EntryKind, EntryMeta, Envelope,
    Event, FetchOutcome, Incarnation, Index, Input, LogPos, Message, NodeId, Output, Profile, Raft,
    Recovered, RoleKind, Rules, SlotState, Table, Term, Time, WriteId,
};

fn index() -> impl Strategy<Value = Index> {
    prop_oneof![
        20 => (0_u64..12).prop_map(Index),
        1 => Just(Index(u64::MAX)),
        1 => Just(Index(u64::MAX - 1)),
    ]
}

fn term() -> impl Strategy<Value = Term> {
    prop_oneof![30 => (0_u64..8).prop_map(Term), 1 => Just(Term(u64::MAX - 1))]
}

fn pos() -> impl Strategy<Value = LogPos> {
    (term(), index()).prop_map(|(term, index)| LogPos { term, index })
}

fn slot() -> impl Strategy<Value = NodeId> {
    (1_u8..6).prop_map(|slot| NodeId::new(slot).unwrap())
}

fn incarnation() -> impl Strategy<Value = Incarnation> {
    (1_u128..6).prop_map(Incarnation)
}

fn state() -> impl Strategy<Value = SlotState> {
    prop_oneof![
        1 => Just(SlotState::Gone),
        1 => Just(SlotState::Learner),
        1 => Just(SlotState::Joining),
        4 => Just(SlotState::Voter),
    ]
}

fn meta() -> impl Strategy<Value = EntryMeta> {
    let readmit = (slot(), incarnation())
        .prop_map(|(node, incarnation)| EntryKind::Readmit { node, incarnation });
    let member = (slot(), state(), any::<bool>())
        .prop_map(|(node, state, fresh)| EntryKind::Member { node, state, fresh });
    let (payload, noop) = (Just(EntryKind::Payload), Just(EntryKind::Noop));
    let kind = prop_oneof![12 => payload, 2 => noop, 2 => readmit, 1 => member];
    (term(), kind).prop_map(|(term, kind)| EntryMeta { term, kind })
}

fn outcome() -> impl Strategy<Value = AppendOutcome> {
    let hint = prop_oneof![
        index().prop_map(|last| ConflictHint::TooShort { last }),
        (term(), index()).prop_map(|(term, first)| ConflictHint::Term { term, first }),
    ];
    prop_oneof![
        index().prop_map(|last| AppendOutcome::Accepted { last }),
        (pos(), hint).prop_map(|(prev, hint)| AppendOutcome::Rejected { prev, hint }),
    ]
}

fn denied() -> impl Strategy<Value = Option<DenyReason>> {
    prop_oneof![
        4 => Just(None),
        1 => Just(Some(DenyReason::OldTerm)),
        1 => pos().prop_map(|voter_last| Some(DenyReason::OldLog { voter_last })),
        1 => slot().prop_map(|to| Some(DenyReason::AlreadyVoted { to })),
    ]
}

fn fetched() -> impl Strategy<Value = FetchOutcome> {
    prop_oneof![
        1 => meta().prop_map(FetchOutcome::Whole),
        1 => Just(FetchOutcome::Damaged),
        3 => Just(FetchOutcome::Absent),
        1 => Just(FetchOutcome::Trimmed),
    ]
}

fn message() -> impl Strategy<Value = Message> {
    let entries = prop::collection::vec(meta(), 0..4);
    prop_oneof![
        1 => pos().prop_map(|last| Message::PreVote { last }),
        1 => denied().prop_map(|denied| Message::PreVoteReply { denied }),
        1 => (pos(), any::<bool>()).prop_map(|(last, transfer)| Message::Vote { last, transfer }),
        1 => denied().prop_map(|denied| Message::VoteReply { denied }),
        4 => (pos(), entries, index(), 0_u64..9).prop_map(|(prev, entries, commit, round)| {
            Message::Append { prev, entries, commit, round }
        }),
        1 => pos().prop_map(|to| Message::Head { to, table: Table::default() }),
        2 => (0_u64..9, outcome())
            .prop_map(|(round, outcome)| Message::AppendReply { round, outcome }),
        1 => (index(), 0_u64..9).prop_map(|(commit, round)| Message::Heartbeat { commit, round }),
        1 => (0_u64..9).prop_map(|round| Message::HeartbeatReply { round }),
        1 => prop::option::of(outcome()).prop_map(|outcome| Message::LearnerReply { outcome }),
        1 => Just(Message::Rejoin),
        1 => Just(Message::TimeoutNow),
        1 => pos().prop_map(|pos| Message::Fetch { pos }),
        4 => (pos(), fetched()).prop_map(|(pos, outcome)| Message::FetchReply { pos, outcome }),
        1 => (0_u64..4).prop_map(|id| Message::ReadIndex { id }),
        1 => (0_u64..4, prop::option::of(index()))
            .prop_map(|(id, index)| Message::ReadIndexReply { id, index }),
    ]
}

fn envelope() -> impl Strategy<Value = Envelope> {
    (slot(), incarnation(), slot(), prop::option::of(incarnation()), term(), message()).prop_map(
        |(from, from_incarnation, to, to_incarnation, term, message)| {
            // Most messages are addressed correctly.
            let to = if to.slot() < 5 { NodeId::new(1).unwrap() } else { to };
            let from_incarnation = match from_incarnation.0 {
                1..=3 => Incarnation(u128::from(from.slot())),
                _ => from_incarnation,
            };
            let to_incarnation = to_incarnation.filter(|to| to.0 > 4).or(Some(Incarnation(1)));
            Envelope { from, from_incarnation, to, to_incarnation, term, message }
        },
    )
}

fn input() -> impl Strategy<Value = Input> {
    let node = prop::option::of(slot());
    prop_oneof![
        12 => envelope().prop_map(Input::Receive),
        2 => Just(Input::Timeout),
        2 => index().prop_map(|index| Input::Faulty { index }),
        1 => Just(Input::Campaign),
        1 => index().prop_map(|to| Input::Trimmed { to, table: Table::default() }),
        1 => (slot(), state(), any::<bool>())
            .prop_map(|(node, state, fresh)| Input::ChangeMember { node, state, fresh, confirm: fresh }),
        2 => (1_usize..4).prop_map(|count| {
            Input::Propose { sizes: vec![100; count] }
        }),
        1 => (0_u64..4).prop_map(|id| Input::ReadBarrier { id: BarrierId(id) }),
        1 => node.prop_map(|to| Input::TransferLeadership { to }),
        1 => slot().prop_map(|peer| Input::LinkLost { peer }),
    ]
}

/// A core with a disk whose writes finish on request.
struct Driven {
    raft: Raft,
    writes: VecDeque<WriteId>,
    now: Time,
    /// The kinds of events that have occurred.
    met: BTreeSet<&'static str>,
}

impl Driven {
    fn new(profile: Profile, quarantined: bool) -> Self {
        let genesis: BTreeMap<NodeId, Incarnation> =
            (1..=3).map(|n| (NodeId::new(n).unwrap(), Incarnation(u128::from(n)))).collect();
        let config = Config {
            node: NodeId::new(1).unwrap(),
            incarnation: Incarnation(1),
            genesis,
            quarantined,
            profile,
            rules: Rules::default(),
            floor: LogPos::ORIGIN,
            election_timer_frozen: false,
            heartbeat_interval: Duration::from_millis(50),
            election_timeout_min: Duration::from_millis(150),
            election_timeout_max: Duration::from_millis(300),
            seed: 1,
            message_bytes_max: 1000,
            inflight_bytes_max: 2000,
            inflight_messages_max: 4,
            uncommitted_bytes_max: 1000,
        };
        Self {
            raft: Raft::new(config, Recovered::default(), Time(1)),
            writes: VecDeque::new(),
            now: Time(1),
            met: BTreeSet::new(),
        }
    }

    fn step(&mut self, input: Input) {
        let before = self.raft.clone();
        self.raft.step(self.now, input);
        while let Some(output) = self.raft.poll_output() {
            match output {
                Output::Write(write) => self.writes.push_back(write.id),
                Output::SendEntries { envelope, last, .. } => {
                    let sent = Input::Sent { to: envelope.to, last, bytes: 100 };
                    self.raft.step(self.now, sent);
                }
                Output::Forgotten { acknowledged, has } => assert!(acknowledged > has),
                Output::Admit { .. } => self.raft.step(self.now, Input::Admitted),
                Output::Event(event) => self.note(&event),
                Output::Repair { pos } => {
                    let (index, kind) = (pos.index, EntryKind::Payload);
                    self.raft.step(self.now, Input::Repaired { index, kind });
                }
                Output::Send(_)
                | Output::SendFetched { .. }
                | Output::Commit { .. }
                | Output::Accepted { .. }
                | Output::Refused { .. }
                | Output::BarrierReady { .. }
                | Output::BarrierFailed { .. }
                | Output::TransferEnded { .. } => {}
            }
        }
        check_state(&self.raft);
        check_step(&before, &self.raft);
    }

    /// Makes this node the leader. Random messages seldom do.
    fn lead(&mut self) {
        self.step(Input::Campaign);
        for message in [Message::PreVoteReply { denied: None }, Message::VoteReply { denied: None }]
        {
            let (from, to) = (NodeId::new(2).unwrap(), self.raft.node());
            let mut envelope = Envelope {
                from,
                from_incarnation: self.raft.table().disk(from).unwrap(),
                to,
                to_incarnation: None,
                term: self.raft.term(),
                message,
            };
            self.fit(&mut envelope);
            self.step(Input::Receive(envelope));
            self.sync();
        }
    }

    fn sync(&mut self) {
        while let Some(write) = self.writes.pop_front() {
            self.step(Input::Durable { write });
        }
    }

    fn note(&mut self, event: &Event) {
        self.met.insert(event.kind());
        if let Event::Role { role: RoleKind::Leader, .. } = event {
            self.met.insert("leads");
        }
    }

    /// Changes a message so that this core accepts it. Random messages hardly ever fit.
    fn fit(&self, envelope: &mut Envelope) {
        let raft = &self.raft;
        let own = raft.last();
        envelope.from = match raft.leader().filter(|leader| *leader != raft.node()) {
            Some(leader) => leader,
            None => NodeId::new(2 + envelope.from.slot() % 2).unwrap(),
        };
        if let Some(disk) = raft.table().disk(envelope.from) {
            envelope.from_incarnation = disk;
        }
        (envelope.to, envelope.to_incarnation) = (raft.node(), None);
        let ahead = u64::from(envelope.term.0 % 4 == 3);
        envelope.term = Term(raft.term().0 + ahead);
        match &mut envelope.message {
            Message::PreVoteReply { denied: None } => envelope.term = raft.term().next(),
            // A node that asks to be readmitted has a new incarnation.
            Message::Rejoin => envelope.from_incarnation.0 += 100,
            Message::Append { prev, entries, .. } => {
                let base = raft.base().index.0;
                prev.index = Index(base + prev.index.0 % (own.index.0 + 1 - base));
                prev.term = raft.term_at(prev.index).unwrap();
                let least = prev.term.max(Term(1));
                for meta in entries.iter_mut() {
                    meta.term = Term(meta.term.0 % (envelope.term.0 + 1)).max(least);
                }
                entries.sort_by_key(|meta| meta.term);
            }
            Message::Head { to, .. } => {
                to.index = Index(own.index.0 + to.index.0 % 4);
                to.term = Term(to.term.0 % (envelope.term.0 + 1)).max(own.term);
            }
            Message::AppendReply { outcome: AppendOutcome::Accepted { last }, .. }
            | Message::LearnerReply { outcome: Some(AppendOutcome::Accepted { last }) } => {
                // Half of the messages acknowledge the whole log. Otherwise little would be
                // committed.
                let some = Index(last.0 % (own.index.0 + 2));
                *last = if last.0 % 2 == 0 { own.index } else { some };
            }
            Message::AppendReply { outcome: AppendOutcome::Rejected { prev, .. }, .. }
            | Message::LearnerReply { outcome: Some(AppendOutcome::Rejected { prev, .. }) } => {
                prev.index = Index(prev.index.0 % (own.index.0 + 2));
                // A leader only reacts to a rejection of a position in its log.
                prev.term = raft.term_at(prev.index).unwrap_or(prev.term);
            }
            // Most of these messages are about an entry that is corrupt on this node.
            Message::Fetch { pos } | Message::FetchReply { pos, .. } => {
                if let Some(faulty) = raft.status().faulty.last()
                    && pos.index.0 % 4 != 0
                {
                    *pos = faulty.pos;
                }
                if let Message::FetchReply { outcome: FetchOutcome::Whole(meta), .. } =
                    &mut envelope.message
                {
                    meta.term = Term(meta.term.0.min(raft.term().0));
                }
            }
            Message::PreVote { .. }
            | Message::PreVoteReply { .. }
            | Message::Vote { .. }
            | Message::VoteReply { .. }
            | Message::Heartbeat { .. }
            | Message::HeartbeatReply { .. }
            | Message::LearnerReply { outcome: None }
            | Message::TimeoutNow
            | Message::ReadIndex { .. }
            | Message::ReadIndexReply { .. } => {}
        }
    }

    /// Returns whether entries of this message differ from committed ones at the same index.
    fn contradicts_commit(&self, message: &Message) -> bool {
        let committed = self.raft.base().index..=self.raft.commit();
        let differs = |index: Index, term: Term| {
            committed.contains(&index) && self.raft.term_at(index) != Some(term)
        };
        if let Message::Head { to, .. } = message {
            return differs(to.index, to.term);
        }
        let Message::Append { prev, entries, .. } = message else { return false };
        let places = (1..).map(|n| Index(prev.index.0.saturating_add(n)));
        places.zip(entries).any(|(index, meta)| differs(index, meta.term))
    }
}

/// Steps a core with random inputs, some of which are made to fit its state. Writes finish at once
/// or later.
#[test]
fn a_core_survives_anything() {
    let inputs = prop::collection::vec((input(), any::<bool>(), any::<bool>(), 0_u64..400), 1..60);
    let start = (any::<bool>(), prop::bool::weighted(0.2), any::<bool>(), inputs);
    let config =
        ProptestConfig { cases: 500, failure_persistence: None, ..ProptestConfig::default() };
    let met: RefCell<BTreeSet<&str>> = RefCell::default();
    let survives = |(is_modern, quarantined, leads, inputs): (bool, bool, bool, Vec<_>)| {
        let profile = if is_modern { Profile::Modern } else { Profile::Paper };
        let mut driven = Driven::new(profile, quarantined);
        if leads && !quarantined {
            driven.lead();
        }
        for (mut input, fits, synced, ms) in inputs {
            driven.now = driven.now.after(Duration::from_millis(ms));
            if let Input::Faulty { index } = &mut input
                && fits
            {
                *index = driven.raft.last().index;
            }
            if let Input::Trimmed { to, .. } = &mut input {
                *to = (*to).min(driven.raft.applied());
            }
            if let Input::Receive(envelope) = &mut input {
                if fits {
                    driven.fit(envelope);
                }
                if driven.contradicts_commit(&envelope.message) {
                    continue;
                }
            }
            driven.step(input);
            if synced {
                driven.sync();
            }
        }
        met.borrow_mut().append(&mut driven.met);
        Ok(())
    };
    // A test proves nothing about an event that never occurs. If a kind is missing, more cases are
    // run.
    let kinds = [
        "leads",
        "append",
        "append_accepted",
        "append_rejected",
        "truncated",
        "persisted",
        "commit",
        "nextindex",
        "matchindex",
        "vote_granted",
        "vote_denied",
        "pre_vote_granted",
        "pre_vote_denied",
        "vote_received",
        "vote_refused",
        "quorum_lost",
        "transfer_begun",
        "transfer_given_up",
        "state_lost",
        "readmit_appended",
        "rejoin_asked",
        "readmitted",
        "entry_damaged",
        "entry_repaired",
        "never_committed",
        "drop",
    ];
    for _ in 0..200 {
        if let Err(failure) = TestRunner::new(config.clone()).run(&start, survives) {
            panic!("{failure}");
        }
        // The nightly goes on until it has met every event.
        let is_full = std::env::var_os("TERCET_FULL").is_some();
        if !is_full || kinds.iter().all(|kind| met.borrow().contains(kind)) {
            return;
        }
    }
    let met = met.into_inner();
    for kind in kinds {
        assert!(met.contains(kind), "no case met {kind}");
    }
}

/// A leader whose log lacks a committed entry stops the node.
#[test]
#[should_panic(expected = "is committed")]
fn a_leader_that_lacks_what_is_committed_stops_the_node() {
    let mut driven = Driven::new(Profile::Modern, false);
    let append = |from: u8, term: u64, commit: u64| {
        let meta = EntryMeta { term: Term(term), kind: EntryKind::Payload };
        let (prev, entries) = (LogPos::ORIGIN, vec![meta]);
        Input::Receive(Envelope {
            from: NodeId::new(from).unwrap(),
            from_incarnation: Incarnation(u128::from(from)),
            to: NodeId::new(1).unwrap(),
            to_incarnation: None,
            term: Term(term),
            message: Message::Append { prev, entries, commit: Index(commit), round: 1 },
        })
    };
    driven.step(append(2, 1, 1));
    driven.step(append(3, 2, 0));
}
