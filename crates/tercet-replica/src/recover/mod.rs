//! Recovery of a cluster from one survivor, when more nodes are lost than a majority can spare.
//!
//! Nobody can know then what the lost nodes had acknowledged, so no node starts a recovery by
//! itself. An operator decides on it (`tercet recover`), for one directory that no process is
//! using. One store of the identity makes the node the *survivor* of the next generation
//! (docs/internals/rejoin.md, "When more than a minority is lost"). The log changes only if it is
//! damaged.
//!
//! A *generation* is the life of a cluster between two recoveries. `survey` shows the operator what
//! the next one would begin with, and `recover` makes it so.

mod cut;

use tercet_raft::{Incarnation, LogPos, NodeSet, SlotState};
use tercet_streams::StreamLoss;
use tercet_streams::format::KIND_CATALOG;
use tercet_wal::{Disk, DryRun, Entry, StoredHardState, Wal, WalError, WalOptions};

use self::cut::SurvivingLog;
pub(crate) use self::cut::finish as finish_cut;
use crate::content::{KIND_MEMBER, KIND_READMIT};
use crate::identity::{
    Generation, Identity, IdentityError, IdentityState, Migration, Recovery, RecoveryPlan,
};
use crate::io::Member;
use crate::log_head::{salvage, trimmed_head};
use crate::roster::Roster;
use crate::values::LogStart;
use crate::values::{FILE, ValuesFile};

/// The size of the entries that are read at a time, in bytes.
const READ_BYTES: u64 = 4 << 20;

/// The contents of a directory, for the operator who decides on a recovery.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Survey {
    /// The identity of the directory's node.
    pub identity: Identity,
    /// The node's term and vote.
    pub hard_state: StoredHardState,
    /// The last position of the log.
    pub last: LogPos,
    /// The sequence number of the last record in the log, or 0 if the log has none.
    pub last_seq: u64,
    /// The sequence number of the last record that is known to be committed, because it is in
    /// `values.log`. It is 0 if none is known. The records after it, up to `last_seq`, may or may
    /// not have been acknowledged. A recovery keeps them.
    pub committed_seq: u64,
    /// The members, by this log.
    pub members: Vec<Member>,
    /// Whether the log has a catalog of streams.
    pub has_streams: bool,
    /// The streams that lose records which this directory knows to have been committed. Its node
    /// had not received all copies of their old records.
    pub losses: Vec<StreamLoss>,
    /// The damage at which a recovery cuts the log. The other fields describe what is left then.
    pub damage: Option<String>,
    /// Whether this is the log in `lost/`. The node has received no entry since it set that aside.
    pub is_from_lost: bool,
}

/// The reason why a cluster cannot be recovered from a directory.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The identity is missing or corrupt.
    #[error("the identity file cannot be used ({0}): this is not a directory to recover from")]
    NoIdentity(String),
    /// The node was never a member of a cluster.
    #[error("this directory never belonged to a running cluster: there is nothing to recover")]
    NeverMember,
    /// The directory was recovered before.
    #[error(
        "this directory was recovered already, for generation {number}: start its node, and the others with empty directories"
    )]
    Already {
        /// The generation that the earlier recovery begins.
        number: u64,
    },
    /// The directory is of release 0.1.0.
    #[error(
        "this directory is of release 0.1.0: start its node once, which migrates it and needs no other \
         node. Then stop it, and recover"
    )]
    NotMigrated,
    /// The log cannot be read.
    #[error(
        "the log here cannot be used ({0}): recover from another directory, or restore a backup"
    )]
    Log(WalError),
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
}

/// Reads the contents of a directory that no process is using, and changes nothing.
///
/// # Errors
/// Returns the reason if the cluster cannot be recovered from this directory.
pub fn survey<D: Disk>(disk: &mut D, options: WalOptions) -> Result<Survey, RecoverError> {
    let identity = Identity::load(disk)
        .map_err(no_identity)?
        .ok_or_else(|| RecoverError::NoIdentity("the file is missing".to_owned()))?
        .0;
    if identity.migration != Migration::Done {
        return Err(RecoverError::NotMigrated);
    }
    match identity.state {
        IdentityState::Survivor => {
            return Err(RecoverError::Already { number: identity.generation.number });
        }
        IdentityState::Voter | IdentityState::Quarantined | IdentityState::Removed
            if identity.cluster_id.is_some() => {}
        IdentityState::Voter
        | IdentityState::Quarantined
        | IdentityState::Removed
        | IdentityState::Fresh => {
            return Err(RecoverError::NeverMember);
        }
    }
    let own = survey_log(&mut DryRun::of(disk), &options, identity.clone(), SurvivingLog::Own);
    let is_empty = disk.list("wal")?.is_empty()
        || own.as_ref().is_ok_and(|own| own.last.index.0 == 0 && own.damage.is_none());
    // A node that found its log corrupt has moved it to `lost/`. That log is better than none.
    if identity.state == IdentityState::Quarantined && is_empty {
        return survey_log(&mut DryRun::of(disk), &options, identity, SurvivingLog::Lost).or(own);
    }
    own
}

/// Cuts a log as a recovery would, and reads it.
fn survey_log<D: Disk>(
    disk: &mut DryRun<'_, D>,
    options: &WalOptions,
    identity: Identity,
    source: SurvivingLog,
) -> Result<Survey, RecoverError> {
    cut::begin(disk, Some(source))?;
    let damage = cut::finish(disk, options).map_err(RecoverError::Log)?;
    let (wal, recovered) = Wal::open(disk, options.clone()).map_err(RecoverError::Log)?;
    let head = trimmed_head(&wal).map_err(RecoverError::Log)?;
    let first_seq = head.as_ref().map_or(1, |head| head.next_seq);
    let has_streams = head.as_ref().is_some_and(|head| head.catalog.is_some())
        || recovered.marks.iter().any(|(_, kind)| *kind == KIND_CATALOG);
    let mut values = match disk.open(FILE)? {
        Some(_) => Some(ValuesFile::open(
            disk,
            recovered.last_index,
            LogStart::plain(wal.first_index(), first_seq),
        )?),
        None => None,
    };
    while let Some(known) = values.as_mut().filter(|known| known.has_trimmed()) {
        known.skip_trimmed()?;
    }
    let base_term = head.map_or(0, |head| head.to().term.0);
    let term = recovered.runs.last().map_or(base_term, |(term, _)| *term);
    // The trimmed records are committed.
    let mut last_seq = first_seq - 1;
    let mut committed_seq = first_seq - 1;
    let mut next = wal.first_index();
    let mut member_changes = Vec::new();
    while next <= wal.last_index() {
        let entries = wal.read(next, wal.last_index(), READ_BYTES);
        for entry in entries.map_err(RecoverError::Log)? {
            next = entry.header.index + 1;
            if entry.header.record_count > 0 {
                last_seq = entry.header.first_seq + u64::from(entry.header.record_count) - 1;
            } else if matches!(entry.header.kind, KIND_MEMBER | KIND_READMIT) {
                member_changes.push(entry.clone());
            }
            // `values.log` has only committed records. It counts up to its first difference.
            if let Some(known) = &mut values {
                if known.confirm(&entry)? {
                    committed_seq = last_seq;
                } else {
                    values = None;
                }
            }
        }
    }
    let last = LogPos::new(term, recovered.last_index);
    let head = wal.head().and_then(|head| Entry::parse(head.content.clone()).ok());
    let members = Roster::of(&identity, head.as_ref(), &member_changes).members;
    Ok(Survey {
        identity,
        hard_state: recovered.hard_state,
        last,
        last_seq,
        committed_seq,
        members,
        has_streams,
        damage,
        is_from_lost: source == SurvivingLog::Lost,
        losses: salvage(&wal)
            .map_err(RecoverError::Log)?
            .map(|(_, losses)| losses)
            .unwrap_or_default(),
    })
}

/// Makes the directory's node the survivor of the next generation. `incarnation` must be a number
/// that no other directory has. If a crash interrupts the call, the recovery has happened
/// completely or not at all.
///
/// # Errors
/// Returns the reason if the cluster cannot be recovered from this directory.
pub fn recover<D: Disk>(
    disk: &mut D,
    options: WalOptions,
    incarnation: Incarnation,
) -> Result<Identity, RecoverError> {
    recover_without(disk, options, incarnation, NodeSet::EMPTY)
}

/// Does the same as [`recover`], and leaves these members out of the next generation. A directory
/// that was recovered before, and still waits, only gets these added to its list.
///
/// # Errors
/// As [`recover`].
pub fn recover_without<D: Disk>(
    disk: &mut D,
    options: WalOptions,
    incarnation: Incarnation,
    without: NodeSet,
) -> Result<Identity, RecoverError> {
    let Survey { mut identity, last, members, damage, is_from_lost, .. } =
        match survey(disk, options.clone()) {
            Err(RecoverError::Already { .. }) if !without.is_empty() => {
                return leave_out(disk, without);
            }
            found => found?,
        };
    // The founders are the members with which the generation began. A founder's configuration once
    // named all founders, so it lacks one only on purpose. In any other case a member is required.
    let is_founder = |node| identity.members.contains_key(&node);
    let others = || members.iter().filter(|member| member.node != identity.node);
    let required = others().filter(|member| !is_founder(member.node) || !is_founder(identity.node));
    let learners = others().filter(|member| member.state == SlotState::Learner);
    identity.plan = RecoveryPlan {
        members: others().map(|member| member.node).collect(),
        required: required.map(|member| member.node).collect(),
        learners: learners.map(|member| member.node).collect(),
        without,
    };
    let count = Identity::load(disk).map_err(no_identity)?.map_or(0, |(_, count)| count);
    let before = identity.generation;
    identity.generation = Generation {
        number: before.number.max(1) + 1,
        origin: before.origin.or(identity.cluster_id),
        recovery: Some(Recovery { survivor: identity.node, floor: last, digest: None }),
    };
    identity.cluster_id = None;
    identity.members.clear();
    identity.incarnation = incarnation;
    identity.state = IdentityState::Survivor;
    identity.has_remains = false;
    cut::begin(
        disk,
        if is_from_lost { Some(SurvivingLog::Lost) } else { damage.map(|_| SurvivingLog::Own) },
    )?;
    identity.store(disk, count + 1).map_err(no_identity)?;
    cut::finish(disk, &options).map_err(RecoverError::Log)?;
    Ok(identity)
}

fn leave_out<D: Disk>(disk: &mut D, without: NodeSet) -> Result<Identity, RecoverError> {
    let found = Identity::load(disk).map_err(no_identity)?;
    let (mut identity, count) = found.ok_or(RecoverError::NeverMember)?;
    identity.plan.without = without.iter().chain(identity.plan.without.iter()).collect();
    identity.store(disk, count + 1).map_err(no_identity)?;
    Ok(identity)
}

fn no_identity(error: IdentityError) -> RecoverError {
    match error {
        IdentityError::Io(error) => RecoverError::Io(error),
        error @ (IdentityError::OtherFormat { .. }
        | IdentityError::Newer { .. }
        | IdentityError::Damaged) => RecoverError::NoIdentity(error.to_string()),
    }
}
