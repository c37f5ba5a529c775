//! Retention in a log with a catalog: a leader trims the streams that exceed their limits. That changes
//! only the catalog, and `clean.rs` frees the space.

use std::time::Duration;

use tercet_raft::Time;
use tercet_wal::{Disk, DiskFile};

use super::append::{cut_at, earliest};
use crate::config::Retention;
use crate::error::Fatal;
use crate::io::Submit;
use crate::replica::{Phase, Replica};
use crate::streams::batch::Span;
use crate::streams::catalog::{Cut, DEFAULT_ID, Extent};
use crate::streams::entry::millis;
use crate::streams::index::{Bounds, Lookup};

/// The time between two checks of all streams.
const INTERVAL: Duration = Duration::from_millis(250);
/// The most streams that one entry trims.
const STREAMS_MAX: usize = 512;

#[derive(Debug)]
pub(super) struct Expiry<F> {
    check_at: Time,
    /// The id at which the next check begins.
    next_id: u64,
    /// The index of the last entry with trims. The next check must see them.
    awaited: u64,
    job: Option<ExpiryJob<F>>,
}

impl<F> Expiry<F> {
    pub(super) const fn new() -> Self {
        Self { check_at: Time(0), next_id: 0, awaited: 0, job: None }
    }

    pub(super) const fn take_job(&mut self) -> Option<ExpiryJob<F>> {
        self.job.take()
    }
}

/// The searches for the first records to keep.
#[derive(Debug)]
pub(in crate::replica) struct ExpiryJob<F> {
    searches: Vec<Search<F>>,
    /// The results: each stream with its limits, and the cut that they ask for.
    cuts: Vec<(u64, Retention, Cut)>,
}

#[derive(Debug)]
struct Search<F> {
    bounds: Bounds,
    extent: Extent,
    plain: Option<Span>,
    lookup: Lookup<F>,
}

impl<F: DiskFile> ExpiryJob<F> {
    pub(super) fn run(&mut self) {
        for Search { bounds, extent, plain, lookup } in self.searches.drain(..) {
            let Ok(rows) = lookup.run() else { return };
            let cut = cut_at(earliest(plain, rows.first().map(|row| row.span)), bounds, &extent);
            if (cut.first_seq, cut.oldest_ms) > (extent.cut.first_seq, extent.cut.oldest_ms) {
                self.cuts.push((bounds.stream, extent.retention, cut));
            }
        }
    }
}

/// Returns the bounds that the first batch of a stream must reach, if it may not.
fn bounds_of(stream: u64, extent: &Extent, limits: &Retention, log_ms: u64) -> Option<Bounds> {
    let Cut { first_seq, dead_bytes, oldest_ms } = extent.cut;
    let bounds = Bounds {
        stream,
        seq: limits.records.map_or(0, |count| extent.next_seq.saturating_sub(count)).max(first_seq),
        log_ms: limits.age.map_or(0, |age| log_ms.saturating_sub(millis(age))),
        bytes_before: limits.bytes.map_or(0, |bytes| extent.total_bytes.saturating_sub(bytes)),
    };
    let is_due =
        bounds.seq > first_seq || bounds.log_ms > oldest_ms || bounds.bytes_before > dead_bytes;
    (is_due && first_seq < extent.next_seq).then_some(bounds)
}

impl<D: Disk> Replica<D> {
    /// Plans a job for the streams that exceed their limits, if a check is due.
    pub(super) fn plan_expiry(&mut self, now: Time) {
        let Phase::Running(log) = &mut self.phase else { return };
        let (Some(streams), Some(catalog)) = (log.streams(), log.catalog()) else { return };
        let is_due =
            |expiry: &&Expiry<_>| now >= expiry.check_at && catalog.index() >= expiry.awaited;
        let Some(expiry) = streams.leading.as_ref().map(|leading| &leading.expiry).filter(is_due)
        else {
            return;
        };
        // As in a log without a catalog, a limit of size keeps the newest segment.
        let bytes = self.config.retention.bytes.map(|bytes| bytes.max(log.wal.segment_bytes()));
        let (of_default, log_ms) =
            (Retention { bytes, ..self.config.retention }, log.log_clock.read(now));
        let searches = catalog.by_id(expiry.next_id).filter_map(|(id, stream)| {
            let extent = stream.extent;
            let limits = if id == DEFAULT_ID { &of_default } else { &extent.retention };
            let bounds = bounds_of(id, &extent, limits, log_ms)?;
            Some(Search {
                bounds,
                extent,
                plain: log.find_plain(bounds)?,
                lookup: streams.index.lookup(bounds, 1),
            })
        });
        let searches: Vec<_> = searches.take(STREAMS_MAX).collect();
        let (next_id, pause) = match searches.get(STREAMS_MAX - 1) {
            Some(last) => (last.bounds.stream + 1, Duration::ZERO),
            None => (0, INTERVAL),
        };
        let job = (!searches.is_empty()).then_some(ExpiryJob { searches, cuts: Vec::new() });
        if let Some(leading) = log.streams.as_mut().and_then(|streams| streams.leading.as_mut()) {
            leading.expiry = Expiry { check_at: now.after(pause), next_id, job, ..leading.expiry };
        }
    }

    /// Appends the trims that a job has found.
    pub(super) fn expire(&mut self, now: Time, job: ExpiryJob<D::File>) -> Result<(), Fatal> {
        let Phase::Running(log) = &mut self.phase else { return Ok(()) };
        if job.cuts.is_empty() {
            return Ok(());
        }
        let prepared = log.draft_with(&Submit::own_trim(0), 0, |_, draft| {
            for (id, limits, cut) in job.cuts {
                // An operator may have raised the limits or deleted the stream since the search began.
                if draft.catalog().get(id).is_some_and(|stream| stream.extent.retention == limits) {
                    draft.trim(id, cut);
                }
            }
            Ok(())
        });
        let Ok(prepared) = prepared else { return Ok(()) };
        if let Some(leading) = log.streams.as_mut().and_then(|streams| streams.leading.as_mut()) {
            leading.expiry.awaited = log.wal.last_index() + 1;
        }
        if !self.propose_own(now, prepared)?
            && let Phase::Running(log) = &mut self.phase
            && let Some(leading) = log.streams.as_mut().and_then(|streams| streams.leading.as_mut())
        {
            leading.expiry.awaited = 0;
        }
        Ok(())
    }
}
