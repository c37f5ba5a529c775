//! The steps by which a topic is copied from another cluster, with the same offsets.
//!
//! An import begins, appends *parts* to each partition, and finishes. A *gap* is a range of numbers
//! for which the source has no records. The copy skips the same numbers.

use crate::format::kafka::ImportedBatch;

/// The most numbers that one [`ImportedPart`] covers. It bounds the empty batches for its gaps.
pub const IMPORTED_PART_SEQS_MAX: u64 = 1 << 37;
/// The maximum length of the name of a source, in bytes.
pub const SOURCE_BYTES_MAX: usize = 255;

/// A step of an import.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum ImportAction {
    /// Reserves a topic that never had records for an import from the source with this name. It succeeds if that
    /// import has begun already, and is not finished. The result is the id.
    Begin(String),
    /// Appends to one partition. The result is its next sequence number.
    Append(ImportedPart),
    /// Opens the topic for producers, if its partitions have these next sequence numbers. It can be repeated. The
    /// result is the id.
    Finish(Vec<u64>),
}

/// All committed records that a partition of the source has in a range of numbers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportedPart {
    /// The stream must end here. So neither a repetition nor a second importer doubles a record.
    pub first_seq: u64,
    /// The records, in order.
    pub batches: Vec<ImportedBatch>,
    /// The stream ends here afterwards.
    pub next_seq: u64,
    /// If set, the new [`ImportInfo::caught_up`].
    pub caught_up: Option<CaughtUp>,
}

/// The moment at which a copy began, or was last complete. A copy that lags for too long can miss a tombstone.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct CaughtUp {
    /// The importer's time of day, or 0 before the first part.
    pub time_ms: u64,
    /// The shortest time for which the source has kept tombstones since.
    pub tombstone_ms: u64,
}

/// The import of a partition.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct ImportInfo {
    /// The name of the source. Only partition 0 has it.
    pub source: Box<str>,
    /// The number after the last gap, or 0. Only numbers before it were missing at the source.
    pub gap_seq: u64,
    /// The importer's note, for its next run.
    pub caught_up: CaughtUp,
    /// The next sequence number at the end of the import, once that is finished.
    pub final_seq: Option<u64>,
}
