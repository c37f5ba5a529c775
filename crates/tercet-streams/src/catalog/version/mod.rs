//! All that differs between the versions of a cluster: what a catalog can store, how much, and in which bytes.
//! Other code asks for a [`Feature`] or a size, and never for a version.

mod layout;
mod sections;
mod three;

use super::consumers::Consumers;
use super::producers::Window;
use super::{
    Catalog, Checked, Consumer, Edit, Offset, ProducerChange, Stream, StreamEdit, Table,
    TransactionChange, Usage, require,
};
use crate::format::{Change, varint_bytes};
use crate::{ConsumerName, Lead, PARTITIONS_MAX_V4, StreamRefusal};

/// The cluster version that a catalog has reached. The first entry after an upgrade raises it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Version {
    Three,
    Four,
    Five,
    Six,
}

/// Something that not every version has.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Feature {
    /// Stored groups, and consumers with any name and any offset.
    Groups,
    /// Streams and consumers count in the share of a client.
    Owners,
    Settings,
    /// A Kafka client's batches are stored as they came.
    KafkaBatches,
    Compaction,
    Transactions,
    /// A leader frees the room of idle producers before their table is full.
    Sweeps,
    /// A group has a kind and settings.
    GroupKinds,
    /// The end of a transaction can raise its epoch, and a transactional id counts its uses.
    TransactionEpochs,
    /// A topic may have more than [`PARTITIONS_MAX_V4`] partitions.
    ManyPartitions,
    Queues,
    Imports,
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

impl Version {
    pub(crate) fn has(self, feature: Feature) -> bool {
        self >= match feature {
            Feature::Groups
            | Feature::Owners
            | Feature::Settings
            | Feature::KafkaBatches
            | Feature::Compaction
            | Feature::Transactions
            | Feature::Sweeps => Self::Four,
            Feature::GroupKinds
            | Feature::TransactionEpochs
            | Feature::ManyPartitions
            | Feature::Queues
            | Feature::Imports => Self::Five,
            Feature::Creations
            | Feature::BatchChecksums
            | Feature::PurgedOffsets
            | Feature::QueueOwners
            | Feature::JobMarks
            | Feature::OwnLetters => Self::Six,
        }
    }

    /// Refuses a request that needs a feature which is missing.
    pub(crate) fn require(self, feature: Feature) -> Result<(), StreamRefusal> {
        self.has(feature).then_some(()).ok_or(StreamRefusal::UpgradeNeeded)
    }

    /// Does the same for an entry.
    pub(super) fn check(self, feature: Feature) -> Checked {
        require(self.has(feature), "no entry before it extends the catalog")
    }

    /// Checks that this version can store a change.
    pub(super) fn check_change(self, change: &Change) -> Checked {
        self.check(match change {
            Change::Offset(_, Some(offset)) if offset.purged_seq().is_some() => {
                Feature::PurgedOffsets
            }
            Change::Offset(name, Some(offset)) if !name.is_simple() || !offset.is_simple() => {
                Feature::Groups
            }
            Change::Consumer(_, Some(Consumer { group: Some(group), .. }))
                if !group.is_simple() =>
            {
                Feature::GroupKinds
            }
            Change::Consumer(..) => Feature::Groups,
            Change::Create(name, _) if name.split().1 >= PARTITIONS_MAX_V4 => {
                Feature::ManyPartitions
            }
            Change::Owner(_) => Feature::Owners,
            Change::Settings(_) => Feature::Settings,
            Change::Pass(_) => Feature::Compaction,
            Change::Transaction(_, TransactionChange::State(state)) if !state.is_simple() => {
                Feature::TransactionEpochs
            }
            Change::Transaction(..) => Feature::Transactions,
            Change::Queue(_, change) => change.feature(),
            Change::Import(_) => Feature::Imports,
            Change::CreatedAfter(_) => Feature::Creations,
            Change::Producer(_, ProducerChange::Write { batch, .. })
                if batch.checksum.is_some() =>
            {
                Feature::BatchChecksums
            }
            Change::Upgrade(to) => {
                let is_next =
                    matches!((self, to), (Self::Four, Self::Five) | (Self::Five, Self::Six));
                return require(is_next, "it upgrades a catalog of another version");
            }
            Change::Extend(_) => {
                return require(self == Self::Three, "it extends the catalog again");
            }
            Change::Create(..)
            | Change::Configure(_)
            | Change::Trim(_)
            | Change::Delete
            | Change::Offset(..)
            | Change::Producer(..) => return Ok(()),
        })
    }

    /// Returns the limit of a table in bytes, and the eighths of the free room that one client may fill.
    pub(super) const fn limits(self, table: Table) -> (usize, usize) {
        match (self, table) {
            (Self::Three, Table::Streams) => (4 << 20, 8),
            (Self::Three, Table::Offsets) => (2 << 20, 8),
            (Self::Three, Table::Producers) => (2 << 20, 4),
            (_, Table::Streams | Table::Offsets) => (5 << 20, 7),
            (_, Table::Producers) => (4 << 20, 7),
            (_, Table::Transactions) => (768 << 10, 7),
            (_, Table::Jobs) => (2 << 20, 7),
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

    pub(super) fn window_bytes(self, window: &Window) -> usize {
        match self {
            Self::Three => 1 + usize::from(window.name_bytes) + 2 + 16 * window.batches.len(),
            Self::Four | Self::Five | Self::Six => window.bytes(),
        }
    }
}

impl Catalog {
    /// Returns whether an entry has extended the catalog to cluster version 4. It then has groups, settings and
    /// owners, any text as the name of a consumer, a denser encoding, and more room.
    pub const fn is_extended(&self) -> bool {
        self.extended_ms.is_some()
    }

    pub(crate) const fn version(&self) -> Version {
        if self.is_extended() { self.extended_version } else { Version::Three }
    }

    /// Returns the free bytes of a table once the catalog is extended. That of a new cluster is not yet.
    pub fn free_once_extended(&self, table: Table) -> usize {
        let (limit, _) = self.version().max(Version::Four).limits(table);
        limit.saturating_sub(self.room(table).used)
    }

    /// Returns the change that raises the version by one, if the cluster's is higher.
    pub(crate) fn upgrade(&self, lead: &Lead) -> Option<Change> {
        match (self.version(), lead.cluster_version) {
            _ if self.is_plain() => None,
            (Version::Three, 4..) => Some(Change::Extend(lead.log_ms)),
            (Version::Four, 5..) => Some(Change::Upgrade(Version::Five)),
            (Version::Five, 6..) => Some(Change::Upgrade(Version::Six)),
            _ => None,
        }
    }

    /// Changes the version, and counts the tables of version 3 again. Returns the old value.
    pub(super) fn set_extended(&mut self, since_ms: Option<u64>) -> Option<u64> {
        let old = std::mem::replace(&mut self.extended_ms, since_ms);
        let version = self.version();
        self.stream_usage = Usage::new(Table::Streams, version);
        for (name, row) in &std::mem::replace(&mut self.consumers, Consumers::new(version)).rows {
            self.consumers.set(name, Some(row.consumer.clone()));
        }
        (self.ids, self.live_bytes, self.first_seqs) = Default::default();
        for (id, stream) in &std::mem::take(&mut self.streams) {
            self.edit(Edit::Stream(StreamEdit::Insert(*id, Box::new(stream.clone()))));
        }
        self.producers.recount(version);
        old
    }
}
