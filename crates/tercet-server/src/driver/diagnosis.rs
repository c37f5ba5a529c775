//! The node's diagnosis of itself. Its probes, its metrics and the web UI all show this one.
//!
//! Four times a second, and at once after a change of its role or its links, the node judges its
//! own status by the rules of `tercet explain`:
//!
//! ```text
//!   status ─► explain ─┬─► the metrics
//!                      ├─► `Health`: one sentence for those who watch the node
//!                      └─► `Condition`: what handlers read without asking the driver
//! ```
//! A node is *unready* if clients should use another one. A *standstill* is a cluster that does
//! not begin, although the node has nobody left to wait for.

use std::time::{Duration, Instant};

use tercet_client::explain::{BEGIN_ANEW, HEALTHY, NO_LOG_LEFT, NO_QUORUM, explain, lab_faults};
use tercet_client::v1::{ExplainResponse, StatusResponse};
use tercet_replica::Behind;
use tercet_replica::report::Health;

use super::Driver;
use super::view::{has_found_no_log, refuses_a_new_log, unformed};
use crate::command::Condition;

/// The longest time between two diagnoses.
const EVERY: Duration = Duration::from_millis(250);
/// The same while a follower waits to learn from its leader how far it is behind.
const EVERY_WHILE_LAG_UNKNOWN: Duration = Duration::from_millis(10);
/// A node whose write to the log takes longer than this is not ready. A leader has stepped down by
/// then.
const STALLED: Duration = Duration::from_secs(12);
/// Nodes that have all met form their cluster well within this time.
const FORMING: Duration = Duration::from_secs(5);

/// Whether a node still has no cluster, although it has met all its peers or has `cluster.id`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Standstill {
    No,
    /// It has lasted since then, and is logged if it lasts for `FORMING`.
    Since(Instant),
    /// It was logged, and is not logged again while it lasts.
    Told,
}

/// The facts that both the readiness and the published [`Condition`] depend on.
#[derive(Clone, Copy)]
struct Symptoms {
    is_stopping: bool,
    /// Whether new records are refused because of full disks.
    refuses_records: bool,
    /// Whether the disk takes no writes.
    is_stalled: bool,
    /// Whether the node does not know yet how far it is behind.
    is_lag_unknown: bool,
}

impl Driver<'_> {
    /// Warns once if the cluster does not begin, because nothing else would appear in the node's
    /// log.
    fn tell_of_standstill(&mut self, now: Instant) {
        let status = self.replica.status();
        let awaits_named_cluster = status.raft.is_none() && self.desk.options.cluster_id.is_some();
        let stands_still = has_found_no_log(&status) || awaits_named_cluster;
        self.standstill = match self.standstill {
            // An empty node that waits for `tercet form` says so at once, and only once.
            Standstill::No | Standstill::Since(_) if status.awaits_order => {
                self.advise_forming();
                Standstill::Told
            }
            Standstill::Told if status.awaits_order => Standstill::Told,
            // A fenced node is shut out of its cluster, which is a problem of its own.
            _ if !stands_still || self.replica.fenced().is_some() => Standstill::No,
            Standstill::No => Standstill::Since(now),
            Standstill::Since(since) if now.duration_since(since) >= FORMING => {
                if refuses_a_new_log(&status) {
                    tracing::warn!("{NO_LOG_LEFT}. {BEGIN_ANEW}");
                } else if awaits_named_cluster {
                    tracing::warn!("{}", unformed(&status));
                } else {
                    tracing::warn!(
                        "all nodes have answered, but a new log does not begin: `tercet explain` says why"
                    );
                }
                Standstill::Told
            }
            same @ (Standstill::Since(_) | Standstill::Told) => same,
        };
    }

    fn advise_forming(&self) {
        let data = self.config.data.display();
        let command = self.desk.options.form_command.as_deref().unwrap_or("tercet form");
        tracing::warn!(
            "{data} is empty, and this node waits for its cluster. If that has had data, start its \
             other nodes, or mount their disks. If it is new, start all nodes, and run once: {command}"
        );
    }

    /// Makes a diagnosis and publishes it, if one is due.
    pub(super) fn diagnose(&mut self) {
        let now = Instant::now();
        let knows_revocations = self.replica.knows_revocations();
        // Requests of clients depend on this flag, so its change is published at once.
        if self.diagnosis_due.is_some_and(|due| now < due)
            && self.desk.condition.borrow().knows_revocations == knows_revocations
        {
            return;
        }
        self.diagnosis_due = Some(now + EVERY);
        self.tell_of_standstill(now);
        self.note_stalls(now);
        self.local.introduction.replace(self.replica.introduction());

        let status = self.status();
        let StatusResponse { refuses_records, generation, unwritable, free_bytes, .. } = status;
        let faults = lab_faults(status.node, &status.lab_faults, &status.lab_remedies);
        let said = explain(&[(self.local.node.to_string(), Ok(status))]);
        let is_stopping = self.desk.progress.borrow().stopping;
        let symptoms = Symptoms {
            is_stopping,
            refuses_records,
            is_stalled: unwritable || self.desk.metrics.flush_running() > STALLED,
            is_lag_unknown: self.replica.behind(self.now()) == Some(Behind::Unknown),
        };
        if symptoms.is_lag_unknown && self.leader().is_some() {
            // The leader's next message tells the lag, and the node may be ready then.
            self.diagnosis_due = Some(now + EVERY_WHILE_LAG_UNKNOWN);
        }
        let unready = self.why_unready(&said, symptoms);

        self.desk.metrics.note_health(said.level, unready.is_none());
        self.update_metrics(free_bytes);
        self.desk.reporter.health(health(said, faults));

        // A node has no core until it has a cluster, and publishes no ids before that.
        let raft = self.replica.raft();
        let next = Condition {
            unready,
            origin: raft.and(self.replica.origin()),
            generation: if raft.is_some() { generation } else { 0 },
            cluster_id: raft.and(self.replica.identity().cluster_id),
            version: self.replica.versions().cluster,
            led_term: self.leads().then(|| self.term()),
            fenced: self.replica.fenced().map(str::to_owned),
            has_disk_trouble: symptoms.is_stalled || self.replica.alarms().disk_full,
            refuses_records: refuses_records
                || self.leader().is_some_and(|leader| self.replica.full_peers().contains(leader)),
            knows_revocations,
            is_stopping,
            at: now,
        };
        self.desk.condition.send_if_modified(|condition| {
            // With the same time in both, only a change of another field wakes the watchers.
            condition.at = now;
            let before = std::mem::replace(condition, next);
            before != *condition
        });
    }

    /// Returns the most important reason why clients should use another node, if there is one.
    fn why_unready(&self, said: &ExplainResponse, symptoms: Symptoms) -> Option<String> {
        let Symptoms { is_stopping, refuses_records, is_stalled, is_lag_unknown } = symptoms;
        if is_stopping {
            Some("this node is shutting down".to_owned())
        } else if said.level == NO_QUORUM
            && (!refuses_records || self.stalls.unrepairable.is_some())
        {
            // Full disks alone leave a node ready: reads and the trim that helps must still reach
            // it.
            Some(said.summary.clone())
        } else if self.is_quarantined() {
            Some("this node is not readmitted yet".to_owned())
        } else if self.are_reads_stalled() {
            Some("this node is too far behind the leader to answer reads".to_owned())
        } else if is_stalled {
            Some("the disk of this node takes no writes".to_owned())
        } else if is_lag_unknown {
            Some("this node does not know yet how far it is behind".to_owned())
        } else {
            self.catching_up()
        }
    }

    fn update_metrics(&mut self, free_bytes: Option<u64>) {
        let remembered = self.replica.status().remembered_requests;
        self.desk.metrics.note_requests(remembered, self.replica.memory());
        self.desk.metrics.note_versions(self.replica.versions());
        self.desk.metrics.note_certificates(&self.desk.guard.trust().expiry.certificates);
        self.desk.metrics.note_disk_reserve(self.config.disk_reserve_bytes);
        self.desk.metrics.note_files(self.replica.segment_count(), self.replica.discarded_bytes());
        self.desk.metrics.note_throttled(self.replica.throttled().len());
        let cleaning = self.replica.cleaning();
        let before = std::mem::replace(&mut self.cleaning, cleaning);
        self.desk.metrics.note_space(free_bytes, &cleaning, &before);
    }
}

/// Returns the most important sentence of a diagnosis, followed by the `faults` that the lab has
/// injected, or `None` if the node is healthy. Without a quorum that sentence is the summary, and
/// otherwise the first finding. A summary has no full stop at its end, and a finding has one.
fn health(said: ExplainResponse, faults: Option<String>) -> Option<Health> {
    let ExplainResponse { level, summary, findings, .. } = said;
    let finding = if level == NO_QUORUM { None } else { findings.into_iter().next() };
    let text = match (finding, faults) {
        (Some(finding), Some(faults)) if finding != faults => format!("{finding} {faults}"),
        (Some(finding), _) => finding,
        (None, Some(faults)) => format!("{summary}. {}", faults.trim_end_matches('.')),
        (None, None) => summary,
    };
    (level != HEALTHY).then_some(Health { level, text })
}

#[cfg(test)]
mod tests {
    use tercet_client::explain::DEGRADED;

    use super::*;

    #[test]
    fn the_faults_of_the_lab_are_always_told() {
        let text = |level, findings: &[&str], faults: Option<&str>| {
            let findings = findings.iter().map(ToString::to_string).collect();
            let said = ExplainResponse {
                level,
                summary: "summary".to_owned(),
                findings,
                lacks: Vec::new(),
            };
            health(said, faults.map(str::to_owned)).map(|health| health.text)
        };
        assert_eq!(text(HEALTHY, &["Caution."], None), None);
        assert_eq!(text(NO_QUORUM, &["Disk."], None).unwrap(), "summary");
        assert_eq!(text(NO_QUORUM, &["Cut."], Some("Cut.")).unwrap(), "summary. Cut");
        assert_eq!(text(DEGRADED, &["Cut."], Some("Cut.")).unwrap(), "Cut.");
        assert_eq!(text(DEGRADED, &["Disk.", "Cut."], Some("Cut.")).unwrap(), "Disk. Cut.");
    }
}
