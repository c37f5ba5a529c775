//! Keeps the batches of one connection in order, and decides what a producer hears of each.
//!
//! A client sends a batch again after a refusal. So no later batch of the connection may be
//! appended, or it would overtake the first. Only a new connection shows where the repetition
//! begins. A refusal that concerns one partition alone, such as of a batch that is too large,
//! leaves the connection and its other batches alone.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use tercet_replica::{Order, Request, RequestName, SubmitError, Submitted};
use tercet_streams::{Action, Appended, Name, Operation, Sequence, StreamRefusal};

use crate::data::Produced;
use crate::{Code, Failure, Refusal};

/// The number of batches that [`Gaps`] remembers.
const REMEMBERED_MAX: usize = 1024;

/// The batches of one connection.
#[derive(Debug)]
pub struct Pipeline {
    /// The id of the connection.
    connection: u64,
    /// The number of the next batch. A leader takes a batch only if it has appended the one before,
    /// or if its number is 0.
    next_number: u64,
    /// Whether a refusal has ended the connection. Each [`PlacedBatch`] holds a clone, so the count
    /// of references shows whether any batch awaits its answer.
    has_failed: Arc<AtomicBool>,
}

/// A batch that has its place in a [`Pipeline`], and no answer yet.
#[derive(Debug)]
pub struct PlacedBatch {
    has_failed: Arc<AtomicBool>,
    /// `None` unless its producer is idempotent.
    attempt: Option<SubmittedBatch>,
    /// The places of its records without a key. A refusal names them if the stream is compacted.
    keyless: Vec<i32>,
}

/// The answer to a batch that is not acknowledged.
#[derive(Debug)]
pub struct NotProduced {
    /// The error in the response to the producer.
    pub refusal: Refusal,
    /// Whether a person must act on it.
    pub is_lasting: bool,
    /// Whether the connection must end after it.
    pub ends_connection: bool,
    /// Whether it should wait a moment for another leader. During a transfer, this one refuses
    /// batches and still names itself in `Metadata`, so the client would come back here, and back
    /// off a second time.
    pub awaits_handover: bool,
}

/// A batch of an idempotent producer, with the term in which it was submitted.
#[derive(PartialEq, Eq, Debug)]
struct SubmittedBatch {
    term: u64,
    sequence: Sequence,
    stream: Name,
}

/// The latest batches that were out of order, on all connections of a node.
///
/// A librdkafka that hears of a gap raises its epoch, and sends the batches whose outcome it does
/// not know as new ones. It doubles those that were written. So only a gap that no retry closes is
/// reported.
#[derive(Default, Debug)]
pub struct Gaps(Mutex<VecDeque<SubmittedBatch>>);

impl Gaps {
    /// Remembers an attempt, and returns whether it was made before.
    fn is_repeated(&self, attempt: SubmittedBatch) -> bool {
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.contains(&attempt) {
            return true;
        }
        latest.truncate(REMEMBERED_MAX - 1);
        latest.push_front(attempt);
        false
    }
}

impl Pipeline {
    /// Returns the pipeline of a connection with a unique id.
    pub fn new(connection: u64) -> Self {
        Self { connection, next_number: 0, has_failed: Arc::default() }
    }

    /// Gives the request of a batch the next place. Submit it before the next call. `term` is that
    /// of the node.
    pub fn place(&mut self, request: &mut Request, term: u64) -> PlacedBatch {
        if self.has_failed.load(Ordering::Relaxed) {
            // This leaves a number out on purpose: no leader admits a batch after such a gap.
            self.next_number += 1;
        } else if Arc::strong_count(&self.has_failed) == 1 {
            // All are answered, so a leader that does not know the connection may take this one.
            self.next_number = 0;
        }
        request.order = Order { term: None, place: Some((self.connection, self.next_number)) };
        self.next_number += 1;
        let [Operation { stream, action: Action::Produce { batch, .. }, .. }] =
            request.operations()
        else {
            unreachable!("the request is one batch");
        };
        let attempt = if let RequestName::Producer(sequence) = request.name {
            Some(SubmittedBatch { term, sequence, stream: stream.clone() })
        } else {
            None
        };
        PlacedBatch {
            has_failed: Arc::clone(&self.has_failed),
            attempt,
            keyless: batch.keyless.clone(),
        }
    }
}

impl PlacedBatch {
    /// Returns the answer to the batch. Call it in the order of the batches.
    ///
    /// # Errors
    /// Returns [`NotProduced`] for each failure.
    pub fn answer(
        self,
        outcome: Result<Submitted, Failure>,
        gaps: &Gaps,
    ) -> Result<Produced, NotProduced> {
        let done = match outcome {
            Ok(done) => done,
            Err(failure) => return Err(self.refuse(&failure, gaps)),
        };
        let Appended { first_seq, append_time_ms } = done.appended();
        Ok(Produced { offset: first_seq - 1, time_ms: append_time_ms, first_offset: None })
    }

    fn refuse(self, failure: &Failure, gaps: &Gaps) -> NotProduced {
        let ends_connection =
            !failure.of_stream().is_some_and(StreamRefusal::concerns_one_partition);
        let mut is_first = false;
        if ends_connection {
            let had_failed = self.has_failed.swap(true, Ordering::Relaxed);
            is_first = !had_failed;
        }
        let is_moving = matches!(
            failure.why(),
            Some(SubmitError::NotLeader | SubmitError::Transferring | SubmitError::CatchingUp)
        );
        let mut refusal = failure.refusal();
        let mut is_lasting = failure.is_lasting();
        if refusal.code == Code::InvalidRecord {
            refusal.records = self.keyless;
        } else if refusal.code == Code::OutOfOrderSequenceNumber {
            // When the leader changes, librdkafka can send a batch before it has taken back the one
            // before. Its retry has them in order.
            is_lasting = self.attempt.is_none_or(|attempt| gaps.is_repeated(attempt));
            if !is_lasting {
                let why = "an earlier batch is missing here: send them again";
                refusal = Code::NotLeaderOrFollower.because(why);
            }
        }
        NotProduced { refusal, is_lasting, ends_connection, awaits_handover: is_first && is_moving }
    }
}

#[cfg(test)]
mod tests {
    use tercet_streams::RecordBatch;

    use super::*;

    #[test]
    fn a_batch_follows_those_in_flight() {
        let mut pipeline = Pipeline::new(7);
        let mut place = || {
            let batch = Box::new(RecordBatch::of(&[bytes::Bytes::from("v").into()], false));
            let mut request = Request::of([Operation::new(
                Name::default_stream(),
                Action::Produce { batch, sent_bytes: 0 },
            )]);
            (pipeline.place(&mut request, 1), request.order.place)
        };
        let first = place();
        let second = place();
        assert_eq!([first.1, second.1], [Some((7, 0)), Some((7, 1))]);
        drop((first, second));
        assert_eq!(place().1, Some((7, 0)), "nothing is in flight");
    }
}
