//! Backups: the committed entries of one generation of a cluster, in numbered files that are never
//! rewritten (docs/operate/backups.md).
//!
//! ```text
//!  cluster ──► Copier ──► 0000000001.backup, 0000000002.backup, … ──► restore ──► a node's directory
//!                         0000000002.end                          └─► verify
//! ```
//! The entries keep the bytes that their leader gave them. So a restore has the same numbers, times,
//! requests, keys, revocations and streams, and this crate need not know what an entry means.
//!
//! The cargo feature `s3` adds locations of the form `s3://BUCKET/PREFIX`.

mod bulk_disk;
mod clock;
mod copy;
mod error;
mod fetch;
mod file;
mod held;
mod jump;
mod reader;
mod reread;
mod restore;
mod source;
mod store;
#[cfg(test)]
mod tests;

pub use clock::{Stamp, StepsBack};
pub use copy::{Copied, Copier, Event};
pub use error::Error;
pub use file::{BackupFile, FileError, History};
pub use jump::Jump;
pub use reader::{Contents, list, verify};
pub use restore::{RestoreOptions, RestoreReport, Until, restore};
pub use source::Source;
pub use store::{default_interval, is_backup};

/// The records of named streams that a trim deleted before they were copied.
pub type StreamGaps = Vec<(tercet_streams::Name, std::ops::Range<u64>)>;

/// Describes the first few gaps in named streams.
pub fn describe_gaps(gaps: &[(tercet_streams::Name, std::ops::Range<u64>)]) -> String {
    const NAMED_MAX: usize = 5;
    let named = gaps
        .iter()
        .take(NAMED_MAX)
        .map(|(name, gap)| format!("{} of stream {name}", describe(gap)));
    let more = (gaps.len() > NAMED_MAX).then(|| format!("and {} more", gaps.len() - NAMED_MAX));
    named.chain(more).collect::<Vec<_>>().join(", ")
}

/// Describes a range of sequence numbers.
pub fn describe(records: &std::ops::Range<u64>) -> String {
    match records.end.saturating_sub(records.start) {
        0 => "no records".to_owned(),
        1 => format!("record {}", records.start),
        _ => format!("records {} to {}", records.start, records.end - 1),
    }
}
