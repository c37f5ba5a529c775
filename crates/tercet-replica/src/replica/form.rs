//! The replica's side of forming a cluster, and of leaving it for another generation.
//!
//! A *generation* is the life of a cluster between two recoveries. A node without a cluster follows
//! `Forming`. A running member only answers: it tells an asking node which cluster it belongs to,
//! and whether it would give up its log for that of a *survivor*, from which an operator lets the
//! next generation begin. The last position of the survivor's log is that generation's *floor*.

use tercet_raft::{Incarnation, NodeId, NodeSet, Profile, Time};
use tercet_wal::Disk;

use super::{LEADERLESS_TIMEOUTS, LOST_DIR, Replica, ReplicaPhase};
use crate::error::{Fatal, open_failed, removed};
use crate::forming::{FormMessage, FormStep, Formation, ROUND, Standing};
use crate::generations::CoreView;
use crate::identity::{Generation, IdentityState};
use crate::io::{Effect, PeerMessage};

impl<D: Disk> Replica<D> {
    /// Takes an operator's order to form a new cluster of empty nodes. `meant` are the members that
    /// the operator expects, or none if any will do.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn order_forming(&mut self, meant: NodeSet, now: Time) -> Result<Formation, Fatal> {
        if let Some(why) = &self.fenced {
            return Ok(Formation::Refused(why.clone()));
        }
        match &mut self.phase {
            ReplicaPhase::Forming(forming) => {
                let (formation, steps) = forming.order(meant);
                self.go_on_forming(steps, now)?;
                Ok(formation)
            }
            ReplicaPhase::Running(log) => {
                let own = &self.identity;
                let origin = own.generation.origin.unwrap_or(log.cluster_id);
                let is_founder = own.members.get(&own.node) == Some(&own.incarnation);
                Ok(Formation::Runs { origin, is_founder })
            }
        }
    }

    /// Sends a message about forming or recovering a cluster to a peer.
    pub(super) fn say(&mut self, to: NodeId, message: FormMessage) {
        let incarnation = self.identity.incarnation;
        let message = PeerMessage::Form { incarnation, message };
        self.effects.push_back(Effect::Send { to, message });
    }

    /// Handles a message about forming or recovering a cluster, as a member of a running one.
    pub(super) fn on_form_message(
        &mut self,
        now: Time,
        (from, disk, home): (NodeId, Incarnation, &str),
        message: FormMessage,
    ) -> Result<(), Fatal> {
        let ReplicaPhase::Running(log) = &mut self.phase else { return Ok(()) };
        let own = &self.identity;
        let raft = &log.raft;
        // A leader that cannot commit must not undo a recovery. A leader of the paper's Raft
        // commits nothing until a client asks, so it counts unless a corrupt entry blocks it.
        let commits = raft.committed_own_term()
            || self.config.profile == Profile::Paper && !raft.is_blocked_by_damage();
        let view_for = |begins: &Generation| {
            let floor = begins.floor();
            // A recovery from this directory would cut the log at the same place.
            let is_cut =
                raft.term_at(floor.index) == Some(floor.term) && raft.is_faulty(floor.index.next());
            CoreView {
                is_in_touch: raft.is_in_touch() && commits,
                hard_state: raft.hard_state(),
                ahead: if is_cut { 0 } else { raft.count_after(floor) },
            }
        };
        match message {
            FormMessage::Ask { round, begins, .. } => {
                // A member agrees only after it has heard no leader for this time. It is longer
                // than a round of questions, so a node that votes in a round does not agree in it.
                let patience = self.config.election_timeout_max * LEADERLESS_TIMEOUTS;
                let patience = patience.max(ROUND * 2);
                let core = view_for(&begins.unwrap_or_default());
                let consent = log.others.on_ask(now, patience, (from, round), begins, own, core);
                let standing = Standing::Known {
                    cluster_id: log.cluster_id,
                    generation: own.generation,
                    members: own.members.clone(),
                    version: own.version,
                    voters: raft.table().voters().len(),
                    slots: raft.table().slots.keys().copied().collect(),
                    consent,
                };
                let incarnation = own.incarnation;
                let message = FormMessage::Answer { round, standing };
                let message = PeerMessage::Form { incarnation, message };
                self.effects.push_back(if self.has_route(from, disk, home) {
                    Effect::Send { to: from, message }
                } else {
                    Effect::SendOut { to: from, home: home.to_owned(), message }
                });
                Ok(())
            }
            FormMessage::Agreed { round, generation }
                if log.others.still_agrees((from, round), generation, view_for(&generation)) =>
            {
                Err(self.give_up(
                    generation,
                    &format!("all nodes agree that {from} begins generation {}", generation.number),
                ))
            }
            FormMessage::Answer { standing, .. } => {
                log.note_standing(&standing);
                match log.others.on_answer(from, standing, own) {
                    Some(later) => Err(self.give_up(
                        later,
                        &format!("a majority has a leader in generation {}", later.number),
                    )),
                    None => Ok(()),
                }
            }
            FormMessage::Out { incarnation, is_removed } if incarnation == own.incarnation => {
                if !is_removed {
                    return Err(Fatal::StateLost(format!(
                        "{from} says that another disk has the place of this one: was an older copy \
                         of the directory restored?"
                    )));
                }
                self.identity.state = IdentityState::Removed;
                self.identity_count += 1;
                let stored = self.identity.store(&mut self.disk, self.identity_count);
                stored.map_err(|error| Fatal::Disk(error.to_string()))?;
                Err(Fatal::Removed(removed(self.identity.node.slot())))
            }
            FormMessage::Agreed { .. }
            | FormMessage::Genesis { .. }
            | FormMessage::GenesisAck { .. }
            | FormMessage::Start { .. }
            | FormMessage::Out { .. } => Ok(()),
        }
    }

    /// Carries out the actions that `Forming` has requested.
    pub(super) fn go_on_forming(&mut self, steps: Vec<FormStep>, now: Time) -> Result<(), Fatal> {
        if let Some(FormStep::GiveUp(generation, why)) = steps.last() {
            return Err(self.give_up(*generation, why));
        }
        self.form(steps, now).map_err(open_failed)
    }

    /// Gives up this node's state, because the node belongs to another generation. Returns the
    /// error that stops the replica, so that the node starts again without the state.
    pub(super) fn give_up(&mut self, generation: Generation, why: &str) -> Fatal {
        self.identity = self.identity.without_memory(generation);
        self.identity_count += 1;
        match self.identity.store(&mut self.disk, self.identity_count) {
            Ok(()) => Fatal::StateLost(format!("{why}; what this node had is in {LOST_DIR}/")),
            Err(error) => Fatal::Disk(error.to_string()),
        }
    }
}
