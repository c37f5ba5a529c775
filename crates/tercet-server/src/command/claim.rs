//! The memory of a list or a description, whose size follows from the catalog and not from the
//! request.
//!
//! Each step that builds the answer first adds its bytes to a [`MemoryClaim`], on whichever thread
//! it runs. Without room, the attempt ends and frees everything. The request then waits for that
//! much memory, and begins again.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tercet_client::ApiError;

use crate::budget::{self, Budget, Reservation};

/// A request or an answer, with the memory for it and for its encoding.
#[derive(Debug)]
pub(crate) struct Reserved<T>(pub(crate) T, pub(crate) Reservation);

/// The bytes that an attempt needs, and its reservation. Clones share both.
#[derive(Clone, Debug)]
pub(crate) struct MemoryClaim(Arc<Mutex<ClaimState>>);

#[derive(Debug)]
struct ClaimState {
    /// The bytes that the attempt has asked for. They exceed `taken` if it has found no room.
    needed: usize,
    taken: Reservation,
}

impl MemoryClaim {
    /// Repeats an attempt until it has had room. The waits take at most `timeout`, and postpone its
    /// deadline.
    pub(crate) async fn run<T, F: Future<Output = Result<T, ApiError>>>(
        budget: &Budget,
        timeout: Duration,
        deadline: Instant,
        attempt: impl Fn(Self, Instant) -> F,
    ) -> Result<Reserved<T>, ApiError> {
        let begun = Instant::now();
        let mut waited = Duration::ZERO;
        let mut taken = budget.nothing();
        loop {
            let granted = taken.bytes();
            let claim = Self(Arc::new(Mutex::new(ClaimState { needed: 0, taken })));
            let result = attempt(claim.clone(), deadline + waited).await;
            let empty = ClaimState { needed: 0, taken: budget.nothing() };
            let ClaimState { needed, taken: mut held } =
                std::mem::replace(&mut *claim.lock(), empty);
            let had_room = needed <= held.bytes();
            if result.is_ok() || had_room {
                held.resize_anyway(needed);
                return result.map(|answer| Reserved(answer, held));
            }
            drop(held);
            // The doubling keeps the attempts few if the answer grows in many steps.
            let room = budget.reserve(needed.max(2 * granted));
            taken = budget::within(Some(timeout.saturating_sub(begun.elapsed())), room).await?;
            waited = begun.elapsed();
        }
    }

    fn lock(&self) -> MutexGuard<'_, ClaimState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn bytes(&self) -> usize {
        self.lock().needed
    }

    /// Says how many bytes the attempt needs from now on. If this fails, the attempt must end with
    /// the error.
    pub(crate) fn set(&self, bytes: usize) -> Result<(), ApiError> {
        let ClaimState { needed, taken } = &mut *self.lock();
        *needed = bytes;
        if bytes <= taken.bytes() || taken.resize_in_turn(bytes) {
            Ok(())
        } else {
            Err(budget::no_room())
        }
    }

    /// Does the same for further bytes.
    pub(crate) fn add(&self, bytes: usize) -> Result<(), ApiError> {
        self.set(self.bytes() + bytes)
    }
}

/// Returns the most memory that a text takes in a message and in its encoding. JSON needs up to six
/// bytes for one, and a look at each would take too long.
pub(crate) const fn text_memory(text: &str) -> usize {
    7 * text.len()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn an_answer_waits_without_memory_and_fits_after_few_attempts() {
        let (gauge, attempts) = (prometheus_client::metrics::gauge::Gauge::default(), Cell::new(0));
        let budget = Budget::new(gauge.clone(), 64 * MIB);
        let attempt = |claim: MemoryClaim, _| {
            attempts.set(attempts.get() + 1);
            std::future::ready((0..100).try_for_each(|_| claim.add(MIB)))
        };
        let run = |timeout| Box::pin(MemoryClaim::run(&budget, timeout, Instant::now(), attempt));
        let mut others = budget.take_anyway(40 * MIB);
        assert_eq!(run(Duration::ZERO).await.unwrap_err(), budget::no_room());
        let mut answer = run(Duration::from_mins(1));
        assert!(answer.as_mut().now_or_never().is_none());
        assert_eq!(gauge.get(), 40 << 20);
        others.resize_anyway(MIB);
        assert_eq!(answer.await.unwrap().1.bytes(), 100 * MIB);
        assert!(attempts.get() < 10, "{attempts:?}");
    }
}
