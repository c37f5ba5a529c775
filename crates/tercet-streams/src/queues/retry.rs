//! An operator's retry makes the jobs that a queue has given up wait again. It finds them by their
//! *dead letters*, one page of those at a time. It appends nothing, so no other reader of the topic
//! notices:
//!
//! | the job's record | the job |
//! | --- | --- |
//! | is there | waits again |
//! | is deleted, and the letter has a copy | waits again under its old number, and is read from the letter |
//! | is deleted without a copy, or with its topic | is skipped |
//!
//! The request fails if anything has changed on which it depends, so each letter is retried once.

use std::ops::Range;

use super::letter::DeadLetter;
use super::{Window, WindowRead};
use crate::catalog::Feature;
use crate::{
    Catalog, ConsumerName, Isolation, LetterPlace, Name, Operation, QueueAction, QueueInfo,
};

/// The most records of a page. Each may take an operation.
const PAGE_RECORDS: usize = 100;

/// The reason why a retry cannot be made.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum RetryError {
    /// The queue has no topic for dead letters.
    #[error(
        "the queue keeps no dead letters: for later ones, name a topic with tercet queue set --dead-letters"
    )]
    NoLetters,
    /// The next job must be read from its letter.
    #[error(
        "the topic has deleted the next dead job, and only cluster version 6 can retry it from its dead letter: \
         run tercet upgrade"
    )]
    UpgradeNeeded,
}

/// The request for a page.
#[derive(Default, Debug)]
pub struct RetryRequest {
    /// Its operations, which are empty if no letter is left.
    pub operations: Vec<Operation>,
    /// The number of the jobs that wait again.
    pub retried: u64,
    /// The number of the letters whose jobs cannot.
    pub skipped: u64,
    /// Whether further records follow before [`Retry::end_seq`].
    pub more: bool,
}

/// The action for one letter. The numbers are the ids of the jobs' streams.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LetterPlan {
    /// The record at the job's place must be read first. It may be gone, or be another one.
    Look(u64),
    /// The job waits again, with its own record.
    Revive(u64),
    /// The job waits again, and is read from the letter.
    ReadLetter(u64),
    /// The job cannot be retried, or it is not done.
    Skip,
}

/// A letter of the page, with its action.
#[derive(Debug)]
struct Planned {
    /// The number of the letter in its own stream.
    seq: u64,
    letter: DeadLetter,
    plan: LetterPlan,
}

/// A retry. Read what [`Self::next_read`] asks for, and then submit its [request](Self::request).
#[derive(Debug)]
pub struct Retry {
    /// The topic with the letters.
    pub topic: Name,
    /// The number there before which the retry ends.
    pub end_seq: u64,
    /// The catalog at the beginning, on which all plans rest.
    catalog: Catalog,
    queue: ConsumerName,
    /// The read of the page, until that is done.
    unread: Option<WindowRead>,
    /// The numbers that the page covers.
    page: Range<u64>,
    /// The queue's letters among them. Other queues may use the same topic.
    letters: Vec<Planned>,
}

impl Retry {
    /// Begins at the first letter that was not retried. Without `end_seq`, it ends with those that
    /// there are now.
    ///
    /// # Errors
    /// Returns [`RetryError::NoLetters`].
    pub fn begin(
        catalog: &Catalog,
        queue: QueueInfo<'_>,
        end_seq: Option<u64>,
    ) -> Result<Self, RetryError> {
        let topic = queue.settings().dead_letters.ok_or(RetryError::NoLetters)?;
        let mut retry = Self {
            topic,
            end_seq: 0,
            catalog: catalog.clone(),
            queue: queue.name.clone(),
            unread: None,
            page: 0..0,
            letters: Vec::new(),
        };
        let Some(id) = catalog.id_of(retry.topic.as_str()) else { return Ok(retry) };
        let kept = catalog.ends(id).expect("it was found").visible(Isolation::Committed);
        let own = queue.letters_in(id);
        let from_seq = own.start.max(kept.start);
        retry.end_seq = end_seq.unwrap_or(u64::MAX).min(own.end).min(kept.end);
        if from_seq < retry.end_seq {
            retry.unread =
                WindowRead::new(catalog, id, from_seq, PAGE_RECORDS, Isolation::Committed);
        }
        Ok(retry)
    }

    fn queue(&self) -> QueueInfo<'_> {
        self.catalog.queue(self.queue.as_str()).expect("the retry has begun with this catalog")
    }

    /// Returns the page to read next. Call [`Self::note_read`] with it.
    pub fn next_read(&self) -> Option<WindowRead> {
        if self.unread.is_some() {
            return self.unread.clone();
        }
        self.letters.iter().find_map(|planned| {
            let LetterPlan::Look(id) = planned.plan else { return None };
            WindowRead::new(&self.catalog, id, planned.letter.seq, 1, Isolation::Uncommitted)
        })
    }

    /// Takes the result of [`Self::next_read`].
    pub fn note_read<M>(&mut self, window: &Window<M>) {
        match self.unread.take() {
            Some(_) => self.note_page(window),
            None => self.note_look(window),
        }
    }

    /// Decides on the first letter that depends on the record at its job's place.
    fn note_look<M>(&mut self, window: &Window<M>) {
        for planned in &mut self.letters {
            if let LetterPlan::Look(id) = planned.plan {
                planned.plan = match window.record(planned.letter.seq) {
                    Some(record) if planned.letter.is_of(record) => LetterPlan::Revive(id),
                    Some(_) => LetterPlan::Skip,
                    None => without_record(&planned.letter, id),
                };
                return;
            }
        }
    }

    /// Makes a plan for each of the queue's letters in the page.
    fn note_page<M>(&mut self, window: &Window<M>) {
        self.page = window.seqs.start..window.seqs.end.min(self.end_seq);
        let queue_id = self.queue().id();
        for record in window.records_in(&self.page) {
            let Some(letter) = DeadLetter::of(record) else { continue };
            // A letter of 0.4.0 has no ids, and a queue of that release has the id 0.
            if letter.queue == self.queue && letter.ids.map_or(0, |ids| ids.queue) == queue_id {
                let plan = self.plan(&letter);
                self.letters.push(Planned { seq: record.seq, letter, plan });
            }
        }
    }

    fn plan(&self, letter: &DeadLetter) -> LetterPlan {
        let Some((id, stream)) = self.catalog.find(letter.stream.as_str()) else {
            return LetterPlan::Skip;
        };
        let is_same_stream = letter.ids.is_none_or(|ids| ids.stream == id);
        if !is_same_stream || !self.queue().partition(id).is_done(letter.seq) {
            return LetterPlan::Skip;
        }
        if letter.seq < self.catalog.seqs_of(stream).start {
            return without_record(letter, id);
        }
        let is_compacted = stream.base().is_some() || self.catalog.policy_of(stream).is_some();
        match letter.ids {
            Some(_) if !is_compacted => LetterPlan::Revive(id),
            // A compaction may remove the record before the request is in the log.
            Some(_) if letter.copy.is_some() && self.can_read_letters() => {
                LetterPlan::ReadLetter(id)
            }
            Some(_) | None => LetterPlan::Look(id),
        }
    }

    /// Returns whether the cluster's version can store that a job is read from its letter.
    fn can_read_letters(&self) -> bool {
        self.catalog.version().has(Feature::JobMarks)
    }

    /// Leaves the second half of the letters to the next page, for a queue that has no room for all
    /// their jobs. Returns `false` if there is only one.
    pub fn halve(&mut self) -> bool {
        let has_several = self.letters.len() > 1;
        if has_several {
            let later = self.letters.split_off(self.letters.len() / 2);
            self.page.end = later[0].seq;
        }
        has_several
    }

    /// Returns the request, after all reads.
    ///
    /// # Errors
    /// Returns [`RetryError::UpgradeNeeded`]. That letter and the later ones can be retried after
    /// the upgrade.
    pub fn request(&self) -> Result<RetryRequest, RetryError> {
        if self.page.is_empty() {
            return Ok(RetryRequest::default());
        }
        let Some(letters_id) = self.catalog.id_of(self.topic.as_str()) else {
            return Ok(RetryRequest::default());
        };
        let mut request = RetryRequest::default();
        let mut page = self.page.clone();
        for Planned { seq, letter, plan } in &self.letters {
            match *plan {
                LetterPlan::Look(_) => unreachable!("all reads are done"),
                LetterPlan::Skip => request.skipped += 1,
                LetterPlan::Revive(id) => {
                    request.operations.push(self.step(id, QueueAction::Revive(vec![letter.seq])));
                }
                LetterPlan::ReadLetter(id) if self.can_read_letters() => {
                    let place = LetterPlace { stream_id: letters_id, seq: *seq };
                    request
                        .operations
                        .push(self.step(id, QueueAction::ReviveFrom(letter.seq, place)));
                }
                LetterPlan::ReadLetter(_) if *seq == page.start => {
                    return Err(RetryError::UpgradeNeeded);
                }
                LetterPlan::ReadLetter(_) => {
                    page.end = *seq;
                    break;
                }
            }
        }
        request.retried = request.operations.len() as u64;
        request.more = page.end < self.end_seq;
        // The first operation marks the page as retried. It fails if another retry has done so.
        let retried = QueueAction::Retried(page, request.retried + request.skipped);
        request.operations.insert(0, self.step(letters_id, retried));
        Ok(request)
    }

    /// Returns the operation for an action of the queue in the stream with an id.
    fn step(&self, id: u64, action: QueueAction) -> Operation {
        let stream = self.catalog.name_of(id).expect("it was found");
        Operation::of_jobs(&self.queue, (stream, id), action)
    }
}

/// Returns the plan for a job whose record is deleted from the stream with an id.
const fn without_record(letter: &DeadLetter, id: u64) -> LetterPlan {
    if letter.copy.is_some() { LetterPlan::ReadLetter(id) } else { LetterPlan::Skip }
}
