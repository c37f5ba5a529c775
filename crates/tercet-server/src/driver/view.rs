//! What the node says of itself: its status and the members.
//!
//! `status` copies the state of the replica and the links into one message. Its *problems* are
//! sentences about what is wrong now, and its *cautions* about what may go wrong. A node without a
//! cluster has no Raft core yet, so `raft` is `None` there.

use std::time::Duration;

use tercet_client::explain::NO_LOG_LEFT;
use tercet_client::v1;
use tercet_raft::{
    FaultyEntry, Index, LogPos, NodeId, NodeSet, Profile, ProgressKind, RoleKind, SlotState, quorum,
};
use tercet_replica::{
    Behind, IdentityState, Member, ReplicaStatus, SlowDisk, UNKNOWN_VALUES_ADVICE,
};
use tercet_text::show_size;

use super::{Driver, PeerLink};
use crate::command::Topology;
use crate::command::steps::retention_message;
use crate::security::now_ms;

/// A write to the log that has run for so many seconds is a problem.
const STALLED_WRITE_SECONDS: u64 = 3;
/// The time that a peer has for its first answer on a new link.
const FIRST_ANSWER: Duration = Duration::from_secs(2);

impl Driver<'_> {
    /// Returns what Kafka's clients are told of the nodes.
    pub(super) fn topology(&self) -> Topology {
        let me = self.local.node;
        let up = self.peers.iter().filter(|(_, link)| link.is_up()).map(|(node, _)| *node);
        let peers = self.peers.iter().map(|(node, link)| (*node, link.kafka.clone()));
        let own = std::iter::once((me, self.local.kafka.clone()));
        Topology {
            origin: self.replica.origin(),
            leader: self.leader(),
            voters: self.replica.raft().map(|raft| raft.table().voters()).unwrap_or_default(),
            up: up.chain([me]).collect(),
            kafka_addresses: own.chain(peers).collect(),
        }
    }

    /// Describes the members, as far as this node's log knows them.
    pub(super) fn members(&self) -> v1::MembersResponse {
        let raft = self.replica.raft().map(|raft| raft.status());
        let me = self.local.node;
        let member = |member: Member| {
            let peers = raft.iter().flat_map(|raft| &raft.peers);
            let progress = peers.clone().find(|peer| peer.node == member.node);
            let last = raft.as_ref().map_or(0, |raft| raft.last.index.0);
            let link = self.peers.get(&member.node);
            v1::Member {
                id: u32::from(member.node.slot()),
                state: match (member.disk, member.state) {
                    (None, SlotState::Voter) => "vacant",
                    (_, SlotState::Voter) => "voter",
                    (_, SlotState::Joining) => "joining",
                    (_, SlotState::Learner | SlotState::Gone) => "learner",
                }
                .to_owned(),
                peer_address: member.address,
                client_address: if member.node == me {
                    self.local.client_address.clone()
                } else {
                    link.map(|link| link.client_address.clone()).unwrap_or_default()
                },
                kafka_address: self.kafka_address_of(member.node),
                incarnation: member.disk.map_or(String::new(), |disk| disk.to_string()),
                lag: if self.leader() == Some(member.node) && member.node == me {
                    Some(0)
                } else {
                    let known = progress.filter(|peer| peer.matched > Index::ZERO);
                    known.map(|peer| last.saturating_sub(peer.matched.0))
                },
                reachable: member.node == me || link.is_some_and(PeerLink::is_up),
            }
        };
        v1::MembersResponse {
            members: self.replica.members().into_iter().map(member).collect(),
            leader: self.leader().map(|leader| u32::from(leader.slot())),
            leader_address: self.leader_address().unwrap_or_default(),
            origin_id: self.origin_id(),
        }
    }

    /// Returns a member's own address for Kafka's clients. It is empty if all members share one.
    fn kafka_address_of(&self, member: NodeId) -> String {
        let own = &self.local.kafka;
        if own.shared.contains(&own.first) {
            return String::new();
        }
        let link = self.peers.get(&member).map(|link| &link.kafka);
        let addresses = if member == self.local.node { Some(own) } else { link };
        addresses.map(|addresses| addresses.first.clone()).unwrap_or_default()
    }

    /// Returns the id that all generations of the cluster share; empty if this node is not in it.
    fn origin_id(&self) -> String {
        if self.replica.fenced().is_some() {
            return String::new();
        }
        self.replica.origin().map_or(String::new(), |id| format!("{id:032x}"))
    }

    /// Returns this node's own peer address.
    fn home(&self) -> String {
        self.config.members.get(&self.config.node).cloned().unwrap_or_default()
    }

    /// Only a node of `tercet serve` waits for `tercet form`. The others are for trying, testing or
    /// teaching.
    fn production(&self) -> Option<v1::ProductionStatus> {
        (!self.replica.config().forms_unasked).then(|| v1::ProductionStatus {
            requires_tls: self.desk.guard.trust().clients.requires_tls,
            has_seen_backup: self.desk.metrics.has_seen_backup(),
            has_seen_scrape: self.desk.metrics.has_seen_scrape(),
        })
    }

    /// Says how far this node is behind, if it is.
    pub(super) fn catching_up(&self) -> Option<String> {
        self.leader()?;
        match self.replica.behind(self.now())? {
            Behind::Unknown => None,
            Behind::Receiving(count) => {
                Some(format!("this node is behind (entries left: {count}): read at another one"))
            }
            Behind::Reading(bytes) => Some(format!(
                "this node is indexing its streams, and has {} left: read at another one",
                show_size(bytes)
            )),
        }
    }

    /// Describes the worst effect of full disks, if there is one.
    fn space_problem(&self, status: &ReplicaStatus) -> Option<String> {
        if status.is_unwritable {
            let why = "the disk is full to the last byte: this node can neither vote nor trim. \
                       Make space there; values.log may be deleted, because it is made again from \
                       the log";
            Some(why.to_owned())
        } else if status.refuses_records {
            Some(format!("{}: new records are refused. {}", self.full_disks(), self.space_advice()))
        } else if status.disk_full || self.replica.cannot_trim() {
            let advice = self.space_advice();
            Some(format!("the disk is full: this node stores no new records. {advice}"))
        } else if self.leads() && !self.replica.full_peers().is_empty() {
            Some(format!("{}: the others take the records", self.full_disks()))
        } else {
            None
        }
    }

    /// Describes everything that keeps this node from working normally.
    fn problems(&self, status: &ReplicaStatus) -> Vec<String> {
        if let Some(why) = self.replica.fenced() {
            return vec![why.to_owned()];
        }
        let Some(raft) = &status.raft else { return vec![unformed(status)] };
        let mut problems = Vec::from_iter(status.recovery.clone());
        if status.is_outsider {
            let slot = self.local.node.slot();
            let home = self.home();
            problems.push(format!(
                "n{slot} is not a member yet: tercet member add {slot} --peer {home}"
            ));
        } else if status.identity.state == IdentityState::Quarantined {
            problems.push(
                "this node has lost its state: it has no vote until it is readmitted".to_owned(),
            );
        }
        problems.extend(status.strangers.iter().cloned());
        problems.extend(self.desk.guard.trust().expiry.problems(now_ms()));
        let writing = self.desk.metrics.flush_running().as_secs();
        if writing >= STALLED_WRITE_SECONDS {
            problems.push(format!("the disk is stalled: a write has taken {writing} s so far"));
        }
        if let Some(problem) = self.space_problem(status) {
            problems.push(problem);
        }
        if self.holds_back_writers() {
            problems.extend(self.describe_backlog());
        }
        let has_no_copy = self.replica.raft().is_some_and(|raft| raft.unrepairable().is_some());
        problems.extend(damage(&raft.faulty, has_no_copy || self.stalls.unrepairable.is_some()));
        problems.extend(self.lost_records());
        problems.extend(self.replica.rejection());
        let is_quarantined = status.identity.state == IdentityState::Quarantined;
        let behind = if is_quarantined { None } else { self.catching_up() };
        problems.extend(self.replica.streams_problem().or(behind));
        if let Some(SlowDisk { usual, latest }) = status.slow_disk {
            problems.push(format!(
                "the disk has become slow: a sync takes {latest:.1?}, usually {usual:.1?}"
            ));
        }
        if let Some(error) = &status.values_error {
            problems.push(format!("values.log cannot be written: {error}"));
        }
        for file in &status.unknown_values {
            problems.push(format!(
                "{file} holds records that the log of this node lacked: {UNKNOWN_VALUES_ADVICE}"
            ));
        }
        problems
    }

    /// Describes the peers, with their progress if this node leads.
    fn peer_statuses(&self, status: &ReplicaStatus) -> Vec<v1::PeerStatus> {
        let raft = status.raft.as_ref();
        let is_member = raft.is_none_or(|raft| raft.table.slots.contains_key(&self.local.node));
        // If the lab has changed the heartbeat interval, no peer counts as silent.
        let with_usual_heartbeat =
            self.replica.raft().filter(|raft| raft.heartbeat_override().is_none());
        let responsive =
            with_usual_heartbeat.map(|raft| (raft.table().voters(), raft.responsive_voters()));
        // A node in the configuration may have been removed.
        let is_peer = |(node, _): &(&NodeId, &PeerLink)| {
            raft.is_none_or(|raft| !is_member || raft.table.slots.contains_key(node))
        };
        let lags = self.replica.peer_lags(self.now());
        let peer = |(node, link): (&NodeId, &PeerLink)| {
            let progress = raft.and_then(|raft| raft.peers.iter().find(|peer| peer.node == *node));
            let last = raft.map_or(0, |raft| raft.last.index.0);
            let lag = lags.iter().find(|(peer, ..)| peer == node);
            let is_inactive =
                progress.is_some_and(|progress| !progress.active && !progress.quarantined);
            let had_time = link.since.is_some_and(|since| since.elapsed() > FIRST_ANSWER);
            let is_unheard = responsive
                .is_some_and(|(voters, heard)| voters.contains(*node) && !heard.contains(*node));
            v1::PeerStatus {
                lag_bytes: lag.map(|(_, bytes, _)| *bytes),
                behind: lag.is_some_and(|(.., is_behind)| *is_behind),
                id: u32::from(node.slot()),
                match_index: progress.map(|progress| progress.matched.0),
                next_index: progress.map(|progress| progress.next.0),
                // A new leader does not know what a peer has before the peer answers.
                lag: progress
                    .filter(|progress| progress.matched > Index::ZERO || progress.quarantined)
                    .map(|progress| last.saturating_sub(progress.matched.0)),
                reachable: link.is_up(),
                state: match progress {
                    Some(progress) if progress.quarantined => "quarantined",
                    Some(progress) if progress.kind == ProgressKind::Replicate => "replicate",
                    Some(_) => "probe",
                    None => "unknown",
                }
                .to_owned(),
                peer_address: self.links.address(*node).unwrap_or_default(),
                silent: is_inactive && had_time && is_unheard,
                client_address: link.client_address.clone(),
                error: link.error.clone(),
                plain: self.links.is_plain(*node),
                profile: link.profile.map_or("", profile_name).to_owned(),
            }
        };
        self.peers.iter().filter(is_peer).map(peer).collect()
    }

    pub(super) fn status(&self) -> v1::StatusResponse {
        let status = self.replica.status();
        let raft = status.raft.as_ref();
        let voters = raft.map_or(self.config.members.len(), |raft| raft.table.voters().len());
        let (lab_faults, lab_remedies) = self.desk.lab.faults(&self.replica);
        let trust = self.desk.guard.trust();
        let revoked = self.replica.revoked().into_iter().flat_map(|names| names.keys());
        v1::StatusResponse {
            // Their sum takes too long for the driver: see `status_with_totals`.
            totals: None,
            node: u32::from(self.local.node.slot()),
            role: match status.identity.state {
                _ if self.replica.fenced().is_some() => "fenced",
                IdentityState::Survivor => "survivor",
                IdentityState::Fresh
                | IdentityState::Quarantined
                | IdentityState::Voter
                | IdentityState::Removed => role_name(raft.map(|raft| raft.role)),
            }
            .to_owned(),
            leader: self.leader().map(|leader| u32::from(leader.slot())),
            term: raft.map_or(0, |raft| raft.hard_state.term.0),
            first_seq: self.replica.first_seq(),
            next_seq: status.next_seq,
            last_index: raft.map_or(0, |raft| raft.last.index.0),
            durable_index: raft.map_or(0, |raft| raft.durable.0),
            commit_index: raft.map_or(0, |raft| raft.commit.0),
            applied_index: raft.map_or(0, |raft| raft.applied.0),
            incarnation: status.identity.incarnation.to_string(),
            cluster_id: status.identity.cluster_id.map_or(String::new(), |id| format!("{id:032x}")),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            peers: self.peer_statuses(&status),
            cluster_name: self.config.cluster_name.clone(),
            leader_address: self.leader_address().unwrap_or_default(),
            voted_for: raft
                .and_then(|raft| raft.hard_state.vote)
                .map(|vote| u32::from(vote.slot())),
            sync_p99_us: self.desk.metrics.sync_p99_us(),
            problems: self.problems(&status),
            members: self.members().members,
            origin_id: self.origin_id(),
            peer_address: self.home(),
            refuses_records: status.refuses_records,
            lab_faults,
            lab_remedies,
            profile: profile_name(self.local.profile).to_owned(),
            awaits_form: status.awaits_order,
            production: self.production(),
            has_cluster_id: self.local.has_cluster_id,
            unwritable: status.is_unwritable,
            unrepairable_index: self.stalls.unrepairable.map_or(0, |index| index.0),
            commit_stalled_ms: self.commit_stalled_ms(),
            cluster_version: self.replica.versions().cluster,
            cluster_version_max: self.replica.versions().program,
            kafka_shared_addresses: self.local.kafka.shared.clone(),
            kafka_address: self.local.kafka.first.clone(),
            kafka_listeners: (self.local.kafka.named.clone().into_iter())
                .map(|(name, address)| v1::KafkaListenerStatus { name, address })
                .collect(),
            free_bytes: self.replica.free_bytes(),
            space: self.space(),
            log_bytes: self.replica.log_bytes(),
            cautions: trust
                .cautions()
                .into_iter()
                .chain(self.room_cautions(status.refuses_records))
                .collect(),
            certificates: trust.expiry.certificates.clone(),
            unreachable_by_expiry: trust.expiry.shuts_out_clients(now_ms()),
            insecure: trust.is_open,
            revoked: revoked.map(ToString::to_string).collect(),
            pid: std::process::id(),
            data: self.config.data.display().to_string(),
            generation: status.identity.generation.number,
            quorum: u32::try_from(quorum(voters)).expect("at most 63"),
            election_in_ms: raft
                .and_then(|raft| raft.election_at)
                .map(|at| at.since(self.now()))
                .map(|left| u64::try_from(left.as_millis()).unwrap_or(u64::MAX)),
            retention: Some(retention_message(self.config.retention)),
            uptime_ms: u64::try_from(self.desk.started.elapsed().as_millis()).unwrap_or(u64::MAX),
        }
    }
}

/// Returns whether this node has no log, and all peers have answered that they have none either.
pub(super) fn has_found_no_log(status: &ReplicaStatus) -> bool {
    status.raft.is_none() && status.recovery.is_none() && status.awaited.is_empty()
}

/// Returns whether this node keeps a new log from beginning: it knows that it had one, so it does
/// not agree to form a new cluster.
pub(super) fn refuses_a_new_log(status: &ReplicaStatus) -> bool {
    has_found_no_log(status) && status.identity.state == IdentityState::Quarantined
}

/// Says what a node without a log waits for.
pub(super) fn unformed(status: &ReplicaStatus) -> String {
    if refuses_a_new_log(status) {
        return NO_LOG_LEFT.to_owned();
    }
    status.recovery.clone().unwrap_or_else(|| {
        if status.awaits_order && status.awaited.is_empty() {
            return "this node is empty, and so are all others".to_owned();
        }
        let awaited: Vec<String> = status.awaited.iter().map(ToString::to_string).collect();
        let awaited = if awaited.is_empty() {
            "all nodes to agree to a new log".to_owned()
        } else {
            awaited.join(", ")
        };
        format!("the cluster is not formed yet: waiting for {awaited}")
    })
}

/// Describes the corrupt entries of this node's log. Returns `None` if no entry is corrupt.
fn damage(faulty: &[FaultyEntry], is_unrepairable: bool) -> Option<String> {
    let first = faulty.first()?;
    let LogPos { term, index } = first.pos;
    let nodes = |nodes: NodeSet| {
        let list: Vec<String> = nodes.iter().map(|node| node.to_string()).collect();
        list.join(" and ")
    };
    let mut text = format!("entry {index} (term {term}) is damaged on this disk");
    if !first.damaged_on.is_empty() {
        text.push_str(&format!(", on {} too", nodes(first.damaged_on)));
    }
    if !first.absent_on.is_empty() {
        text.push_str(&format!(", and {} never had it", nodes(first.absent_on)));
    }
    if is_unrepairable {
        // The summary of the diagnosis has the way out.
    } else if first.damaged_on.is_empty() && first.absent_on.is_empty() {
        text.push_str(": it is being fetched from the others");
    } else {
        text.push_str(
            ": it can be repaired only from a node with a whole copy; start those that are down, \
             and delete no directory. If they are lost for good, see `tercet recover --from DIR`",
        );
    }
    if faulty.len() > 1 {
        text.push_str(&format!(" ({} entries are damaged in all)", faulty.len()));
    }
    Some(text)
}

pub(super) const fn profile_name(profile: Profile) -> &'static str {
    match profile {
        Profile::Paper => "paper",
        Profile::Modern => "modern",
    }
}

pub(super) fn role_name(role: Option<RoleKind>) -> &'static str {
    match role {
        None => "forming",
        Some(RoleKind::Follower) => "follower",
        Some(RoleKind::PreCandidate) => "pre-candidate",
        Some(RoleKind::Candidate) => "candidate",
        Some(RoleKind::Leader) => "leader",
        Some(RoleKind::Quarantined) => "quarantined",
    }
}
