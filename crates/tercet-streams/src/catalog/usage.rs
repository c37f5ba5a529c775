//! The room in a catalog. Each trim of the log writes the whole catalog into one entry, so each
//! table has a limit in encoded bytes.
//!
//! A client with a name may fill only a *share* of what the others leave, so that it cannot lock
//! them out. With a limit of 1000 bytes, a share of seven eighths, and 200 bytes of other clients,
//! it may have 700. Only the limit applies to an anonymous client.

use super::{SharedMap, Version, shared};
use crate::ClientName;

/// A table of the catalog.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TableKind {
    /// The streams, with the settings of topics.
    Streams,
    /// The consumers and groups, with their offsets.
    Offsets,
    /// The idempotent producers.
    Producers,
    /// The transactional ids, with their open transactions.
    Transactions,
    /// The pending jobs of queues. They also count among the offsets.
    Jobs,
}

impl TableKind {
    /// All tables that have a limit.
    pub const ALL: [Self; 5] =
        [Self::Streams, Self::Offsets, Self::Producers, Self::Transactions, Self::Jobs];

    /// Returns the word for it in messages and metrics.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Streams => "streams",
            Self::Offsets => "offsets",
            Self::Producers => "producers",
            Self::Transactions => "transactions",
            Self::Jobs => "jobs",
        }
    }
}

/// How full a table is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Room {
    /// The table.
    pub table: TableKind,
    /// Its size in bytes.
    pub used: usize,
    /// The size from which it refuses to grow.
    pub limit: usize,
    /// The client with a name that has the most in it, and its bytes.
    pub largest: Option<(ClientName, usize)>,
}

/// The encoded size of a table, and the part of each client with a name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    pub(super) table: TableKind,
    /// The version whose sizes and limits count.
    pub(super) version: Version,
    bytes: usize,
    /// The bytes that each client with a name has in the table.
    shares: SharedMap<ClientName, usize>,
}

impl Usage {
    pub(super) fn new(table: TableKind, version: Version) -> Self {
        Self { table, version, bytes: 0, shares: SharedMap::default() }
    }

    pub(crate) const fn bytes(&self) -> usize {
        self.bytes
    }

    /// Records that something of a client has changed its size.
    pub(super) fn note(&mut self, client: &ClientName, old: usize, new: usize) {
        self.bytes = self.bytes - old + new;
        if old != new && !client.is_anonymous() {
            let share = self.shares.get(client).unwrap_or(&0) - old + new;
            shared::replace(&mut self.shares, client, (share > 0).then_some(share));
        }
    }

    /// Returns whether a client may add so many bytes.
    pub(crate) fn has_room(&self, client: &ClientName, bytes: usize) -> bool {
        let (limit, eighths) = self.version.limits(self.table);
        let own = self.shares.get(client).copied().unwrap_or(0);
        let left = limit.saturating_sub(self.bytes - own);
        self.bytes + bytes <= limit && (client.is_anonymous() || own + bytes <= left * eighths / 8)
    }

    /// Returns how many bytes a client may add.
    pub(super) fn room_of(&self, client: &ClientName) -> usize {
        match client.is_anonymous() {
            true => self.limit().saturating_sub(self.bytes),
            false => self.room_beside(self.shares.get(client).copied().unwrap_or(0)),
        }
    }

    /// Returns how many more bytes fit into the share of somebody who has `own` bytes in the table.
    pub(super) const fn room_beside(&self, own: usize) -> usize {
        let (limit, eighths) = self.version.limits(self.table);
        (limit.saturating_sub(self.bytes - own) * eighths / 8).saturating_sub(own)
    }

    pub(crate) const fn limit(&self) -> usize {
        self.version.limits(self.table).0
    }

    pub(super) fn room(&self) -> Room {
        let largest = self.shares.iter().max_by_key(|(_, bytes)| **bytes);
        let largest = largest.map(|(client, bytes)| (client.clone(), *bytes));
        Room { table: self.table, used: self.bytes, limit: self.limit(), largest }
    }
}
