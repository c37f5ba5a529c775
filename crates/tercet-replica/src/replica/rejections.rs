//! Entries that followers cannot decode. Only a bug makes one, and it must not stop the cluster: the followers
//! drop it, its leader steps down, and the next leader truncates it. Both sides tell the operator why.

use std::collections::VecDeque;
use std::time::Duration;

use tercet_raft::{Input, NodeId, Time};
use tercet_wal::Disk;

use super::{Log, NodeParts, Replica};
use crate::error::Fatal;
use crate::io::Effect;

/// How long a leader repeats entries that no majority takes.
const STEP_DOWN_AFTER: Duration = Duration::from_secs(2);
/// How long a node's status has the reason afterwards.
const REPORTED_FOR: Duration = Duration::from_mins(1);

#[derive(Default, Debug)]
pub(super) struct Rejections {
    /// Since when no majority takes the entries of this leader.
    blocked_since: Option<Time>,
    /// The latest problem, and until when it is reported.
    problem: Option<(String, Time)>,
}

impl Rejections {
    /// Records that this node has dropped a message because of the entry with this index.
    pub(super) fn note_dropped(
        &mut self,
        now: Time,
        from: NodeId,
        index: u64,
        effects: &mut VecDeque<Effect>,
    ) {
        let text = format!(
            "this node cannot decode entry {index} of {from}, and has dropped it. That is a bug: report it, \
             and stop {from} if it still leads"
        );
        self.report(now, text, effects);
    }

    fn report(&mut self, now: Time, text: String, effects: &mut VecDeque<Effect>) {
        // A leader repeats its entries many times a second.
        if self.problem.as_ref().is_none_or(|(old, _)| *old != text) {
            effects.push_back(Effect::warning(text.clone()));
        }
        self.problem = Some((text, now.after(REPORTED_FOR)));
    }
}

impl<D: Disk> Log<D> {
    /// Steps down if this node leads, and no majority has taken its entries for a while.
    pub(super) fn step_down_if_rejected(
        &mut self,
        host: &mut NodeParts<'_, D>,
    ) -> Result<(), Fatal> {
        self.rejections.problem.take_if(|(_, until)| *until <= host.now);
        let since = self.rejections.blocked_since.take().unwrap_or(host.now);
        let voters = self.raft.blocking_voters();
        // A full disk would refuse the entries of any leader. With frozen timers, nobody would campaign.
        let has_full = !voters.and(self.space.full_peers()).is_empty();
        if voters.is_empty() || has_full || host.config.election_timer_frozen {
            return Ok(());
        }
        if host.now.since(since) < STEP_DOWN_AFTER {
            self.rejections.blocked_since = Some(since);
            return Ok(());
        }
        let names = Vec::from_iter(voters.iter().map(|node| node.to_string())).join(" and ");
        let text = format!(
            "this node has stepped down in term {}, because {names} answered, but did not take its entries: \
             see their logs",
            self.raft.term()
        );
        self.rejections.report(host.now, text, host.effects);
        self.step(host, Input::StepDown)
    }
}

impl<D: Disk> Replica<D> {
    /// Returns a sentence if this node has lately dropped an entry, or stepped down because its peers did.
    pub fn rejection(&self) -> Option<String> {
        self.log()?.rejections.problem.as_ref().map(|(text, _)| text.clone())
    }
}
