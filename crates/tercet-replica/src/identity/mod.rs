//! The identity of a node: its number (*slot*), the random number of its directory (*incarnation*),
//! its cluster, and whether it may vote.
//!
//! The file `identity` holds two complete copies, each with a checksum. An update overwrites the
//! older copy and syncs it before it overwrites the other one. So one copy is always intact.
//!
//! ```text
//!      0 ┌──────────────────────────────────────────────────────────────────┐
//!        │ magic "TCTID" │ version u8 │ crc u32 │ length u32 │ count u64 │ … │  copy A
//!   4096 ├──────────────────────────────────────────────────────────────────┤
//!        │ the same fields                                                  │  copy B
//!   8192 └──────────────────────────────────────────────────────────────────┘
//! ```
//!
//! The byte with the version is outside of the checksum, and must stay there: a released program
//! takes a file with another checksum for a lost state, and gives up its log. So formats from 5 on
//! repeat their version in the body.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bytes::{Buf as _, BufMut as _};
use tercet_raft::{Incarnation, LogPos, NodeId, NodeSet};
use tercet_streams::format::{get_text, put_text};
use tercet_wal::{Disk, DiskFile};

use crate::version::{VERSION_FIRST, VERSION_MAX, VERSION_MIN};

/// The offset of the second copy, and the space for each copy, in bytes.
const COPY_BYTES: usize = 4096;
/// The size of a copy's header. The magic is at 0, the format at 5, the checksum at 8, the length
/// of the body at 12, and the count of stores at 16. The checksum covers all from 12 on.
const HEAD_BYTES: usize = 24;
const MAGIC: &[u8; 5] = b"TCTID";
/// The format of release 0.1.0. It also read format 1, which ends before the generation.
const FORMAT_EARLIEST: u8 = 2;
/// The format of release 0.1.1, and of every cluster of [`VERSION_FIRST`].
const FORMAT_UNVERSIONED: u8 = 4;
/// The format whose body begins with 0, which is no slot, the format, and the cluster's version.
const FORMAT: u8 = 5;
pub(crate) const FILE: &str = "identity";

/// Whether a node may vote, and the reason if it may not.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum IdentityState {
    /// The node does not belong to a running cluster yet. It may help to form one.
    Fresh,
    /// The node lost its state. It has no vote until the others readmit it.
    Quarantined,
    /// The node is a member and may vote.
    Voter,
    /// An operator lets the cluster begin again from this node's log (docs/internals/rejoin.md,
    /// "When more than a minority is lost"). The node waits until all others have joined the new
    /// generation.
    Survivor,
    /// The node is no member any more. It does not start again.
    Removed,
}

impl IdentityState {
    /// Returns the name of the state for people.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Fresh => "fresh",
            Self::Quarantined => "quarantined",
            Self::Voter => "voter",
            Self::Survivor => "survivor",
            Self::Removed => "removed",
        }
    }
}

/// A generation of a cluster. The first one is formed from empty directories. An operator begins
/// each later one from the log of one survivor.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct Generation {
    /// The number of the generation, from 1, or 0 if the node has not heard of any. While the node
    /// does not belong to a cluster, this is the latest generation that it has heard of.
    pub number: u64,
    /// The id of the cluster in its first generation. All generations of a cluster have it in
    /// common.
    pub origin: Option<u128>,
    /// The recovery that began the generation. `None` for the first one, and while it is not known.
    pub recovery: Option<Recovery>,
}

/// The recovery of a cluster that had lost more nodes than a majority can spare.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Recovery {
    /// The node whose log the new generation begins with.
    pub survivor: NodeId,
    /// The last position of that log. No leader of the generation has a log that ends before it.
    pub floor: LogPos,
    /// The digest of that log, if it was restored from a backup.
    pub digest: Option<NonZeroU32>,
}

/// The progress of a directory of release 0.1.0 towards today's format (`migrate/`).
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Migration {
    /// The log has the old entries.
    Due,
    /// The new log is complete, and has to take the place of the old one.
    Committed,
    /// The log has today's entries.
    Done,
}

/// The treatment of the earlier members in a recovery. It is empty unless the node is a survivor.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct RecoveryPlan {
    /// The other members, by the survivor's log.
    pub members: NodeSet,
    /// The members that the survivor's configuration must name, so that they are asked.
    pub required: NodeSet,
    /// The members that are asked, and get no vote.
    pub learners: NodeSet,
    /// The members that the operator leaves out.
    pub without: NodeSet,
}

impl RecoveryPlan {
    fn encode(self, out: &mut Vec<u8>) {
        for nodes in [self.members, self.required, self.learners, self.without] {
            out.put_u64_le(nodes.bits());
        }
    }

    fn decode(rest: &mut &[u8]) -> Self {
        let mut next = || NodeSet::from_bits(rest.try_get_u64_le().unwrap_or(0));
        Self { members: next(), required: next(), learners: next(), without: next() }
    }
}

impl Generation {
    /// Returns the first generation of the cluster with this id.
    pub const fn first(cluster_id: u128) -> Self {
        Self { number: 1, origin: Some(cluster_id), recovery: None }
    }

    /// Returns whether `other` may be a generation of the same cluster. The answer is `false` only
    /// if both origins are known and differ.
    pub(crate) fn is_related(&self, other: &Self) -> bool {
        self.origin.is_none() || other.origin.is_none() || self.origin == other.origin
    }

    /// Returns whether `other` is a later generation of the same cluster.
    pub(crate) fn is_followed_by(&self, other: &Self) -> bool {
        other.number > self.number && self.is_related(other)
    }

    /// Returns the digest of the restored log with which this generation began.
    pub fn digest(&self) -> Option<NonZeroU32> {
        self.recovery?.digest
    }

    /// Returns the lowest last position that a leader's log may have in this generation.
    pub fn floor(&self) -> LogPos {
        self.recovery.map_or(LogPos::ORIGIN, |recovery| recovery.floor)
    }
}

/// The identity of a node, as the file `identity` holds it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Identity {
    /// The node's slot.
    pub node: NodeId,
    /// The random number of this data directory.
    pub incarnation: Incarnation,
    /// The cluster's name, as configured when the directory was made.
    pub cluster_name: String,
    /// The id of the cluster, or `None` while the node does not know it. Each generation has its
    /// own id.
    pub cluster_id: Option<u128>,
    /// The generation of the cluster.
    pub generation: Generation,
    /// Whether the node may vote.
    pub state: IdentityState,
    /// Whether `wal/` may still hold the log of an earlier incarnation. The next start then moves
    /// that log away and draws a new incarnation, before it does anything else. Without this flag,
    /// a crash in between could leave a quarantined node with the term and the vote of the state
    /// that it has given up.
    pub has_remains: bool,
    /// The incarnation of each member at the beginning of the generation. The entries of the log
    /// change the members from there on.
    pub members: BTreeMap<NodeId, Incarnation>,
    /// The plan of the recovery, while the node is a survivor.
    pub plan: RecoveryPlan,
    /// The digest of the restored log in this directory, until a generation begins.
    pub restored: Option<NonZeroU32>,
    /// The version of the cluster (`version.rs`).
    pub version: u32,
    /// Whether the log has today's format.
    pub migration: Migration,
}

/// The reason why an identity file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// The file system failed.
    #[error("identity: {0}")]
    Io(#[from] std::io::Error),
    /// The file has the format of another version of the program.
    #[error(
        "identity: this directory has format {found}, and this program reads the formats 1, 2, 4 and \
         {FORMAT}. Nothing was changed. Start the program that wrote it, or a newer one"
    )]
    OtherFormat {
        /// The version of that format.
        found: u8,
    },
    /// The cluster has a version that this program does not speak.
    #[error("identity: {}", crate::error::Unsupported::Version { found: *found })]
    Newer {
        /// The version of the cluster.
        found: u32,
    },
    /// Both copies are corrupt.
    #[error("identity: both copies are damaged")]
    Damaged,
}

impl Identity {
    /// Returns the identity of a node that knows nothing of a cluster but its name.
    pub fn new(node: NodeId, incarnation: Incarnation, cluster_name: String) -> Self {
        Self {
            node,
            incarnation,
            cluster_name,
            cluster_id: None,
            generation: Generation::default(),
            state: IdentityState::Fresh,
            has_remains: false,
            members: BTreeMap::new(),
            plan: RecoveryPlan::default(),
            restored: None,
            version: VERSION_MIN,
            migration: Migration::Done,
        }
    }

    /// Returns the format of the file: the oldest one that can say what it must.
    pub const fn format(&self) -> u8 {
        match (self.migration, self.version) {
            (Migration::Due, _) => FORMAT_EARLIEST,
            (Migration::Done, VERSION_FIRST) => FORMAT_UNVERSIONED,
            (Migration::Done | Migration::Committed, _) => FORMAT,
        }
    }

    /// Returns the identity of this node after it has given up its state to join this generation.
    /// The next start gives it an empty log and a new incarnation.
    pub(crate) fn without_memory(&self, generation: Generation) -> Self {
        Self {
            cluster_id: None,
            members: BTreeMap::new(),
            generation: Generation { recovery: None, ..generation },
            state: IdentityState::Quarantined,
            has_remains: true,
            plan: RecoveryPlan::default(),
            restored: None,
            version: VERSION_MIN,
            ..self.clone()
        }
    }

    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        if self.format() == FORMAT {
            out.put_slice(&[0, FORMAT]);
            // The version 0 stands for a migration that is committed.
            out.put_u32_le(if self.migration == Migration::Committed { 0 } else { self.version });
        }
        out.put_u8(self.node.slot());
        out.put_u128_le(self.incarnation.0);
        out.put_u8(match self.state {
            IdentityState::Fresh => 0,
            IdentityState::Quarantined => 1,
            IdentityState::Voter => 2,
            IdentityState::Survivor => 3,
            IdentityState::Removed => 4,
        });
        out.put_u8(u8::from(self.cluster_id.is_some()));
        out.put_u128_le(self.cluster_id.unwrap_or_default());
        put_text(&mut out, &self.cluster_name);
        out.put_u8(u8::try_from(self.members.len()).expect("a cluster has few members"));
        for (node, incarnation) in &self.members {
            out.put_u8(node.slot());
            out.put_u128_le(incarnation.0);
        }
        let Generation { number, origin, recovery } = self.generation;
        out.put_u64_le(number);
        out.put_u8(u8::from(origin.is_some()));
        out.put_u128_le(origin.unwrap_or_default());
        out.put_u8(recovery.map_or(0, |recovery| recovery.survivor.slot()));
        let floor = self.generation.floor();
        out.put_u64_le(floor.term.0);
        out.put_u64_le(floor.index.0);
        out.put_u8(u8::from(self.has_remains));
        // Released programs ignore the rest.
        let digests = [self.generation.digest(), self.restored];
        if self.plan != RecoveryPlan::default() || digests != [None; 2] {
            self.plan.encode(&mut out);
            digests.iter().for_each(|digest| out.put_u32_le(digest.map_or(0, NonZeroU32::get)));
        }
        out
    }

    /// Decodes a body. `format` is the one that the header names.
    fn decode(mut body: &[u8], format: u8) -> Result<Option<Self>, IdentityError> {
        let (format, version) = match body {
            [0, FORMAT, ..] if format != FORMAT => {
                return Err(IdentityError::OtherFormat { found: format });
            }
            [0, FORMAT, rest @ ..] => {
                body = rest;
                let Ok(version) = body.try_get_u32_le() else { return Ok(None) };
                (FORMAT, version)
            }
            [0, found, ..] => return Err(IdentityError::OtherFormat { found: *found }),
            _ if matches!(format, 1 | FORMAT_EARLIEST | FORMAT_UNVERSIONED) => {
                (format, VERSION_FIRST)
            }
            _ => return Err(IdentityError::OtherFormat { found: format }),
        };
        if version > VERSION_MAX {
            return Err(IdentityError::Newer { found: version });
        }
        let migration = match version {
            0 => Migration::Committed,
            _ if format <= FORMAT_EARLIEST => Migration::Due,
            _ => Migration::Done,
        };
        let version = version.max(VERSION_FIRST);
        Ok(Self::decode_fields(body, format).map(|fields| Self { version, migration, ..fields }))
    }

    fn decode_fields(mut rest: &[u8], format: u8) -> Option<Self> {
        let node = NodeId::new(rest.try_get_u8().ok()?)?;
        let incarnation = Incarnation(rest.try_get_u128_le().ok()?);
        let state = match rest.try_get_u8().ok()? {
            0 => IdentityState::Fresh,
            1 => IdentityState::Quarantined,
            2 => IdentityState::Voter,
            3 => IdentityState::Survivor,
            4 => IdentityState::Removed,
            _ => return None,
        };
        let has_cluster = rest.try_get_u8().ok()? == 1;
        let cluster_id = rest.try_get_u128_le().ok()?;
        let cluster_name = get_text(&mut rest)?.to_owned();
        let member_count = rest.try_get_u8().ok()?;
        let mut members = BTreeMap::new();
        for _ in 0..member_count {
            let slot = NodeId::new(rest.try_get_u8().ok()?)?;
            members.insert(slot, Incarnation(rest.try_get_u128_le().ok()?));
        }
        let cluster_id = has_cluster.then_some(cluster_id);
        let known =
            Self { cluster_id, state, members, ..Self::new(node, incarnation, cluster_name) };
        if format == 1 {
            return Some(Self {
                generation: cluster_id.map(Generation::first).unwrap_or_default(),
                ..known
            });
        }
        let number = rest.try_get_u64_le().ok()?;
        let has_origin = rest.try_get_u8().ok()? == 1;
        let origin = rest.try_get_u128_le().ok()?;
        let survivor = rest.try_get_u8().ok()?;
        let floor = LogPos::new(rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?);
        let has_remains = rest.try_get_u8().ok()? == 1;
        let plan = RecoveryPlan::decode(&mut rest);
        let [digest, restored] = [(); 2].map(|()| NonZeroU32::new(rest.try_get_u32_le().ok()?));
        let recovery = NodeId::new(survivor).map(|survivor| Recovery { survivor, floor, digest });
        let generation = Generation { number, origin: has_origin.then_some(origin), recovery };
        Some(Self { generation, has_remains, plan, restored, ..known })
    }

    /// Reads the identity of a directory, and the `count` of its store. Returns `None` if the file
    /// does not exist. The page cache is not used: after a failed sync it may hold an identity that
    /// is not on the disk.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, has another format, or is corrupt in both
    /// copies.
    pub fn load<D: Disk>(disk: &mut D) -> Result<Option<(Self, u64)>, IdentityError> {
        let Some(file) = disk.open(FILE)? else {
            return Ok(None);
        };
        file.forget_cache(0..2 * COPY_BYTES as u64);
        let mut bytes = vec![0; 2 * COPY_BYTES];
        let mut filled = 0;
        while filled < bytes.len() {
            let n = file.read_at(&mut bytes[filled..], filled as u64)?;
            if n == 0 {
                break;
            }
            filled += n;
        }
        newest(&bytes)?.map(Some).ok_or(IdentityError::Damaged)
    }

    /// Reads the identity of a directory that another process may be using, for `tercet inspect`.
    ///
    /// # Errors
    /// Returns an error if the file is missing, cannot be read, has another format, or is corrupt
    /// in both copies.
    pub fn load_from(dir: &std::path::Path) -> Result<Self, IdentityError> {
        let mut bytes = std::fs::read(dir.join(FILE))?;
        bytes.resize(2 * COPY_BYTES, 0);
        newest(&bytes)?.map(|(identity, _)| identity).ok_or(IdentityError::Damaged)
    }

    /// Stores the identity durably. `count` must be greater than that of all earlier stores.
    ///
    /// # Errors
    /// Returns the error of the file system. The next start finds the old identity or the new one,
    /// and may find none if there was no old one.
    pub fn store<D: Disk>(&self, disk: &mut D, count: u64) -> Result<(), IdentityError> {
        let body = self.encode();
        let mut copy = Vec::with_capacity(HEAD_BYTES + body.len());
        copy.put_slice(MAGIC);
        copy.put_u8(self.format());
        // Two bytes are unused. The next four get the checksum below.
        copy.put_slice(&[0; 2]);
        copy.put_slice(&[0; 4]);
        copy.put_u32_le(u32::try_from(body.len()).expect("below one page"));
        copy.put_u64_le(count);
        copy.put_slice(&body);
        assert!(copy.len() <= COPY_BYTES, "an identity fits into its page");
        let crc = crc32c::crc32c(&copy[12..]);
        copy[8..12].copy_from_slice(&crc.to_le_bytes());
        let (file, is_new) = match disk.open(FILE)? {
            Some(file) => (file, false),
            None => (disk.create(FILE)?, true),
        };
        // Write the older copy first, so that the newer one stays intact if a crash interrupts the
        // write.
        let older = if count.is_multiple_of(2) { 0 } else { COPY_BYTES };
        let order = if is_new { [0, COPY_BYTES] } else { [older, COPY_BYTES - older] };
        for offset in order {
            file.write_at(&copy, offset as u64)?;
            file.sync()?;
        }
        if is_new {
            disk.sync_dir("")?;
        }
        Ok(())
    }
}

/// Returns the newer one of the intact copies, and its count.
fn newest(bytes: &[u8]) -> Result<Option<(Identity, u64)>, IdentityError> {
    let mut intact = Vec::new();
    let mut unknown = None;
    for copy in bytes.chunks(COPY_BYTES) {
        match decode_copy(copy) {
            Ok(found) => intact.extend(found),
            // The body does not confirm the unknown format. Only the byte outside of the checksum
            // names it, and that may be corrupt. So the other copy counts if it is intact.
            Err(error) if copy[HEAD_BYTES..HEAD_BYTES + 2] != [0, copy[5]] => unknown = Some(error),
            Err(error) => return Err(error),
        }
    }
    match (intact.into_iter().max_by_key(|(_, count)| *count), unknown) {
        (None, Some(error)) => Err(error),
        (found, _) => Ok(found),
    }
}

/// Returns the identity in a copy and its count, or `None` if the copy is corrupt.
fn decode_copy(copy: &[u8]) -> Result<Option<(Identity, u64)>, IdentityError> {
    if &copy[..5] != MAGIC {
        return Ok(None);
    }
    let mut header = &copy[8..HEAD_BYTES];
    let crc = header.get_u32_le();
    let length = header.get_u32_le() as usize;
    let count = header.get_u64_le();
    let Some(covered) = copy.get(12..HEAD_BYTES.saturating_add(length)) else {
        return Ok(None);
    };
    if crc32c::crc32c(covered) != crc {
        return Ok(None);
    }
    let identity = Identity::decode(&copy[HEAD_BYTES..HEAD_BYTES + length], copy[5])?;
    Ok(identity.map(|identity| (identity, count)))
}

#[cfg(test)]
mod tests;
