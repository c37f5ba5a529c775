//! The oracle's checks of a read. Trims and passes may happen while it runs, so it has two views of its stream:
//! that of its beginning, and that of its end.

use std::collections::BTreeMap;

use bytes::Bytes;
use tercet_raft::{Invariant, Violation};
use tercet_streams::{
    Isolation, ReadError, RecordPage, Start, StreamError, StreamRecord, StreamRefusal,
};

use super::model::Stream;
use super::oracle::{Moment, Oracle, Query};
use crate::swarm::run::Found;

impl Oracle {
    pub(super) fn check_read(
        &mut self,
        query: &Query,
        [begun, ended]: [Moment; 2],
        result: Result<RecordPage, ReadError>,
    ) -> Found {
        let wrong = |facts: String| Err(Violation::new(Invariant::Linearizability, facts));
        let is_default = query.stream.is_default();
        // The records of `default` follow the applied entries, and its beginning follows the catalog.
        let first = result.as_ref().map_or(0, |page| page.first_seq);
        let view = |moment: Moment| {
            let mut stream = self.state_at(moment.catalog).streams.get(&query.stream)?.clone();
            if is_default {
                stream.next = self.state_at(moment.applied).default_stream().next;
            }
            // A trim during the read may have passed the transaction that held it back at first.
            let first = first.min(stream.first.1);
            Some(stream.seen_with(query.isolation, first))
        };
        let (before, stream) = (view(begun), view(ended));
        let is_exact =
            [begun, ended].iter().all(|at| at.is_complete && self.has_catalog_at(at.catalog));
        let is_ready = is_exact && begun == ended && !ended.has_problem && self.has_sound_indexes;
        let (stream, before) = match (&result, stream, before) {
            (Err(ReadError::Repairing), ..) if is_ready => {
                return wrong("the node lacks records, and counts as complete".to_owned());
            }
            (Err(ReadError::Repairing | ReadError::Damaged { .. } | ReadError::Wal(_)), ..)
            | (Err(ReadError::Stream(StreamError { why: StreamRefusal::NotFound, .. })), None, _) =>
            {
                return Ok(());
            }
            (_, Some(stream), Some(before)) => (stream, before),
            (_, stream, _) => {
                let found = result.map(|page| page.stream_id);
                return wrong(format!("{found:?}, and the stream is {stream:?}"));
            }
        };
        let is_other = before.list != stream.list
            || query.stream_id.is_some_and(|id| self.id_of(&stream) != Some(id));
        let page = match result {
            Err(ReadError::Stream(StreamError { why: StreamRefusal::Recreated, .. }))
                if is_other =>
            {
                return Ok(());
            }
            Err(
                ReadError::Trimmed { first_seq }
                | ReadError::Stream(StreamError {
                    why: StreamRefusal::Trimmed { first_seq }, ..
                }),
            ) if !is_other => {
                let is_before = matches!(query.start, Start::Seq(seq) if seq < first_seq);
                if is_exact && (is_before || begun != ended) {
                    return self.check_first(&stream, ended.catalog, first_seq);
                }
                if !is_exact && first_seq <= self.latest().default_stream().first.1 {
                    return Ok(());
                }
                return wrong(format!("trimmed before {first_seq}, and the stream is {stream:?}"));
            }
            Ok(page) if !is_other => page,
            Ok(_) => return wrong("it has read another stream than the one it names".to_owned()),
            Err(error) => return wrong(format!("{error:?}, and the stream is {stream:?}")),
        };
        self.check_id(stream.list, page.stream_id)?;
        if is_exact {
            self.check_first(&stream, ended.catalog, page.first_seq)?;
        }
        let is_still = begun == ended;
        let (list, views) = (self.list(&stream), [&before, &stream]);
        let RecordPage { first_seq, next_seq, resume_seq, ref records, .. } = page;
        let start = records.first().map_or(resume_seq, |record| record.seq);
        let held = |first, next| stream.held(list, (first, next));
        // A trim during the read may have passed the records that it had found.
        let oldest = if is_still { first_seq } else { before.first.0 };
        let begins_right = match query.start {
            Start::Seq(seq) => {
                (seq..=seq.max(next_seq)).contains(&start)
                    && held(seq, start).next().is_none()
                    && (seq >= oldest || !is_exact)
            }
            _ if !is_exact => true,
            Start::First => start >= oldest && held(first_seq, start).next().is_none(),
            Start::Last(count) => {
                let latest = |view: &Stream, skipped| {
                    let mut latest = view.held(list, (1, before.next)).rev();
                    latest.nth(usize::try_from(skipped).expect("few")).map_or(0, |it| it.seq)
                };
                let [early, late] = [&stream, &before].map(|view| latest(view, count) + 1);
                let has_switched = before.pass_count() != stream.pass_count();
                // A trim among aborts, or of a whole base, makes the read count again from the end of that moment.
                let has_lost_base = (oldest + 1..=first_seq).contains(&before.horizon());
                // The model has only bounds for a trim by retention, and they need not move with it.
                let was_trimmed = before.first != stream.first
                    || !is_still && self.first_seen(&before, begun.catalog) < first_seq;
                let has_recounted = has_lost_base || was_trimmed && page.aborted_seq > oldest;
                let late = if has_switched || has_recounted { next_seq } else { late };
                start >= early.max(oldest) && held(late.max(first_seq), start).next().is_none()
            }
            Start::Since(time_ms) => {
                let has_plain = is_default && self.since.is_some_and(|(_, end)| oldest < end);
                let was_passed = !is_still
                    && records.is_empty()
                    && (start == first_seq && query.limit == 0 || start < stream.horizon());
                let first = records.first().or_else(|| held(start, next_seq).next());
                (oldest..=next_seq).contains(&start)
                    && first.is_none_or(|record| record.time_ms >= time_ms || was_passed)
                    && (has_plain && !self.has_true_clocks
                        || held(first_seq, start).all(|record| record.time_ms < time_ms))
            }
        };
        let which = match () {
            () if !begins_right => "another start",
            () if !self.has_records(query, views, &page) => "other records",
            () if is_exact && is_still && !self.has_numbers(&stream, &page) => "other numbers",
            () if is_whole(query, [begun, ended]) && !self.has_table(&stream, &page) => {
                "another table"
            }
            () => return Ok(()),
        };
        let seqs = Vec::from_iter(records.iter().map(|record| record.seq));
        let RecordPage { records_left, compacted_seq, purged_seq, .. } = page;
        wrong(format!(
            "{which}: {seqs:?} and then {resume_seq}, of {first_seq}..{next_seq} with {:?} in {stream:?}, which was {before:?}",
            (records_left, compacted_seq, purged_seq)
        ))
    }

    /// Returns whether a page has all that its stream holds from its first record on, as far as its limits allow.
    fn has_records(
        &self,
        query: &Query,
        [before, stream]: [&Stream; 2],
        page: &RecordPage,
    ) -> bool {
        let RecordPage { next_seq, resume_seq, ref records, .. } = *page;
        let (list, start) = (self.list(stream), records.first().map_or(resume_seq, |it| it.seq));
        let wanted = stream.held(list, (start, next_seq)).take(query.limit).count();
        // A page ends when tombstones go, so that its reader can notice that.
        let is_unlimited =
            query.bytes_max == usize::MAX && before.passes.purged_seq == stream.passes.purged_seq;
        let least = if is_unlimited { wanted } else { wanted.min(1) };
        let was_held = |it: &StreamRecord| {
            before.holds(it.seq) && list.between(it.seq, it.seq + 1).first() == Some(it)
        };
        let kept = records.iter().filter(|record| stream.holds(record.seq));
        next_seq == stream.next
            && (least..=query.limit).contains(&records.len())
            && records.is_sorted_by(|a, b| a.seq < b.seq)
            && records.last().is_none_or(|last| last.seq < resume_seq && resume_seq <= next_seq)
            && records.iter().all(was_held)
            && kept.eq(stream.held(list, (start, resume_seq)))
    }

    /// Returns whether a page is right about the holes, and about the records that follow.
    fn has_numbers(&self, stream: &Stream, page: &RecordPage) -> bool {
        let left = stream.counted(page.resume_seq).count() as u64;
        let horizon = Some(stream.horizon()).filter(|horizon| *horizon > page.first_seq);
        page.records_left.map_or(page.records.is_empty(), |count| count == left)
            && (page.compacted_seq, page.purged_seq)
                == (horizon.unwrap_or(0), stream.passes.purged_seq)
    }

    /// Returns whether a whole stream makes the same map as all that was ever appended to it, and not trimmed.
    fn has_table(&self, stream: &Stream, page: &RecordPage) -> bool {
        let all = self.list(stream).between(page.first_seq, stream.next).iter();
        table_of(&page.records) == table_of(all.filter(|record| !stream.is_aborted(record.seq)))
    }

    /// Returns the states of `sometimes.rs` that a read shows.
    pub(super) fn rare_reads(
        &self,
        query: &Query,
        moments: [Moment; 2],
        page: &RecordPage,
    ) -> impl Iterator<Item = &'static str> + use<> {
        let view =
            |at: Moment| self.state_at(at.catalog.min(self.index())).streams.get(&query.stream);
        let [before, after] = moments.map(view);
        let is_in_hole =
            matches!(query.start, Start::Seq(seq) if after.is_some_and(|it| !it.holds(seq)));
        let hole = page.records.first().zip(after).and_then(|(first, stream)| {
            (first.seq..page.resume_seq).rfind(|seq| stream.is_aborted(*seq))
        });
        let is_gap = hole.is_some_and(|seq| after.is_some_and(|it| seq < it.gap_seq()));
        let states = [
            (is_in_hole, "a read that begins in a hole"),
            (
                before.map(Stream::pass_count) != after.map(Stream::pass_count),
                "a read across a switch",
            ),
            (page.next_seq < page.appended_seq, "a read held back by a transaction"),
            (hole.is_some() && !is_gap, "a read across an abort"),
            (is_gap, "a read across a gap"),
            (
                is_gap && matches!(query.start, Start::Last(_)),
                "a read of the last records across a gap",
            ),
            (is_whole(query, moments) && page.compacted_seq > 0, "a table read whole"),
        ];
        states.into_iter().filter_map(|(is_met, state)| is_met.then_some(state))
    }
}

fn is_whole(query: &Query, [begun, ended]: [Moment; 2]) -> bool {
    query.start == Start::First
        && query.isolation == Isolation::Committed
        && query.limit == usize::MAX
        && begun == ended
        && !query.stream.is_default()
}

fn table_of<'a>(
    records: impl IntoIterator<Item = &'a StreamRecord>,
) -> BTreeMap<&'a Bytes, &'a Bytes> {
    let mut table = BTreeMap::new();
    for record in records {
        match (&record.key, &record.value) {
            (Some(key), Some(value)) => table.insert(key, value),
            (Some(key), None) => table.remove(key),
            (None, _) => None,
        };
    }
    table
}
