//! What the node reports while it runs: to the log for people, to those who watch it, to the lab
//! and to the metrics.
//!
//! `publish` runs in every turn. `desk` is the driver's access to the rest of the process, and its
//! `reporter` keeps the history that `/v1/watch` shows.

use tercet_raft::{NodeId, RoleKind};
use tercet_replica::Level;

use super::Driver;
use super::view::role_name;
use crate::command::NodeProgress;

/// The most entries that are read at once for a report.
const ENTRIES_MAX: usize = 128;

impl Driver<'_> {
    pub(super) fn warn(&mut self, text: String) {
        self.notice(Level::Warning, text);
    }

    /// Logs a message for people and reports it to those who watch the node.
    pub(super) fn notice(&mut self, level: Level, text: String) {
        let kind = if level == Level::Info { "notice" } else { "warning" };
        self.desk.lab.on_notice(self.term(), kind, &text);
        match level {
            Level::Info => tracing::info!("{text}"),
            Level::Warning => tracing::warn!("{text}"),
            Level::Error => tracing::error!("{text}"),
        }
        self.desk.reporter.notice(self.term(), kind, text);
    }

    /// Reports the state of the node to those who watch it, if it is time for that.
    fn report(&mut self) {
        if !self.desk.reporter.is_due() {
            return;
        }
        let status = self.replica.raft().map(|raft| raft.status());
        let is_cut_by_lab = |peer: &&NodeId| self.desk.lab.is_cut(**peer);
        let cut = self.peers.keys().filter(is_cut_by_lab).map(|peer| peer.slot()).collect();
        let replica = &self.replica;
        // An error is ignored here: the replica stops the node when it needs these entries itself.
        let read = |from| replica.logged(from, ENTRIES_MAX).unwrap_or_default();
        let base = replica.raft().map_or(0, |raft| raft.base().index.0);
        self.desk.reporter.trimmed(base);
        self.desk.reporter.state(status.as_ref(), cut, read);
    }

    fn progress(&self) -> NodeProgress {
        NodeProgress {
            first_seq: self.replica.first_seq(),
            next_seq: self.replica.next_seq(),
            term: self.term(),
            leader: self.leader().map(NodeId::slot),
            serving: self.replica.raft().is_some_and(|raft| raft.role() != RoleKind::Quarantined),
            stopping: self.desk.progress.borrow().stopping,
        }
    }

    /// Publishes the node's progress, role and metrics.
    pub(super) fn publish(&mut self) {
        if let Some(revoked) = self.replica.revoked() {
            self.desk.guard.note_revoked(revoked);
        }
        let next = self.progress();
        let leader_before = self.desk.progress.borrow().leader;
        let has_other_leader = leader_before != next.leader;
        // Fail the submits that were forwarded to a deposed leader, so that their callers retry at
        // the new one.
        if has_other_leader && let Some(deposed) = leader_before.and_then(NodeId::new) {
            self.fail_forwarded(deposed);
        }
        let role = self.replica.raft().map(|raft| raft.role());
        if role != self.role || has_other_leader {
            // The diagnosis below then runs at once.
            self.diagnosis_due = None;
        }
        self.desk.progress.send_if_modified(|progress| std::mem::replace(progress, next) != next);
        self.diagnose();
        self.report();
        if role != self.role {
            self.role = role;
            let name = role_name(role);
            tracing::info!(term = next.term, leader = next.leader, "{name}");
            self.desk.metrics.note_role(name, next.term);
        }
        self.publish_gauges(next);
    }

    fn publish_gauges(&self, next: NodeProgress) {
        self.desk.metrics.note_alarms(self.replica.alarms());
        let queued = self.links.queued_bytes();
        let unfinished = self.links.unfinished_bytes();
        self.desk.metrics.note_memory(self.replica.memory(), queued, unfinished);
        if let Some(raft) = self.replica.raft() {
            self.desk.metrics.note_log(
                next.term,
                raft.last().index.0,
                raft.durable().0,
                raft.commit().0,
                next.next_seq,
            );
        }
    }
}
