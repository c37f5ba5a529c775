//! The diagnosis of a cluster, from the statuses of its nodes. `tercet explain` and `tercet status`
//! make it from all nodes. Each node makes it from its own status, for its probe, its metrics and the
//! page.

mod cautions;
mod certificates;
mod kafka;
mod lab;
mod production;
mod stalls;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use self::lab::lab_faults;
pub use self::stalls::no_intact_copy;
use crate::v1::{ExplainResponse, StatusResponse};

/// The level of a cluster without problems.
pub const HEALTHY: u32 = 0;
/// The level of a cluster that works but needs attention.
pub const DEGRADED: u32 = 2;
/// The level of a cluster that cannot append records.
pub const NO_QUORUM: u32 = 3;

/// The problem of a node that has lost its state, when all other nodes are without a log, too.
pub const NO_LOG_LEFT: &str = "this node has lost its state, and no other node has a log: it does \
                               not help to begin a second log unasked";
/// The ways out of [`NO_LOG_LEFT`].
pub const BEGIN_ANEW: &str = "To begin anew, stop ALL nodes, then delete their data directories \
    (for `tercet node`: tercet-data), and start them again. That begins an empty log, without any \
    earlier record. To keep the records, go on from an old directory (`tercet recover`) or from a \
    backup (`tercet restore`) instead.";

/// The ways on for nodes that are all empty.
const FORM_ONCE: &str = "If this cluster is new, start all of its nodes, and run `tercet form` \
    once. If it has had data, do not: mount the disks, correct the path of the data, or go on from a \
    backup (`tercet restore`).";

/// The address of a node with its status, or with the reason why it is unknown.
pub type Report = (String, Result<StatusResponse, String>);

/// Explains the state of the cluster. If there is only one report, the node's view of its peers is
/// used instead of theirs. The findings end with the [`cautions`], which do not change the level.
pub fn explain(reports: &[Report]) -> ExplainResponse {
    let (level, summary, mut findings) = match Cluster::of(reports) {
        None => {
            (NO_QUORUM, "no node answers".to_owned(), reports.iter().filter_map(silent).collect())
        }
        Some(cluster) => cluster
            .several()
            .unwrap_or_else(|| cluster.with_expiry(cluster.with_stalls(cluster.diagnose()))),
    };
    findings.extend(cautions(reports));
    let lacks = Cluster::of(reports).map_or(Vec::new(), |cluster| cluster.lacks());
    ExplainResponse { level, summary, findings, lacks }
}

/// Returns what does no harm today, but would on a bad day, each with the next step.
pub fn cautions(reports: &[Report]) -> Vec<String> {
    let cluster = Cluster::of(reports).filter(|cluster| cluster.several().is_none());
    cluster.map_or(Vec::new(), |cluster| cluster.cautions())
}

/// The level, the summary and the findings.
type Diagnosis = (u32, String, Vec<String>);

/// The nodes that answered.
struct Cluster<'a> {
    reports: &'a [Report],
    known: Vec<&'a StatusResponse>,
    /// The node that knows the cluster best: the leader, if there is one.
    view: &'a StatusResponse,
    /// The slots that vote.
    voters: Vec<u32>,
}

fn silent((address, report): &Report) -> Option<String> {
    let why = report.as_ref().err()?;
    if let Some(finding) = certificates::refusal(address, why) {
        return Some(finding);
    }
    Some(format!(
        "{address} does not answer ({why}): is its process running? Start it again; its data is found \
         by the same command."
    ))
}

fn is_forming(status: &StatusResponse) -> bool {
    matches!(&*status.role, "forming" | "survivor")
}

fn has_state(status: &StatusResponse) -> bool {
    !is_forming(status) && !matches!(&*status.role, "quarantined" | "fenced")
}

/// Returns the id that all generations of a node's cluster share.
fn origin(status: &StatusResponse) -> Option<&str> {
    Some(status.origin_id.as_str()).filter(|id| !id.is_empty())
}

fn names(slots: impl IntoIterator<Item = u32>) -> String {
    slots.into_iter().map(|slot| format!("n{slot}")).collect::<Vec<_>>().join(", ")
}

fn needed(quorum: u32) -> String {
    format!("{quorum} {} needed", if quorum == 1 { "is" } else { "are" })
}

impl<'a> Cluster<'a> {
    fn of(reports: &'a [Report]) -> Option<Self> {
        let mut known: Vec<&StatusResponse> = Vec::new();
        // Two addresses may lead to one node.
        for status in reports.iter().filter_map(|(_, report)| report.as_ref().ok()) {
            let is_same = |other: &&StatusResponse| {
                (other.node, &other.incarnation) == (status.node, &status.incarnation)
            };
            if !known.iter().any(is_same) {
                known.push(status);
            }
        }
        let view = *known.iter().max_by_key(|status| {
            let leads = status.role == "leader";
            (leads, has_state(status), status.generation, status.term, status.last_index)
        })?;
        let voters = if view.members.is_empty() {
            view.peers.iter().map(|peer| peer.id).chain([view.node]).collect()
        } else {
            let votes = view.members.iter().filter(|m| matches!(&*m.state, "voter" | "vacant"));
            votes.map(|member| member.id).collect()
        };
        Some(Self { reports, known, view, voters })
    }

    fn leads(&self) -> bool {
        self.view.role == "leader"
    }

    fn status_of(&self, slot: u32) -> Option<&'a StatusResponse> {
        self.known.iter().copied().find(|status| status.node == slot)
    }

    /// Returns whether the leader has no member in this slot.
    fn is_outsider(&self, slot: u32) -> bool {
        let members = &self.view.members;
        self.leads() && !members.is_empty() && members.iter().all(|member| member.id != slot)
    }

    /// Returns whether an address that does not answer can be no member's.
    fn is_surplus(&self, address: &str) -> bool {
        let mut missing = self.view.peers.iter().filter(|peer| self.status_of(peer.id).is_none());
        // The machine of a vacant slot was replaced, and must not be started again.
        let is_vacant =
            |slot| self.view.members.iter().any(|it| it.id == slot && it.state == "vacant");
        self.leads()
            && missing.all(|peer| {
                is_vacant(peer.id)
                    || peer.reachable && !peer.silent && peer.client_address != address
            })
    }

    /// Returns the diagnosis if the nodes belong to more than one cluster.
    fn several(&self) -> Option<Diagnosis> {
        let mut clusters: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (address, report) in self.reports {
            if let Some((status, id)) = report.as_ref().ok().and_then(|s| Some((s, origin(s)?))) {
                clusters.entry(id).or_default().push(format!("n{} at {address}", status.node));
            }
        }
        (clusters.len() > 1).then(|| {
            let summary = format!(
                "these addresses belong to {} different clusters: a client that has them all refuses to work",
                clusters.len()
            );
            let of = |(id, nodes): (&str, Vec<String>)| format!("The cluster {id} has {}.", nodes.join(", "));
            let advice = "If the list of addresses is wrong, correct it. If a node has begun a second \
                          log after it lost its disk, stop it at once, move its directory away, and start \
                          it again while the other members run.";
            (NO_QUORUM, summary, clusters.into_iter().map(of).chain([advice.to_owned()]).collect())
        })
    }

    fn diagnose(&self) -> Diagnosis {
        let mut findings = Vec::new();
        for report @ (address, answer) in self.reports {
            let reached = self
                .view
                .peers
                .iter()
                .find(|p| p.reachable && !p.silent && p.client_address == *address);
            match (answer, reached) {
                (Err(why), Some(peer)) if !self.hears(peer.id) => findings.push(format!(
                    "n{} is connected to n{}, but this client gets no answer at {address} ({why}): its process may be paused or stuck.",
                    peer.id, self.view.node
                )),
                (Err(why), Some(peer)) => findings.push(format!(
                    "n{} runs, and n{} reaches it, but this client gets no answer at {address} ({why}).",
                    peer.id, self.view.node
                )),
                _ if self.is_surplus(address) => {}
                _ => findings.extend(silent(report)),
            }
        }
        for status in self.known.iter().filter(|status| !self.is_outsider(status.node)) {
            let slot = status.node;
            findings.extend(status.problems.iter().map(|problem| format!("n{slot}: {problem}.")));
            findings.extend(lab_faults(slot, &status.lab_faults, &status.lab_remedies));
        }
        findings.extend(self.stalled_followers());
        findings.extend(self.mixed_profiles());
        findings.extend(self.kafka_outage());
        match self.view.leader {
            _ if self.leads() => self.with_leader(findings),
            // If only one node was asked and it knows a leader, that is sufficient.
            Some(leader) if self.known.len() == 1 => {
                findings.extend(self.broken_links(|_| true));
                let level = if findings.is_empty() { HEALTHY } else { DEGRADED };
                let StatusResponse { node, term, .. } = self.view;
                (level, format!("n{node} follows n{leader} in term {term}"), findings)
            }
            Some(_) | None => self.without_leader(findings),
        }
    }

    /// Returns whether the view would notice that this peer is silent. A paused process keeps its
    /// connections open.
    fn hears(&self, slot: u32) -> bool {
        self.view.leader == Some(slot) || (self.leads() && self.voters.contains(&slot))
    }

    /// Describes the links that are down, to the peers that are `wanted`. Each error names the
    /// addresses that were tried.
    fn broken_links(&self, wanted: impl Fn(u32) -> bool) -> Vec<String> {
        let mut callers: BTreeMap<(u32, &str), Vec<u32>> = BTreeMap::new();
        for status in self.known.iter().filter(|status| !self.is_outsider(status.node)) {
            for peer in status.peers.iter().filter(|peer| !peer.reachable && wanted(peer.id)) {
                callers.entry((peer.id, &peer.error)).or_default().push(status.node);
            }
        }
        let say = |((slot, error), callers): ((u32, &str), Vec<u32>)| {
            // A peer that refuses the link says why.
            let is_shut =
                ["does not answer", "cannot be reached"].iter().any(|it| error.contains(it));
            let advice = if is_shut && self.status_of(slot).is_some_and(is_forming) {
                " It runs: is its port for peers open in the firewalls?"
            } else {
                ""
            };
            let error = if error.is_empty() { "not connected yet" } else { error };
            format!("n{slot} cannot be reached by {} ({error}).{advice}", names(callers))
        };
        callers.into_iter().map(say).collect()
    }

    fn with_leader(&self, mut findings: Vec<String>) -> Diagnosis {
        let leader = self.view;
        let members = self.known.iter().filter(|status| !self.is_outsider(status.node));
        let others: Vec<String> = members
            .filter(|status| status.retention != leader.retention)
            .map(|status| format!("n{}", status.node))
            .collect();
        if !others.is_empty() {
            findings.push(format!(
                "{} would keep more or less of the log than n{} does, which leads: give all nodes the same limits under [retention].",
                others.join(" and "), leader.node
            ));
        }
        let mut available = usize::from(self.voters.contains(&leader.node));
        for peer in &leader.peers {
            let slot = peer.id;
            let is_fenced = self.status_of(slot).is_some_and(|status| status.role == "fenced");
            if is_fenced {
                // Its own problem says what to do.
            } else if !peer.reachable {
                let lacks = match peer.lag {
                    Some(0) => "no entry was written since it left".to_owned(),
                    Some(1) => "it lacks 1 entry, and gets it when it is back".to_owned(),
                    Some(lag) => format!("it lacks {lag} entries, and gets them when it is back"),
                    // It has not answered since this leader was elected.
                    None => "it gets the entries that it lacks when it is back".to_owned(),
                };
                let error = &peer.error;
                findings
                    .push(format!("n{slot} cannot be reached by the leader ({error}): {lacks}."));
            } else if peer.silent {
                findings.push(format!(
                    "n{slot} is connected at {}, but does not answer the leader.",
                    peer.peer_address
                ));
            } else if peer.state == "quarantined" {
                let advice = match leader.unrepairable_index {
                    0 => "You need not do anything.",
                    _ => "It waits at the corrupt entry.",
                };
                findings.push(format!(
                    "n{slot} has lost its state: it receives the log from the leader, and has no vote until it is readmitted. {advice}"
                ));
            } else if peer.behind {
                let mib = peer.lag_bytes.unwrap_or(0).div_ceil(1 << 20);
                findings.push(format!("n{slot} is {mib} MiB behind the leader: stop no other node until it has caught up."));
            }
            // A node that lost its state may know this before the leader does.
            let counts = peer.reachable
                && !peer.silent
                && peer.state != "quarantined"
                && self.status_of(slot).is_none_or(|own| has_state(own) && !own.unwritable);
            available += usize::from(counts && self.voters.contains(&slot));
        }
        let (StatusResponse { node, term, quorum, .. }, voters) = (leader, self.voters.len());
        let count = format!("{available} of {voters} voters are available");
        let needed = needed(*quorum);
        let (level, summary) = if available < *quorum as usize {
            let summary = format!(
                "n{node} leads term {term}, but only {count}, and {needed}: nothing can be committed"
            );
            (NO_QUORUM, summary)
        } else if leader.refuses_records {
            let summary = format!(
                "n{node} leads term {term}, but refuses all records: too many disks are full"
            );
            (NO_QUORUM, summary)
        } else if findings.is_empty() {
            (HEALTHY, format!("healthy: n{node} leads in term {term}; {count}; {needed}"))
        } else {
            (DEGRADED, format!("degraded: n{node} leads in term {term}; {count}; {needed}"))
        };
        (level, summary, findings)
    }

    fn without_leader(&self, mut findings: Vec<String>) -> Diagnosis {
        let broken = self.broken_links(|_| true);
        let is_linked = broken.is_empty();
        findings.extend(broken);
        let has_survivor = self.known.iter().any(|status| status.role == "survivor");
        if has_survivor || self.known.iter().all(|status| is_forming(status)) {
            let generation = self.known.iter().map(|status| status.generation).max().unwrap_or(0);
            let is_lost =
                |status: &&&StatusResponse| status.problems.iter().any(|it| it == NO_LOG_LEFT);
            let lost = names(self.known.iter().filter(is_lost).map(|status| status.node));
            let summary = if !has_survivor && !lost.is_empty() {
                findings.push(BEGIN_ANEW.to_owned());
                format!(
                    "no node has a log: after the loss on {lost}, a new one does not begin unasked"
                )
            } else if generation > 1 {
                format!(
                    "no leader: generation {generation} has not begun yet, for which all nodes must agree"
                )
            } else if self.known.iter().any(|status| status.has_cluster_id) {
                findings.push(
                    "If all disks are lost, go on from a backup (`tercet restore`).".to_owned(),
                );
                "no node that answers has a log, and none has found a member of its cluster"
                    .to_owned()
            } else if self.known.iter().any(|status| status.awaits_form) {
                findings.push(FORM_ONCE.to_owned());
                "the cluster is not formed: the nodes that answer are empty, and wait for `tercet form`"
                    .to_owned()
            } else {
                // The probe and the page show only the summary.
                let failed = self.view.peers.iter().find(|peer| !peer.error.is_empty());
                let why = failed.map_or(String::new(), |peer| format!(" ({})", peer.error));
                format!(
                    "the cluster is not formed yet: its first start needs all of its nodes{why}"
                )
            };
            return (NO_QUORUM, summary, findings);
        }
        if self.view.role == "fenced" {
            return (
                NO_QUORUM,
                format!("n{} is fenced, and serves nothing", self.view.node),
                findings,
            );
        }
        let up = self.known.iter().filter(|status| self.voters.contains(&status.node));
        let able = up.clone().filter(|status| has_state(status) && !status.unwritable).count();
        // After a restore or a recovery, some nodes begin the generation before the others.
        let begins = |status: &StatusResponse| {
            is_forming(status) && status.generation > 1 && status.generation == self.view.generation
        };
        let lost = up.clone().filter(|status| !has_state(status) && !begins(status)).count();
        let (voters, quorum) = (self.voters.len(), self.view.quorum as usize);
        let reached = self.view.peers.iter().filter(|peer| peer.reachable).count();
        let reason = if lost > 0 && able < quorum {
            let advice = if up.count() < voters {
                " Start the nodes that are down; do not delete their directories."
            } else {
                ""
            };
            findings.push(format!(
                "{lost} of {voters} nodes have lost their state and may not vote: the cluster waits for a node that has its log.{advice}"
            ));
            let lost_max = voters.saturating_sub(quorum);
            findings.push(if lost > lost_max {
                format!(
                    "That is more than the {lost_max} that {voters} nodes can spare: if no other directory comes back, only an operator can let the cluster begin again from one that is left, with a loss: stop its node and see `tercet recover --from DIR`."
                )
            } else {
                "If those that are down are lost for good, only an operator can let the cluster begin again from a directory that is left, with a loss: see `tercet recover --from DIR`.".to_owned()
            });
            "too few nodes may vote"
        } else if up.clone().any(|status| begins(status)) {
            "some nodes are still opening their logs"
        } else if able < quorum && up.count() >= quorum {
            "too few nodes can store a vote"
        } else if able < quorum && self.reports.len() > 1 {
            "too few nodes are up"
        } else if self.known.iter().any(|status| !status.lab_remedies.is_empty()) {
            "faults of the lab are active"
        } else if 1 + reached < quorum {
            // One node alone cannot tell a dead peer from a dead link.
            "too few nodes are up, or they cannot reach each other"
        } else if is_linked {
            findings.push(
                "No link has failed so far. Election timeouts grow by themselves while disks or links are \
                 slow; if that is permanent, raise timing.election on all nodes."
                    .to_owned(),
            );
            "an election is in progress"
        } else {
            "an election is in progress, or nodes cannot reach each other"
        };
        let needed = needed(self.view.quorum);
        (
            NO_QUORUM,
            format!("no leader: {reason} ({able} of {voters} can vote, {needed})"),
            findings,
        )
    }
}
