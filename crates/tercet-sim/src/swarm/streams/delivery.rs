//! The guarantees of delivery that Kafka's clients rely on. The model (`model.rs`) says what the rules for
//! sequences decide. This module knows no sequence, and checks that those rules are enough.
//!
//! A client states which request comes before which. The log must have them in that order, without a gap:
//!
//! ```text
//!  sent     A ◄─ B ◄─ C
//!  logged   A B C      A B      A C: a gap      A B B: a duplicate      B A: out of order
//! ```
//! An idempotent producer states this for its batches in a partition, across all connections. Any other
//! states it only for the attempts on one connection, so its records may be there twice.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::Invariant;
use tercet_replica::{Command, Request, RequestName};
use tercet_streams::Operation;

use super::model::Outcome;
use super::oracle::{Label, ensure};
use super::producers::TRANSIENT;
use crate::swarm::run::Found;
use crate::world::OpId;

#[derive(Default, Debug)]
pub(super) struct Delivery {
    /// The request that must be in the log before each of these.
    predecessors: BTreeMap<Label, Label>,
    logged: BTreeSet<Label>,
    /// The requests that have appended records, each with the list that got them.
    appended: BTreeSet<(Label, usize)>,
    /// The refused requests without a name. Each has a label for its one attempt.
    refused: BTreeSet<Label>,
    connections: BTreeMap<u64, Answered>,
}

/// The answers on one connection. Attempts have rising ids.
#[derive(Default, Debug)]
struct Answered {
    first_refused: Option<OpId>,
    last_acknowledged: Option<OpId>,
}

impl Delivery {
    /// Records that `request` may be in the log only after `predecessor`.
    pub(super) fn expect_after(&mut self, predecessor: Option<Label>, request: &Request) {
        self.predecessors.extend(predecessor.map(|before| (Label::of(request), before)));
    }

    /// Checks a request that is committed in an entry of this term.
    pub(super) fn check_entry(
        &mut self,
        request: &Request,
        term: u64,
        outcomes: &[Outcome],
    ) -> Found {
        let label = Label::of(request);
        let missing = self.predecessors.get(&label).filter(|it| !self.logged.contains(it));
        ensure(missing.is_none(), Invariant::Linearizability, || {
            format!("{label:?} has overtaken {missing:?}")
        })?;
        ensure(
            request.order.term.is_none_or(|own| own == term),
            Invariant::Linearizability,
            || format!("{label:?} with {:?} is appended in term {term}", request.order),
        )?;
        if let [Outcome::Appended(list, seq) | Outcome::Stamped(list, seq)] = *outcomes {
            ensure(self.appended.insert((label.clone(), list)), Invariant::ExactlyOnce, || {
                format!("{label:?} is in its stream again, at {seq}")
            })?;
        }
        self.logged.insert(label.clone());
        self.check_not_both(&label)
    }

    /// Checks an attempt that was refused or acknowledged. The answers may come in any order.
    pub(super) fn check_answer(&mut self, op: OpId, request: &Request, is_refused: bool) -> Found {
        if is_refused
            && request.name == RequestName::None
            && !matches!(request.command, Command::Register { .. })
        {
            self.refused.insert(Label::of(request));
            self.check_not_both(&Label::of(request))?;
        }
        // A batch for a missing topic holds up no other. Until that refusal is proved, it may turn into another.
        let is_transient = |it: &Operation| it.stream.split().0 == TRANSIENT;
        let may_be_missing = is_refused && request.operations().iter().any(is_transient);
        let Some((connection, _)) = request.order.place.filter(|_| !may_be_missing) else {
            return Ok(());
        };
        let answered = self.connections.entry(connection).or_default();
        if is_refused {
            answered.first_refused = Some(answered.first_refused.map_or(op, |first| first.min(op)));
        } else {
            answered.last_acknowledged = answered.last_acknowledged.max(Some(op));
        }
        let is_prefix =
            answered.first_refused.is_none_or(|it| answered.last_acknowledged < Some(it));
        ensure(is_prefix, Invariant::Linearizability, || {
            format!("connection {connection} appends after a refusal: {answered:?}")
        })
    }

    fn check_not_both(&self, label: &Label) -> Found {
        let is_both = self.refused.contains(label) && self.logged.contains(label);
        ensure(!is_both, Invariant::ExactlyOnce, || format!("{label:?} is refused, and in the log"))
    }
}
