//! The restore of committed entries into an empty directory.
//!
//! A restored directory has a log and the file `restored`, but no identity of its own: its node's
//! number is not known yet. The first start makes it a *survivor*, as `recover` would: a node from
//! whose log the cluster begins again, in a new *generation*. Survivors with the same *digest* have
//! the same log. They all keep it, and the one with the lowest number forms the cluster
//! (`forming/mod.rs`).
//!
//! The file is made first, empty, and gets its content last. So a node never starts from half a
//! log.
//!
//! A *head* is an entry that trims the log. It says what must still be known of the trimmed
//! entries.

use std::collections::BTreeSet;
use std::io;
use std::num::NonZeroU32;

use bytes::{Buf as _, BufMut as _};
use tercet_raft::{Incarnation, LogPos, NodeId};
use tercet_streams::format::{self, KIND_CATALOG};
use tercet_streams::{ClientName, Streams};
use tercet_wal::{
    Disk, DiskFile as _, Entry, EntryHeader, Head, KIND_APPEND, KIND_RELOCATE, StoredHardState,
    Wal, WalBatch, WalError, WalOptions,
};

use crate::Replay;
use crate::content::{KIND_NOOP, KIND_REVOKE, KIND_TRIM, can_be_applied, check_known};
use crate::dedup::{Checkpoint, DedupTable, LoggedRequest};
use crate::identity::Identity;
use crate::log_head::{LogHead, trimmed_head};
use crate::revocations::revoked_by;
use crate::version::VERSION_MAX;

/// The file that marks a restored directory.
pub const RESTORED_FILE: &str = "restored";
/// The size of the entries that are written with one sync, in bytes.
const FRAME_BYTES: usize = 7 << 20;

/// The content of [`RESTORED_FILE`]: the generation that begins with the restored log.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The id of the cluster's first generation.
    pub origin: u128,
    /// The number of the new generation.
    pub generation: u64,
    /// The version of the cluster.
    pub version: u32,
    /// The last position of the log.
    pub floor: LogPos,
    /// The checksum of all that was restored. Two directories with the same one have the same log.
    pub digest: NonZeroU32,
}

/// The state of a restore into a directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoreState {
    /// None has begun, or the node has started since.
    Absent,
    /// One has begun, and did not end.
    Interrupted,
    /// One has ended.
    Complete(Restored),
}

impl Restored {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_u128_le(self.origin);
        out.put_u64_le(self.generation);
        out.put_u32_le(self.version);
        out.put_u64_le(self.floor.term.0);
        out.put_u64_le(self.floor.index.0);
        out.put_u32_le(self.digest.get());
        out.put_u32_le(crc32c::crc32c(&out));
        out
    }

    /// Decodes the file. Returns `None` if it is not complete.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut rest, crc) = bytes.split_last_chunk()?;
        if crc32c::crc32c(rest) != u32::from_le_bytes(*crc) {
            return None;
        }
        Some(Self {
            origin: rest.try_get_u128_le().ok()?,
            generation: rest.try_get_u64_le().ok()?,
            version: rest.try_get_u32_le().ok()?,
            floor: LogPos::new(rest.try_get_u64_le().ok()?, rest.try_get_u64_le().ok()?),
            digest: NonZeroU32::new(rest.try_get_u32_le().ok()?)?,
        })
    }
}

impl RestoreState {
    /// Reads the state of a directory.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn load<D: Disk>(disk: &mut D) -> io::Result<Self> {
        let Some(file) = disk.open(RESTORED_FILE)? else { return Ok(Self::Absent) };
        let mut bytes = [0; 128];
        let length = file.read_at(&mut bytes, 0)?;
        Ok(Restored::decode(&bytes[..length]).map_or(Self::Interrupted, Self::Complete))
    }
}

/// The reason why entries cannot be restored.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// An entry does not continue the log, or no leader of this program's version can have made it.
    #[error("{0}")]
    Entry(String),
    /// The log cannot be written.
    #[error(transparent)]
    Wal(#[from] WalError),
    /// The file system failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The end of a sequence of committed entries, by which the next one is checked.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct LogEnd {
    /// The position of the last entry.
    pub last: LogPos,
    /// The sequence number of the next record.
    pub next_seq: u64,
    time_ms: u64,
}

impl LogEnd {
    /// The end of an empty log.
    pub const EMPTY: Self = Self { last: LogPos::ORIGIN, next_seq: 1, time_ms: 0 };

    /// Returns the end of a sequence with this last entry.
    pub const fn after(entry: &Entry) -> Self {
        let EntryHeader { term, index, time_ms, .. } = entry.header;
        Self { last: LogPos::new(term, index), next_seq: entry.header.next_seq(), time_ms }
    }

    /// Moves on to the end of the next entry.
    ///
    /// # Errors
    /// Returns a sentence if the entry is not the next one, or could not be applied.
    pub fn append(&mut self, entry: &Entry) -> Result<(), String> {
        let EntryHeader { term, index, first_seq, .. } = entry.header;
        check_known(entry).map_err(|error| error.to_string())?;
        let continues = Some(index) == self.last.index.0.checked_add(1)
            && first_seq == self.next_seq
            && term >= self.last.term.0.max(1)
            && term < u64::MAX / 2;
        let is_whole = entry.header.kind != KIND_TRIM || LogHead::of(entry).is_some();
        if !continues || !is_whole || !can_be_applied(entry) {
            return Err(format!("entry {index} does not continue entry {}", self.last.index));
        }
        *self = Self::after(entry);
        Ok(())
    }

    /// Moves on to the last entry that `head` has trimmed.
    ///
    /// # Errors
    /// Returns a sentence if the entry is no head, or does not trim beyond this end.
    pub fn skip_to(&mut self, head: &Entry) -> Result<(), String> {
        let is_later = |head: &LogHead| {
            let LogPos { term, index } = head.to();
            index > self.last.index
                && term >= self.last.term
                && head.next_seq >= self.next_seq
                && index.0.max(term.0).max(head.next_seq) < u64::MAX / 2
        };
        let Some(found) = LogHead::of(head).filter(is_later) else {
            return Err(format!(
                "entry {} is no trim beyond {}",
                head.header.index, self.last.index
            ));
        };
        *self = Self { last: found.to(), next_seq: found.next_seq, time_ms: found.time_ms };
        Ok(())
    }
}

/// Returns the names that an entry revokes, or that it says were revoked in trimmed entries.
pub fn revoked_in(entry: &Entry) -> Vec<ClientName> {
    LogHead::of(entry).map_or_else(|| revoked_by(entry).into_iter().collect(), |head| head.revoked)
}

/// A restore in progress.
#[derive(Debug)]
pub struct Restoring<D: Disk> {
    disk: D,
    wal: Wal<D>,
    end: LogEnd,
    /// The first record of `default` whose own entry is in the log.
    first_seq: u64,
    /// The checksum over the checksums of all entries so far.
    digest: u32,
    /// The clients that the log has revoked.
    revoked: BTreeSet<ClientName>,
    /// The streams, as the entries so far make them.
    replay: Replay,
    requests: DedupTable,
    /// The index and the kind of the entry that begins the catalog, unless a head has replaced it.
    catalog_mark: Option<(u64, u8)>,
}

impl<D: Disk> Restoring<D> {
    /// Begins a restore. The directory must be empty, or have the remains of an interrupted one.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn begin(mut disk: D, options: WalOptions) -> Result<Self, RestoreError> {
        match disk.open(RESTORED_FILE)? {
            Some(mark) => mark.set_len(0)?,
            None => disk.create(RESTORED_FILE)?.sync()?,
        }
        disk.sync_dir("")?;
        // Released programs do not know the mark, and would set a log without an identity aside.
        // So store a dummy identity, whose version they refuse. The first start replaces it.
        let nobody = Identity::new(NodeId::new(1).expect("a slot"), Incarnation(0), String::new());
        Identity { version: VERSION_MAX, ..nobody }
            .store(&mut disk, 0)
            .map_err(io::Error::other)?;
        for name in disk.list("wal")? {
            disk.remove(&format!("wal/{name}"))?;
        }
        Checkpoint::remove(&mut disk)?;
        tercet_streams::remove_files(&mut disk)?;
        let wal = Wal::create(&mut disk, options)?;
        let end = LogEnd::EMPTY;
        let revoked = BTreeSet::new();
        Ok(Self {
            disk,
            wal,
            end,
            first_seq: 1,
            digest: 0,
            revoked,
            replay: Replay::default(),
            requests: DedupTable::default(),
            catalog_mark: None,
        })
    }

    /// Returns the sequence numbers of the records of `default`.
    pub fn records(&self) -> std::ops::Range<u64> {
        self.replay.catalog().map_or(self.first_seq, |catalog| catalog.default_seqs().start)
            ..self.end.next_seq
    }

    /// Returns the streams of the log.
    pub const fn streams(&self) -> &Replay {
        &self.replay
    }

    /// Appends an entry. A trim takes effect at once, so the disk needs no more space than the
    /// cluster did.
    ///
    /// # Errors
    /// Returns an error if the entry does not continue the log, or cannot be written.
    pub fn append(&mut self, entry: Entry) -> Result<(), RestoreError> {
        let hard_state = self.hard_state_for(entry.header.term);
        self.end.append(&entry).map_err(RestoreError::Entry)?;
        self.note(&entry);
        if let Some(request) = LoggedRequest::of(&entry) {
            self.requests.insert(request);
        }
        if entry.header.kind == KIND_CATALOG {
            self.catalog_mark = Some((entry.header.index, KIND_CATALOG));
        }
        self.replay.take(&entry);
        if let Some(inconsistent) = self.replay.inconsistent() {
            return Err(RestoreError::Entry(inconsistent.to_string()));
        }
        let trims = LogHead::of(&entry).filter(|head| head.to().index.0 >= self.wal.first_index());
        let content = trims.as_ref().map(|_| entry.frame.clone());
        self.wal.stage(WalBatch { hard_state, entries: vec![entry], ..WalBatch::default() });
        if self.wal.staged_bytes() >= FRAME_BYTES || trims.is_some() {
            self.wal.commit(&mut self.disk)?;
        }
        if let Some((head, content)) = trims.zip(content) {
            let LogPos { term, index } = head.to();
            self.wal.trim(&mut self.disk, Head { index: index.0, term: term.0, content })?;
            self.first_seq = head.next_seq;
        }
        Ok(())
    }

    /// Appends an entry for a restore that brings trimmed records back. It leaves out what the
    /// entry trims or compacts, and the copies that would prepare a trim.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn append_without_trim(&mut self, entry: Entry) -> Result<(), RestoreError> {
        // The entries up to a head's catalog cannot be undone, and their copies are needed.
        let is_seen = self.replay.catalog_index().is_some_and(|index| entry.header.index <= index);
        // With a body of `None`, the entry stays as it is.
        let (kind, body) = match entry.header.kind {
            KIND_TRIM => (KIND_NOOP, Some(Vec::new())),
            _ if is_seen => (entry.header.kind, None),
            KIND_RELOCATE => (KIND_NOOP, Some(Vec::new())),
            KIND_CATALOG => (KIND_CATALOG, format::begins_at(&entry, self.first_seq)),
            kind => (kind, format::without_trims(&entry)),
        };
        let header = EntryHeader { kind, ..entry.header };
        self.append(body.map_or(entry, |body| Entry::new(&header, &[&body])))
    }

    /// Removes the limits and the compaction of all streams, and returns how many had either.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn remove_limits(&mut self) -> Result<usize, RestoreError> {
        let (body, count) = self.replay.catalog().map(format::without_limits).unwrap_or_default();
        if count > 0 {
            self.append_own(KIND_APPEND, &[&body])?;
        }
        Ok(count)
    }

    /// Drops the whole log, because the entry `head` trims beyond its end. The log continues after
    /// the last trimmed entry.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn begin_after(&mut self, head: &Entry) -> Result<(), RestoreError> {
        self.end.skip_to(head).map_err(RestoreError::Entry)?;
        let LogPos { term, index } = self.end.last;
        self.first_seq = self.end.next_seq;
        self.revoked.clear();
        self.note(head);
        self.replay = Replay::after(head);
        self.catalog_mark = None;
        self.requests = LogHead::of(head).expect("it was checked").requests.table;
        let new_head = Some(Head { index: index.0, term: term.0, content: head.frame.clone() });
        let hard_state = Some(StoredHardState { term: term.0, vote: None });
        self.wal.stage(WalBatch { hard_state, new_head, ..WalBatch::default() });
        Ok(self.wal.commit(&mut self.disk)?)
    }

    /// Revokes a name, unless the log has done that.
    ///
    /// # Errors
    /// As [`Self::append`].
    pub fn revoke(&mut self, name: &ClientName) -> Result<(), RestoreError> {
        if self.revoked.contains(name) {
            return Ok(());
        }
        self.append_own(KIND_REVOKE, &[name.as_str().as_bytes()])
    }

    fn append_own(&mut self, kind: u8, body: &[&[u8]]) -> Result<(), RestoreError> {
        let LogEnd { last, next_seq, time_ms } = self.end;
        let header = EntryHeader {
            term: last.term.0.max(1),
            index: last.index.0 + 1,
            first_seq: next_seq,
            record_count: 0,
            kind,
            flags: 0,
            log_id: 0,
            time_ms,
            body_bytes: 0,
            crc: 0,
        };
        self.append(Entry::new(&header, body))
    }

    /// Makes the log durable, and the directory one from which a node starts.
    ///
    /// # Errors
    /// Returns the error of the file system.
    pub fn finish(
        mut self,
        origin: u128,
        generation: u64,
        version: u32,
    ) -> Result<Restored, RestoreError> {
        self.wal.commit(&mut self.disk)?;
        let what = [&origin.to_le_bytes()[..], &generation.to_le_bytes()].concat();
        let digest = NonZeroU32::new(crc32c::crc32c_append(self.digest, &what));
        let digest = digest.unwrap_or(NonZeroU32::MIN);
        self.store_checkpoints(digest)?;
        let restored = Restored { origin, generation, version, floor: self.end.last, digest };
        let file =
            self.disk.open(RESTORED_FILE)?.ok_or(io::Error::from(io::ErrorKind::NotFound))?;
        file.write_at(&restored.encode(), 0)?;
        file.sync()?;
        Ok(restored)
    }

    /// Stores what spares the first start from reading the log. The incarnation is not drawn yet,
    /// so the digest stands for it.
    fn store_checkpoints(&mut self, digest: NonZeroU32) -> Result<(), RestoreError> {
        let Self { disk, wal, end, .. } = self;
        Checkpoint::store(disk, &self.requests.encode(end.last.index.0, end.last.term.0))?;
        let catalog = trimmed_head(wal)?.and_then(|head| head.catalog);
        let mut streams = Streams::new(digest.get().into(), wal.first_index() - 1, self.first_seq);
        // The directory has no files of the streams yet, so none is accepted.
        streams.open((disk, wal), catalog, self.catalog_mark.as_slice(), None, |_, _| false);
        streams
            .index_all(disk, wal, end.next_seq)
            .map_err(|why| RestoreError::Entry(why.to_string()))
    }

    /// Returns the hard state for an entry of this term, if it is a new one.
    fn hard_state_for(&self, term: u64) -> Option<StoredHardState> {
        (term > self.end.last.term.0).then_some(StoredHardState { term, vote: None })
    }

    /// Adds an entry to the digest, and records the names that it revokes.
    fn note(&mut self, entry: &Entry) {
        self.digest = crc32c::crc32c_append(self.digest, &entry.header.crc.to_le_bytes());
        self.revoked.extend(revoked_in(entry));
    }
}
