//! The operator of a script, who adds, replaces and removes members. The lab has one machine for
//! each name: a new machine ends the one that had the name before.

use tercet_raft::NodeId;

use super::clients::{word, words};
use super::{DynRunner, LIMIT, Progress, Stepped};
use crate::ast::{Change, ClientState, NodeRef, NodeRefs, Outcome};
use crate::backend::{ClientAnswer, NodeView, ViewContent, members_of};

impl DynRunner<'_, '_> {
    /// Asks the leader for a change, and starts the machine that the change needs.
    pub(super) fn change_member(
        &mut self,
        change: Change,
        node: &NodeRef,
        nowait: bool,
        expect: &[Outcome],
    ) -> Stepped {
        let at = self.target(None)?;
        let node = self.node(node)?;
        let is_new = match change {
            Change::Add | Change::AddLearner => !self.is_member(node),
            Change::Replace if self.is_member(node) => {
                self.must_be(node, false)?;
                true
            }
            Change::Replace | Change::Remove => false,
        };
        if is_new {
            self.backend.new_machine(node)?;
        }
        let ticket = self.backend.change_member(at, change, node)?;
        if is_new {
            self.backend.start_new(node)?;
            self.backend.freeze(node, self.frozen.contains(&node))?;
        }
        self.changes.push((ticket, format!("{} {node}", change.verb())));
        self.observe()?;
        if nowait {
            return Ok(());
        }
        let answer = self.await_answer(ticket, self.backend.elapsed() + LIMIT)?;
        self.observe()?;
        let Some(wanted) = expect.last() else { return Ok(()) };
        self.checked += 1;
        let told = answer.as_ref().map_or_else(|| "unknown: no answer".to_owned(), words);
        if told.starts_with(word(wanted)) { Ok(()) } else { Err(told.into()) }
    }

    /// Reports the answers to changes that have arrived.
    pub(super) fn hear_operator(&mut self) -> Stepped {
        for (ticket, value) in std::mem::take(&mut self.changes) {
            let Some(answer) = self.backend.answer(ticket)? else {
                self.changes.push((ticket, value));
                continue;
            };
            let state = match answer {
                ClientAnswer::Ok { .. } => ClientState::Ok,
                ClientAnswer::Redirect(_) | ClientAnswer::Refused(_) => ClientState::Refused,
                ClientAnswer::Unknown(_) | ClientAnswer::Values(_) => ClientState::Unknown,
            };
            (self.tell)(Progress::Answered { value, state, text: words(&answer) });
        }
        Ok(())
    }

    pub(super) fn is_member(&self, node: NodeId) -> bool {
        !members_of(&self.views).lacks(node)
    }

    /// Returns the nodes whose processes a step changes. Here `all` means all members.
    pub(super) fn processes(&self, nodes: &NodeRefs) -> NodeRefs {
        if *nodes != NodeRefs::All {
            return nodes.clone();
        }
        let members = self.nodes.iter().copied().filter(|node| self.is_member(*node));
        NodeRefs::Some(members.map(NodeRef::Node).collect())
    }

    /// Fails if a leader has several uncommitted changes. With its rule back, the core would take
    /// them for a bug of its own, and stop.
    pub(super) fn must_have_one_change_at_most(&self) -> Stepped {
        let has_several = |view: &&NodeView| {
            let pending = view.entries().filter(|(index, entry)| {
                *index > view.commit
                    && matches!(entry.content, ViewContent::Member(..) | ViewContent::Readmit(_))
            });
            view.is_leader() && pending.count() > 1
        };
        self.views.iter().find(has_several).map_or(Ok(()), |NodeView { node, .. }| {
            Err(format!("{node} leads with several uncommitted changes: commit them first").into())
        })
    }
}
