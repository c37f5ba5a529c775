//! Members that an operator changes, and where they live.
//!
//! The core knows the slots and the disks (`tercet_raft::Table`). The peer addresses are known
//! here. Both are functions of the log: an address comes from the last Member entry of its slot,
//! and otherwise from this node's configuration. The first Member entry also has the addresses of
//! the founders, so that the configuration of a node that joins need not name them all.
//!
//! A *slot* is a member's number, and its *disk* is the data directory that fills it. A disk is
//! *out* when the log has taken it from its slot. The *founders* are the first members. A
//! *stranger* is a machine that asks for a slot from another address than the slot has.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use tercet_raft::{
    EntryKind, EntryMeta, Envelope, Incarnation, Index, Message, NodeId, RoleKind, SlotState,
    Table, Time,
};
use tercet_wal::{Disk, Entry};

use super::submit::Decision;
use super::{Log, Replica, ReplicaPhase};
use crate::content::{KIND_MEMBER, kind_of, member_body};
use crate::dedup::RequestRecord;
use crate::forming::{Consent, FormMessage, ROUND, Standing};
use crate::io::{Effect, Member, MemberError, PeerMessage};
use crate::request::{ADDRESS_BYTES_MAX, MemberRequest};

/// The maximum number of voters.
const VOTERS_MAX: usize = 7;
/// The maximum number of members.
const MEMBERS_MAX: usize = 15;
/// In a Member entry, this byte precedes the slot and the address of another member. UTF-8 never
/// has it.
const NEXT_ADDRESS: u8 = 0xff;

/// After its last message, a stranger is still reported for this time.
const STRANGER_FOR: Duration = Duration::from_secs(10);

/// The peer address of each slot.
#[derive(Clone, Debug, Default)]
pub(crate) struct PeerAddresses {
    /// The addresses in this node's configuration.
    configured: BTreeMap<NodeId, String>,
    /// Entries up to this index are of an earlier generation of the cluster, and do not count.
    floor: u64,
    /// The addresses that trimmed entries gave.
    trimmed: BTreeMap<NodeId, String>,
    /// The addresses that each Member entry of the log gave, by index. `None` takes the slot's
    /// address away.
    changes: BTreeMap<u64, Vec<(NodeId, Option<String>)>>,
    /// For each slot, the address from which another machine asked for it last, and when.
    strangers: BTreeMap<NodeId, (String, Time)>,
    /// Whether this node's slot exists, by the last word of a leader or of a member that had one.
    has_slot: Option<bool>,
    /// The time at which this node asked last whether it is removed.
    asked_at: Option<Time>,
}

impl PeerAddresses {
    pub(crate) fn new(configured: BTreeMap<NodeId, String>, floor: u64) -> Self {
        Self { configured, floor, ..Self::default() }
    }

    /// Records the address that an entry gives, if it gives one.
    pub(crate) fn note(&mut self, entry: &Entry) {
        let index = entry.header.index;
        if entry.header.kind != KIND_MEMBER || index <= self.floor {
            return;
        }
        let EntryKind::Member { node, state, .. } = kind_of(entry) else { return };
        // The addresses follow three bytes: the slot, its state, and whether its disk is out.
        let mut parts = entry.body()[3..].split(|byte| *byte == NEXT_ADDRESS);
        let own = parts.next().map(|address| (node, address));
        let others = parts.filter_map(|part| Some((NodeId::new(*part.first()?)?, &part[1..])));
        let named = own.into_iter().chain(others).filter_map(|(node, address)| {
            let address = std::str::from_utf8(address).ok()?;
            (1..=ADDRESS_BYTES_MAX)
                .contains(&address.len())
                .then(|| (node, Some(address.to_owned())))
        });
        let gone = (state == SlotState::Gone).then_some((node, None));
        self.changes.insert(index, named.chain(gone).collect());
    }

    /// Encodes the addresses of these members that only this node's configuration has.
    fn encode_unlogged(&self, members: impl Iterator<Item = NodeId>, out: &mut Vec<u8>) {
        let logged = self.logged_at(u64::MAX);
        for node in members.filter(|node| !logged.contains_key(node)) {
            if let Some(address) = self.configured.get(&node) {
                out.extend([NEXT_ADDRESS, node.slot()]);
                out.extend_from_slice(address.as_bytes());
            }
        }
    }

    pub(super) fn forget_strangers(&mut self, now: Time) {
        self.strangers.retain(|_, (_, at)| now.since(*at) < STRANGER_FOR);
    }

    pub(super) fn truncate(&mut self, from: u64) {
        self.changes.split_off(&from);
    }

    /// Forgets the entries up to `to`, which gave these addresses.
    pub(crate) fn trim(&mut self, to: u64, addresses: &BTreeMap<NodeId, String>) {
        if to > self.floor {
            self.trimmed.clone_from(addresses);
            self.changes = self.changes.split_off(&(to + 1));
        }
    }

    /// Returns the addresses that the entries up to `index` gave.
    pub(super) fn logged_at(&self, index: u64) -> BTreeMap<NodeId, String> {
        let mut addresses = self.trimmed.clone();
        for (node, address) in self.changes.range(..=index).flat_map(|(_, change)| change) {
            match address {
                Some(address) => addresses.insert(*node, address.clone()),
                None => addresses.remove(node),
            };
        }
        addresses
    }

    /// Returns the members of a table, each with its address.
    pub(crate) fn members(&self, table: &Table) -> Vec<Member> {
        let logged = self.logged_at(u64::MAX);
        let address = |node| logged.get(node).or_else(|| self.configured.get(node));
        let slots = table.slots.iter();
        slots
            .map(|(node, slot)| Member {
                node: *node,
                state: slot.state,
                disk: slot.disk,
                address: address(node).cloned().unwrap_or_default(),
            })
            .collect()
    }

    /// Returns the address of a slot, if it is known.
    pub(super) fn of(&self, node: NodeId) -> Option<String> {
        self.logged_at(u64::MAX).remove(&node).or_else(|| self.configured.get(&node).cloned())
    }
}

impl<D: Disk> Replica<D> {
    /// Contacts all peers if this node has no vote and hears no leader. A node learns of its
    /// removal only in reply to a message. Voters campaign, but a learner would stay silent, and
    /// nobody answers an empty machine that is no member.
    pub(super) fn ask_if_removed(&mut self, now: Time) {
        let ReplicaPhase::Running(log) = &mut self.phase else { return };
        if log.raft.is_in_touch() {
            log.derived.addresses.has_slot = Some(true);
        }
        let has_no_vote = match log.raft.role() {
            RoleKind::Follower => {
                !log.raft.table().has_voter(self.config.node, self.identity.incarnation)
            }
            RoleKind::Quarantined => !self.config.election_timer_frozen,
            RoleKind::PreCandidate | RoleKind::Candidate | RoleKind::Leader => false,
        };
        let is_silent = has_no_vote && !log.raft.is_in_touch() && !self.config.rules.trust_wiped;
        if is_silent && log.derived.addresses.asked_at.is_none_or(|at| now.since(at) >= ROUND) {
            log.derived.addresses.asked_at = Some(now);
            for peer in self.peers() {
                self.say(peer, FormMessage::Ask { round: 0, begins: None, orders: false });
            }
        }
    }
}

impl<D: Disk> Log<D> {
    /// Returns the members, each with its address.
    pub(super) fn members(&self) -> Vec<Member> {
        self.derived.addresses.members(self.raft.table())
    }

    /// Returns whether a quarantined node lives elsewhere than the member in its slot. If a machine
    /// was replaced and still lives, the two must not take the slot from each other in turns. A
    /// disk that fills the slot is welcome from anywhere.
    pub(super) fn lives_elsewhere(&self, from: NodeId, home: &str, envelope: &Envelope) -> bool {
        matches!(envelope.message, Message::Rejoin | Message::LearnerReply { .. })
            && !self.raft.table().is_filled_by(from, envelope.from_incarnation)
            && self.raft.role() == RoleKind::Leader
            && self.derived.addresses.of(from).is_some_and(|address| address != home)
    }

    /// Warns that a node asks for the slot of a member that lives elsewhere.
    pub(super) fn warn_of_stranger(
        &mut self,
        now: Time,
        (from, home): (NodeId, &str),
        effects: &mut VecDeque<Effect>,
    ) {
        let before = self.derived.addresses.strangers.insert(from, (home.to_owned(), now));
        if before.is_none_or(|(before, _)| before != home) {
            effects.extend(self.stranger(from, home).map(Effect::warning));
        }
    }

    /// Describes the machines that have lately asked for the slot of a member that lives elsewhere.
    pub(super) fn strangers(&self) -> Vec<String> {
        let strangers = self.derived.addresses.strangers.iter();
        strangers.filter_map(|(node, (home, _))| self.stranger(*node, home)).collect()
    }

    /// Describes such a machine, unless the slot has its address by now.
    fn stranger(&self, node: NodeId, home: &str) -> Option<String> {
        let address = self.derived.addresses.of(node).filter(|address| address != home)?;
        let verb = if self.raft.table().disk(node).is_some() { "replace" } else { "move" };
        Some(format!(
            "{home} asks for the place of {node}, which lives at {address}: if it is the machine of \
             {node}, say so (tercet member {verb} {} --peer {home})",
            node.slot()
        ))
    }

    /// Records whether a peer that has a leader knows this node's slot.
    pub(super) fn note_standing(&mut self, standing: &Standing) {
        if let Standing::Known { cluster_id, slots, consent: Consent::Lives, .. } = standing
            && *cluster_id == self.cluster_id
            && !slots.is_empty()
        {
            self.derived.addresses.has_slot = Some(slots.contains(self.raft.node()));
        }
    }

    /// Returns whether this node is no member. A leader sends only to members.
    pub(super) fn is_outsider(&self) -> bool {
        let has_slot = self.raft.table().slots.contains_key(&self.raft.node());
        !self.raft.is_in_touch() && !self.derived.addresses.has_slot.unwrap_or(has_slot)
    }

    /// Returns a sentence for people about a committed change of the members.
    pub(super) fn describe(&self, kind: EntryKind) -> Option<String> {
        let EntryKind::Member { node, state, fresh } = kind else { return None };
        // The addresses of simulated nodes have no port, and only repeat the name.
        let address = self.derived.addresses.of(node).filter(|address| address.contains(':'));
        let at = address.map_or(String::new(), |address| format!(" at {address}"));
        Some(match state {
            SlotState::Gone => format!("{node} is no member any more"),
            _ if fresh => format!("the disk of {node} is out: a new machine{at} takes its place"),
            SlotState::Learner => format!("{node}{at} gets the log, and has no vote"),
            SlotState::Joining => format!("{node}{at} joins, and votes when it has the whole log"),
            SlotState::Voter => format!("{node}{at} is a voter"),
        })
    }

    /// Returns the reply to a message from a disk that is out. Its node has to end if the slot is
    /// gone or lives elsewhere. Followers report that, too: the node may never have heard of the
    /// leader. Otherwise the node has to rejoin, and the leader reaches it at the slot's address.
    pub(super) fn report_out(
        &self,
        own: Incarnation,
        (node, disk): (NodeId, Incarnation),
        home: &str,
    ) -> Option<Effect> {
        let is_slot = self.raft.table().slots.contains_key(&node);
        let is_removed =
            !is_slot || self.derived.addresses.of(node).is_some_and(|address| address != home);
        let message = FormMessage::Out { incarnation: disk, is_removed };
        let message = PeerMessage::Form { incarnation: own, message };
        (is_removed || self.raft.role() == RoleKind::Leader).then(|| Effect::SendOut {
            to: node,
            home: home.to_owned(),
            message,
        })
    }

    /// Decides how a leader handles a request to change a member. A request that asks for what is
    /// so already succeeds.
    pub(super) fn consider_member(&self, request: &MemberRequest) -> Result<Decision, MemberError> {
        // The entry that made it so may still be uncommitted.
        let index = self.raft.last_change().0;
        let first_seq = self.encoder.next_seq;
        Ok(match self.change_for(request)? {
            Some((state, fresh)) => Decision::Change { node: request.node(), state, fresh },
            None => Decision::Known(RequestRecord { index, first_seq, ..RequestRecord::default() }),
        })
    }

    /// Returns the new state of the slot, and whether its disk is to be out. Returns `None` if the
    /// slot is as requested already.
    fn change_for(
        &self,
        request: &MemberRequest,
    ) -> Result<Option<(SlotState, bool)>, MemberError> {
        let table = self.raft.table();
        let node = request.node();
        let slot = table.slots.get(&node);
        let is_at = |address: &str| self.derived.addresses.of(node).as_deref() == Some(address);
        let check_address = |address: &str| {
            let others = table.slots.keys().filter(|other| **other != node);
            let taken_by = others
                .copied()
                .find(|other| self.derived.addresses.of(*other).as_deref() == Some(address));
            taken_by.map_or(Ok(()), |by| Err(MemberError::AddressTaken { by }))
        };
        let set_state = |state: SlotState| Some((state, false));
        let with_disk_out = |state: SlotState| Some((state, true));
        match (request, slot) {
            (MemberRequest::Add { address, is_learner, .. }, None) => {
                check_address(address)?;
                check_count(table, *is_learner)?;
                Ok(set_state(if *is_learner { SlotState::Learner } else { SlotState::Joining }))
            }
            (MemberRequest::Add { address, .. }, Some(slot)) if !is_at(address) => {
                Err(if slot.disk.is_some() {
                    MemberError::SlotTaken
                } else {
                    MemberError::SlotAwaited
                })
            }
            (MemberRequest::Add { is_learner, .. }, Some(slot)) => match (slot.state, is_learner) {
                (SlotState::Learner, false) => {
                    check_count(table, *is_learner)?;
                    Ok(set_state(SlotState::Joining))
                }
                (SlotState::Learner, true) | (SlotState::Joining | SlotState::Voter, false) => {
                    Ok(None)
                }
                (SlotState::Joining | SlotState::Voter | SlotState::Gone, _) => {
                    Err(MemberError::SlotTaken)
                }
            },
            (MemberRequest::Remove { .. }, None) if self.last_change_of(node).is_some() => Ok(None),
            (_, None) => Err(MemberError::NotAMember),
            // A new machine at the same address takes the place by itself. Success would say that
            // the machine which runs there is out.
            (MemberRequest::Replace { address, even_if_alive: true, .. }, Some(slot))
                if is_at(address)
                    && slot.disk.is_some()
                    && self.is_heard(node)
                    && !self.last_change_of(node).is_some_and(|(_, fresh)| fresh) =>
            {
                Err(MemberError::SameMachine)
            }
            (
                MemberRequest::Replace { address, .. } | MemberRequest::Move { address, .. },
                Some(_),
            ) if is_at(address) => Ok(None),
            (MemberRequest::Replace { address, even_if_alive, .. }, Some(slot)) => {
                check_address(address)?;
                if !even_if_alive && self.is_heard(node) {
                    return Err(MemberError::StillAlive);
                }
                Ok(with_disk_out(slot.state))
            }
            (MemberRequest::Move { address, .. }, Some(slot)) => {
                check_address(address)?;
                Ok(set_state(slot.state))
            }
            (MemberRequest::Remove { .. }, Some(_)) => {
                if table.voters().iter().all(|voter| voter == node) {
                    return Err(MemberError::LastVoter);
                }
                Ok(set_state(SlotState::Gone))
            }
        }
    }

    /// Returns the state that the last Member entry of a slot gave it, and whether it took the disk
    /// out. A request for the same is a repetition.
    fn last_change_of(&self, node: NodeId) -> Option<(SlotState, bool)> {
        let changes = self.raft.changes(Index::ZERO, self.raft.last().index);
        let of_slot = changes.filter_map(|kind| {
            let EntryKind::Member { node: changed, state, fresh } = kind else { return None };
            (changed == node).then_some((state, fresh))
        });
        of_slot.last()
    }

    /// Returns whether this leader hears a member.
    fn is_heard(&self, node: NodeId) -> bool {
        let peers = self.raft.status().peers;
        node == self.raft.node() || peers.iter().any(|peer| peer.node == node && peer.active)
    }

    /// Encodes the entry of an accepted request to change a member.
    pub(super) fn make_member(
        &self,
        meta: EntryMeta,
        index: u64,
        request: &MemberRequest,
    ) -> Entry {
        let mut body = member_body(meta.kind, request.address());
        let others = self.raft.table().slots.keys().copied().filter(|node| *node != request.node());
        self.derived.addresses.encode_unlogged(others, &mut body);
        self.encoder.without_records(meta, index, KIND_MEMBER, &[&body])
    }
}

/// Returns an error if the cluster has no room for one more member.
fn check_count(table: &Table, is_learner: bool) -> Result<(), MemberError> {
    let votes = |state| matches!(state, SlotState::Joining | SlotState::Voter);
    let voters = table.slots.values().filter(|slot| votes(slot.state)).count();
    let is_full = table.slots.len() >= MEMBERS_MAX || !is_learner && voters >= VOTERS_MAX;
    if is_full { Err(MemberError::TooMany) } else { Ok(()) }
}

/// The entries of a log that change the members, as a start finds them.
#[derive(Debug, Default)]
pub(super) struct FoundChanges {
    /// The changes that can be read.
    pub(super) kinds: BTreeMap<Index, EntryKind>,
    /// The changes whose entries are corrupt.
    pub(super) unread: BTreeSet<Index>,
}
