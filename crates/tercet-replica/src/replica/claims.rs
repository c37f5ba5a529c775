//! Calls from the nodes of a running cluster, and the defence against a second log.
//!
//! A *call* is a new connection from a peer. It begins with an `Introduction`, in which a leader
//! *claims* the slots (the node numbers) of its members.
//!
//! An empty node whose configuration lacks the later members cannot ask them for their cluster. But
//! they call it. A node that gets such a call in time joins their cluster. A node that has formed a
//! cluster of its own by then is *fenced* by their leader's claim: it keeps its files, and serves
//! nothing.

use std::collections::BTreeMap;

use tercet_raft::{Incarnation, NodeId, NodeSet};
use tercet_wal::{Disk, DiskFile as _};

use super::{Replica, ReplicaPhase};
use crate::error::Fatal;
use crate::identity::{Identity, IdentityState};

/// The file that marks a fenced directory. It has the id of the fenced log, and the reason in a
/// second line.
const FILE: &str = "fenced";
/// The most bytes of that file that are read.
const FILE_BYTES_MAX: usize = 2048;

/// The statement of a node about its cluster, at the beginning of each connection.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Introduction {
    /// The id of the cluster's first generation; `None` until the cluster is formed or found.
    pub origin: Option<u128>,
    /// The members with their peer addresses, by the node's log. Empty if they are not known.
    pub members: BTreeMap<NodeId, String>,
    /// The slots that the node claims for its cluster; see [`Replica::claimed`].
    pub claimed: NodeSet,
}

impl<D: Disk> Replica<D> {
    /// Returns the id of the cluster's first generation, or `None` until the cluster is formed or
    /// found. All generations share it.
    pub fn origin(&self) -> Option<u128> {
        self.identity.generation.origin.filter(|_| self.identity.state != IdentityState::Fresh)
    }

    /// Returns the slots that have had a disk in this cluster, if this node leads it and hears a
    /// majority. A single voter claims nothing, so that no stray process can.
    pub fn claimed(&self) -> NodeSet {
        let Some(raft) = self.raft() else { return NodeSet::EMPTY };
        let table = raft.table();
        let heard = raft.responsive_voters();
        let filled = table.slots.iter().filter(|(_, slot)| slot.disk.is_some());
        let has_majority = heard.len() > 1 && table.is_majority(heard);
        filled.filter(|_| has_majority).map(|(node, _)| *node).collect()
    }

    /// Returns this node's statement about its cluster.
    pub fn introduction(&self) -> Introduction {
        let members = self.members().into_iter().map(|member| (member.node, member.address));
        Introduction { origin: self.origin(), members: members.collect(), claimed: self.claimed() }
    }

    /// Returns why this node is fenced, with the next step, or `None` if it is not.
    pub fn fenced(&self) -> Option<&str> {
        self.fenced.as_deref()
    }

    /// Handles a call from a node whose cluster has the same name, even if the connection is
    /// refused. `disk` names the caller's directory, and `home` is its peer address.
    ///
    /// # Errors
    /// Returns [`Fatal`] if the replica must stop.
    pub fn on_call(
        &mut self,
        (from, disk, home): (NodeId, Incarnation, &str),
        caller: &Introduction,
    ) -> Result<(), Fatal> {
        let me = self.config.node;
        let own = self.origin();
        let Some(origin) = caller.origin.filter(|_| self.fenced.is_none()) else { return Ok(()) };
        let is_related = own.is_none_or(|own| own == origin);
        let is_claimed = !is_related && self.is_claimed(from, caller);
        match &mut self.phase {
            // A removed machine is still in some files, and may be used for another cluster.
            ReplicaPhase::Forming(forming) => {
                if is_related && (caller.members.is_empty() || caller.members.contains_key(&me)) {
                    forming.hear_of(from);
                    self.routing.note_caller(from, disk, home);
                }
                Ok(())
            }
            ReplicaPhase::Running(_) if is_claimed => Err(self.fence(from, home, origin)),
            ReplicaPhase::Running(log) => {
                if log.raft.table().is_filled_by(from, disk) {
                    self.routing.note_caller(from, disk, home);
                }
                Ok(())
            }
        }
    }

    /// Returns whether this node's whole cluster sits in slots of the caller's larger one. Two
    /// clusters that only share a name, or that follow each other on the same machines, do not.
    fn is_claimed(&self, from: NodeId, caller: &Introduction) -> bool {
        self.config.cluster_id.is_none()
            && self.members().iter().all(|member| {
                member.node != from
                    && caller.claimed.contains(member.node)
                    && caller.members.get(&member.node) == Some(&member.address)
            })
    }

    /// Marks the directory, and returns the error after which the driver opens it again.
    fn fence(&mut self, from: NodeId, home: &str, theirs: u128) -> Fatal {
        let me = self.config.node;
        let own = self.origin().unwrap_or_default();
        let last_seq = self.log().map_or(1, |log| log.encoder.next_seq) - 1;
        let text = format!(
            "this node has begun a second log, and serves nothing: {from} at {home} leads the cluster \
             {theirs:032x}, of which {me} is a member. Its records, {last_seq} in all, \
             stay in this directory (values.log). Stop this node, move its directory away, put \
             id = \"{theirs:032x}\" under [cluster] in its file, and start it. Only if this log is \
             the right one, put id = \"{own:032x}\" there instead"
        );
        let marked = self.disk.create(FILE).and_then(|file| {
            file.write_at(format!("{own:032x}\n{text}\n").as_bytes(), 0)?;
            file.sync()?;
            self.disk.sync_dir("")
        });
        match marked {
            Ok(()) => Fatal::Fenced(text),
            Err(error) => Fatal::Disk(format!("{text}. {FILE}: {error}")),
        }
    }
}

/// Returns why a directory is fenced. A mark is removed if it is of an earlier log, or if the
/// configuration names this log as the right one.
pub(super) fn read_mark<D: Disk>(
    disk: &mut D,
    identity: &Identity,
    is_confirmed: bool,
) -> std::io::Result<Option<String>> {
    let Some(file) = disk.open(FILE)? else { return Ok(None) };
    let mut bytes = vec![0; FILE_BYTES_MAX];
    let length = file.read_at(&mut bytes, 0)?;
    let text = String::from_utf8_lossy(&bytes[..length]);
    let first_line = identity.generation.origin.map(|own| format!("{own:032x}\n"));
    if let Some(why) =
        first_line.and_then(|line| text.strip_prefix(&line)).filter(|_| !is_confirmed)
    {
        return Ok(Some(why.trim_end().to_owned()));
    }
    disk.remove(FILE)?;
    disk.sync_dir("")?;
    Ok(None)
}
