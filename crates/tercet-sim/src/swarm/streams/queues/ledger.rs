//! Keeps its own books of each queue: the totals, each dead letter with its job, and the suspects. After every entry,
//! the catalog must agree with them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use tercet_raft::{Invariant, Violation};
use tercet_streams::{
    Action, Catalog, ConsumerName, LetterPlace, Name, Operation, QueueAction, QueueInfo,
    QueueTotals,
};
use tercet_wal::Entry;

use super::history::{Partitions, has_letter};
use crate::swarm::run::Found;
use crate::swarm::streams::model::State;
use crate::swarm::streams::oracle::ensure;
use crate::swarm::watch::Watch;

/// The effect of an entry on a job.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fact {
    Accepted,
    Redelivered,
    Released,
    /// Its lease has run out.
    Abandoned,
    GivenUp,
    Revived,
    Lost,
    /// Its number has no record, because of an abort or a compaction.
    Removed,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct JobId {
    stream_id: u64,
    seq: u64,
}

#[derive(Clone, Copy, Debug)]
struct Letter {
    place: LetterPlace,
    job: JobId,
    has_copy: bool,
}

#[derive(Default, Debug)]
struct Book {
    /// All but `retried`, which shows in the count of dead jobs.
    totals: QueueTotals,
    /// The topic for dead letters.
    topic: Option<Name>,
    /// The letters that a retry can reach, in order.
    letters: Vec<Letter>,
    /// The jobs that were given up while the queue had no such topic.
    dropped: u64,
    /// Whether the catalog knows where the letters end.
    knows_end: bool,
    /// Whether letters were deleted or retried while other records were among the rest. The catalog cannot tell those
    /// from its own.
    may_overcount: bool,
    suspects: BTreeSet<JobId>,
    /// The jobs that the present entry has revived.
    revived: BTreeSet<JobId>,
}

#[derive(Default, Debug)]
pub(super) struct Ledger {
    books: BTreeMap<ConsumerName, Book>,
    index: u64,
    is_version_6: bool,
}

impl Book {
    fn retire_letters(&mut self) {
        self.letters.clear();
        self.dropped = 0;
        self.may_overcount = false;
    }

    /// Takes the letters of these jobs. The entry has appended them last.
    fn add_letters(&mut self, catalog: &Catalog, jobs: Vec<JobId>, append: &Operation) {
        let stream_id = catalog.id_of(append.stream.as_str()).expect("it has got records");
        let end = catalog.ends(stream_id).expect("it was found").next_seq();
        let seqs = end - jobs.len() as u64..end;
        for ((job, seq), record) in jobs.into_iter().zip(seqs).zip(append.records()) {
            let place = LetterPlace { stream_id, seq };
            self.letters.push(Letter { place, job, has_copy: record.value.is_some() });
        }
    }

    /// Checks that a retry of these letters has revived exactly their jobs, as far as anything is left of those.
    fn retry(
        &mut self,
        seqs: &Range<u64>,
        has_record: impl Fn(JobId) -> Option<bool>,
        watch: &mut Watch,
    ) -> Result<(), String> {
        for letter in self.letters.extract_if(.., |letter| seqs.contains(&letter.place.seq)) {
            if self.revived.remove(&letter.job) {
                continue;
            }
            if has_record(letter.job).is_some_and(|has_record| has_record || letter.has_copy) {
                return Err(format!("skips {letter:?}"));
            }
            watch.count("a dead letter skipped");
        }
        Ok(())
    }

    fn forget_deleted_letters(&mut self, catalog: &Catalog, watch: &mut Watch) {
        let count = self.letters.len();
        self.letters.retain(|letter| has_letter(catalog, letter.place));
        if self.letters.len() < count {
            watch.count("a dead letter deleted");
            self.may_overcount = true;
        }
        let ends =
            self.topic.as_ref().and_then(|topic| catalog.ends(catalog.id_of(topic.as_str())?));
        let end = match self.letters.last() {
            Some(last) if self.knows_end => last.place.seq + 1,
            None if self.knows_end => 0,
            Some(_) | None => ends.map_or(0, |ends| ends.next_seq()),
        };
        let records = end.saturating_sub(ends.map_or(0, |ends| ends.first_seq()));
        self.may_overcount &= records > self.letters.len() as u64;
    }

    fn check_counts(&self, queue: QueueInfo<'_>, pending_dead: u64) -> Result<(), String> {
        let totals = QueueTotals { retried: 0, ..queue.totals() };
        if totals != self.totals {
            return Err(format!("has {totals:?}, and not {:?}", self.totals));
        }
        let dead = pending_dead + self.dropped + self.letters.len() as u64;
        if queue.dead() < dead || queue.dead() > dead && !self.may_overcount {
            return Err(format!("has {} dead jobs, and not {dead}", queue.dead()));
        }
        Ok(())
    }
}

impl Ledger {
    /// Begins an entry, after which the catalog is as given.
    pub(super) fn begin(&mut self, entry: &Entry, catalog: &Catalog, is_version_6: bool) {
        self.index = entry.header.index;
        self.is_version_6 = is_version_6;
        self.books.retain(|name, _| catalog.queue(name.as_str()).is_some());
        for queue in catalog.queues_from(Bound::Unbounded) {
            let book = self.books.entry(queue.name.clone()).or_default();
            let topic = queue.settings().dead_letters;
            if book.topic != topic {
                book.topic = topic;
                book.retire_letters();
            }
        }
    }

    fn violation(&self, queue: &ConsumerName, what: &str) -> Violation {
        Violation::new(Invariant::ExactlyOnce, format!("in entry {}, {queue} {what}", self.index))
    }

    pub(super) fn note(&mut self, (queue, stream_id): &(ConsumerName, u64), seq: u64, fact: Fact) {
        let book = self.books.get_mut(queue).expect("each queue has a book");
        let job = JobId { stream_id: *stream_id, seq };
        match fact {
            Fact::Accepted => book.totals.accepted += 1,
            Fact::Redelivered => book.totals.redelivered += 1,
            Fact::GivenUp => book.totals.dead += 1,
            Fact::Lost => book.totals.lost += 1,
            Fact::Revived => _ = book.revived.insert(job),
            Fact::Released => _ = book.suspects.remove(&job),
            Fact::Abandoned if self.is_version_6 => _ = book.suspects.insert(job),
            Fact::Abandoned | Fact::Removed => {}
        }
    }

    /// Counts the jobs of the topics that a request deletes, also those that it has appended itself.
    pub(super) fn note_deletions(
        &mut self,
        catalog: &Catalog,
        before: &Partitions,
        operations: &[Operation],
    ) {
        for queue in catalog.queues_from(Bound::Unbounded) {
            let book = self.books.get_mut(queue.name).expect("each queue has a book");
            let own = before.iter().filter(|(key, _)| key.0 == *queue.name).map(|(_, own)| own);
            let begun = own.clone().next().map(|own| own.stream.split().0);
            let Some(topic) = queue.own_topic().or(begun) else { continue };
            let unfinished = own.map(|own| own.pending.len() as u64 + own.seqs.end - own.cursor);
            let mut unfinished: u64 = unfinished.sum();
            for operation in operations.iter().filter(|step| step.stream.split().0 == topic) {
                unfinished += operation.record_count() as u64;
                if operation.action == Action::Delete {
                    book.totals.lost += std::mem::take(&mut unfinished);
                }
            }
        }
    }

    /// Follows the letters through a request. `state` is the model after it.
    pub(super) fn note_letters(
        &mut self,
        catalog: &Catalog,
        operations: &[Operation],
        state: &State,
        watch: &mut Watch,
    ) -> Found {
        let has_record = |job: JobId| {
            let stream = &state.streams[catalog.name_of(job.stream_id)?];
            Some(job.seq >= catalog.ends(job.stream_id)?.first_seq() && stream.holds(job.seq))
        };
        let Some(first) = operations.first() else { return Ok(()) };
        let Action::Queue(queue, action) = &first.action else { return Ok(()) };
        let Some(book) = self.books.get_mut(queue) else { return Ok(()) };
        if let QueueAction::GiveUp(seqs) = &**action {
            let stream_id = first.stream_id.expect("it names its partition");
            let jobs = Vec::from_iter(seqs.iter().map(|seq| JobId { stream_id, seq: *seq }));
            match operations.get(1) {
                Some(append) => book.add_letters(catalog, jobs, append),
                None => book.dropped += jobs.len() as u64,
            }
            book.knows_end = self.is_version_6;
        } else if let QueueAction::Reset(_) = &**action {
            book.retire_letters();
        } else if let QueueAction::Retried(seqs, _) = &**action {
            book.retry(seqs, has_record, watch).map_err(|what| self.violation(queue, &what))?;
        }
        Ok(())
    }

    /// Ends an entry.
    pub(super) fn check(
        &mut self,
        catalog: &Catalog,
        partitions: &Partitions,
        watch: &mut Watch,
    ) -> Found {
        for queue in catalog.queues_from(Bound::Unbounded) {
            let book = self.books.get_mut(queue.name).expect("each queue has a book");
            let mut pending = BTreeMap::new();
            for ((_, stream_id), own) in partitions.iter().filter(|(key, _)| key.0 == *queue.name) {
                let id = |seq| JobId { stream_id: *stream_id, seq };
                pending.extend(own.pending.iter().map(|(seq, job)| (id(*seq), *job)));
            }
            book.suspects.retain(|job| pending.contains_key(job));
            book.forget_deleted_letters(catalog, watch);

            let suspects = book.suspects.iter().map(|job| pending[job]);
            let held = Vec::from_iter(suspects.filter(|(_, state)| state.holder().is_some()));
            let attempts = queue.settings().deliveries_max;
            let has_trial = held.iter().any(|(deliveries, _)| deliveries + 1 >= attempts);
            if has_trial {
                watch.count("a suspect on trial");
            }
            let strangers = std::mem::take(&mut book.revived);
            let dead = pending.values().filter(|(_, state)| state.dead_since().is_some()).count();
            let counts = book.check_counts(queue, dead as u64);

            counts.map_err(|what| self.violation(queue.name, &what))?;
            let index = self.index;
            ensure(strangers.is_empty(), Invariant::ExactlyOnce, || {
                format!(
                    "entry {index} revives {strangers:?}, without dead letters of {}",
                    queue.name
                )
            })?;
            // The tenants change the number of attempts while jobs are held.
            let has_fixed_attempts = queue.settings().topic.is_some();
            ensure(
                !(has_trial && has_fixed_attempts && held.len() > 1),
                Invariant::ExactlyOnce,
                || {
                    format!(
                        "after entry {index}, {} tries a suspect beside others: {held:?}",
                        queue.name
                    )
                },
            )?;
        }
        Ok(())
    }
}
