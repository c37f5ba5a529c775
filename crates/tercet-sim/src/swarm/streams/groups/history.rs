//! Compares what the coordinators tell their members with the committed log, across all leaders.
//!
//! An answer is checked against the last state of its group that was committed when it was given, up to the term
//! of its coordinator: a deposed one knows no later entry. One store takes all changes since the one before. So
//! the log must have the state of an answer, *or be past it*, and then can never have another in its place:
//!
//! ```text
//!  7 Completing  <  7 Stable  <  7 Preparing  <  7 without members  <  8 Completing
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

use bytes::Bytes;
use tercet_kafka::Code;
use tercet_kafka::coordinator::{Ask, GroupAnswer, GroupCall, GroupPhase, Snapshot};
use tercet_kafka::groups::MemberId;
use tercet_raft::Invariant;

use super::{GROUPS, MIXED, owners};
use crate::swarm::run::Found;
use crate::swarm::streams::oracle::{Oracle, ensure};
use crate::swarm::watch::Watch;

/// A coordinator's response to a client. Without an answer, it acknowledges a write.
#[derive(Debug)]
pub(super) struct Response {
    pub(super) call: GroupCall,
    pub(super) answer: Option<GroupAnswer>,
    pub(super) term: u64,
}

#[derive(Default, Debug)]
pub(super) struct History {
    groups: BTreeMap<&'static str, Group>,
    /// The last entry that it has seen.
    index: u64,
    /// The unchecked responses, each with the commit index at its time, or with the index of its write.
    unchecked: Vec<(u64, Response)>,
}

#[derive(Default, Debug)]
struct Group {
    /// All states that the log has had, in order.
    states: Vec<State>,
    is_deleted: bool,
    /// How often it was deleted. Its generations then begin anew.
    deletions: u64,
    /// The known facts of each generation, by the number of deletions before it and its own number.
    generations: BTreeMap<(u64, i32), Generation>,
}

#[derive(Default, Debug)]
pub(super) struct State {
    index: u64,
    pub(super) deletions: u64,
    pub(super) generation: i32,
    record: Option<Bytes>,
    pub(super) snapshot: Option<Snapshot>,
}

/// A static member is known by its instance here, because its id changes within a generation.
#[derive(Default, Debug)]
struct Generation {
    members: Option<BTreeSet<String>>,
    joined: BTreeSet<String>,
    assignments: BTreeMap<String, Bytes>,
}

pub(super) fn decode(record: &[u8]) -> Snapshot {
    Snapshot::decode(record).expect("a coordinator stores what it can load")
}

/// Returns the member that a call is from, with the generation that it claims.
pub(super) const fn member_of(call: &GroupCall) -> Option<(&MemberId, i32)> {
    match &call.ask {
        Ask::Heartbeat(of) | Ask::Commit(of, _) | Ask::CommitPending(of, _) => {
            Some((&of.member, of.generation))
        }
        Ask::Sync(request) => Some((&request.of.member, request.of.generation)),
        Ask::Join(joiner) => Some((&joiner.request.member, -1)),
        Ask::ConsumerHeartbeat(from) | Ask::ShareHeartbeat(from) => {
            Some((&from.request.of.member, from.request.of.generation))
        }
        Ask::Leave(_)
        | Ask::Describe
        | Ask::DescribeConsumers
        | Ask::DescribeShare
        | Ask::DeleteOffsets(_)
        | Ask::Delete => None,
    }
}

fn identity(id: &str, instance: Option<&String>) -> String {
    instance.map_or(id, String::as_str).to_owned()
}

/// Returns the place of a phase within its generation.
const fn rank(phase: Option<GroupPhase>) -> u8 {
    match phase {
        Some(GroupPhase::Completing) => 0,
        Some(GroupPhase::Stable | GroupPhase::Assigning | GroupPhase::Reconciling) => 1,
        Some(GroupPhase::Preparing) => 2,
        None => 3,
    }
}

fn ensure_same<T: PartialEq + Debug>(known: &T, new: &T) -> Found {
    ensure(known == new, Invariant::ExactlyOnce, || {
        format!("one generation has {known:?}, and also {new:?}")
    })
}

impl State {
    fn progress(&self) -> (i32, u8) {
        (self.generation, rank(self.snapshot.as_ref().map(|it| it.phase)))
    }

    fn has(&self, id: &str) -> bool {
        self.snapshot.iter().flat_map(|it| &it.members).any(|member| member.0 == id)
    }
}

impl Generation {
    fn learn(&mut self, members: Option<BTreeSet<String>>, joined: Option<String>) -> Found {
        self.joined.extend(joined);
        if let Some(new) = members {
            ensure_same(self.members.get_or_insert_with(|| new.clone()), &new)?;
        }
        let has_all = self.members.as_ref().is_none_or(|all| all.is_superset(&self.joined));
        ensure(has_all, Invariant::ExactlyOnce, || format!("others have joined {self:?}"))
    }

    fn assign(&mut self, member: String, assignment: &Bytes) -> Found {
        ensure_same(
            self.assignments.entry(member).or_insert_with(|| assignment.clone()),
            assignment,
        )
    }
}

impl History {
    /// Checks a response as soon as the oracle knows the entry at `index`.
    pub(super) fn expect(&mut self, index: u64, response: Response) {
        self.unchecked.push((index, response));
    }

    /// Returns the generation and the members that the log has for a group.
    pub(super) fn latest(&self, group: &str) -> (i32, Option<&Snapshot>) {
        let state = self.groups.get(group).and_then(|group| group.states.last());
        state.map_or((0, None), |state| (state.generation, state.snapshot.as_ref()))
    }

    /// Takes the new entries from the oracle, and checks what has waited for them.
    pub(super) fn follow(&mut self, oracle: &Oracle, watch: &mut Watch) -> Found {
        while self.index < oracle.index() {
            self.index += 1;
            for name in GROUPS {
                let group = self.groups.entry(name).or_default();
                let Some(stored) = oracle.state_at(self.index).groups.get(name) else {
                    group.is_deleted = true;
                    continue;
                };
                let record = stored.members.as_ref().map(|(_, record)| record);
                group.take((name, self.index), stored.generation, record, watch).map_err(
                    |mut error| {
                        error.facts =
                            format!("entry {} stores {name}: {}", self.index, error.facts);
                        error
                    },
                )?;
            }
        }
        for (index, response) in self.unchecked.extract_if(.., |(index, _)| *index <= self.index) {
            let Some(group) = self.groups.get_mut(response.call.group.as_str()) else { continue };
            let index = oracle.last_of_term(response.term, index);
            group.check(index, &response, watch).map_err(|mut error| {
                error.facts = format!("{} after entry {index}: {response:?}", error.facts);
                error
            })?;
        }
        Ok(())
    }
}

impl Group {
    /// Takes what the log has at an index.
    fn take(
        &mut self,
        (name, index): (&str, u64),
        generation: i32,
        record: Option<&Bytes>,
        watch: &mut Watch,
    ) -> Found {
        let was_deleted = std::mem::take(&mut self.is_deleted);
        let last = self.states.last().filter(|_| !was_deleted);
        if last.is_some_and(|last| (last.generation, last.record.as_ref()) == (generation, record))
        {
            return Ok(());
        }
        self.deletions += u64::from(was_deleted);
        let (deletions, snapshot) = (self.deletions, record.map(|record| decode(record)));
        let state = State { index, deletions, generation, record: record.cloned(), snapshot };
        if name == MIXED {
            last.map(|last| last.check_next(&state, watch)).transpose()?;
            self.states.push(state);
            return Ok(());
        }
        let (from, to) = (last.map(State::progress), state.progress());
        ensure(from <= Some(to), Invariant::Monotonicity, || format!("{to:?} follows {from:?}"))?;
        if let Some(snapshot) =
            state.snapshot.as_ref().filter(|it| it.phase != GroupPhase::Preparing)
        {
            let known = self.generations.entry((deletions, generation)).or_default();
            let members = (snapshot.members.iter()).map(|(id, profile, assignment)| {
                (identity(id, profile.instance.as_ref()), assignment)
            });
            known.learn(Some(members.clone().map(|(member, _)| member).collect()), None)?;
            for (member, assignment) in members.filter(|_| snapshot.phase == GroupPhase::Stable) {
                known.assign(member, assignment)?;
            }
        }
        self.states.push(state);
        Ok(())
    }

    fn check(&mut self, index: u64, response: &Response, watch: &mut Watch) -> Found {
        if response.call.group == MIXED {
            let committed = self.states.partition_point(|state| state.index <= index);
            return owners::check(&self.states[..committed], response, watch);
        }
        let none = State::default();
        let state = self.states.iter().rfind(|state| state.index <= index).unwrap_or(&none);
        let Some((member, claimed)) = member_of(&response.call) else { return Ok(()) };
        let is_current = state.generation == claimed && state.has(&member.id);
        let has_reached = |generation, phase| state.progress() >= (generation, rank(Some(phase)));
        let holds = |holds: bool, invariant, what: &str| {
            ensure(holds, invariant, || format!("{what}, and the log has {state:?}"))
        };
        match &response.answer {
            Some(GroupAnswer::Joined(joined)) => {
                let is_stored = has_reached(joined.generation, GroupPhase::Completing);
                holds(is_stored, Invariant::Durability, "a generation is given")?;
                let named = |(it, _): &(MemberId, Bytes)| identity(&it.id, it.instance.as_ref());
                let members = Some(&joined.members).filter(|members| !members.is_empty());
                let known = self.generations.entry((state.deletions, joined.generation));
                known.or_default().learn(
                    members.map(|members| members.iter().map(named).collect()),
                    Some(identity(&joined.id, member.instance.as_ref())),
                )
            }
            Some(GroupAnswer::Synced(synced)) => {
                holds(
                    has_reached(claimed, GroupPhase::Stable),
                    Invariant::Durability,
                    "an assignment is given",
                )?;
                watch.count("an assignment given");
                let known = self.generations.entry((state.deletions, claimed)).or_default();
                known.assign(identity(&member.id, member.instance.as_ref()), &synced.assignment)
            }
            None if claimed < 0 => {
                holds(state.snapshot.is_none(), Invariant::Linearizability, "an outsider commits")
            }
            None => {
                watch.count("a commit of a member");
                holds(is_current, Invariant::Linearizability, "a member commits")
            }
            Some(GroupAnswer::Refused(Code::UnknownMemberId)) => {
                watch.count("a member told that it is unknown");
                holds(!state.has(&member.id), Invariant::Durability, "a member is unknown")
            }
            Some(GroupAnswer::Refused(Code::IllegalGeneration)) => {
                holds(!is_current, Invariant::Durability, "a generation is illegal")
            }
            // A sync gets this code also while its group cannot be loaded.
            Some(GroupAnswer::Refused(Code::RebalanceInProgress))
                if matches!(response.call.ask, Ask::Heartbeat(_)) =>
            {
                holds(
                    has_reached(claimed, GroupPhase::Preparing),
                    Invariant::Durability,
                    "a rebalance is announced",
                )
            }
            Some(_) => Ok(()),
        }
    }
}
