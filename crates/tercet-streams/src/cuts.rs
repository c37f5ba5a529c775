//! Finds where a trim cuts a stream. Clients and retention name a number, an age or a size, such as
//! "keep the last hour". Each becomes [`LookupBounds`], and the cut is at the first batch that
//! reaches them.
//!
//! ```text
//!  entries   ├─ plain ─┼──── applied ────┼─ not applied yet ─┤
//!  found by    headers      the index       the log's memory
//! ```
//! *Plain* entries are those before the log had a catalog. They have only values of `default`. The
//! *tip* is a leader's catalog as of the end of its log. A compacted stream keeps its records
//! before the *horizon* in an internal stream, its *base*, and the later ones in its *tail*.

use tercet_wal::{Disk, DiskFile, EntryHeader, Wal};

use crate::catalog::{Base, Catalog, Cut, Extent, Stream};
use crate::format::{EntryBody, Span, millis};
use crate::index::{LookupBounds, StreamIndex};
use crate::{DEFAULT_ID, Isolation, Reading, Start, Streams, TrimTo};

/// The headers of a log's entries. A test can supply them without a disk.
pub(crate) trait LogHeaders {
    fn first_index(&self) -> u64;
    fn last_index(&self) -> u64;
    fn is_corrupt(&self, index: u64) -> bool;
    /// Returns the header of an entry. That of a corrupt one has no time.
    fn header(&self, index: u64) -> Option<EntryHeader>;
    /// Returns the index of the entry with a record of `default`.
    fn index_of_record(&self, seq: u64) -> Option<u64>;

    /// Returns the log time of an entry. A corrupt one counts as young as the next intact one.
    fn latest_time_of(&self, index: u64) -> Option<u64> {
        let intact = (index..=self.last_index()).find(|index| !self.is_corrupt(*index));
        intact.map_or(Some(u64::MAX), |index| Some(self.header(index)?.time_ms))
    }
}

impl<D: Disk> LogHeaders for Wal<D> {
    fn first_index(&self) -> u64 {
        self.first_index()
    }

    fn last_index(&self) -> u64 {
        self.last_index()
    }

    fn is_corrupt(&self, index: u64) -> bool {
        self.is_faulty(index)
    }

    fn header(&self, index: u64) -> Option<EntryHeader> {
        self.header(index).ok()
    }

    fn index_of_record(&self, seq: u64) -> Option<u64> {
        self.index_of_record(seq).ok()
    }
}

/// This node cannot know the answer now: an entry is corrupt, or the index has a gap.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Unknown;

/// The first batch that reaches some bounds, if there is one.
pub(crate) type FoundBatch = Result<Option<Span>, Unknown>;

/// Searches the plain entries that the catalog has seen.
pub(crate) fn find_plain(
    catalog: &Catalog,
    log: &dyn LogHeaders,
    bounds: LookupBounds,
) -> FoundBatch {
    if bounds.stream != DEFAULT_ID {
        return Ok(None);
    }
    let last = catalog.index().min(catalog.since.unwrap_or(u64::MAX));
    // No entry before `low` reaches the bounds. Once a span is found, it is that of entry `high`.
    let mut low = log.first_index();
    let mut high = last + 1;
    let mut found = None;
    while low < high {
        let middle = low + (high - low) / 2;
        let log_ms = log.latest_time_of(middle).ok_or(Unknown)?;
        let header = log.header(middle).ok_or(Unknown)?;
        let span = Span { log_ms, ..Span::plain(&header, catalog.plain_bytes) };
        if bounds.are_reached(&span) {
            high = middle;
            found = Some(span);
        } else {
            low = middle + 1;
        }
    }
    assert!(found.is_none() || low == high, "the search has ended at entry {high}");
    match found {
        // The time of a corrupt entry is unknown.
        Some(_) if log.is_corrupt(high) && bounds.log_ms > 0 => Err(Unknown),
        Some(span) if log.is_corrupt(high) => Ok(Some(Span { log_ms: 0, ..span })),
        found => Ok(found),
    }
}

/// Returns the batch that comes first in its stream.
pub(crate) fn earliest(a: Option<Span>, b: Option<Span>) -> Option<Span> {
    a.into_iter().chain(b).min_by_key(|span| span.first_seq)
}

/// Returns the cut for the first batch that reaches the bounds. Without one, all records go.
pub(crate) fn cut_at(span: Option<Span>, bounds: LookupBounds, extent: &Extent) -> Cut {
    // A node that got its catalog from a trim's head indexes the earlier entries without checking
    // them. So the index may name a batch that is outside of the stream.
    let is_inside =
        |span: &Span| span.next_seq() <= extent.next_seq && span.bytes_before <= extent.total_bytes;
    let Some(Span { first_seq, bytes_before, log_ms, .. }) = span.filter(is_inside) else {
        return extent.end();
    };
    // The records of a request to `default` go together, because a plain entry cannot be split.
    let first_seq = if bounds.stream == DEFAULT_ID { first_seq } else { first_seq.max(bounds.seq) };
    Cut { first_seq, dead_bytes: bytes_before, oldest_ms: log_ms }
}

/// What a node knows of the places of its batches.
#[derive(Debug)]
pub(crate) struct Batches<'a, F> {
    pub(crate) catalog: &'a Catalog,
    /// `None` while the node lacks entries that its catalog has seen.
    pub(crate) index: Option<&'a StreamIndex<F>>,
}

impl<F: DiskFile> Batches<'_, F> {
    /// Searches the batches that the catalog has seen.
    pub(crate) fn find_applied(&self, log: &dyn LogHeaders, bounds: LookupBounds) -> FoundBatch {
        let index = self.index.ok_or(Unknown)?;
        let plain = find_plain(self.catalog, log, bounds)?;
        if self.catalog.is_plain() {
            return Ok(plain);
        }
        let rows = index.lookup(bounds).run().map_err(|_| Unknown)?;
        let found = earliest(plain, rows.first().map(|row| row.span));
        // An entry that the index lacks may hold an earlier batch, unless this one has the first
        // wanted record.
        let is_first =
            index.is_complete() || found.is_some_and(|span| span.first_seq <= bounds.seq);
        if is_first { Ok(found) } else { Err(Unknown) }
    }

    /// Returns where a trim at this log time cuts the batches of one id, which have this extent at
    /// the end of the log.
    fn find_cut<D: Disk>(
        &self,
        wal: &Wal<D>,
        stream: u64,
        extent: &Extent,
        to: TrimTo,
        log_ms: u64,
    ) -> Result<Cut, Unknown> {
        let (seq, log_ms) = match to {
            TrimTo::Before(seq) => (seq, 0),
            TrimTo::Keep(count) => (extent.next_seq.saturating_sub(count), 0),
            TrimTo::OlderThan(age) => (0, log_ms.saturating_sub(millis(age))),
        };
        if seq >= extent.next_seq {
            return Ok(extent.end());
        }
        if seq <= extent.cut.first_seq && log_ms <= extent.cut.oldest_ms {
            return Ok(extent.cut);
        }
        let bounds =
            LookupBounds { stream, seq: seq.max(extent.cut.first_seq), log_ms, bytes_before: 0 };
        let span = match self.find_applied(wal, bounds)? {
            Some(span) => Some(span),
            None => self.find_unapplied(wal, bounds)?,
        };
        Ok(cut_at(span, bounds, extent))
    }

    /// Searches the entries after the catalog, if they are all in memory.
    fn find_unapplied<D: Disk>(&self, wal: &Wal<D>, bounds: LookupBounds) -> FoundBatch {
        let next = self.catalog.index() + 1;
        let entries = wal.in_memory(next, wal.last_index(), u64::MAX);
        if next + entries.len() as u64 <= wal.last_index() {
            return Err(Unknown);
        }
        let batches = entries.iter().filter_map(EntryBody::of).flat_map(EntryBody::new_batches);
        Ok(batches.map(|batch| batch.span).find(|span| bounds.are_reached(span)))
    }
}

impl<F: DiskFile> Streams<F> {
    /// Returns where a trim at this log time cuts a stream of the tip: in its base, or else in its
    /// tail.
    pub(crate) fn find_cut<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        tip: &Catalog,
        id: u64,
        mut to: TrimTo,
        log_ms: u64,
    ) -> Result<Cut, Unknown> {
        // The search must wait until the entry that begins the catalog is applied, because that
        // states the size of a plain record. It must also wait while this node lacks entries.
        let is_current = !self.catalog.is_plain() && self.applied >= self.catalog.index;
        let batches = Batches { catalog: &self.catalog, index: is_current.then_some(&self.index) };
        let stream = tip.get(id).expect("the stream was looked up");
        if let Some(base) = stream.base() {
            if let TrimTo::Keep(count) = to {
                to = TrimTo::Before(self.first_of_last(wal, id, stream, base, count)?);
            }
            let cut = batches.find_cut(wal, base.id, &tip.extent(base.id), to, log_ms)?;
            if cut.first_seq < base.horizon {
                return Ok(cut);
            }
        }
        batches.find_cut(wal, id, &stream.extent, to, log_ms)
    }

    /// Returns where the last `count` records begin in a stream of the tip that has a base.
    fn first_of_last<D: Disk<File = F>>(
        &self,
        wal: &Wal<D>,
        id: u64,
        stream: &Stream,
        base: Base,
        count: u64,
    ) -> Result<u64, Unknown> {
        let next_seq = stream.extent.next_seq;
        let in_tail = next_seq - base.horizon;
        if count <= in_tail {
            return Ok(next_seq - count);
        }
        if count - in_tail >= base.records {
            return Ok(0);
        }
        // Only the records can say where the holes are. This reads a few small batches.
        let applied = self.catalog.get(id).filter(|applied| applied.base() == Some(base));
        let unapplied_count = next_seq - applied.ok_or(Unknown)?.extent.next_seq;
        let start = Start::Last(count - unapplied_count);
        // A read with limits of 0 returns no records, and only finds its start.
        let reading = Reading::of(stream.name.clone(), Some(id), start, 0, 0)
            .with_isolation(Isolation::Uncommitted);
        let page = self.read_here(wal, reading).map_err(|_| Unknown)?;
        Ok(page.resume_seq)
    }
}
