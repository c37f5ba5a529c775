//! The entries with a cleaner's copies. The cleaner copies the *live* batches of old entries, those
//! whose records are not all deleted, so that the log can be trimmed.
//!
//! A checksum covers a whole entry, so a reader pays for all streams in it. The cleaner therefore
//! collects copies, and appends them as a *group* in which each stream has entries of its own:
//!
//! ```text
//!  entries 1 to 6    [a1] [b1] [a2] [c1] [b2] [a3]
//!  their copies      [0: a1 a2 a3] [0: b1 b2] [6: c1]
//! ```
//! Only the last entry says how far the log is cleaned: 6 here, and the others say 0. If a leader
//! fails within a group, the next one copies all of it again. The log then has some batches twice.
//! When the cleaner gets to these, [`Duplicates`] lets it copy only one of each.

use std::collections::BTreeMap;

use bytes::Bytes;
use tercet_wal::{Entry, KIND_RELOCATE};

use super::{NewEntry, Proposal};
use crate::NewRecord;
use crate::catalog::Catalog;
use crate::format::plain::Plain;
use crate::format::{BatchContent, EncodedBatch, EntryBody, Span};

/// In a group with more streams, the small ones share entries of [`BLOCK_BYTES`].
const STREAMS_MAX: usize = 512;
/// A disk reads so many bytes whole anyway.
const BLOCK_BYTES: usize = 4096;
/// The most duplicates that are remembered.
const DUPLICATES_MAX: usize = 1 << 17;

/// Encoded batches with their spans.
pub(crate) type Copies = Vec<(Span, Bytes)>;

pub(crate) fn bytes_of(copies: &[(Span, Bytes)]) -> usize {
    copies.iter().map(|(_, bytes)| bytes.len()).sum()
}

/// Returns the entries with these copies. With them, each live batch up to the entry `cleaned` has
/// a copy. They are a group with up to `entry_bytes` in each entry, or one entry if that is `None`.
pub(crate) fn relocate(
    cleaned: u64,
    mut copies: Copies,
    entry_bytes: Option<usize>,
) -> Vec<Proposal> {
    copies.sort_by_key(|(span, _)| (span.stream, span.first_seq));
    copies.dedup_by_key(|(span, _)| *span);
    let streams = || copies.chunk_by(|(a, _), (b, _)| a.stream == b.stream);
    // The size up to which a whole stream joins the entry of the one before it.
    let shared_max = match entry_bytes {
        None => usize::MAX,
        Some(_) if streams().count() > STREAMS_MAX => BLOCK_BYTES,
        Some(_) => 0,
    };
    let mut bodies: Vec<Vec<u8>> = Vec::new();
    for stream in streams() {
        for (at, (_, bytes)) in stream.iter().enumerate() {
            // A stream joins an entry only as a whole, and then stays in it while there is room.
            let needed = if at == 0 { bytes_of(stream) } else { bytes.len() };
            let most = if at == 0 { shared_max } else { entry_bytes.unwrap_or(usize::MAX) };
            match bodies.last_mut().filter(|body| body.len() + needed <= most) {
                Some(body) => body.extend_from_slice(bytes),
                // A body begins with how far the log is cleaned: 0 in all but the last one.
                None => bodies.push([&[0; 8], &bytes[..]].concat()),
            }
        }
    }
    if let Some(last) = bodies.last_mut() {
        last[..8].copy_from_slice(&cleaned.to_le_bytes());
    }
    bodies.into_iter().map(|body| Proposal::Entry(NewEntry::new(KIND_RELOCATE, body))).collect()
}

impl NewEntry {
    /// Returns whether it has copies, and must be appended together with the next entry.
    pub fn is_continued(&self) -> bool {
        self.kind == KIND_RELOCATE && self.body().starts_with(&[0; 8])
    }
}

/// The batches that the cleaner has copied from incomplete groups.
#[derive(Debug)]
pub(crate) struct Duplicates {
    /// For the stream and the first record of each, an index after which its new copy lies.
    copied: BTreeMap<(u64, u64), u64>,
    /// The batches of the group that is being scanned.
    group: Vec<((u64, u64), u64)>,
}

impl Duplicates {
    pub(crate) const NONE: Self = Self { copied: BTreeMap::new(), group: Vec::new() };

    /// Returns whether a batch of the entry with this index has got a later copy already.
    pub(crate) fn is_copied(&self, index: u64, span: &Span) -> bool {
        self.copied.get(&(span.stream, span.first_seq)).is_some_and(|after| index <= *after)
    }

    /// Records that these batches of the next entry get copies after `last_index`. `cleaned` is how
    /// far that entry says the log is cleaned, or `None` if it is no entry with copies.
    pub(crate) fn note(&mut self, cleaned: Option<u64>, copies: &Copies, last_index: u64) {
        match cleaned {
            // The group goes on.
            Some(0) => {
                for (span, _) in copies {
                    self.group.push(((span.stream, span.first_seq), last_index));
                }
            }
            // It is complete, so its batches are in the log once.
            Some(_) => self.group.clear(),
            // Its leader has failed before the end.
            None => self.copied.extend(self.group.drain(..)),
        }
        if self.copied.len() + self.group.len() > DUPLICATES_MAX {
            *self = Self::NONE;
        }
    }
}

/// Returns copies of the live batches of an entry. They share no memory with it, as they may wait
/// for long.
pub(crate) fn live_batches(catalog: &Catalog, entry: &Entry) -> Copies {
    if let Some(body) = EntryBody::of(entry) {
        let live = body.batches().filter(|batch| catalog.is_live(&batch.span));
        return live.map(|batch| (batch.span, Bytes::copy_from_slice(batch.bytes))).collect();
    }
    // A plain entry has only values of `default`, and no batch. Its copy is encoded as one.
    let span = Span::plain(&entry.header, catalog.plain_bytes);
    if span.count == 0 || !catalog.is_live(&span) {
        return Vec::new();
    }
    let plain = Plain::of(entry).expect("checked when it arrived");
    let records: Vec<NewRecord> =
        plain.values(0).map(|value| entry.frame.slice_ref(value).into()).collect();
    let mut copy = Vec::new();
    // The greatest time in the stream, and the time of the batch.
    let times = (plain.time_of_day_ms, plain.time_of_day_ms);
    EncodedBatch::encode(
        &mut copy,
        &span,
        times,
        &plain.client,
        &BatchContent::List(records.into()),
    );
    vec![(span, copy.into())]
}
