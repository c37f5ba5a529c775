//! Keeps the order of requests that a client sends without waiting for their answers.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const ANY_TERM: u64 = 0;
const CLOSED: u64 = u64::MAX;

/// A condition that requests share. They are appended in one term, and none after one that was refused. So
/// those that get committed are the first ones, and the client can send the others again.
#[derive(Clone, Default, Debug)]
pub struct Fence(Arc<AtomicU64>);

impl Fence {
    /// Returns a fence for this term. The default one takes the term of its first request.
    pub fn in_term(term: u64) -> Self {
        Self(Arc::new(AtomicU64::new(term)))
    }

    /// Refuses all further requests.
    pub fn close(&self) {
        self.0.store(CLOSED, Ordering::Relaxed);
    }

    /// Lets the next request choose the term, unless the fence is closed. No request may be in flight.
    pub fn renew(&self) {
        let reset = |term| (term != CLOSED).then_some(ANY_TERM);
        let _ = self.0.fetch_update(Ordering::Relaxed, Ordering::Relaxed, reset);
    }

    /// Returns whether the leader of this term may append the next request.
    pub(crate) fn admits(&self, term: u64) -> bool {
        let before = self.0.compare_exchange(ANY_TERM, term, Ordering::Relaxed, Ordering::Relaxed);
        before.is_ok() || before == Err(term)
    }
}
