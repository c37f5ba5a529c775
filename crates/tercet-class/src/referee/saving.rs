//! The rules for the disk (Figure 2, "persistent state").
//!
//! A missing save is reported when the node crashes. So a student passes the first stages
//! before writing any code that saves.

use tercet_raft::NodeId;

use super::{Checked, Referee, require};
use crate::finding::{Finding, breach};
use crate::protocol::{Exchange, Input, Saved, log_text, vote_text};
use crate::rule::Rule;

pub(super) fn check_start(exchange: &Exchange, nodes: usize) -> Checked {
    if !matches!(exchange.input, Input::Start { .. }) {
        return Ok(());
    }
    let (saved, after) = (&exchange.before, exchange.after());
    require!(after.role == saved.role, StartFromSaved, "started as {}", after.role);
    require!(
        after.term == saved.term,
        StartFromSaved,
        "had saved term {}, and started in term {}",
        saved.term,
        after.term
    );
    require!(
        after.voted == saved.voted,
        StartFromSaved,
        "had saved the vote {}, and started with {}",
        vote_text(saved.voted),
        vote_text(after.voted)
    );
    require!(
        after.log == saved.log,
        StartFromSaved,
        "had saved the log {}, and started with {}",
        log_text(&saved.log),
        log_text(&after.log)
    );
    // A node that is alone knows that its whole log is safe.
    require!(
        after.commit == 0 || nodes == 1,
        StartFromSaved,
        "started with commit index {}, which it cannot know",
        after.commit
    );
    Ok(())
}

impl Referee {
    pub(super) fn note_unsaved(&mut self, exchange: &Exchange, saved: &Saved) {
        if !self.unsaved.contains_key(&exchange.node)
            && let Some(fact) = self.unsaved_promise(exchange, saved)
        {
            let breach = breach(Rule::SaveBeforeSend, format!("crashed, and earlier it {fact}"));
            self.unsaved.insert(exchange.node, Finding::about(exchange, breach));
        }
    }

    /// Returns what a node that crashes had promised without saving it.
    pub(crate) fn crash(&mut self, node: NodeId) -> Option<Finding> {
        self.unsaved.remove(&node).filter(|_| !self.is_off)
    }

    fn unsaved_promise(&self, exchange: &Exchange, saved: &Saved) -> Option<String> {
        let after = exchange.after();
        let commits = after.leads() && after.commit > exchange.before.commit;
        // A leader may send entries before it saves them, but may not count itself (thesis §10.2.1).
        if commits
            && !saved.log.starts_with(&after.log[..after.commit])
            && self.acknowledgers(exchange.node, after.commit).len() < self.majority()
        {
            return Some(format!(
                "counted itself to commit index {}, while its saved log was {}",
                after.commit,
                log_text(&saved.log)
            ));
        }
        // A refusal promises nothing.
        let promise = exchange.sent().find(|sent| sent.body.is_ok() || !sent.body.is_reply())?;
        let sent = format!("sent {} its {}", promise.to, promise.body.kind().name());
        if saved.term != after.term {
            Some(format!("{sent} of term {}, while its saved term was {}", after.term, saved.term))
        } else if saved.voted != after.voted && promise.body.is_of_election() {
            Some(format!(
                "{sent} with the vote {}, while its saved vote was {}",
                vote_text(after.voted),
                vote_text(saved.voted)
            ))
        } else if saved.log != after.log && !after.leads() && !promise.body.is_of_election() {
            Some(format!(
                "{sent} with the log {}, while its saved log was {}",
                log_text(&after.log),
                log_text(&saved.log)
            ))
        } else {
            None
        }
    }
}
