//! Which records of each stream some entries hold, in whatever order they come. Batches that touch
//! are joined into a *run*: 7–9, 1–3 and 4–5 make the runs 1–5 and 7–9, so record 6 is missing.

use std::collections::BTreeMap;
use std::ops::Range;

use tercet_wal::Entry;

use crate::format::{EntryBody, Span};

/// Consecutive batches of a stream.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Run {
    /// The stream and the numbers of the first batch.
    pub(crate) first: Span,
    /// The number after the last record.
    pub(crate) next_seq: u64,
    /// The size of all batches that the stream has had up to the end of the run.
    pub(crate) bytes_after: u64,
}

/// The runs of each stream, by their first record. No two runs of a stream touch.
#[derive(Clone, Default, Debug)]
pub(crate) struct Runs(BTreeMap<u64, BTreeMap<u64, Run>>);

impl Runs {
    /// Adds the batches of an entry that are wanted. A plain entry has only values of `default`. It
    /// counts as one batch, in which each record has the size `plain_bytes`.
    pub(crate) fn note(
        &mut self,
        entry: &Entry,
        plain_bytes: u64,
        is_wanted: impl Fn(&Span) -> bool,
    ) {
        let Some(body) = EntryBody::of(entry) else {
            let span = Span::plain(&entry.header, plain_bytes);
            if span.count > 0 && is_wanted(&span) {
                self.add_batch(span, span.next_seq().saturating_mul(plain_bytes));
            }
            return;
        };
        for batch in body.batches().filter(|batch| is_wanted(&batch.span)) {
            self.add_batch(batch.span, batch.span.bytes_before.saturating_add(batch.size()));
        }
    }

    fn add_batch(&mut self, span: Span, bytes_after: u64) {
        self.add(Run { first: span, next_seq: span.next_seq(), bytes_after });
    }

    /// Adds records of which only the numbers matter.
    pub(crate) fn note_numbers(&mut self, stream: u64, seqs: Range<u64>) {
        let first = Span { stream, first_seq: seqs.start, count: 0, log_ms: 0, bytes_before: 0 };
        if !seqs.is_empty() {
            self.add(Run { first, next_seq: seqs.end, bytes_after: 0 });
        }
    }

    fn add(&mut self, mut run: Run) {
        let runs = self.0.entry(run.first.stream).or_default();
        // Join the runs that touch this one.
        while let Some((first, other)) =
            runs.range(..=run.next_seq).next_back().map(|(seq, run)| (*seq, *run))
            && other.next_seq >= run.first.first_seq
        {
            runs.remove(&first);
            if other.next_seq > run.next_seq {
                run.next_seq = other.next_seq;
                run.bytes_after = other.bytes_after;
            }
            if first < run.first.first_seq {
                run.first = other.first;
            }
        }
        runs.insert(run.first.first_seq, run);
    }

    pub(crate) fn last(&self, stream: u64) -> Option<Run> {
        self.0.get(&stream)?.values().next_back().copied()
    }

    /// Returns the first record from `seq` on that no run has.
    pub(crate) fn first_missing(&self, stream: u64, seq: u64) -> u64 {
        let run = self.0.get(&stream).and_then(|runs| runs.range(..=seq).next_back());
        run.map_or(seq, |(_, run)| run.next_seq.max(seq))
    }

    /// Returns the first consecutive records of `wanted` that no run has.
    pub(crate) fn first_gap(&self, stream: u64, wanted: &Range<u64>) -> Option<Range<u64>> {
        let start = self.first_missing(stream, wanted.start);
        let next = self.0.get(&stream).and_then(|runs| runs.range(start..).next());
        let end = next.map_or(wanted.end, |(first, _)| wanted.end.min(*first));
        (start < end).then_some(start..end)
    }
}
