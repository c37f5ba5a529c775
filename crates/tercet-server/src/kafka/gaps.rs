//! Decides when a producer hears that its batch is out of order.
//!
//! librdkafka then raises its epoch, and sends the batches whose outcome it does not know as new ones, in all
//! partitions. It doubles the ones that were written. So only a gap that no retry closes gets this answer.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use tercet_kafka::{Code, Refusal};
use tercet_replica::{Name, Sequence};

use super::Client;

/// The number of refused batches that are remembered.
const REMEMBERED_MAX: usize = 1024;

/// A batch of an idempotent producer, with the term in which it was submitted.
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Attempt {
    pub(super) term: u64,
    pub(super) sequence: Sequence,
    pub(super) stream: Name,
}

/// The latest batches that were out of order.
#[derive(Default, Debug)]
pub(super) struct Gaps(Mutex<VecDeque<Attempt>>);

impl Gaps {
    /// Remembers an attempt, and returns whether it was made before.
    fn is_repeated(&self, attempt: Attempt) -> bool {
        let mut latest = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if latest.contains(&attempt) {
            return true;
        }
        latest.truncate(REMEMBERED_MAX - 1);
        latest.push_front(attempt);
        false
    }
}

impl Client {
    /// Returns the answer to a batch that this node has refused as out of order.
    pub(super) fn refusal_of_gap(&self, refusal: Refusal, attempt: Attempt) -> Refusal {
        // When the leader changes, librdkafka can send a batch before it has taken back the one before. Its
        // retry has them in order.
        if self.port.gaps.is_repeated(attempt) {
            return self.logged(refusal);
        }
        Code::NotLeaderOrFollower.because("an earlier batch is missing here: send them again")
    }
}
