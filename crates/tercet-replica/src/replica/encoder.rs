//! Makes the bytes of a leader's new entries. They are made once: the same bytes go to all disks and
//! connections.

use crate::streams::draft::Drafted;
use bytes::BytesMut;
use tercet_raft::{EntryKind, EntryMeta};
use tercet_wal::{ENTRY_HEADER_BYTES, Entry, EntryHeader, KIND_APPEND};

use crate::content::{KIND_MEMBER, KIND_NOOP, KIND_READMIT, KIND_RECORDS, member_body};
use crate::io::Submit;
use crate::record::{records_bytes, records_head};

/// The minimum size of an allocation for new entries, in bytes.
const ARENA_BYTES: usize = 64 << 10;

/// What the next entry is stamped with, and the memory for it.
#[derive(Debug, Default)]
pub(super) struct Encoder {
    /// The sequence number of the next record that is appended.
    pub(super) next_seq: u64,
    /// The log time of the latest submit or write.
    pub(super) log_time_ms: u64,
    /// The time of day of the latest submit, in milliseconds since 1970. It is a label on records.
    pub(super) time_of_day_ms: u64,
    /// One allocation serves many entries.
    arena: BytesMut,
    /// A buffer for the part of an entry's body that precedes the values.
    prefix: Vec<u8>,
}

impl Encoder {
    pub(super) fn new(next_seq: u64) -> Self {
        Self { next_seq, ..Self::default() }
    }

    /// Encodes an entry with the records of a submit.
    pub(super) fn records(&mut self, meta: EntryMeta, index: u64, submit: &Submit) -> Entry {
        let Submit { client, request, records, .. } = submit;
        let record_count = u32::try_from(records.len()).expect("far below 4 billion");
        let header = self.header(meta, index, KIND_RECORDS, record_count);
        self.reserve(records_bytes(submit));
        records_head(self.time_of_day_ms, client, request, records, &mut self.prefix);
        let body = std::iter::once(&self.prefix[..]).chain(records.iter().map(|value| &value[..]));
        Entry::new_in(&mut self.arena, &header, body)
    }

    /// Encodes an entry of the kind Append.
    pub(super) fn drafted(&mut self, meta: EntryMeta, index: u64, drafted: &Drafted) -> Entry {
        let header = self.header(meta, index, KIND_APPEND, drafted.record_count);
        self.reserve(drafted.pieces.iter().map(Vec::len).sum());
        Entry::new_in(&mut self.arena, &header, drafted.pieces.iter().map(Vec::as_slice))
    }

    fn reserve(&mut self, body_bytes: usize) {
        let bytes = ENTRY_HEADER_BYTES + body_bytes;
        if self.arena.capacity() < bytes {
            self.arena.reserve(bytes.max(ARENA_BYTES));
        }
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
