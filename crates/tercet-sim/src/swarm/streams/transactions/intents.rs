//! The guarantee that programs rely on: a commit has all that its producer has sent in that transaction, and
//! nothing else. The model says what the rules decide. This module knows no epoch and no connection, and checks
//! that those rules are enough, also for requests that arrive late.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tercet_raft::Invariant;
use tercet_streams::TransactionPhase;

use crate::swarm::run::Found;
use crate::swarm::streams::model::{Outcome, State};
use crate::swarm::streams::oracle::{Label, ensure};

/// The transaction and the step for which a producer sends a request. Its repetitions have the same.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Intent {
    pub(super) id: Arc<str>,
    /// A number that no other transaction of the run has.
    pub(super) transaction: u64,
    /// The number of its batches and requests with offsets before this request.
    pub(super) step: u64,
    pub(super) has_content: bool,
}

#[derive(Default, Debug)]
pub(crate) struct Intents {
    by_label: BTreeMap<Label, Intent>,
    /// The transactions and steps that each transactional id has open in the log.
    open: BTreeMap<Arc<str>, BTreeSet<(u64, u64)>>,
}

impl Intents {
    pub(super) fn expect(&mut self, label: Label, intent: Intent) {
        self.by_label.insert(label, intent);
    }

    /// Checks the request of an entry, after which the log has this state.
    pub(crate) fn check_entry(
        &mut self,
        label: &Label,
        outcomes: &[Outcome],
        state: &State,
    ) -> Found {
        let phase = |id: &str| state.transactors.get(id).map(|it| it.phase);
        if let Some(intent) = self.by_label.get(label) {
            let Intent { id, transaction, step, has_content } = intent;
            if phase(id) == Some(TransactionPhase::Open) {
                let is_new = *has_content && !matches!(outcomes, [Outcome::Repeated(_)]);
                self.open
                    .entry(Arc::clone(id))
                    .or_default()
                    .extend(is_new.then_some((*transaction, *step)));
            } else if let Some(content) = self.open.get(id)
                && phase(id) == Some(TransactionPhase::Committed)
            {
                let is_whole = content.iter().copied().eq((0..*step).map(|it| (*transaction, it)));
                ensure(is_whole, Invariant::ExactlyOnce, || {
                    format!("{intent:?} commits {content:?}")
                })?;
            }
        }
        self.forget_ended(state);
        Ok(())
    }

    pub(crate) fn forget_ended(&mut self, state: &State) {
        self.open.retain(|id, _| state.transactors[id].phase == TransactionPhase::Open);
    }
}
