//! A leader's decisions on dead jobs. To *give up* a job ends it, and appends its *dead letter* to
//! a topic. An operator's *retry* reads those letters, and *revives* their jobs: they wait again.
//!
//! The catalog lists no letters. It knows between which numbers the unretried ones of a queue are,
//! and counts them as the jobs given up (`dead`) minus those retried:
//!
//! ```text
//!  seq   1  2  3 │ 4  5  6  7 │ 8        the topic for dead letters
//!        q  q  r │ q  r  r  q │ r        q, r: letters of two queues
//!                ▲ retried    ▲ letters_end, both of q
//! ```

use std::ops::Range;

use super::QueueChange;
use super::decisions::OUT_OF_ORDER;
use super::partition::{Update, are_ordered};
use super::steps::Steps;
use crate::catalog::Feature;
use crate::format::Change;
use crate::leader::draft::Draft;
use crate::{
    ConsumerName, DEFAULT_ID, JobRun, LetterPlace, Name, Operation, QueueRefusal, QueueSettings,
    StreamRefusal,
};

/// Returns each of these numbers as a range.
fn ranges_of(seqs: &[u64]) -> Result<Vec<Range<u64>>, StreamRefusal> {
    let ranges = Vec::from_iter(seqs.iter().map(|seq| *seq..seq.saturating_add(1)));
    if !are_ordered(&ranges) || seqs.contains(&0) {
        return Err(OUT_OF_ORDER);
    }
    Ok(ranges)
}

impl Draft<'_> {
    /// Checks that these changes of a group's settings send no dead letters to a compacted topic.
    pub(crate) fn check_letter_topic(
        &self,
        changes: &[(String, Option<String>)],
    ) -> Result<(), StreamRefusal> {
        let change = changes.iter().rfind(|(name, _)| name == QueueSettings::DEAD_LETTERS);
        let topic: Option<Name> = change.and_then(|(_, value)| value.as_ref()?.parse().ok());
        if topic.is_some_and(|topic| self.catalog().is_compacted(&topic)) {
            return Err(QueueRefusal::CompactedLetters.into());
        }
        Ok(())
    }

    /// Checks that no group sends dead letters to the topic with an id. It may not be a queue yet.
    pub(crate) fn check_no_letters_in(&self, id: u64) -> Result<(), StreamRefusal> {
        let topic = self.stream(id).name.as_str();
        let rows = self.catalog().consumers.rows.values();
        let groups = rows.filter_map(|row| row.consumer.group.as_ref());
        let mut topics = groups.filter_map(|group| group.settings.get(QueueSettings::DEAD_LETTERS));
        if topics.any(|named| named == topic) {
            return Err(QueueRefusal::CompactedLetters.into());
        }
        Ok(())
    }

    /// Ends dead jobs. `append` is the operation with their letters.
    pub(super) fn give_up(
        &mut self,
        id: u64,
        name: &ConsumerName,
        seqs: &[u64],
        append: Option<&Operation>,
    ) -> Result<(), StreamRefusal> {
        let queue = self.queue(name)?;
        let topic = queue.letter_topic_for(&self.stream(id).name);
        if seqs.is_empty() || topic.as_ref() != append.map(|append| &append.stream) {
            return Err(QueueRefusal::Outdated.into());
        }
        if topic.as_ref().is_some_and(|topic| self.catalog().is_compacted(topic)) {
            return Err(QueueRefusal::CompactedLetters.into());
        }
        let mut steps = Steps::of(queue, id);
        for seqs in ranges_of(seqs)? {
            let run = queue.partition(id).runs_in(seqs.clone()).next();
            run.and_then(|run| run.state.dead_since()).ok_or(QueueRefusal::Outdated)?;
            steps.updates.push(Update::Done(seqs));
            steps.counted.dead += 1;
        }
        // The queue has a topic for letters, but these jobs get none. They count as retried, or a
        // retry would look for their letters in vain.
        if topic.is_none() && queue.settings().dead_letters.is_some() {
            // A retry would look for them in vain.
            steps.counted.retried = steps.counted.dead;
        }
        if let Some(topic) = &topic {
            self.note_letters(id, name, topic, steps.counted.dead);
        }
        self.make_steps(id, name, steps);
        Ok(())
    }

    /// Records where the next so many letters will be, whose jobs are in the stream with an id.
    fn note_letters(&mut self, id: u64, name: &ConsumerName, topic: &Name, count: u64) {
        let letters_id = self.catalog().id_of(topic.as_str());
        let next_seq = letters_id.map_or(1, |id| self.catalog().extent(id).next_seq);
        let are_first = self.queue(name).is_ok_and(|queue| queue.unretried() == 0);
        // No earlier letter waits, so the next retry can begin at these.
        if let Some(letters_id) = letters_id.filter(|_| are_first) {
            let change = QueueChange::Retried { next_seq, count: 0 };
            self.change(letters_id, Change::Queue(name.clone(), change));
        }
        if self.version().has(Feature::OwnLetters) {
            self.change(id, Change::Queue(name.clone(), QueueChange::LettersEnd(next_seq + count)));
        }
    }

    /// Makes done jobs wait again. One that is pending or new is left as it is.
    pub(super) fn revive(
        &mut self,
        id: u64,
        name: &ConsumerName,
        seqs: &[u64],
        letter: Option<LetterPlace>,
    ) -> Result<(), StreamRefusal> {
        if let Some(letter) = letter {
            self.version().require(Feature::JobMarks)?;
            if !self.catalog().has_letter(letter) {
                return Err(QueueRefusal::Outdated.into());
            }
        }
        let queue = self.queue(name)?;
        let partition = queue.partition(id);
        let mut steps = Steps::of(queue, id);
        for seqs in ranges_of(seqs)?.into_iter().filter(|seqs| partition.is_done(seqs.start)) {
            let job = JobRun { letter, ..JobRun::waiting(seqs) };
            // The record of the job may have been trimmed since the retry has looked.
            if steps.untrimmed(&job) != job {
                return Err(QueueRefusal::Outdated.into());
            }
            steps.updates.push(Update::Pending(job));
        }
        let count = steps.updates.len() as u64;
        // The place of a letter takes as much room in the catalog as a job.
        let items = if letter.is_some() { 2 * count } else { count };
        let free = u64::from(queue.settings().pending_max).saturating_sub(partition.pending);
        if count > free || items > queue.room() {
            return Err(QueueRefusal::Full.into());
        }
        self.make_steps(id, name, steps);
        Ok(())
    }

    /// Records that a retry has taken so many letters among some records of the stream with an id.
    pub(super) fn note_retried(
        &mut self,
        id: u64,
        name: &ConsumerName,
        seqs: &Range<u64>,
        count: u64,
    ) -> Result<(), StreamRefusal> {
        let queue = self.queue(name)?;
        let stream = self.stream(id);
        let kept = self.catalog().seqs_of(stream);
        let is_new = queue.settings().dead_letters.as_ref() == Some(&stream.name)
            && queue.retried_before(id).max(kept.start) <= seqs.start
            && seqs.end <= kept.end
            && count <= seqs.end.saturating_sub(seqs.start);
        if !is_new {
            return Err(QueueRefusal::Outdated.into());
        }
        // Somebody may have appended copies of letters.
        let count = count.min(queue.unretried());
        let change = QueueChange::Retried { next_seq: seqs.end, count };
        self.change(id, Change::Queue(name.clone(), change));
        self.forget_deleted_letters(name);
        Ok(())
    }

    /// Counts all dead letters so far as retried, so that no retry takes them. Their jobs may be
    /// done: by an earlier queue with this name, after a reset, or by a retry while the queue last
    /// had this topic for them.
    pub(crate) fn retire_dead_letters(&mut self, name: &ConsumerName) {
        let Ok(queue) = self.queue(name) else { return };
        let count = queue.unretried();
        let topic = queue.settings().dead_letters;
        let letters = topic.and_then(|topic| self.catalog().find(topic.as_str()));
        let (id, next_seq) = match letters {
            Some((id, stream)) => (id, stream.extent.next_seq),
            // There is no topic, and a change must name some stream. Only the count matters.
            None if count > 0 => (DEFAULT_ID, 0),
            None => return,
        };
        self.change(id, Change::Queue(name.clone(), QueueChange::Retried { next_seq, count }));
    }

    /// Lowers the count of dead jobs to the number of records that can still be their letters. That
    /// is exact unless other writers have records between them.
    pub(super) fn forget_deleted_letters(&mut self, name: &ConsumerName) {
        let Ok(queue) = self.queue(name) else { return };
        let Some(topic) = queue.settings().dead_letters else { return };
        let Some((id, stream)) = self.catalog().find(topic.as_str()) else {
            return self.retire_dead_letters(name);
        };
        let kept = self.catalog().seqs_of(stream);
        let next_seq = queue.retried_before(id);
        let end_seq = queue.letters_in(id).end.min(kept.end);
        let left = end_seq.saturating_sub(next_seq.max(kept.start));
        let count = queue.unretried().saturating_sub(left);
        if count > 0 {
            self.change(id, Change::Queue(name.clone(), QueueChange::Retried { next_seq, count }));
        }
    }
}
