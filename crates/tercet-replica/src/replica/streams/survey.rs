//! When a leader takes a census of its index: while space is short, and while no node can repair a corrupt
//! entry. `clean.rs` acts on the result.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use tercet_raft::Time;
use tercet_wal::{Disk, DiskFile};

use crate::replica::{Log, Replica};
use crate::streams::catalog::Catalog;
use crate::streams::census::{Census, Tally};
use crate::streams::index_file::Corrupt;
use crate::streams::operation::Name;

/// The pause after a census is this many times its duration, and [`PAUSE_MIN`] at least.
const PAUSE_TIMES: u32 = 10;
const PAUSE_MIN: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Survey<F> {
    /// The result of the last census.
    pub(super) tally: Tally,
    /// The catalog index and the corrupt entries with which the last one began.
    basis: Option<(u64, BTreeSet<u64>)>,
    /// When the next one may begin; `None` while one is in progress.
    begin_at: Option<Time>,
    pub(super) job: Option<CensusJob<F>>,
}

/// The next slice of a census.
#[derive(Debug)]
pub(in crate::replica) struct CensusJob<F> {
    census: Box<Census<F>>,
    begun_at: Time,
    result: Result<Option<Tally>, Corrupt>,
}

impl<F: DiskFile> CensusJob<F> {
    pub(super) fn run(&mut self) {
        self.result = self.census.advance();
    }
}

impl<F> Survey<F> {
    pub(super) fn new() -> Self {
        Self { tally: Tally::default(), basis: None, begin_at: Some(Time(0)), job: None }
    }

    pub(super) fn end_job(&mut self, now: Time, job: CensusJob<F>) {
        match job.result {
            // It was begun in an earlier term.
            _ if self.begin_at.is_some() || self.job.is_some() => return,
            Ok(None) => {
                self.job = Some(job);
                return;
            }
            Ok(Some(tally)) => self.tally = tally,
            Err(Corrupt) => self.basis = None,
        }
        self.begin_at = Some(now.after(PAUSE_MIN.max(now.since(job.begun_at) * PAUSE_TIMES)));
    }
}

impl<D: Disk> Replica<D> {
    /// Returns whether this leader trims a corrupt entry by itself, because it holds nothing live.
    pub fn trims_corrupt(&self, index: u64) -> bool {
        self.log()
            .is_some_and(|log| log.requests.is_complete() && log.dead_corrupt().contains(&index))
    }

    /// Returns the first live records of each stream of which this leader finds no intact copy.
    pub fn lost_records(&self) -> Vec<(Name, Range<u64>)> {
        let Some(log) = self.log().filter(|log| log.raft.finds_no_copy()) else {
            return Vec::new();
        };
        let Some(catalog) = log.catalog() else {
            let applied = log.wal.faulty().filter(|(index, _)| *index <= log.applied);
            let headers = applied.filter_map(|(index, _)| log.wal.header(index).ok());
            let mut records = headers.map(|header| header.first_seq..header.next_seq());
            let first = records.find(|seqs| !seqs.is_empty());
            return first.map(|seqs| (Name::default_stream(), seqs)).into_iter().collect();
        };
        // The records may have been deleted since the census.
        let still_live = |(id, lost): (&u64, &Range<u64>)| {
            let stream = catalog.get(*id)?;
            let first = lost.start.max(stream.extent.cut.first_seq);
            (first < lost.end).then(|| (stream.name.clone(), first..lost.end))
        };
        log.survey().into_iter().flat_map(|it| &it.tally.lost).filter_map(still_live).collect()
    }
}

impl<D: Disk> Log<D> {
    pub(super) fn survey(&self) -> Option<&Survey<D::File>> {
        Some(&self.streams()?.leading.as_ref()?.survey)
    }

    /// Begins a census if one is needed, and may find something new.
    pub(super) fn plan_census(&mut self, now: Time) -> Option<()> {
        let (streams, survey) = (self.streams()?, self.survey()?);
        let catalog = self.complete_catalog().ok()??;
        let has_lost = self.raft.finds_no_copy();
        let is_needed = has_lost || self.is_short_of_space();
        if !is_needed || now < survey.begin_at? || streams.index.gap().is_some() {
            return None;
        }
        let corrupt = self.wal.faulty().map(|(index, _)| index);
        let corrupt = corrupt.filter(|index| has_lost && *index <= catalog.index()).collect();
        let basis =
            Some((catalog.index(), corrupt)).filter(|new| survey.basis.as_ref() != Some(new))?;
        let from = self.wal.first_index().max(catalog.cleaned + 1);
        let plain = (
            self.tally_plain(catalog, from, basis.1.clone()),
            self.intact_plain(from..catalog.since),
        );
        let census = Box::new(Census::new(catalog, &streams.index, from, basis.1.clone(), plain));
        let survey = &mut self.streams.as_mut()?.leading.as_mut()?.survey;
        (survey.basis, survey.begin_at) = (Some(basis), None);
        survey.job = Some(CensusJob { census, begun_at: now, result: Ok(None) });
        Some(())
    }

    /// Returns the tally of the plain entries from the index `from` on, which have no rows.
    fn tally_plain(&self, catalog: &Catalog, from: u64, mut corrupt: BTreeSet<u64>) -> Tally {
        let plain = from..catalog.since;
        let span_of = |index| self.wal.header(index).map(|header| catalog.plain_span(&header));
        corrupt.retain(|index| {
            !plain.contains(index)
                || span_of(*index).is_ok_and(|span| span.count == 0 || !catalog.is_live(&span))
        });
        let mut tally = Tally { dead: corrupt, ..Tally::default() };
        if !plain.is_empty()
            && let (Ok(first), Ok(end)) = (span_of(plain.start), span_of(plain.end))
        {
            let count = end.first_seq.saturating_sub(first.first_seq.max(self.first_of_default()));
            let last = self.wal.segment_ends().into_iter().find(|end| end.index >= plain.end);
            tally.plain_counted = count * catalog.plain_bytes;
            tally.plain_stored = self.wal.bytes() - last.map_or(0, |last| last.bytes_after);
        }
        tally
    }

    /// Returns the records that the intact ones of these plain entries hold.
    fn intact_plain(&self, entries: Range<u64>) -> Vec<Range<u64>> {
        let first_seq = |index| Some(self.wal.header(index).ok()?.first_seq);
        let corrupt = self.wal.faulty().map(|(index, _)| index).filter(|it| entries.contains(it));
        let mut start = entries.start;
        let run_before = |end: u64| {
            let start = std::mem::replace(&mut start, end + 1);
            (start < end).then(|| Some(first_seq(start)?..first_seq(end)?))?
        };
        corrupt.chain([entries.end]).filter_map(run_before).collect()
    }

    /// Returns the corrupt entries that hold nothing live, up to the first one that may.
    pub(super) fn dead_corrupt(&self) -> Vec<u64> {
        let is_dead = |index: &u64| self.survey().is_some_and(|it| it.tally.dead.contains(index));
        self.wal.faulty().map(|(index, _)| index).take_while(is_dead).collect()
    }
}
