//! How a member deals with other generations of its cluster.
//!
//! A *generation* is the life of a cluster between two recoveries. When too many nodes are lost, an
//! operator lets the next one begin from the log of one node, the *survivor*. That node asks the
//! others, in numbered *rounds*, whether they give up their logs (docs/internals/rejoin.md, "When
//! more than a minority is lost").
//!
//! A member gives up its log in two cases only: all nodes, including this one, agree that its
//! generation ends; or a majority has a leader in a later generation.

use std::collections::BTreeMap;
use std::time::Duration;

use tercet_raft::{HardState, NodeId, Time};

use crate::forming::{Consent, Standing, lives_in};
use crate::identity::{Generation, Identity, IdentityState};

/// After its last question, a survivor is still mentioned in the status for this time.
const SPOKEN_OF: Duration = Duration::from_secs(3);

/// The state of a member's core at the time of a survivor's question.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CoreView {
    /// Whether the member leads or hears a leader, and that leader can commit.
    pub(crate) is_in_touch: bool,
    pub(crate) hard_state: HardState,
    /// The number of entries in the member's log that the survivor lacks.
    pub(crate) ahead: u64,
}

/// The knowledge of a member about other generations.
#[derive(Clone, Hash, Debug, Default)]
pub(crate) struct OtherGenerations {
    asked: Option<Asked>,
    /// The latest answers of peers that belong to a later generation.
    later: BTreeMap<NodeId, Standing>,
    /// A peer that has a leader in another generation with this one's number, and that number.
    namesake: Option<(NodeId, u64)>,
}

/// The latest question of a survivor, whether this member gives up its generation.
#[derive(Clone, Hash, Debug)]
struct Asked {
    by: NodeId,
    generation: Generation,
    /// The time of the question.
    at: Time,
    /// The round of the question.
    round: u64,
    /// The time since which the survivor has been asking, while this member has neither heard a
    /// leader nor voted for another node.
    leaderless_since: Time,
    /// The member's term and vote at the time of the question. `consent` was the answer.
    hard_state: HardState,
    consent: Consent,
}

impl OtherGenerations {
    /// Returns the answer to a node's question. A survivor names the generation that it `begins`.
    /// This member agrees if it has no entries that the survivor lacks, and has been asked for at
    /// least the time `patience` without hearing a leader.
    pub(crate) fn on_ask(
        &mut self,
        now: Time,
        patience: Duration,
        (by, round): (NodeId, u64),
        begins: Option<Generation>,
        own: &Identity,
        core: CoreView,
    ) -> Consent {
        // A quarantined node does not count as proof that the cluster works: the leader that it
        // hears may have no majority.
        let not_agreed = if core.is_in_touch && own.state == IdentityState::Voter {
            Consent::Lives
        } else {
            Consent::Waits
        };
        let Some(generation) = begins.filter(|begins| own.generation.is_followed_by(begins)) else {
            return not_agreed;
        };
        // This member may vote for itself while it waits, because it campaigns when it hears no
        // leader.
        let votes_for_itself = core.hard_state.vote == Some(own.node);
        // The wait goes on from the last question only if nothing has happened since.
        let before = self.asked.take().filter(|asked| {
            (asked.by, asked.generation) == (by, generation)
                && !core.is_in_touch
                && (asked.hard_state == core.hard_state || votes_for_itself)
        });
        let leaderless_since = before.map_or(now, |asked| asked.leaderless_since);
        let consent = if core.is_in_touch || now.since(leaderless_since) < patience {
            not_agreed
        } else if core.ahead > 0 {
            Consent::Ahead { entries: core.ahead }
        } else {
            Consent::Agrees
        };
        let at = now;
        let hard_state = core.hard_state;
        self.asked =
            Some(Asked { by, generation, at, round, leaderless_since, hard_state, consent });
        consent
    }

    /// Returns whether this member still agrees when the survivor reports that all nodes agreed in
    /// this round. The member may have voted, heard a leader or stored an entry since its answer.
    pub(crate) fn still_agrees(
        &self,
        (by, round): (NodeId, u64),
        generation: Generation,
        core: CoreView,
    ) -> bool {
        let stands = |asked: &Asked| {
            (asked.by, asked.round, asked.generation) == (by, round, generation)
                && asked.consent == Consent::Agrees
                && asked.hard_state == core.hard_state
        };
        self.asked.as_ref().is_some_and(stands) && !core.is_in_touch && core.ahead == 0
    }

    /// Records which generation a peer belongs to. Returns a later generation if a majority has a
    /// leader in it. This member's generation has then ended without it.
    pub(crate) fn on_answer(
        &mut self,
        from: NodeId,
        standing: Standing,
        own: &Identity,
    ) -> Option<Generation> {
        let Standing::Known { cluster_id, generation, consent, .. } = standing else { return None };
        let has_same_number =
            generation.number == own.generation.number && generation.is_related(&own.generation);
        if has_same_number && Some(cluster_id) != own.cluster_id && consent == Consent::Lives {
            self.namesake = Some((from, generation.number));
        }
        if !own.generation.is_followed_by(&generation) {
            return None;
        }
        self.later.insert(from, standing);
        let has_ended = lives_in(cluster_id, self.later.values());
        has_ended.then_some(generation)
    }

    /// Records that a peer belongs to this node's own generation.
    pub(crate) fn on_own_generation(&mut self, from: NodeId) {
        self.namesake.take_if(|(peer, _)| *peer == from);
        if !self.later.is_empty() {
            self.later.remove(&from);
        }
    }

    /// Forgets a survivor that has stopped asking.
    pub(crate) fn forget(&mut self, now: Time) {
        self.asked = self.asked.take().filter(|asked| now.since(asked.at) < SPOKEN_OF);
    }

    /// Returns a sentence for people about the survivor that is asking, if there is one.
    pub(crate) fn recovery(&self) -> Option<String> {
        if let Some((peer, number)) = self.namesake {
            return Some(format!(
                "{peer} has a leader in another generation {number}, from another restore or recovery than \
                 this node's. If that is the right one, stop this node, move its directory away, and start \
                 it again"
            ));
        }
        let Asked { by, generation, consent, .. } = self.asked.as_ref()?;
        let how = match generation.digest() {
            Some(_) => "restored from a backup",
            None => "recovered with a loss (`tercet recover`)",
        };
        Some(format!(
            "{by} was {how}, and waits to begin generation {} of the cluster from its log: {}",
            generation.number,
            consent.of("this node", *by)
        ))
    }
}
