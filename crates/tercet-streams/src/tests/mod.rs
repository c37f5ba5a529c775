//! Tests without a cluster. A [`Pair`] is a leader's tip, and a follower that applies its entries.

mod cleaning;
mod consistency;
mod dead_letters;
mod decisions;
mod extremes;
mod groups;
mod imports;
mod index;
mod offsets;
mod producers;
mod queues;
mod retention;
mod retries;
mod routing;
mod situation;
mod transactions;

use std::sync::Arc;

use tercet_wal::{Entry, EntryHeader};

use crate::catalog::{Catalog, TABLES, Version};
use crate::format::{Beginning, Change, KIND_CATALOG, is_valid};
use crate::leader::draft::Tip;
use crate::*;

fn entry(index: u64, kind: u8, (first_seq, record_count): (u64, u32), body: &[&[u8]]) -> Entry {
    let header = EntryHeader {
        term: 1,
        index,
        first_seq,
        record_count,
        kind,
        flags: 0,
        log_id: 0,
        time_ms: index,
        body_bytes: 0,
        crc: 0,
    };
    Entry::new(&header, body)
}

/// Returns a catalog that entry 1 has begun.
fn begun() -> Catalog {
    let mut catalog = Catalog::plain(0, 1);
    let beginning = Beginning { first_seq: 1, record_bytes: 0, greatest_ms: 0 };
    catalog.apply(&entry(1, KIND_CATALOG, (1, 0), &[&beginning.encode()])).unwrap();
    catalog
}

fn on(stream: &str, action: Action) -> Operation {
    Operation::new(stream.parse().unwrap(), action)
}

/// Returns an append of so many records with so many bytes each.
fn append(count: usize, bytes: usize) -> Action {
    let record = NewRecord::from(bytes::Bytes::from(vec![0; bytes]));
    Action::Append { records: vec![record; count], expect_next: None }
}

fn produce(records: &[NewRecord], sent_bytes: usize) -> Action {
    Action::Produce { batch: Box::new(RecordBatch::of(records, false)), sent_bytes }
}

struct Pair {
    tip: Tip,
    follower: Catalog,
    client: ClientName,
    log_ms: u64,
    version: u32,
    generation: u64,
}

impl Pair {
    /// Returns a pair of the oldest cluster version that runs.
    fn new() -> Self {
        let (tip, client) = (Tip::new(begun()), ClientName::ANONYMOUS);
        Self { tip, follower: begun(), client, log_ms: 1, version: 5, generation: 1 }
    }

    /// Returns a pair of the newest cluster version.
    fn extended() -> Self {
        Self { version: 6, ..Self::new() }
    }

    /// Returns a pair whose catalog has these changes, as release 0.2.0 has left it.
    fn of_version_3(changes: impl IntoIterator<Item = (u64, Change)>) -> Self {
        let mut catalog = begun();
        for (id, change) in changes {
            catalog.change(id, change).unwrap();
        }
        Self::with_catalog(catalog)
    }

    fn with_catalog(catalog: Catalog) -> Self {
        let pair = Self { tip: Tip::new(catalog.clone()), follower: catalog, ..Self::new() };
        pair.check();
        pair
    }

    fn lead(&self) -> Lead {
        let Self { log_ms, version, .. } = *self;
        let next_seq = self.follower.default_seqs().end;
        Lead {
            term: 1,
            next_seq,
            log_ms,
            time_of_day_ms: 5,
            cluster_version: version,
            generation: self.generation,
        }
    }

    fn decide(&mut self, operations: &[Operation]) -> Result<Entry, StreamRefusal> {
        self.decide_on(StreamWrite::Operations {
            operations: &operations.into(),
            is_remembered: true,
        })
    }

    /// Decides on a request, whose trims remove all records. Returns its entry.
    fn decide_on(&mut self, write: StreamWrite<'_>) -> Result<Entry, StreamRefusal> {
        let (lead, origin) = (self.lead(), Origin { client: &self.client, label: b"\x02\x01k" });
        let new = match leader::draft(&mut self.tip, &lead, origin, &write, &|catalog, id, _| {
            Ok(catalog.extent(id).end())
        }) {
            Ok(draft) => draft.finish()?,
            Err(NoEntry::Stream(error)) => {
                let names_stream = error.to_string().starts_with("stream ");
                let has_stream = !write.operations().is_empty()
                    || matches!(
                        error.why,
                        StreamRefusal::NotFound
                            | StreamRefusal::Recreated
                            | StreamRefusal::Invalid(_)
                    ) && matches!(write, StreamWrite::Transaction(_));
                assert!(has_stream || !names_stream, "{error}");
                return Err(error.why);
            }
            Err(NoEntry::NotReady) => unreachable!("each cut is known"),
        };
        Ok(self.commit(&new))
    }

    fn commit(&mut self, new: &NewEntry) -> Entry {
        self.tip.release();
        let (index, next_seq) = (self.follower.index + 1, self.follower.default_seqs().end);
        let entry =
            entry(index, new.kind, (next_seq, new.record_count), &Vec::from_iter(new.pieces()));
        assert!(is_valid(&entry));
        let (before, mut touched) = (self.follower.clone(), Touched::Only(Vec::new()));
        self.follower.apply_noting(&entry, &mut touched).unwrap();
        if let Touched::Only(ids) = touched {
            let ends =
                |of: &Catalog, id| of.get(id).map(|it| (of.seqs_of(it), of.stable_seq(id, it)));
            // Some tests fill the catalog, with one entry for each stream.
            let mut others =
                before.by_id(0).map(|(id, _)| id).filter(|id| !ids.contains(id)).take(20);
            assert!(
                others.all(|id| ends(&before, id) == ends(&self.follower, id)),
                "a reader would not be woken"
            );
        }
        entry
    }

    /// Checks that both agree, and that a head would bring the same catalog.
    fn check(&self) {
        let (tip, follower) = (&self.tip.catalog, &self.follower);
        assert_eq!(Vec::from_iter(tip.list("")), Vec::from_iter(follower.list("")));
        assert!(tip.producers == follower.producers && tip.consumers == follower.consumers);
        assert!(tip.transactions == follower.transactions && tip.queues == follower.queues);
        assert!(tip.by_id(0).eq(follower.by_id(0)) && tip.rooms() == follower.rooms());
        let mut bytes = Vec::new();
        follower.encode(&mut bytes);
        let has_producers = follower.producers.usage.bytes() > 0;
        let header = 64 + 8 * usize::from(has_producers) + 16 * usize::from(follower.is_extended());
        let has_transactions = follower.transactions().next().is_some()
            || follower.by_id(0).any(|(_, stream)| stream.aborted_seq > 0);
        let header = header + 8 * usize::from(has_transactions);
        let header = header + 4 * usize::from(follower.by_id(0).any(|it| it.1.compacted.is_some()));
        let tables = TABLES.iter().filter(|table| !table.is_empty(follower)).count();
        let header = match follower.version() >= Version::Five {
            true => header + 5 * tables - 4 * usize::from(follower.consumers.rows.is_empty()),
            false => header,
        };
        // The windows of an extended catalog count for more than they take, and so do queues.
        let is_exact = !(follower.is_extended() && has_producers) && follower.queue_count() == 0;
        assert!(bytes.len() == header + follower.bytes() || !is_exact);
        assert!(bytes.len() <= header + follower.bytes());
        let (mut rest, outline) = (&bytes[..], (follower.index, follower.default_seqs().start));
        assert_eq!(Catalog::skip(&mut rest), follower.is_extended().then_some(outline));
        assert_eq!(rest.len(), if follower.is_extended() { 0 } else { bytes.len() });
        assert!(Catalog::decode(&mut &bytes[..]).as_ref() == Some(follower));
    }
}
