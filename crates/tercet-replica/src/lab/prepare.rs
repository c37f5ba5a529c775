//! Creation of directories with chosen contents, for the lab and for tests: a log from a textbook,
//! a forgotten vote, or a write that a crash interrupted. A server never does this.
//!
//! All files are written by the code that a running node uses, so each scenario begins with a
//! directory that could exist. No process may be using the directory.

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId};
use tercet_streams::ClientName;
use tercet_wal::{
    Disk, DiskFile, Entry, EntryHeader, StoredHardState, Wal, WalBatch, WalError, WalOptions,
};

use crate::content::{KIND_NOOP, KIND_RECORDS};
use crate::identity::{Generation, Identity, IdentityError, IdentityState};
use crate::record::records_body;
use crate::request::RequestId;

/// The reason why a directory cannot be prepared.
#[derive(Debug, thiserror::Error)]
pub enum PrepareError {
    /// The identity cannot be read or stored.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// The log cannot be read or written.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// The log has fewer entries than [`tear`] should remove.
    #[error("the log has {has} entries: {wanted} cannot be cut short")]
    TooShort {
        /// The number of entries in the log.
        has: usize,
        /// The number of entries to remove.
        wanted: usize,
    },
}

/// An entry of a prepared log: one record, or a no-op.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct PreparedEntry {
    /// The term of the entry.
    pub term: u64,
    /// The value of the record, or `None` for a no-op.
    pub value: Option<Bytes>,
}

/// The part of a node's state that [`forget`] removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Forget {
    /// The entries of the log.
    Log,
    /// The term and the vote.
    HardState,
    /// The entries, the term and the vote.
    All,
}

/// Creates the directory of a voter with this term, vote and log. An existing log is replaced. The
/// same entries get the same bytes on every node.
///
/// # Errors
/// Returns the error of the file system.
pub fn prepare<D: Disk>(
    disk: &mut D,
    identity: &Identity,
    hard_state: StoredHardState,
    log: &[PreparedEntry],
    options: WalOptions,
) -> Result<(), PrepareError> {
    let mut entries = Vec::with_capacity(log.len());
    let mut next_seq = 1;
    for (prepared, index) in log.iter().zip(1_u64..) {
        let kind = if prepared.value.is_some() { KIND_RECORDS } else { KIND_NOOP };
        let record_count = u32::from(prepared.value.is_some());
        let header = EntryHeader {
            term: prepared.term,
            index,
            first_seq: next_seq,
            record_count,
            kind,
            flags: 0,
            log_id: options.log_id,
            time_ms: 0,
            body_bytes: 0,
            crc: 0,
        };
        let pieces = prepared.value.as_ref().map_or(Vec::new(), |value| {
            let number = u128::from(prepared.term) << 64 | u128::from(index);
            records_body(
                0,
                &ClientName::ANONYMOUS,
                &RequestId::from(number),
                std::slice::from_ref(value),
            )
        });
        let pieces: Vec<&[u8]> = pieces.iter().map(|piece| &piece[..]).collect();
        entries.push(Entry::new(&header, &pieces));
        next_seq += u64::from(record_count);
    }
    write_log(disk, hard_state, entries, options)?;
    identity.store(disk, 1)?;
    Ok(())
}

/// Removes a part of a node's state and makes the node a voter with a new incarnation, as if
/// nothing had happened. In plain Raft, a node that restarts with an empty disk does the same
/// (docs/internals/rejoin.md).
///
/// # Errors
/// Returns an error if the identity or the log cannot be read, or if the file system fails.
pub fn forget<D: Disk>(
    disk: &mut D,
    what: Forget,
    incarnation: Incarnation,
    options: WalOptions,
) -> Result<(), PrepareError> {
    let (mut identity, count) = Identity::load(disk)?.ok_or(IdentityError::Damaged)?;
    let (mut hard_state, mut entries) = read_log(disk, options.clone())?;
    if what != Forget::HardState {
        entries.clear();
    }
    if what != Forget::Log {
        // The node's term cannot be earlier than that of its last entry.
        let term = entries.last().map_or(0, |entry| entry.header.term);
        hard_state = StoredHardState { term, vote: None };
    }
    write_log(disk, hard_state, entries, options)?;
    identity.incarnation = incarnation;
    identity.members.insert(identity.node, incarnation);
    identity.state = IdentityState::Voter;
    identity.store(disk, count + 1)?;
    Ok(())
}

/// Makes the last `count` entries look as if a crash had interrupted their write.
///
/// # Errors
/// Returns [`PrepareError::TooShort`] if the log has fewer entries, or the error of the file
/// system.
pub fn tear<D: Disk>(disk: &mut D, count: usize, options: WalOptions) -> Result<(), PrepareError> {
    let (hard_state, mut entries) = read_log(disk, options.clone())?;
    let has = entries.len();
    let keep = has.checked_sub(count).ok_or(PrepareError::TooShort { has, wanted: count })?;
    let torn = entries.split_off(keep);
    let mut wal = write_log(disk, hard_state, entries, options)?;
    // Returns the name and the bytes of the newest segment.
    let newest = |disk: &mut D| -> Result<(String, Vec<u8>), PrepareError> {
        let name = disk.list("wal")?.pop().expect("a log has a segment");
        let name = format!("wal/{name}");
        let file = disk.open(&name)?.expect("it was just listed");
        let mut bytes = vec![0; usize::try_from(file.len()?).expect("a segment fits into memory")];
        let mut at = 0;
        while at < bytes.len() {
            let n = file.read_at(&mut bytes[at..], at as u64)?;
            if n == 0 {
                break;
            }
            at += n;
        }
        Ok((name, bytes))
    };
    let (_, before) = newest(disk)?;
    wal.stage(WalBatch { entries: torn, ..WalBatch::default() });
    wal.commit(disk)?;
    let (name, after) = newest(disk)?;
    // Keep the first half of the frame, as if only that had reached the disk. Undo the rest of the
    // write, which includes all descriptors of the frame.
    let changed: Vec<usize> =
        (0..after.len()).filter(|at| before.get(*at) != Some(&after[*at])).collect();
    let frame: Vec<usize> =
        changed.iter().copied().filter(|at| *at < after.len() / 2 || before.is_empty()).collect();
    let survives = frame.get(frame.len() / 2).copied().unwrap_or(0);
    let file = disk.open(&name)?.expect("it was just listed");
    for at in changed.into_iter().filter(|at| *at >= survives) {
        file.write_at(&[before.get(at).copied().unwrap_or(0)], at as u64)?;
    }
    file.sync()?;
    Ok(())
}

fn read_log<D: Disk>(
    disk: &mut D,
    options: WalOptions,
) -> Result<(StoredHardState, Vec<Entry>), PrepareError> {
    let (wal, recovered) = Wal::open(disk, options)?;
    let mut entries = Vec::new();
    while (entries.len() as u64) < wal.last_index() {
        let first = entries.len() as u64 + 1;
        entries.extend(wal.read(first, wal.last_index(), 1 << 20)?);
    }
    Ok((recovered.hard_state, entries))
}

/// Replaces the log in the directory.
fn write_log<D: Disk>(
    disk: &mut D,
    hard_state: StoredHardState,
    entries: Vec<Entry>,
    options: WalOptions,
) -> Result<Wal<D>, PrepareError> {
    for name in disk.list("wal")? {
        disk.remove(&format!("wal/{name}"))?;
    }
    let mut wal = Wal::create(disk, options)?;
    wal.stage(WalBatch { hard_state: Some(hard_state), entries, ..WalBatch::default() });
    wal.commit(disk)?;
    disk.sync_dir("wal")?;
    Ok(wal)
}

/// Returns the identities of the nodes of a cluster that is formed, as [`prepare`] needs them.
pub fn identities(cluster_name: &str, nodes: &[NodeId], seed: u64) -> Vec<Identity> {
    // The lower half spells "tercet" in ASCII.
    let cluster_id = u128::from(seed) << 64 | 0x7465_7263_6574;
    let incarnation = |node: NodeId| Incarnation(cluster_id ^ u128::from(node.slot()) << 120);
    nodes
        .iter()
        .map(|node| Identity {
            cluster_id: Some(cluster_id),
            generation: Generation::first(cluster_id),
            state: IdentityState::Voter,
            members: nodes.iter().map(|node| (*node, incarnation(*node))).collect(),
            version: crate::VERSION_MAX,
            ..Identity::new(*node, incarnation(*node), cluster_name.to_owned())
        })
        .collect()
}
