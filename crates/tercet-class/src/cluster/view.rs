//! Shows the cluster to the runner and to the recorder.

use tercet_lab::backend::{NodeView, PeerView, ReportedMembers, ViewContent, ViewEntry};
use tercet_lab::trace::Moment;
use tercet_raft::NodeId;

use super::Cluster;
use crate::protocol::Entry;
use crate::referee::common;

impl Cluster<'_> {
    /// Makes the view of a node anew.
    pub(super) fn update_view(&mut self, id: NodeId) {
        let node = &self.nodes[&id];
        let state = &node.state;
        let known = self.referee.knowledge(id).filter(|_| state.leads());
        // The program does not report its indexes of followers. These are what its messages show.
        let peer = |peer: &NodeId| {
            let traffic = known?.peers.get(peer);
            let matched = traffic.map_or(0, |traffic| traffic.acknowledged);
            let prev = traffic.and_then(|traffic| traffic.prev).unwrap_or(state.log.len());
            Some(PeerView {
                node: *peer,
                next: prev.max(matched) as u64 + 1,
                matched: matched as u64,
            })
        };
        let voters = self.nodes.keys().map(|node| node.slot()).collect();
        let view = NodeView {
            node: id,
            up: node.process.is_some(),
            paused: node.paused.is_some(),
            known: true,
            role: state.role,
            term: state.term,
            voted: state.voted,
            leader: node.leader,
            commit: node.commit as u64,
            durable: common(&state.log, &node.saved.log) as u64,
            peers: self.nodes.keys().filter(|peer| **peer != id).filter_map(peer).collect(),
            table: ReportedMembers { voters, ..ReportedMembers::default() },
            election_in: None,
            base: 0,
            log: state
                .log
                .iter()
                .zip(1..)
                .map(|(entry, index)| self.view_of(entry, index))
                .collect(),
            heartbeat: node.heartbeat.map(|(interval, _)| interval),
        };
        self.views.insert(id, view);
    }

    fn view_of(&self, entry: &Entry, index: usize) -> ViewEntry {
        let content = entry.value.as_ref().map_or(ViewContent::Noop, |value| {
            let submit =
                self.referee.request_at(entry.term, index).and_then(|id| self.submit_of(id));
            let request_id = submit.map_or(0, |submit| submit.request_id);
            ViewContent::Value { request_id, value: value.to_string() }
        });
        ViewEntry { term: entry.term, content }
    }

    /// Passes what has changed to the recorder, if there is one.
    pub(super) fn show(&mut self) {
        let Some(recorder) = &self.recorder else { return };
        for (id, view) in &mut self.views {
            let node = &self.nodes[id];
            let due = node.due().filter(|_| !node.state.leads());
            view.election_in = due.map(|due| due.saturating_sub(self.now));
        }
        let (events, shown) = &mut self.events;
        let reports = self.network.reports();
        recorder.borrow_mut().look(&Moment {
            at: self.now,
            views: &self.views,
            cut: self.network.cut(),
            events: &events[*shown..],
            sent: reports.len(),
            message: &|place| reports[place].clone(),
        });
        *shown = events.len();
    }
}
