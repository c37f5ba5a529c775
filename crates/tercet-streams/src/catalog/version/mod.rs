//! All that differs between the versions of a catalog: what it can store, how much, and in which
//! bytes.
//!
//! A leader decides only in versions 5 and 6, and asks for a [`Feature`] where they differ.
//! Versions 3 and 4 are still read: old logs have them, and a new catalog passes through them with
//! its first entry. From version 4 on, a catalog is called *extended*.

mod layout;
mod sections;
mod three;

use super::consumers::Consumers;
use super::producers::BatchWindow;
use super::{
    Catalog, Checked, Consumer, Edit, Offset, ProducerChange, Stream, StreamEdit, TableKind,
    TransactionChange, Usage, require,
};
use crate::format::{Change, varint_bytes};
use crate::model::PARTITIONS_MAX_V4;
use crate::{ConsumerName, Lead, StreamRefusal};

/// The version that a catalog has reached. A leader's next entry raises it to that of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Version {
    Three,
    Four,
    Five,
    Six,
}

/// Something that version 6 adds.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Feature {
    /// A topic knows where in the log it was created.
    Creations,
    /// A producer's window has the checksums of its batches.
    BatchChecksums,
    /// An offset knows which tombstones its consumer cannot miss.
    PurgedOffsets,
    /// A queue counts for its worker, and not for its creator.
    QueueOwners,
    /// A job can be a suspect, and can be read from its dead letter.
    JobMarks,
    /// A queue has an id, and knows where its dead letters end.
    OwnLetters,
}

impl Feature {
    /// Returns the first version that has it.
    pub(super) const fn since(self) -> Version {
        match self {
            Self::Creations
            | Self::BatchChecksums
            | Self::PurgedOffsets
            | Self::QueueOwners
            | Self::JobMarks
            | Self::OwnLetters => Version::Six,
        }
    }
}

impl Version {
    pub(crate) fn has(self, feature: Feature) -> bool {
        self >= feature.since()
    }

    /// Refuses a request that needs a feature which is missing.
    pub(crate) fn require(self, feature: Feature) -> Result<(), StreamRefusal> {
        self.has(feature).then_some(()).ok_or(StreamRefusal::UpgradeNeeded)
    }

    /// Checks that this version can store what `since` has added.
    pub(super) fn check(self, since: Self) -> Checked {
        require(self >= since, "no entry before it extends the catalog")
    }

    /// Checks that this version can store a change.
    pub(super) fn check_change(self, change: &Change) -> Checked {
        // `is_simple` means that a value needs none of the fields that its version has added.
        let since = match change {
            Change::Upgrade(to) => {
                let is_next =
                    matches!((self, to), (Self::Four, Self::Five) | (Self::Five, Self::Six));
                return require(is_next, "it upgrades a catalog of another version");
            }
            Change::Extend(_) => {
                return require(self == Self::Three, "it extends the catalog again");
            }
            Change::Offset(_, Some(offset)) if offset.purged_seq().is_some() => {
                Feature::PurgedOffsets.since()
            }
            Change::Producer(_, ProducerChange::Write { batch, .. })
                if batch.checksum.is_some() =>
            {
                Feature::BatchChecksums.since()
            }
            Change::CreatedAfter(_) => Feature::Creations.since(),
            Change::Queue(_, change) => change.since(),
            Change::Consumer(_, Some(Consumer { group: Some(group), .. }))
                if !group.is_simple() =>
            {
                Self::Five
            }
            Change::Create(name, _) if name.split().1 >= PARTITIONS_MAX_V4 => Self::Five,
            Change::Transaction(_, TransactionChange::State(state)) if !state.is_simple() => {
                Self::Five
            }
            Change::Import(_) => Self::Five,
            Change::Offset(name, Some(offset)) if !name.is_simple() || !offset.is_simple() => {
                Self::Four
            }
            Change::Consumer(..)
            | Change::Owner(_)
            | Change::Settings(_)
            | Change::Pass(_)
            | Change::Transaction(..) => Self::Four,
            Change::Create(..)
            | Change::Configure(_)
            | Change::Trim(_)
            | Change::Delete
            | Change::Offset(..)
            | Change::Producer(..) => Self::Three,
        };
        self.check(since)
    }

    /// Returns the limit of a table in bytes, and the eighths of the free room that one client may
    /// fill.
    pub(super) const fn limits(self, table: TableKind) -> (usize, usize) {
        match (self, table) {
            (Self::Three, TableKind::Streams) => (4 << 20, 8),
            (Self::Three, TableKind::Offsets) => (2 << 20, 8),
            (Self::Three, TableKind::Producers) => (2 << 20, 4),
            (_, TableKind::Streams | TableKind::Offsets) => (5 << 20, 7),
            (_, TableKind::Producers) => (4 << 20, 7),
            (_, TableKind::Transactions) => (768 << 10, 7),
            (_, TableKind::Jobs) => (2 << 20, 7),
        }
    }

    /// This and the next three return the size of a row in an encoded catalog.
    pub(super) fn stream_bytes(self, stream: &Stream) -> usize {
        if self == Self::Three { stream.common_bytes() + 4 } else { stream.bytes() }
    }

    pub(super) fn consumer_bytes(self, name: &ConsumerName, consumer: &Consumer) -> usize {
        if self == Self::Three { 0 } else { 2 + name.as_str().len() + consumer.bytes() + 4 }
    }

    pub(super) fn offset_bytes(self, id: u64, name: &ConsumerName, offset: &Offset) -> usize {
        match self {
            Self::Three => 1 + name.as_str().len() + 8 + 1 + offset.note().len(),
            Self::Four | Self::Five | Self::Six => varint_bytes(id) + offset.bytes(),
        }
    }

    pub(super) fn window_bytes(self, window: &BatchWindow) -> usize {
        match self {
            Self::Three => 1 + usize::from(window.name_bytes) + 2 + 16 * window.batches.len(),
            Self::Four | Self::Five | Self::Six => window.bytes(),
        }
    }
}

impl Catalog {
    /// Returns whether an entry has extended the catalog to cluster version 4. It then has groups,
    /// settings and owners, any text as the name of a consumer, a denser encoding, and more room.
    pub const fn is_extended(&self) -> bool {
        self.extended_ms.is_some()
    }

    pub(crate) const fn version(&self) -> Version {
        if self.is_extended() { self.extended_version } else { Version::Three }
    }

    /// Returns the free bytes of a table once the catalog is extended. That of a new cluster is not
    /// yet.
    pub fn free_once_extended(&self, table: TableKind) -> usize {
        let (limit, _) = self.version().max(Version::Four).limits(table);
        limit.saturating_sub(self.room(table).used)
    }

    /// Returns the change that raises the version by one, if the cluster's is higher.
    pub(crate) fn upgrade(&self, lead: &Lead) -> Option<Change> {
        if self.is_plain() {
            return None;
        }
        match self.version() {
            Version::Three => Some(Change::Extend(lead.log_ms)),
            Version::Four => Some(Change::Upgrade(Version::Five)),
            Version::Five if lead.cluster_version >= 6 => Some(Change::Upgrade(Version::Six)),
            Version::Five | Version::Six => None,
        }
    }

    /// Sets or takes back the log time since which the catalog is extended, and returns the old
    /// one. Rows have other sizes in version 3, so it inserts all of them again to count them.
    pub(super) fn set_extended(&mut self, since_ms: Option<u64>) -> Option<u64> {
        let old = std::mem::replace(&mut self.extended_ms, since_ms);
        let version = self.version();
        self.stream_usage = Usage::new(TableKind::Streams, version);
        for (name, row) in &std::mem::replace(&mut self.consumers, Consumers::new(version)).rows {
            self.consumers.set(name, Some(row.consumer.clone()));
        }
        self.ids = Default::default();
        self.live_bytes = 0;
        self.first_seqs = Default::default();
        for (id, stream) in &std::mem::take(&mut self.streams) {
            self.edit(Edit::Stream(StreamEdit::Insert(*id, Box::new(stream.clone()))));
        }
        self.producers.recount(version);
        old
    }
}
