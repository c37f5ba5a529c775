//! The entry that trims a log. Its body is the **head**: everything that a node must know of the
//! entries that go. Each node keeps the last such entry that it acted on, and sends it to peers
//! whose logs end before the trimmed ones.
//!
//! ```text
//! ┌──────────┬──────────┬───────────────────┬─────────────────┬────────────────────┬──────────┐
//! │ next seq │ log time │ disks that are    │ revoked names:  │ members: count u8, │ requests │
//! │ u64      │ u64, ms  │ out: count, u128… │ count, and each │ and each of them   │          │
//! └──────────┴──────────┴───────────────────┴─────────────────┴────────────────────┴──────────┘
//!   a member: slot, state, whether a disk fills it, length of the address (u8 each), disk u128, address
//! ```
//! Numbers are little-endian. The last part is a checkpoint of the table of requests (`dedup.rs`):
//! the last entry that goes, and all requests up to there that may still be repeated.
//!
//! In a log with streams, eight zero bytes and the catalog come first. No sequence number is 0.

use std::collections::BTreeMap;

use bytes::{Buf as _, BufMut as _};
use tercet_raft::{Incarnation, Index, LogPos, Message, NodeId, Slot, Table};
use tercet_streams::{Catalog, ClientName, StreamLoss};
use tercet_wal::{Disk, Entry, Wal, WalError};

use crate::content::{KIND_TRIM, slot_state, slot_state_number};
use crate::dedup::Checkpoint;
use crate::log_clock::LogClock;

/// A head of this size is decoded in a few milliseconds. The largest one takes longer than an
/// election timeout.
const SMALL_BYTES: usize = 128 << 10;
/// The bytes that precede a catalog. A head without one begins with a sequence number, never 0.
const CATALOG_MARK: [u8; 8] = [0; 8];

/// The tables of a head that a node has already, and need not decode.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KnownTables {
    /// The index of its own catalog, or 0.
    pub(crate) catalog: u64,
    /// Whether the node has a complete table of requests.
    pub(crate) requests: bool,
}

impl KnownTables {
    const NOTHING: Self = Self { catalog: 0, requests: false };
}

/// The part of the trimmed entries that is still needed.
#[derive(Debug)]
pub(crate) struct LogHead {
    /// The sequence number of the first record whose own entry is left.
    pub(crate) next_seq: u64,
    /// The log time of the last entry that goes.
    pub(crate) time_ms: u64,
    /// The members after the last entry that goes.
    pub(crate) table: Table,
    /// The peer addresses that the entries up to there gave.
    pub(crate) addresses: BTreeMap<NodeId, String>,
    /// The names that the entries up to there revoked.
    pub(crate) revoked: Vec<ClientName>,
    /// The last entry that goes, and the requests up to there.
    pub(crate) requests: Checkpoint,
    /// The catalog of streams, as of a later entry than the last one that goes. The entries between
    /// those two hold all of its records. [`Self::unless_seen`] may leave it out.
    pub(crate) catalog: Option<Catalog>,
    /// The first record of `default` in that catalog, if the head has one.
    pub(crate) catalog_first_seq: Option<u64>,
}

impl LogHead {
    /// Returns the position of the last entry that goes.
    pub(crate) const fn to(&self) -> LogPos {
        LogPos::new(self.requests.term, self.requests.index)
    }

    /// Returns the first record of `default` that is left, in its own entry or as a copy.
    pub(crate) fn first_seq(&self) -> u64 {
        self.catalog_first_seq.map_or(self.next_seq, |first| first.min(self.next_seq))
    }

    /// Returns the body of a head with a catalog in the place of the one that it has, if any.
    pub(crate) fn with_catalog(mut body: &[u8], catalog: &Catalog) -> Vec<u8> {
        Self::take_catalog(&mut body).expect("the head was checked");
        let mut out = CATALOG_MARK.to_vec();
        catalog.encode(&mut out);
        assert!(Self::take_catalog(&mut &out[..]).is_some(), "every node can decode the catalog");
        out.put_slice(body);
        out
    }

    /// Takes the catalog from the beginning of a body. The outer `None` means that it is not valid.
    fn take_catalog(rest: &mut &[u8]) -> Option<Option<Catalog>> {
        let Some(after) = rest.strip_prefix(&CATALOG_MARK) else { return Some(None) };
        *rest = after;
        Catalog::decode(rest).map(Some)
    }

    /// Encodes a head without a catalog. `requests` is an encoded [`Checkpoint`].
    pub(crate) fn encode(
        next_seq: u64,
        time_ms: u64,
        table: &Table,
        addresses: &BTreeMap<NodeId, String>,
        revoked: &[ClientName],
        requests: &[u8],
    ) -> Vec<u8> {
        let mut out = Vec::new();
        for number in [next_seq, time_ms, table.out.len() as u64] {
            out.put_u64_le(number);
        }
        for disk in &table.out {
            out.put_u128_le(disk.0);
        }
        out.put_u64_le(revoked.len() as u64);
        for name in revoked {
            name.encode(&mut out);
        }
        out.put_u8(u8::try_from(table.slots.len()).expect("there are at most 63 slots"));
        for (node, slot) in &table.slots {
            let address = addresses.get(node).map_or("", String::as_str);
            let length = u8::try_from(address.len()).expect("an address is short");
            let is_filled = u8::from(slot.disk.is_some());
            out.extend([node.slot(), slot_state_number(slot.state), is_filled, length]);
            out.put_u128_le(slot.disk.map_or(0, |disk| disk.0));
            out.put_slice(address.as_bytes());
        }
        out.put_slice(requests);
        out
    }

    /// Decodes the head in an entry. Returns `None` if the entry trims nothing, or if no leader can
    /// have made it.
    pub(crate) fn of(entry: &Entry) -> Option<Self> {
        Self::unless_seen(entry, KnownTables::NOTHING)
    }

    /// Decodes a head that was checked before, without its requests, and perhaps without its
    /// catalog.
    pub(crate) fn outline(entry: &Entry) -> Option<Self> {
        Self::unless_seen(entry, KnownTables { catalog: u64::MAX, requests: true })
    }

    /// Checks a head as far as the driver has time for. The leader has decoded the whole catalog of
    /// a large one.
    pub(crate) fn check_quickly(entry: &Entry) -> Option<Self> {
        if entry.frame.len() <= SMALL_BYTES { Self::of(entry) } else { Self::outline(entry) }
    }

    /// Decodes a head without the tables that the caller has already.
    fn unless_seen(entry: &Entry, seen: KnownTables) -> Option<Self> {
        if entry.header.kind != KIND_TRIM || entry.header.record_count > 0 {
            return None;
        }
        let rest = &mut entry.body();
        // A catalog that is no newer than the caller's is skipped, apart from the first record of
        // `default`.
        let skipped = rest.strip_prefix(&CATALOG_MARK).and_then(|mut after| {
            let (_, first_seq) = Catalog::skip(&mut after)
                .filter(|(index, _)| (1..=seen.catalog).contains(index))?;
            *rest = after;
            Some(first_seq)
        });
        let catalog = if skipped.is_some() { None } else { Self::take_catalog(rest)? };
        let catalog_first_seq =
            skipped.or(catalog.as_ref().map(|catalog| catalog.default_seqs().start));
        let next_seq = rest.try_get_u64_le().ok()?;
        let time_ms = rest.try_get_u64_le().ok().filter(|ms| *ms <= LogClock::MS_MAX)?;
        let mut table = Table::default();
        let mut addresses = BTreeMap::new();
        for _ in 0..rest.try_get_u64_le().ok()? {
            table.out.insert(Incarnation(rest.try_get_u128_le().ok()?));
        }
        let mut revoked = Vec::new();
        for _ in 0..rest.try_get_u64_le().ok()? {
            revoked.push(ClientName::decode_named(rest)?);
        }
        for _ in 0..rest.try_get_u8().ok()? {
            let [slot, state, is_filled, length] = rest.try_get_u32_le().ok()?.to_le_bytes();
            let node = NodeId::new(slot)?;
            let state = slot_state(state)?;
            let disk = Incarnation(rest.try_get_u128_le().ok()?);
            let address = rest.split_off(..usize::from(length))?;
            table.slots.insert(node, Slot { state, disk: (is_filled == 1).then_some(disk) });
            if !address.is_empty() {
                addresses.insert(node, std::str::from_utf8(address).ok()?.to_owned());
            }
        }
        let requests = if seen.requests {
            Checkpoint::decode_position(rest)?
        } else {
            Checkpoint::decode(rest)?
        };
        let head = Self {
            next_seq,
            time_ms,
            table,
            addresses,
            revoked,
            requests,
            catalog,
            catalog_first_seq,
        };
        let to = head.to();
        let is_possible = to.index > Index::ZERO
            && to.index.0 < entry.header.index
            && to.term.0 > 0
            && head.catalog.as_ref().is_none_or(|catalog| catalog.index() >= to.index.0)
            && (1..=entry.header.first_seq).contains(&next_seq);
        is_possible.then_some(head)
    }
}

/// Returns what is known of the trimmed entries of a log, or `None` if the log was never trimmed.
///
/// # Errors
/// Returns [`WalError::Corrupt`] if the stored head is not one. The node has lost its state.
pub(crate) fn trimmed_head<D: Disk>(wal: &Wal<D>) -> Result<Option<LogHead>, WalError> {
    trimmed_head_unless_seen(wal, KnownTables::NOTHING)
}

/// Does the same with [`LogHead::unless_seen`].
pub(crate) fn trimmed_head_unless_seen<D: Disk>(
    wal: &Wal<D>,
    seen: KnownTables,
) -> Result<Option<LogHead>, WalError> {
    let Some(stored) = wal.head() else { return Ok(None) };
    let entry = Entry::parse(stored.content.clone()).ok();
    entry.and_then(|entry| LogHead::unless_seen(&entry, seen)).map(Some).ok_or_else(|| {
        WalError::Corrupt {
            segment: "wal/head".to_owned(),
            offset: 0,
            what: "the head of the log is not one".to_owned(),
        }
    })
}

/// Returns a new head for a log that lacks the entry at its head's catalog index, and the streams
/// that lose records. Returns `None` for any other log.
pub(crate) fn salvage<D: Disk>(wal: &Wal<D>) -> Result<Option<(Entry, Vec<StreamLoss>)>, WalError> {
    let Some(LogHead { catalog: Some(catalog), next_seq, .. }) = trimmed_head(wal)? else {
        return Ok(None);
    };
    Ok(tercet_streams::salvage(wal, catalog, next_seq)?.map(|(catalog, losses)| {
        let old = wal
            .head()
            .and_then(|head| Entry::parse(head.content.clone()).ok())
            .expect("it was read");
        (Entry::new(&old.header, &[&LogHead::with_catalog(old.body(), &catalog)]), losses)
    }))
}

/// Returns the first record of `default` that is left after the trim in this entry.
pub fn first_seq_after(head: &Entry) -> Option<u64> {
    LogHead::of(head).map(|head| head.first_seq())
}

/// Returns the message that tells a peer where this node's log begins, with the entry that trimmed
/// it. Returns `None` for another entry.
pub fn head_message(entry: &Entry) -> Option<Message> {
    let head = LogHead::check_quickly(entry)?;
    Some(Message::Head { to: head.to(), table: head.table })
}

#[cfg(test)]
mod tests {
    use tercet_raft::SlotState;
    use tercet_wal::EntryHeader;

    use super::*;
    use crate::dedup::DedupTable;

    fn entry(kind: u8, index: u64, first_seq: u64, body: &[u8]) -> Entry {
        let header = EntryHeader {
            term: 4,
            index,
            first_seq,
            record_count: 0,
            kind,
            flags: 0,
            log_id: 0,
            time_ms: 9,
            body_bytes: 0,
            crc: 0,
        };
        Entry::new(&header, &[body])
    }

    #[test]
    fn a_head_comes_back_and_any_other_entry_is_none() {
        let node = |slot| NodeId::new(slot).unwrap();
        let table = Table {
            slots: [
                (node(2), Slot { state: SlotState::Voter, disk: Some(Incarnation(5 << 70)) }),
                (node(9), Slot { state: SlotState::Joining, disk: None }),
            ]
            .into(),
            out: [Incarnation(3), Incarnation(u128::MAX)].into(),
        };
        let addresses = [(node(9), "h9:7201".to_owned())].into();
        let requests = DedupTable::default().encode(8, 3);
        let revoked = vec!["billing".parse().unwrap()];
        let body = LogHead::encode(21, 77, &table, &addresses, &revoked, &requests);
        let head = LogHead::of(&entry(KIND_TRIM, 30, 25, &body)).unwrap();
        assert_eq!((head.next_seq, head.time_ms, head.to()), (21, 77, LogPos::new(3, 8)));
        assert_eq!((head.table, head.addresses, head.revoked), (table, addresses, revoked));
        for (why, other) in [
            ("another kind", entry(1, 30, 25, &body)),
            ("it trims itself", entry(KIND_TRIM, 8, 25, &body)),
            ("it trims records that follow it", entry(KIND_TRIM, 30, 20, &body)),
        ] {
            assert!(LogHead::of(&other).or(LogHead::outline(&other)).is_none(), "{why}");
        }
        for length in 0..body.len() {
            let cut = entry(KIND_TRIM, 30, 25, &body[..length]);
            assert!(LogHead::of(&cut).or(LogHead::outline(&cut)).is_none());
        }
    }
}
