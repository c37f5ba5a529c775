//! Refusals that depend on the log. Such a refusal is a read: "the stream does not exist" says
//! something about the cluster, and the client will not ask again.
//!
//! A leader decides by the end of its own log, which can mislead it in two ways:
//! 1. It is deposed and does not know it. The next leader has created the stream.
//! 2. Its last entry deletes the stream, and is never committed.
//!
//! So the answer waits for a read *barrier*, a round of heartbeats that confirms the leader, and
//! for the commit of the entry at which it was decided. Then it is *proved*.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tercet_raft::{BarrierId, LogPos, Raft, RoleKind, Time};

use crate::io::{Effect, SubmitError, Submitted};
use crate::{Command, Request};

/// The first id of the barriers for refusals. The tags of a driver stay below it.
pub(super) const FIRST_BARRIER: u64 = 1 << 63;
/// How long answers are held. Without a limit they would pile up while nothing commits.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The answer to a submit that appends nothing.
pub(super) type AnswerWithoutEntry = Result<Submitted, SubmitError>;

/// Returns whether an answer is final, and could be another one at a leader with a later log.
pub(super) const fn is_read(request: &Request, answer: &AnswerWithoutEntry) -> bool {
    let Err(why) = answer else {
        // "The member is already as you ask" can be stale. A committed request stays committed.
        return matches!(request.command, Command::Member(_));
    };
    match why {
        SubmitError::Conflict { .. }
        | SubmitError::Stream(_)
        | SubmitError::KeyReused
        | SubmitError::Deleted(_)
        | SubmitError::KeyExpired
        | SubmitError::Member(_) => true,
        // A revocation counts before its commit (`revocations.rs`). After the others, a client
        // retries.
        SubmitError::Revoked
        | SubmitError::NotLeader
        | SubmitError::Transferring
        | SubmitError::Quarantined
        | SubmitError::Overloaded
        | SubmitError::TooManyRequests
        | SubmitError::DiskFull
        | SubmitError::Outrun(_)
        | SubmitError::Repairing
        | SubmitError::LeadershipLost
        | SubmitError::NoReserve { .. }
        | SubmitError::CatchingUp
        | SubmitError::Fenced => false,
    }
}

/// The answers that share one barrier, each with the tag of its submit.
#[derive(Debug)]
struct HeldAnswers {
    answers: Vec<(u64, AnswerWithoutEntry)>,
    /// The leader's term, and the last index of its log when it decided.
    decided_at: LogPos,
    /// The result of the barrier, once it is known.
    is_confirmed: Option<bool>,
    expires_at: Time,
}

/// The answers that are decided and not given yet, by the id of their barrier.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    held: BTreeMap<u64, HeldAnswers>,
    barrier_count: u64,
}

impl Refusals {
    /// Holds answers that are true at the end of this leader's log. Returns the barrier to request.
    pub(super) fn hold(
        &mut self,
        now: Time,
        raft: &Raft,
        answers: Vec<(u64, AnswerWithoutEntry)>,
    ) -> BarrierId {
        let id = FIRST_BARRIER + self.barrier_count;
        self.barrier_count += 1;
        let decided_at = LogPos { term: raft.term(), index: raft.last().index };
        let expires_at = now.after(TIMEOUT);
        self.held.insert(id, HeldAnswers { answers, decided_at, is_confirmed: None, expires_at });
        BarrierId(id)
    }

    pub(super) fn end_barrier(&mut self, id: BarrierId, is_confirmed: bool) {
        if let Some(held) = self.held.get_mut(&id.0) {
            assert!(held.is_confirmed.replace(is_confirmed).is_none(), "a barrier ends once");
        }
    }

    /// Gives the answers that are proved. Where the proof has failed, the client is told to retry.
    pub(super) fn answer(&mut self, now: Time, raft: &Raft, effects: &mut VecDeque<Effect>) {
        // The loop ends at the first answers whose proof may still succeed.
        while let Some(first) = self.held.first_entry() {
            let HeldAnswers { decided_at, is_confirmed, expires_at, .. } = *first.get();
            let leads = raft.role() == RoleKind::Leader && raft.term() == decided_at.term;
            let is_proved =
                leads && is_confirmed == Some(true) && raft.commit() >= decided_at.index;
            if !is_proved && leads && is_confirmed != Some(false) && now < expires_at {
                return;
            }
            effects.extend(first.remove().answers.into_iter().map(|(tag, answer)| {
                let result = if is_proved { answer } else { Err(SubmitError::NotLeader) };
                Effect::Submitted { tag, result }
            }));
        }
    }
}
