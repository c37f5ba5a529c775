//! The bytes of the entries that concern streams. docs/internals/data-format.md specifies them.
//!
//! An entry states results, never conditions: the leader has decided, and every node can apply it. There are
//! two encodings. A log is *plain* for as long as clients only append values to `default`, so that the
//! simplest use has the simplest bytes, which every release reads:
//!
//! ```text
//!  index   2           3           4          5                       6
//!  kind    Records     Records     Catalog    Append                  Relocate
//!          "a"         "b" "c"                creates orders          a copy of default 1
//!          default 1   default 2–3            batch: orders 1–2
//!          └─────── plain ───────┘            batch: default 4
//! ```
//! The first request that a plain entry cannot express *begins the catalog* with an entry of its own. From
//! then on, records come in *batches*, each for one stream. The functions here read both encodings
//! alike. The *catalog* is the list of the streams with their state.

mod batch;
mod body;
mod checksum;
mod fields;
pub mod kafka;
mod list;
mod operation;
pub mod plain;
mod queue;
mod receipt;
mod records;
mod transaction;

use tercet_wal::{Entry, KIND_APPEND, KIND_RELOCATE};

pub(crate) use self::batch::{
    BATCH_BYTES_MIN, BatchContent, EncodedBatch, OVERHEAD_BYTES, Span, Survivors,
};
pub(crate) use self::body::{Beginning, Change, EntryBody};
pub use self::body::{begins_at, without_limits, without_trims};
pub(crate) use self::fields::{
    get_client, get_list, get_long_text, get_name, get_number, get_position, get_range,
    get_retention, get_settings, get_small_varint, get_utf8, get_varint, millis, put_count,
    put_list, put_long_text, put_position, put_range, put_retention, put_settings, put_varint,
    varint_bytes,
};
pub use self::fields::{get_text, put_text};
pub use self::receipt::{Receipt, digest_of};
pub(crate) use self::records::{BatchRecords, OwnedRecords, RecordRef};
pub(crate) use self::transaction::{Marker, TransactionPart};

/// The kind of the entry that begins the catalog.
pub const KIND_CATALOG: u8 = 7;
/// The maximum size of a head in bytes. It holds the catalog, and a peer receives it in one message.
pub const HEAD_BYTES_MAX: usize = 15 << 20;

/// The body of an entry does not match the entry's header.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("entry {index}: its records do not add up to its body of {body_bytes} bytes")]
pub struct RecordsError {
    /// The index of the entry.
    pub index: u64,
    /// The size of the body, in bytes.
    pub body_bytes: usize,
}

impl RecordsError {
    /// Returns the error for an entry.
    pub fn of(entry: &Entry) -> Self {
        Self { index: entry.header.index, body_bytes: entry.body().len() }
    }
}

/// Something that only a newer program understands. To skip it could undo a revocation or lose records,
/// so the node stops, and keeps its log.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, thiserror::Error)]
pub enum Unsupported {
    /// The version of the cluster.
    #[error(
        "the cluster has version {found}, which this program does not speak: start a newer program. \
         The directory is intact"
    )]
    Version {
        /// That version.
        found: u32,
    },
    /// An entry.
    #[error(
        "this program does not understand entry {index} (kind {kind}), and applies nothing from there \
         on: start a newer program. The directory is intact"
    )]
    Entry {
        /// The index of the entry.
        index: u64,
        /// The kind in its header.
        kind: u8,
    },
}

/// Returns whether this program knows a kind of entries.
pub const fn is_known(kind: u8) -> bool {
    matches!(kind, 1..=KIND_RELOCATE)
}

/// Checks that this program knows the kind and the flags of an entry.
///
/// # Errors
/// Returns [`Unsupported`] if it does not.
pub const fn check_kind(entry: &Entry) -> Result<(), Unsupported> {
    let tercet_wal::EntryHeader { index, kind, flags, .. } = entry.header;
    if flags == 0 && is_known(kind) { Ok(()) } else { Err(Unsupported::Entry { index, kind }) }
}

/// Returns whether a leader can have made this entry with records, or of the kind Catalog.
pub fn is_valid(entry: &Entry) -> bool {
    match entry.header.kind {
        KIND_CATALOG => Beginning::of(entry).is_some(),
        KIND_APPEND | KIND_RELOCATE => {
            EntryBody::of(entry).is_some_and(|body| body.is_valid(entry))
        }
        _ => plain::Plain::of(entry).is_ok(),
    }
}

/// Returns whether all records of a valid entry can be decoded. It decompresses them, so it is for tools.
pub fn is_readable(entry: &Entry) -> bool {
    EntryBody::of(entry)
        .into_iter()
        .flat_map(EntryBody::batches)
        .all(|batch| batch.is_readable(&entry.frame))
}

/// Returns whether an entry has new records of a client. Those of a group or a compaction come without an
/// operation, and the marker of an abort is not a record.
pub fn has_new_records(entry: &Entry) -> bool {
    entry.header.record_count > 0
        || Receipt::of(entry)
            .is_some_and(|receipt| receipt.record_count > 0 && receipt.results().len() > 0)
}

/// Returns the new values of `default` in an entry with records, as slices of the entry's bytes.
///
/// # Errors
/// Returns [`RecordsError`] if the body does not match the header.
pub fn values_of(entry: &Entry) -> Result<impl Iterator<Item = &[u8]>, RecordsError> {
    let body = EntryBody::of(entry);
    let plain = body.is_none().then(|| plain::Plain::of(entry)).transpose()?;
    let records =
        body.into_iter().flat_map(EntryBody::new_of_default).flat_map(|batch| batch.listed());
    let values = records.map(|record| record.value.unwrap_or_default());
    Ok(plain.into_iter().flat_map(|plain| plain.values(0)).chain(values))
}

/// Returns the leader's time of day in an entry with new records, in milliseconds since 1970.
pub fn time_of_day_ms(entry: &Entry) -> Option<u64> {
    let receipt = EntryBody::of(entry).map_or(entry.body(), |body| body.receipt);
    receipt.first_chunk().filter(|_| has_new_records(entry)).copied().map(u64::from_le_bytes)
}
