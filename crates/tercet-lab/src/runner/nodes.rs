//! The steps that act on nodes: on their processes, clocks, elections and rules.

use std::time::Duration;

use tercet_raft::NodeId;

use super::{DynRunner, ELECTIONS, Progress, StepError, Stepped};
use crate::ast::{MOST_NODES, Mutant, NodeRef, NodeRefs, Pred, Wipe};
use crate::backend::{Backend, Done, LabEvent};
use crate::setup::switch;

impl DynRunner<'_, '_> {
    pub(super) fn node(&self, node: &NodeRef) -> Stepped<NodeId> {
        Ok(self.scene(|scene| scene.node(node))?)
    }

    pub(super) fn nodes(&self, nodes: &NodeRefs) -> Stepped<Vec<NodeId>> {
        match nodes {
            NodeRefs::All => Ok(self.nodes.clone()),
            NodeRefs::Some(_) => Ok(self.scene(|scene| scene.nodes(nodes))?),
        }
    }

    pub(super) fn each(
        &mut self,
        nodes: &NodeRefs,
        mut act: impl FnMut(&mut dyn Backend, NodeId) -> Done,
    ) -> Stepped {
        for node in self.nodes(nodes)? {
            act(&mut self.backend, node)?;
        }
        self.observe()
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.views.iter().any(|view| view.node == node && view.up)
    }

    pub(super) fn must_be(&self, node: NodeId, up: bool) -> Stepped {
        match (self.is_up(node), up) {
            (true, false) => Err(format!("{node} runs: crash {node} first").into()),
            (false, true) => Err(format!("{node} is down: restart {node} first").into()),
            (true, true) | (false, false) => Ok(()),
        }
    }

    pub(super) fn crash(&mut self, nodes: &NodeRefs) -> Stepped {
        let nodes = &self.processes(nodes);
        for node in self.nodes(nodes)? {
            self.must_be(node, true)?;
        }
        self.each(nodes, |backend, node| backend.crash(node))
    }

    pub(super) fn restart(&mut self, nodes: &NodeRefs) -> Stepped {
        let nodes = &self.processes(nodes);
        for node in self.nodes(nodes)? {
            self.must_be(node, false)?;
        }
        self.each(nodes, |backend, node| backend.restart(node))?;
        for node in self.nodes(nodes)? {
            // A new process does not know which timers the script has stopped.
            let frozen = self.frozen.contains(&node);
            self.backend.freeze(node, frozen)?;
        }
        self.observe()
    }

    pub(super) fn pause(&mut self, nodes: &NodeRefs) -> Stepped {
        self.each(&self.processes(nodes), |backend, node| backend.pause(node))
    }

    pub(super) fn resume(&mut self, nodes: &NodeRefs) -> Stepped {
        self.each(&self.processes(nodes), |backend, node| backend.resume(node))
    }

    pub(super) fn wipe(&mut self, nodes: &NodeRefs, what: Wipe) -> Stepped {
        for node in self.nodes(nodes)? {
            self.backend.wipe(node, what)?;
            let down = self.views.iter().find(|view| view.node == node && !view.up);
            // A node that is down cannot report that its log is gone.
            if let Some(view) = down.filter(|_| what != Wipe::Meta) {
                let at = self.backend.elapsed();
                let event =
                    LabEvent::spoken(at, node, view.term, LabEvent::WIPED, "its log is gone");
                (self.tell)(Progress::Event(event));
            }
        }
        self.observe()
    }

    pub(super) fn set_heartbeat(
        &mut self,
        node: &NodeRef,
        interval: Option<Duration>,
        until_stepdown: bool,
    ) -> Stepped {
        let node = self.node(node)?;
        self.must_be(node, true)?;
        self.backend.set_heartbeat(node, interval, until_stepdown)?;
        self.observe()
    }

    pub(super) fn jump_clock(&mut self, node: &NodeRef, by: Duration, backward: bool) -> Stepped {
        let node = self.node(node)?;
        let ms = i64::try_from(by.as_millis()).unwrap_or(i64::MAX);
        Ok(self.backend.jump_clock(node, if backward { -ms } else { ms })?)
    }

    pub(super) fn freeze(&mut self, nodes: &NodeRefs, frozen: bool) -> Stepped {
        // `all` also holds for the nodes that are added later.
        let later = (1..=MOST_NODES).filter_map(NodeId::new).filter(|_| *nodes == NodeRefs::All);
        for node in self.nodes(nodes)?.into_iter().chain(later) {
            if frozen {
                self.frozen.insert(node);
            } else {
                self.frozen.remove(&node);
            }
        }
        self.each(nodes, |backend, node| backend.freeze(node, frozen))
    }

    pub(super) fn elect(&mut self, node: &NodeRef, win: bool) -> Stepped {
        let node = self.node(node)?;
        self.must_be(node, true)?;
        if !win {
            self.backend.campaign(node)?;
            return self.observe();
        }
        let leads = |runner: &Self| {
            let pred = Pred::Leader { negated: false, node: Some(NodeRef::Node(node)), term: None };
            runner.scene(|scene| scene.judge(&pred))
        };
        let mut found = String::new();
        for _ in 0..ELECTIONS {
            self.backend.campaign(node)?;
            self.observe()?;
            let timeout = self.backend.heartbeat() * 4;
            match self.wait_for(timeout, |runner| Ok(leads(runner))) {
                Ok(()) => return Ok(()),
                Err(StepError::Found(text)) => found = text,
                Err(error) => return Err(error),
            }
        }
        Err(format!("{node} did not win within {ELECTIONS} elections: {found}").into())
    }

    pub(super) fn transfer(&mut self, to: Option<&NodeRef>) -> Stepped {
        let to = to.map(|node| self.node(node)).transpose()?;
        let leader = self.node(&NodeRef::Leader)?;
        self.backend.transfer(leader, to)?;
        self.observe()
    }

    /// Breaks a rule of the nodes or of the clients, or restores it.
    pub(super) fn set_mutant(&mut self, mutant: Mutant, on: bool) -> Stepped {
        if mutant == Mutant::ChangesAtOnce && self.rules.changes_at_once && !on {
            self.must_have_one_change_at_most()?;
        }
        match mutant {
            Mutant::StaleReads => self.stale_reads = on,
            Mutant::NoRequestIds => self.no_request_ids = on,
            Mutant::CommitOldTerms
            | Mutant::TruncateAlways
            | Mutant::IgnoreLogInVotes
            | Mutant::SpeakBeforeDurable
            | Mutant::NoPreVote
            | Mutant::ChangesAtOnce
            | Mutant::ChangeBeforeOwnCommit
            | Mutant::NoCheckQuorum => switch(&mut self.rules, mutant, on),
        }
        Ok(self.backend.set_rules(self.rules)?)
    }
}
