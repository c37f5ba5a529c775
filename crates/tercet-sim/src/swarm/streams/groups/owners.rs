//! Checks the invariants of the consumer protocol on the states that the log has had of the mixed group.

use std::collections::{BTreeMap, BTreeSet};

use tercet_kafka::Code;
use tercet_kafka::coordinator::{Ask, GroupAnswer, Snapshot};
use tercet_kafka::embedded::owned;
use tercet_kafka::groups::Partitions;
use tercet_raft::Invariant;

use super::history::{Response, State, member_of};
use crate::swarm::run::Found;
use crate::swarm::streams::oracle::ensure;
use crate::swarm::watch::Watch;

/// Partitions, each with the id of its topic.
pub(super) type Set = BTreeSet<(u64, i32)>;

/// The partition for which members commit.
const DEFAULT: (u64, i32) = (0, 0);

pub(super) fn set_of(partitions: &Partitions) -> Set {
    partitions
        .iter()
        .flat_map(|(id, numbers)| numbers.iter().map(|number| (*id, *number)))
        .collect()
}

/// Returns the partitions of each member, with those that it is giving up. A classic group has none.
pub(super) fn owners(snapshot: Option<&Snapshot>) -> BTreeMap<&str, Set> {
    let Some(Snapshot { epochs, assignment: Some(assignment), .. }) = snapshot else {
        return BTreeMap::new();
    };
    let owned = assignment.by_member(|slot| Some(slot.owner?.member));
    epochs
        .iter()
        .map(|(id, epochs)| {
            (id.as_str(), owned.get(&epochs.number).map(set_of).unwrap_or_default())
        })
        .collect()
}

/// Checks that no partition waits for a member that has left to give it up.
pub(super) fn check_leavers(snapshot: &Snapshot) -> Found {
    let Some(assignment) = &snapshot.assignment else { return Ok(()) };
    let revoking =
        assignment.by_member(|slot| Some(slot.owner.filter(|owner| owner.is_revoking)?.member));
    for (id, epochs) in snapshot.epochs.iter().filter(|(_, epochs)| epochs.has_left) {
        let kept = revoking.get(&epochs.number);
        ensure(kept.is_none(), Invariant::Liveness, || format!("{id} has left with {kept:?}"))?;
    }
    Ok(())
}

/// Returns the partitions that a member says it has, if it does.
#[allow(clippy::wildcard_enum_match_arm, reason = "the other calls name no partitions")]
pub(super) fn claim_in(ask: &Ask) -> Option<Set> {
    match ask {
        // A member that leaves has stopped reading, whatever it lists.
        Ask::ConsumerHeartbeat(from) if from.request.of.generation < 0 => Some(Set::new()),
        Ask::ConsumerHeartbeat(from) => from.request.owned.as_ref().map(set_of),
        Ask::Join(joiner) => {
            Some(owned(joiner.request.protocols[0].1.clone()).iter().map(|_| DEFAULT).collect())
        }
        _ => None,
    }
}

impl State {
    fn epoch_of(&self, id: &str) -> Option<i32> {
        Some(self.snapshot.as_ref()?.epochs.get(id)?.current)
    }

    fn owns_default(&self, id: &str) -> bool {
        owners(self.snapshot.as_ref()).get(id).is_some_and(|owned| owned.contains(&DEFAULT))
    }

    fn is_consumer(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.assignment.is_some())
    }

    /// Checks that no epoch falls from this state to the next.
    pub(super) fn check_next(&self, next: &Self, watch: &mut Watch) -> Found {
        match (
            self.snapshot.as_ref().and(next.snapshot.as_ref()),
            self.is_consumer(),
            next.is_consumer(),
        ) {
            (Some(_), false, true) => watch.count("a classic group converted"),
            (Some(_), true, false) => watch.count("a group converted back"),
            _ => {}
        }
        let mut epochs = next.snapshot.iter().flat_map(|snapshot| &snapshot.epochs);
        let rises = epochs.all(|(id, new)| {
            (self.epoch_of(id).unwrap_or(1)..=next.generation).contains(&new.current)
        });
        ensure(rises && self.generation <= next.generation, Invariant::Monotonicity, || {
            format!("{next:?} follows {self:?}")
        })
    }
}

/// Checks a response against the states that were committed at its time.
pub(super) fn check(states: &[State], response: &Response, watch: &mut Watch) -> Found {
    let none = State::default();
    let (state, Some((member, claimed))) =
        (states.last().unwrap_or(&none), member_of(&response.call))
    else {
        return Ok(());
    };
    let id = member.id.as_str();
    let holds = |holds: bool, invariant, what: &str| {
        ensure(holds, invariant, || format!("{what}, and the log has {state:?}"))
    };
    match &response.answer {
        Some(GroupAnswer::Assigned(answer)) => {
            // One store takes several steps, so the log may be past the answer.
            let stored = state.epoch_of(id).filter(|_| state.is_consumer());
            holds(
                answer.epoch <= stored.unwrap_or(state.generation),
                Invariant::Durability,
                "an epoch is given",
            )?;
            let is_owner =
                |given: &Partitions| set_of(given).is_subset(&owners(state.snapshot.as_ref())[id]);
            holds(
                stored != Some(answer.epoch) || answer.partitions.iter().all(is_owner),
                Invariant::ExactlyOnce,
                "a partition is given",
            )
        }
        None if claimed >= 0 && state.is_consumer() => {
            let mut steps =
                states.windows(2).rev().take_while(|pair| pair[0].deletions == state.deletions);
            let loss = steps.find(|pair| pair[0].owns_default(id) && !pair[1].owns_default(id));
            holds(
                loss.and_then(|pair| pair[0].epoch_of(id)) < Some(claimed),
                Invariant::Linearizability,
                "a former owner commits",
            )?;
            if state.epoch_of(id) == Some(claimed) {
                return Ok(());
            }
            watch.count("a commit with an older member epoch");
            holds(state.owns_default(id), Invariant::Linearizability, "an old epoch commits")
        }
        Some(GroupAnswer::Refused(Code::UnknownMemberId)) => {
            // It may have joined again under its id, and then has a higher epoch.
            holds(state.epoch_of(id) != Some(claimed), Invariant::Durability, "a member is unknown")
        }
        Some(_) | None => Ok(()),
    }
}
