//! The jobs that a trim or a deletion takes from queues. The same entry ends them, and counts them.
//!
//! ```text
//!  seq      1  2  3  4 │ 5  6  7        · done   h held   w waiting
//!  before   ·  w  h  · │ new
//!  after          h       ·  · │ new    a trim before 7: the jobs 2, 5 and 6 are lost
//! ```
//! A held job stays, because its worker may still accept it. It is lost if it would have to wait
//! again.
//!
//! The *cursor* (│) is the first record that was never delivered, and a *run* is a range of
//! unfinished jobs in the same state. `Steps` collects their changes for `Draft`, the entry that
//! the leader is making.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use super::partition::Update;
use super::steps::Steps;
use super::{QueueChange, QueueInfo};
use crate::catalog::{Catalog, Cut};
use crate::format::Change;
use crate::leader::draft::Draft;
use crate::{ConsumerName, JobRun, JobState, Name, QueueSettings};

/// The queues that have jobs or dead letters in some streams, by the ids of those.
#[derive(Default, Debug)]
pub(crate) struct QueuesUsing(BTreeMap<u64, BTreeSet<ConsumerName>>);

impl QueuesUsing {
    fn stream(&self, id: u64) -> impl Iterator<Item = &ConsumerName> {
        self.0.get(&id).into_iter().flatten()
    }
}

impl Catalog {
    /// Finds the queues that use the streams with these ids, in one pass over all queues.
    pub(crate) fn queues_using(&self, ids: impl IntoIterator<Item = u64>) -> QueuesUsing {
        let mut found = QueuesUsing::default();
        let ids = BTreeSet::from_iter(ids);
        let mut by_topic: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
        for &id in &ids {
            if let Some(stream) = self.name_of(id) {
                by_topic.entry(stream.split().0).or_default().push(id);
            }
        }
        for queue in self.queues_from(Bound::Unbounded) {
            let letter_topic = queue.stored_settings().get(QueueSettings::DEAD_LETTERS);
            let letter_topic = letter_topic.filter(|_| queue.unretried() > 0).map(String::as_str);
            let named = queue.own_topic().into_iter().chain(letter_topic);
            let used = (named.filter_map(|topic| by_topic.get(topic)).flatten().copied())
                .chain(queue.partitions().map(|(id, _)| id))
                .chain(queue.letters_in_use().map(|letter| letter.stream_id));
            for id in used.filter(|id| ids.contains(id)) {
                found.0.entry(id).or_default().insert(queue.name.clone());
            }
        }
        found
    }
}

/// Returns the number of the jobs in a stream that a queue has not finished.
fn unfinished(queue: QueueInfo<'_>, id: u64) -> u64 {
    let partition = queue.partition(id);
    let ends = queue.catalog.ends(id).expect("the stream was looked up");
    let first_new = if queue.has_cursor(id) { partition.cursor } else { ends.first_seq() };
    partition.pending + (ends.next_seq() - first_new)
}

impl Draft<'_> {
    /// [Trims](Self::trim) the stream with an id. The queues lose the jobs and the dead letters
    /// that they have among the trimmed records.
    pub(crate) fn trim_with_jobs(&mut self, id: u64, cut: Cut, queues: &QueuesUsing) -> u64 {
        let first_of = |draft: &Self| draft.catalog().seqs_of(draft.stream(id)).start;
        let old_first = first_of(self);
        let result = self.trim(id, cut);
        let count = first_of(self) - old_first;
        for name in queues.stream(id).filter(|_| count > 0) {
            let queue = self.queue(name).expect("it was found");
            if queue.has_cursor(id) {
                self.drop_trimmed_jobs(id, name);
            } else if queue.reads(id) {
                self.count_lost(id, name, count);
            }
            self.drop_deleted_letters(name);
        }
        result
    }

    /// Deletes a topic. The queues lose the jobs and the dead letters that they have there.
    pub(crate) fn delete_topic(&mut self, topic: &Name) {
        let ids = self.catalog().partitions(topic);
        let queues = self.catalog().queues_using(ids.iter().copied());
        let names = BTreeSet::from_iter(queues.0.values().flatten());
        for name in &names {
            let queue = self.queue(name).expect("it was found");
            let read = ids.iter().filter(|id| queue.reads(**id));
            let count = read.map(|id| unfinished(queue, *id)).sum();
            self.count_lost(ids[0], name, count);
        }
        self.change_all(topic, &Change::Delete);
        for name in names {
            self.drop_deleted_letters(name);
        }
    }

    /// Counts what was deleted by a leader of 0.4.0 or by a recovery. Neither does that itself.
    pub(super) fn count_earlier_losses(&mut self) {
        let catalog = self.catalog().clone();
        for queue in catalog.queues_from(Bound::Unbounded) {
            if self.is_large() {
                return;
            }
            for (id, _) in queue.partitions() {
                self.drop_trimmed_jobs(id, queue.name);
            }
            self.drop_deleted_letters(queue.name);
        }
    }

    /// Ends the new and the waiting jobs that are trimmed, in a stream in which the queue has a
    /// cursor.
    fn drop_trimmed_jobs(&mut self, id: u64, name: &ConsumerName) {
        let queue = self.queue(name).expect("it was found");
        let mut steps = Steps::of(queue, id);
        let runs = queue.partition(id).runs();
        for run in runs.iter().filter(|run| matches!(run.state, JobState::Waiting(_))) {
            steps.drop_trimmed(run);
        }
        steps.pass_trimmed(queue, id);
        self.make_steps(id, name, steps);
    }

    /// Adds to a queue's total of lost jobs, and changes no job.
    fn count_lost(&mut self, id: u64, name: &ConsumerName, count: u64) {
        let queue = self.queue(name).expect("it was found");
        let had_cursor = queue.has_cursor(id);
        let mut steps = Steps::of(queue, id);
        steps.counted.lost = count;
        self.make_steps(id, name, steps);
        if count > 0 && !had_cursor {
            // The steps have given the queue a cursor. It is removed again, because a deletion must
            // not need room in the catalog.
            self.change(id, Change::Queue(name.clone(), QueueChange::Reset(None)));
        }
    }

    /// Takes the deleted dead letters from a queue: those that were not retried, and those from
    /// which jobs are read.
    fn drop_deleted_letters(&mut self, name: &ConsumerName) {
        let catalog = self.catalog().clone();
        let queue = catalog.queue(name.as_str()).expect("it was found");
        if queue.unretried() > 0 {
            self.forget_deleted_letters(name);
        }
        let is_deleted =
            |run: &&JobRun| run.letter.is_some_and(|letter| !catalog.has_letter(letter));
        for (id, partition) in queue.partitions().take_while(|_| queue.row.jobs.from_letters > 0) {
            let mut steps = Steps::of(queue, id);
            for run in partition.runs().iter().filter(is_deleted) {
                if matches!(run.state, JobState::Waiting(_)) {
                    steps.lose(run);
                } else {
                    steps.updates.push(Update::Pending(JobRun { letter: None, ..run.clone() }));
                }
            }
            self.make_steps(id, name, steps);
        }
    }
}
