//! The actions of a script on a cluster of programs.

use std::time::Duration;

use tercet_lab::ast::{Change, DiskState, Wipe};
use tercet_lab::backend::{
    Backend, ClientAnswer, Done, GateChange, HeldView, LabEvent, NodeView, Ticket, WorldError,
};
use tercet_lab::interrupt;
use tercet_raft::{NodeId, Rules};

use super::{Cluster, Submit};
use crate::program::Expectations;
use crate::protocol::{Input, Saved};

/// Fails an action that [`crate::supports`] refuses before a script starts.
fn unsupported<T>() -> Done<T> {
    Err(WorldError("the protocol for programs has no such step".to_owned()))
}

impl Cluster<'_> {
    /// Returns the disk of a node that is down, for a fault that Raft is not made for.
    fn damage_disk(&mut self, node: NodeId) -> Done<&mut Saved> {
        if self.node(node).process.is_some() {
            return Err(WorldError(format!(
                "{node} runs: crash {node} before its disk loses data"
            )));
        }
        self.referee.is_off = true;
        let text = "has lost saved state, which Figure 2 rules out: no rule is checked from here on. A \
            leader repairs this only if it moves back below what the node had acknowledged";
        let term = self.node(node).state.term;
        self.events.0.push(LabEvent::spoken(self.now, node, term, "notice", text));
        Ok(&mut self.node(node).saved)
    }

    fn changed(&mut self, node: NodeId) -> Done {
        self.update_view(node);
        self.show();
        Ok(())
    }
}

impl Backend for Cluster<'_> {
    fn elapsed(&self) -> Duration {
        self.now
    }

    fn views(&mut self) -> Done<Vec<NodeView>> {
        Ok(self.views.values().cloned().collect())
    }

    fn take_events(&mut self) -> Done<Vec<LabEvent>> {
        if !std::mem::replace(&mut self.has_begun, true) {
            // The story begins with nodes that run.
            let recorder = self.recorder.take();
            let started = self.config.node_ids().into_iter().try_for_each(|node| self.start(node));
            self.config.node_ids().into_iter().for_each(|node| self.update_view(node));
            self.recorder = recorder;
            self.show();
            started?;
        }
        self.show();
        Ok(std::mem::take(&mut self.events).0)
    }

    fn wait_a_little(&mut self, at_most: Duration) -> Done {
        let end = self.now.saturating_add(at_most);
        while let Some(is_changed) = self.step(end)? {
            interrupt::check()?;
            if let Some(recorder) = &self.recorder {
                recorder.borrow().check_length()?;
            }
            if is_changed {
                return Ok(());
            }
        }
        self.now = end;
        Ok(())
    }

    fn patience(&self) -> Duration {
        Duration::ZERO
    }

    fn heartbeat(&self) -> Duration {
        self.config.heartbeat_interval
    }

    fn scale(&self, duration: Duration) -> Duration {
        duration
    }

    fn hidden_progress(&self) -> usize {
        self.replies_seen.1
    }

    fn is_advisory(&self) -> bool {
        self.expectations == Expectations::Advisory
    }

    fn must_recover(&self) -> bool {
        !self.referee.is_off
    }

    fn crash(&mut self, node: NodeId) -> Done {
        if let Some(finding) = self.referee.crash(node) {
            return Err(self.fail(finding));
        }
        self.node(node).paused = None;
        if let Some(process) = self.node(node).process.take() {
            self.processes.crash(process);
        }
        self.network.crash(self.now, node);
        for submit in self.submits.iter_mut().filter(|submit| submit.node == node) {
            submit.answer.get_or_insert_with(|| ClientAnswer::Unknown(format!("{node} crashed")));
        }
        self.changed(node)
    }

    fn restart(&mut self, node: NodeId) -> Done {
        self.start(node)
    }

    fn new_machine(&mut self, _: NodeId) -> Done {
        unsupported()
    }

    fn start_new(&mut self, _: NodeId) -> Done {
        unsupported()
    }

    fn pause(&mut self, node: NodeId) -> Done {
        if self.node(node).process.is_some() {
            self.node(node).paused.get_or_insert_default();
        }
        self.changed(node)
    }

    fn resume(&mut self, node: NodeId) -> Done {
        let waiting = self.node(node).paused.take().unwrap_or_default();
        self.changed(node)?;
        for input in waiting {
            // The node may have become the leader since the script fired its timer.
            if !(matches!(input, Input::ElectionTimeout) && self.node(node).state.leads()) {
                self.burst = 0;
                self.tell(node, input)?;
            }
        }
        Ok(())
    }

    fn wipe(&mut self, node: NodeId, what: Wipe) -> Done {
        let saved = self.damage_disk(node)?;
        match what {
            Wipe::Log => saved.log.clear(),
            Wipe::Meta => {
                (saved.term, saved.voted) = (saved.log.last().map_or(0, |last| last.term), None);
            }
            Wipe::All => *saved = Saved::default(),
        }
        Ok(())
    }

    fn tear(&mut self, node: NodeId, count: u64) -> Done {
        let log = &mut self.damage_disk(node)?.log;
        log.truncate(log.len().saturating_sub(usize::try_from(count).unwrap_or(usize::MAX)));
        Ok(())
    }

    fn set_disk(&mut self, _: NodeId, disk: DiskState) -> Done {
        if disk == DiskState::Ok { Ok(()) } else { unsupported() }
    }

    /// A program has no clock.
    fn jump_clock(&mut self, _: NodeId, _: i64) -> Done {
        Ok(())
    }

    fn gate(&mut self, node: NodeId, change: GateChange) -> Done {
        self.network.change_gate(self.now, node, change);
        self.show();
        Ok(())
    }

    fn reset(&mut self, one: NodeId, other: NodeId) -> Done {
        self.network.reset(self.now, one, other);
        self.show();
        Ok(())
    }

    fn held(&mut self) -> Done<Vec<HeldView>> {
        Ok(self.network.held())
    }

    fn campaign(&mut self, node: NodeId) -> Done {
        if self.node(node).state.leads() {
            return Ok(());
        }
        self.tell(node, Input::ElectionTimeout).map(drop)
    }

    fn freeze(&mut self, node: NodeId, frozen: bool) -> Done {
        let was_frozen = std::mem::replace(&mut self.node(node).is_frozen, frozen);
        if was_frozen && !frozen && !self.node(node).state.leads() {
            self.restart_timer(node);
        }
        self.show();
        Ok(())
    }

    fn set_heartbeat(
        &mut self,
        node: NodeId,
        interval: Option<Duration>,
        until_stepdown: bool,
    ) -> Done {
        // Without a pause between heartbeats, no time would pass.
        let interval = interval.map(|interval| interval.max(Duration::from_millis(1)));
        self.node(node).heartbeat = interval.map(|interval| (interval, until_stepdown));
        if self.node(node).state.leads() {
            self.restart_timer(node);
        }
        self.changed(node)
    }

    fn transfer(&mut self, _: NodeId, _: Option<NodeId>) -> Done {
        unsupported()
    }

    fn set_rules(&mut self, _: Rules) -> Done {
        unsupported()
    }

    fn submit(&mut self, node: NodeId, request_id: u128, value: &str) -> Done<Ticket> {
        let is_up = self.node(node).process.is_some();
        let answer = (!is_up).then(|| ClientAnswer::Refused(format!("{node} is down")));
        self.submits.push(Submit { node, request_id, answer });
        let id = self.submits.len() as Ticket;
        if is_up {
            self.tell(node, Input::Submit { id, value: value.into() })?;
        }
        Ok(id)
    }

    fn read(&mut self, _: NodeId, _: bool) -> Done<Ticket> {
        unsupported()
    }

    fn trim(&mut self, _: NodeId, _: u64) -> Done<Ticket> {
        unsupported()
    }

    fn change_member(&mut self, _: NodeId, _: Change, _: NodeId) -> Done<Ticket> {
        unsupported()
    }

    fn answer(&mut self, ticket: Ticket) -> Done<Option<ClientAnswer>> {
        Ok(self.submit_of(ticket).and_then(|submit| submit.answer.clone()))
    }
}
