//! Members that an operator changes, and where they live.
//!
//! The core knows the slots and the disks (`tercet_raft::Table`). The peer addresses are known here.
//! Both are functions of the log: an address comes from the last Member entry of its slot, and
//! otherwise from this node's configuration.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tercet_raft::{EntryKind, EntryMeta, Index, Message, NodeId, RoleKind, SlotState, Table};
use tercet_wal::{Disk, Entry};

use super::submit::SubmitDecision;
use super::{Log, PendingSubmit, ProposedSubmit};
use crate::content::{KIND_MEMBER, kind_of, member_body};
use crate::dedup::RequestRecord;
use crate::io::{Effect, Member, MemberError, Submit, SubmitError};
use crate::request::{MemberRequest, RequestId};

/// The maximum number of voters.
const VOTERS_MAX: usize = 7;
/// The maximum number of members.
const MEMBERS_MAX: usize = 15;

/// The peer address of each slot.
#[derive(Clone, Debug, Default)]
pub(super) struct Homes {
    /// The addresses in this node's configuration.
    configured: BTreeMap<NodeId, String>,
    /// Entries up to this index are of an earlier generation of the cluster, and do not count.
    floor: u64,
    /// The addresses that trimmed entries gave.
    trimmed: BTreeMap<NodeId, String>,
    /// The address that each Member entry of the log gave, by index. `None` takes the slot's address
    /// away.
    changes: BTreeMap<u64, (NodeId, Option<String>)>,
    /// The address from which a node asked last for the slot of another machine.
    stranger: Option<String>,
}

impl Homes {
    pub(super) fn new(configured: BTreeMap<NodeId, String>, floor: u64) -> Self {
        Self { configured, floor, ..Self::default() }
    }

    /// Records the address that an entry gives, if it gives one.
    pub(super) fn note(&mut self, entry: &Entry) {
        let index = entry.header.index;
        if entry.header.kind != KIND_MEMBER || index <= self.floor {
            return;
        }
        let address = || String::from_utf8_lossy(entry.body().get(3..).unwrap_or_default());
        match kind_of(entry) {
            EntryKind::Member { node, state: SlotState::Gone, .. } => {
                self.changes.insert(index, (node, None));
            }
            EntryKind::Member { node, .. } if !address().is_empty() => {
                self.changes.insert(index, (node, Some(address().into_owned())));
            }
            EntryKind::Member { .. }
            | EntryKind::Noop
            | EntryKind::Payload
            | EntryKind::Readmit { .. } => {}
        }
    }

    pub(super) fn truncate(&mut self, from: u64) {
        self.changes.split_off(&from);
    }

    /// Forgets the entries up to `to`, which gave these addresses.
    pub(super) fn trim(&mut self, to: u64, addresses: &BTreeMap<NodeId, String>) {
        if to > self.floor {
            self.trimmed.clone_from(addresses);
            self.changes = self.changes.split_off(&(to + 1));
        }
    }

    /// Returns the addresses that the entries up to `index` gave.
    pub(super) fn logged_at(&self, index: u64) -> BTreeMap<NodeId, String> {
        let mut addresses = self.trimmed.clone();
        for (node, address) in self.changes.range(..=index).map(|(_, change)| change) {
            match address {
                Some(address) => addresses.insert(*node, address.clone()),
                None => addresses.remove(node),
            };
        }
        addresses
    }

    /// Returns the address of a slot, if it is known.
    pub(super) fn of(&self, node: NodeId) -> Option<String> {
        self.logged_at(u64::MAX).remove(&node).or_else(|| self.configured.get(&node).cloned())
    }
}

impl<D: Disk> Log<D> {
    /// Returns the members, each with its address.
    pub(super) fn members(&self) -> Vec<Member> {
        let logged = self.homes.logged_at(u64::MAX);
        let address = |node| logged.get(node).or_else(|| self.homes.configured.get(node));
        let slots = self.raft.table().slots.iter();
        slots
            .map(|(node, slot)| Member {
                node: *node,
                state: slot.state,
                disk: slot.disk,
                address: address(node).cloned().unwrap_or_default(),
            })
            .collect()
    }

    /// Returns whether a quarantined node lives elsewhere than the member in its slot. If a machine
    /// was replaced and still lives, the two must not take the slot from each other in turns.
    pub(super) fn lives_elsewhere(&self, from: NodeId, home: &str, message: &Message) -> bool {
        matches!(message, Message::Rejoin | Message::LearnerReply { .. })
            && self.raft.role() == RoleKind::Leader
            && self.homes.of(from).is_some_and(|address| address != home)
    }

    /// Warns that a node asks for the slot of a member that lives elsewhere.
    pub(super) fn warn_of_stranger(
        &mut self,
        from: NodeId,
        home: &str,
        effects: &mut VecDeque<Effect>,
    ) {
        let address = self.homes.of(from).unwrap_or_default();
        if self.homes.stranger.replace(home.to_owned()).as_deref() != Some(home) {
            let slot = from.slot();
            effects.push_back(Effect::warning(format!(
                "{home} asks for the place of {from}, which lives at {address}: if it is the new \
                 machine of {from}, say so (tercet member replace {slot} --peer {home})"
            )));
        }
    }

    /// Returns a sentence for people about a committed change of the members.
    pub(super) fn describe(&self, kind: EntryKind) -> Option<String> {
        let EntryKind::Member { node, state, fresh } = kind else { return None };
        // The addresses of simulated nodes have no port, and only repeat the name.
        let address = self.homes.of(node).filter(|address| address.contains(':'));
        let at = address.map_or(String::new(), |address| format!(" at {address}"));
        Some(match state {
            SlotState::Gone => format!("{node} is no member any more"),
            _ if fresh => format!("the disk of {node} is out: a new machine{at} takes its place"),
            SlotState::Learner => format!("{node}{at} gets the log, and has no vote"),
            SlotState::Joining => format!("{node}{at} joins, and votes when it has the whole log"),
            SlotState::Voter => format!("{node}{at} is a voter"),
        })
    }

    /// Returns whether a node whose disk is out has to end: its slot is gone or lives elsewhere.
    pub(super) fn is_removed(&self, node: NodeId, home: &str) -> bool {
        let is_slot = self.raft.table().slots.contains_key(&node);
        !is_slot || self.homes.of(node).is_some_and(|address| address != home)
    }

    /// Decides how a leader handles a request to change a member. A request that asks for what is so
    /// already succeeds.
    pub(super) fn consider_member(
        &self,
        submit: &Submit,
        request: &MemberRequest,
    ) -> SubmitDecision {
        match self.change_for(request) {
            Err(why) => SubmitDecision::Answer(Err(SubmitError::Member(why))),
            Ok(Some((state, fresh))) => {
                SubmitDecision::Change { node: request.node(), state, fresh }
            }
            Ok(None) => {
                // The entry that made it so may still be uncommitted.
                let index = self.raft.last_change();
                let pending = self.pending_change(submit.tag, index);
                if index <= self.raft.commit() {
                    SubmitDecision::Answer(Ok(self.submitted(&pending)))
                } else {
                    SubmitDecision::Attach(pending)
                }
            }
        }
    }

    fn pending_change(&self, tag: u64, index: Index) -> PendingSubmit {
        PendingSubmit {
            tag,
            term: self.raft.term_at(index).map_or(0, |term| term.0),
            record: RequestRecord {
                index: index.0,
                first_seq: self.next_seq,
                ..RequestRecord::default()
            },
            duplicate: true,
            wait_all: false,
            has_key: false,
        }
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
        let is_at = |address: &str| self.homes.of(node).as_deref() == Some(address);
        let check_address = |address: &str| {
            let others = table.slots.keys().filter(|other| **other != node);
            let taken_by =
                others.copied().find(|other| self.homes.of(*other).as_deref() == Some(address));
            taken_by.map_or(Ok(()), |by| Err(MemberError::AddressTaken { by }))
        };
        match (request, slot) {
            (MemberRequest::Add { address, is_learner, .. }, None) => {
                check_address(address)?;
                check_count(table, *is_learner)?;
                Ok(Some((if *is_learner { SlotState::Learner } else { SlotState::Joining }, false)))
            }
            (MemberRequest::Add { address, .. }, Some(_)) if !is_at(address) => {
                Err(MemberError::SlotTaken)
            }
            (MemberRequest::Add { is_learner, .. }, Some(slot)) => match (slot.state, is_learner) {
                (SlotState::Learner, false) => {
                    check_count(table, false)?;
                    Ok(Some((SlotState::Joining, false)))
                }
                (SlotState::Learner, true) | (SlotState::Joining | SlotState::Voter, false) => {
                    Ok(None)
                }
                (SlotState::Joining | SlotState::Voter | SlotState::Gone, _) => {
                    Err(MemberError::SlotTaken)
                }
            },
            (_, None) => Err(MemberError::NotAMember),
            (
                MemberRequest::Replace { address, .. } | MemberRequest::Move { address, .. },
                Some(_),
            ) if is_at(address) => Ok(None),
            (MemberRequest::Replace { address, even_if_alive, .. }, Some(slot)) => {
                check_address(address)?;
                if !even_if_alive && self.is_heard(node) {
                    return Err(MemberError::StillAlive);
                }
                Ok(Some((slot.state, true)))
            }
            (MemberRequest::Move { address, .. }, Some(slot)) => {
                check_address(address)?;
                Ok(Some((slot.state, false)))
            }
            (MemberRequest::Remove { .. }, Some(_)) => {
                if table.voters().iter().all(|voter| voter == node) {
                    return Err(MemberError::LastVoter);
                }
                Ok(Some((SlotState::Gone, false)))
            }
        }
    }

    /// Returns whether this leader hears a member.
    fn is_heard(&self, node: NodeId) -> bool {
        let peers = self.raft.status().peers;
        node == self.raft.node() || peers.iter().any(|peer| peer.node == node && peer.active)
    }

    /// Encodes the entry of an accepted request to change a member.
    pub(super) fn make_member(
        &mut self,
        meta: EntryMeta,
        index: u64,
        proposing: &ProposedSubmit,
    ) -> Entry {
        let RequestId::Member(request) = &proposing.submit.request else {
            unreachable!("the core was asked to change a member")
        };
        let body = member_body(meta.kind, request.address());
        let entry = Entry::new(&self.header(meta, index, KIND_MEMBER, 0), &[&body]);
        let pending = PendingSubmit {
            term: meta.term.0,
            duplicate: false,
            ..self.pending_change(proposing.submit.tag, Index(index))
        };
        self.pending.push_back(pending);
        entry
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
    pub(super) kinds: BTreeMap<Index, EntryKind>,
    /// The changes whose entries are corrupt.
    pub(super) unread: BTreeSet<Index>,
}
