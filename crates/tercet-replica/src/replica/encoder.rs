//! Makes the bytes of a leader's new entries. They are made once: the same bytes go to all disks
//! and connections.

use bytes::BytesMut;
use tercet_raft::{EntryKind, EntryMeta};
use tercet_streams::NewEntry;
use tercet_wal::{Entry, EntryHeader};

use crate::content::{KIND_MEMBER, KIND_NOOP, KIND_READMIT, member_body};

/// What the next entry is stamped with, and the memory for it.
#[derive(Debug, Default)]
pub(super) struct EntryEncoder {
    /// The sequence number of the next record that is appended.
    pub(super) next_seq: u64,
    /// The log time of the latest submit or write.
    pub(super) log_time_ms: u64,
    /// The time of day of the latest submit, in milliseconds since 1970. It is a label on records.
    pub(super) time_of_day_ms: u64,
    /// One allocation serves many entries.
    arena: BytesMut,
    /// A buffer for the label of a request: the bytes by which a repetition is recognised.
    pub(super) label: Vec<u8>,
}

impl EntryEncoder {
    pub(super) fn new(next_seq: u64) -> Self {
        Self { next_seq, ..Self::default() }
    }

    /// Encodes an entry that was proposed.
    pub(super) fn proposed(&mut self, meta: EntryMeta, index: u64, entry: NewEntry) -> Entry {
        let header = self.header(meta, index, entry.kind, entry.record_count);
        entry.into_entry(&header, &mut self.arena)
    }

    /// Encodes an entry that the core created by itself.
    pub(super) fn own(&self, meta: EntryMeta, index: u64) -> Entry {
        let entry = |kind, body: &[&[u8]]| self.without_records(meta, index, kind, body);
        match meta.kind {
            EntryKind::Noop => entry(KIND_NOOP, &[]),
            EntryKind::Readmit { node, incarnation } => {
                entry(KIND_READMIT, &[&[node.slot()], &incarnation.0.to_le_bytes()])
            }
            EntryKind::Member { .. } => entry(KIND_MEMBER, &[&member_body(meta.kind, "")]),
            EntryKind::Payload => unreachable!("entry {index} has no bytes"),
        }
    }

    /// Encodes an entry of this kind from the pieces of its body.
    pub(super) fn without_records(
        &self,
        meta: EntryMeta,
        index: u64,
        kind: u8,
        body: &[&[u8]],
    ) -> Entry {
        Entry::new(&self.header(meta, index, kind, 0), body)
    }

    const fn header(
        &self,
        meta: EntryMeta,
        index: u64,
        kind: u8,
        record_count: u32,
    ) -> EntryHeader {
        EntryHeader {
            term: meta.term.0,
            index,
            first_seq: self.next_seq,
            record_count,
            kind,
            flags: 0,
            log_id: 0,
            time_ms: self.log_time_ms,
            body_bytes: 0,
            crc: 0,
        }
    }
}
