//! The limit on the memory that clients use. One count of bytes covers arriving requests,
//! uncommitted submits, records that were read, and answers that are not sent yet. It covers all
//! protocols and threads.
//!
//! A request that does not fit is refused, or waits and tries again. While nothing else is counted,
//! a request is admitted whatever its size.
//!
//! A client with a name gets at most half of the room that the others leave. So it cannot use up the
//! budget, and nobody has to configure a quota.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tercet_client::{ApiError, Reason};
use tercet_replica::ClientName;

/// How long to wait before trying again to get room.
pub(crate) const PAUSE: Duration = Duration::from_millis(50);

type Count = Gauge<u64, AtomicU64>;

/// The bytes that clients use, and their limit. Clones share the count.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    all: Arc<Total>,
    /// The part that one client uses, if this budget is the share of a client.
    own: Option<Count>,
}

#[derive(Debug)]
struct Total {
    taken: Count,
    bytes_max: u64,
    /// The parts of all clients that have made a request since the start.
    shares: Mutex<BTreeMap<ClientName, Count>>,
}

impl Budget {
    /// Creates a budget of `bytes_max` bytes that is counted in a metric.
    pub(crate) fn new(taken: Count, bytes_max: usize) -> Self {
        let all = Total { taken, bytes_max: bytes_max as u64, shares: Mutex::default() };
        Self { all: Arc::new(all), own: None }
    }

    /// Returns the share of a client. Anonymous clients have the whole budget.
    pub(crate) fn share_of(&self, client: &ClientName) -> Self {
        let own = (!client.is_anonymous()).then(|| {
            let mut shares = self.all.shares.lock().unwrap_or_else(PoisonError::into_inner);
            shares.entry(client.clone()).or_default().clone()
        });
        Self { all: Arc::clone(&self.all), own }
    }

    /// Counts more bytes. Returns how many all clients use then, and how many this one uses.
    fn add(&self, bytes: u64) -> (u64, u64) {
        let add = |count: &Count| count.inc_by(bytes) + bytes;
        (add(&self.all.taken), self.own.as_ref().map_or(0, add))
    }

    fn release(&self, bytes: u64) {
        self.all.taken.dec_by(bytes);
        if let Some(own) = &self.own {
            own.dec_by(bytes);
        }
    }

    /// Reserves room for this many bytes.
    ///
    /// # Errors
    /// `OVERLOADED` if there is no room: the client must try again later.
    pub(crate) fn take(&self, bytes: usize) -> Result<Reservation, ApiError> {
        let mut taken = Reservation { budget: self.clone(), bytes: 0 };
        taken.resize(bytes)?;
        Ok(taken)
    }

    /// Counts bytes that are already in memory, even if that exceeds the limit.
    pub(crate) fn take_anyway(&self, bytes: usize) -> Reservation {
        self.add(bytes as u64);
        Reservation { budget: self.clone(), bytes: bytes as u64 }
    }

    /// Waits until there is room for this many bytes. Does not reserve it.
    pub(crate) async fn wait_for(&self, bytes: usize) {
        while self.take(bytes).is_err() {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

/// Bytes that are counted until this value is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Budget,
    bytes: u64,
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        usize::try_from(self.bytes).expect("it was given as a size")
    }

    /// Changes the size of the reservation to this many bytes.
    ///
    /// # Errors
    /// `OVERLOADED` if there is no room for more. The reservation then keeps its size.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), ApiError> {
        let (budget, before, bytes) = (&self.budget, self.bytes, bytes as u64);
        if bytes <= before {
            budget.release(before - bytes);
        } else {
            let (all, own) = budget.add(bytes - before);
            // A client must leave as much free as it uses, unless this is its only reservation.
            let kept_free = if own > bytes { own } else { 0 };
            if all > bytes && all + kept_free > budget.all.bytes_max {
                budget.release(bytes - before);
                return Err(no_room());
            }
        }
        self.bytes = bytes;
        Ok(())
    }
}

/// Returns the error for a request that does not fit into the budget.
pub(crate) fn no_room() -> ApiError {
    let why = "clients take all the memory that they may (limits.inflight): try again later";
    let mut error = ApiError::new(Reason::Overloaded, why);
    error.retry_after_ms = Some(50);
    error
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_leaves_room_for_the_next() {
        let budget = Budget::new(Gauge::default(), 1000);
        let fill = |name: &str| -> Vec<Reservation> {
            std::iter::from_fn(|| budget.share_of(&name.parse().unwrap()).take(10).ok()).collect()
        };
        let taken = ["a", "b", "c", "a"].map(fill);
        assert_eq!(taken.each_ref().map(Vec::len), [50, 25, 12, 0]);
        drop(taken);
        assert_eq!(fill("c").len(), 50);
    }

    #[test]
    fn nobody_takes_what_others_have() {
        let budget = Budget::new(Gauge::default(), 1000);
        let mut first = budget.take(500).expect("there is room");
        assert_eq!(budget.take(501).expect_err("there is none").reason, Reason::Overloaded);
        let second = budget.take(500).expect("there is room");
        assert!(first.resize(501).is_err());
        drop(second);
        first.resize(1000).expect("there is room again");
        first.resize(100).expect("less is always granted");
        assert_eq!(budget.all.taken.get(), 100);
        first.resize(5000).expect("who is alone has what it wants");
        drop(first);
        assert!(budget.take(5000).is_ok(), "one request is always admitted");
        assert_eq!(budget.all.taken.get(), 0);
    }
}
