//! The members and the revoked names in the log of a node that does not run.
//!
//! Tools need them without starting a replica, so the entries that change them are replayed here.

use std::collections::BTreeMap;

use tercet_raft::Table;
use tercet_streams::ClientName;
use tercet_wal::Entry;

use crate::content::kind_of;
use crate::identity::Identity;
use crate::io::Member;
use crate::log_head::LogHead;
use crate::replica::PeerAddresses;
use crate::revocations::revoked_by;

/// The state that the entries without records give to a cluster, whether they are committed or not.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Roster {
    /// The members. The founders have addresses only after the first change.
    pub members: Vec<Member>,
    /// The revoked names, in order.
    pub revoked: Vec<ClientName>,
}

impl Roster {
    /// Reads a log. `head` is the entry that trimmed it, and `entries` are the later ones, in
    /// order. Entries with records may be left out.
    pub fn of<'a>(
        identity: &Identity,
        head: Option<&Entry>,
        entries: impl IntoIterator<Item = &'a Entry>,
    ) -> Self {
        // A recovery or a restore gives the cluster new members. The entries up to the `floor`,
        // where that happened, changed the earlier ones and do not count.
        let floor = identity.generation.floor().index.0;
        let mut table = Table::of_voters(&identity.members);
        let mut addresses = PeerAddresses::new(BTreeMap::new(), floor);
        let mut revoked = Vec::new();
        if let Some(head) = head.and_then(LogHead::of) {
            addresses.trim(head.to().index.0, &head.addresses);
            if head.to().index.0 > floor {
                table = head.table;
            }
            revoked = head.revoked;
        }
        for entry in entries {
            if entry.header.index > floor {
                table.apply(kind_of(entry));
            }
            addresses.note(entry);
            revoked.extend(revoked_by(entry));
        }
        revoked.sort();
        revoked.dedup();
        Self { members: addresses.members(&table), revoked }
    }
}
