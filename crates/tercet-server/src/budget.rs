//! The limit on the memory that clients use. One count of bytes covers arriving requests,
//! uncommitted submits, records that were read, and answers that are not sent yet. It covers all
//! protocols and threads.
//!
//! Memory is reserved before it is taken: a [`Reservation`] counts its bytes until it is dropped.
//! One of up to [`SMALL_BYTES`] is *small*, and never queues. A *large* one waits in a queue, in
//! the order of arrival. Each kind of request may fill the budget up to its own mark:
//!
//! | request | gets memory while the count stays within |
//! | --- | --- |
//! | a large *read ahead*: a page that its reader does not need yet | 1/4 of the limit |
//! | the next large reservation in the queue | 3/4 of the limit |
//! | a small reservation, or a large one that grows | the limit |
//!
//! Three exceptions make sure that nothing deadlocks:
//!
//! - While large reservations hold at most a quarter, the next in the queue is admitted whatever
//!   its size.
//! - Small reservations have an eighth of the limit, whatever the large ones hold.
//! - A reader waits without memory. But a request that has arrived must keep its memory while it
//!   waits for more, so one at a time gets the *overdraft*: the right to exceed the limit.
//!
//! Slow clients can keep their memory for minutes. While the queue is stalled, a waiter may
//! *overtake* it if it leaves as much free as it takes. These waiters get at most a quarter
//! together, so they cannot keep the queue stalled.
//!
//! A client with a name gets at most half of the room that the others leave: its *share*. So it
//! cannot use up the budget, and nobody has to configure a quota.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prometheus_client::metrics::gauge::Gauge;
use tercet_client::{ApiError, Reason};
use tercet_streams::ClientName;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

/// The largest reservation that counts as small, in bytes.
pub(crate) const SMALL_BYTES: usize = 128 << 10;
/// How long a request without a timeout of its own waits for memory. Stalled clients are closed
/// sooner.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// The pause between two attempts of those who wait outside of the queue.
const PAUSE: Duration = Duration::from_millis(10);
/// The queue is stalled if it has admitted nobody for this long.
const STALL: Duration = Duration::from_millis(100);
/// The bytes for which one permit to overtake stands.
const PERMIT_BYTES: usize = 1024;

/// The bytes that clients use, and their limit. Clones share the count.
#[derive(Clone, Debug)]
pub(crate) struct Budget {
    all: Arc<Total>,
    /// The part that one client uses, if this budget is the share of a client.
    own: Option<Arc<AtomicU64>>,
}

#[derive(Debug)]
struct Total {
    /// The bytes of all reservations.
    taken: Gauge<u64, AtomicU64>,
    /// The part of `taken` that is in large reservations. It changes only while `queue` is locked.
    large: AtomicU64,
    bytes_max: u64,
    queue: Mutex<VecDeque<MemoryWaiter>>,
    /// The number of waiters that the queue has admitted.
    admitted_count: AtomicU64,
    /// Its only permit is the overdraft.
    overdraft: Arc<Semaphore>,
    /// The room for those that overtake the queue, with a permit for each KiB.
    overtaking: Arc<Semaphore>,
    /// The parts of all clients that have made a request since the start.
    shares: Mutex<BTreeMap<ClientName, Arc<AtomicU64>>>,
}

/// A place in the queue. Whoever frees memory reserves it for the waiter: a task whose client does
/// not read is not polled, and must not block the others.
#[derive(Debug)]
struct MemoryWaiter {
    /// The count of the waiter's client, as in `Budget`.
    own: Option<Arc<AtomicU64>>,
    bytes: u64,
    grant: oneshot::Sender<Reservation>,
}

/// Returns what a reservation of this size adds to [`Total::large`].
const fn large_part(bytes: u64) -> u64 {
    if bytes > SMALL_BYTES as u64 { bytes } else { 0 }
}

impl Budget {
    /// Creates a budget of `bytes_max` bytes that is counted in a metric.
    pub(crate) fn new(taken: Gauge<u64, AtomicU64>, bytes_max: usize) -> Self {
        let all = Total {
            taken,
            large: 0.into(),
            bytes_max: bytes_max as u64,
            queue: Mutex::default(),
            admitted_count: 0.into(),
            overdraft: Semaphore::new(1).into(),
            overtaking: Semaphore::new(bytes_max / 4 / PERMIT_BYTES).into(),
            shares: Mutex::default(),
        };
        Self { all: Arc::new(all), own: None }
    }

    /// Returns the share of a client. Anonymous clients have the whole budget.
    pub(crate) fn share_of(&self, client: &ClientName) -> Self {
        let own = (!client.is_anonymous()).then(|| {
            let mut shares = self.all.shares.lock().unwrap_or_else(PoisonError::into_inner);
            Arc::clone(shares.entry(client.clone()).or_default())
        });
        Self { all: Arc::clone(&self.all), own }
    }

    /// Returns a reservation of no bytes.
    pub(crate) fn nothing(&self) -> Reservation {
        Reservation { budget: self.clone(), bytes: 0, overdraft: None, _overtaking: None }
    }

    /// Reserves room for a caller that cannot wait.
    ///
    /// # Errors
    /// `OVERLOADED` if there is no room: the client must try again later.
    pub(crate) fn take(&self, bytes: usize) -> Result<Reservation, ApiError> {
        let mut taken = self.nothing();
        taken.resize(bytes)?;
        Ok(taken)
    }

    /// Counts bytes that are already in memory, even if that exceeds the limit.
    pub(crate) fn take_anyway(&self, bytes: usize) -> Reservation {
        let mut taken = self.nothing();
        taken.resize_anyway(bytes);
        taken
    }

    /// Waits for room, and reserves it. The caller must hold no large reservation, except for reads
    /// ahead: it could otherwise wait for its own memory.
    pub(crate) async fn reserve(&self, bytes: usize) -> Reservation {
        let mut taken = self.nothing();
        while !taken.resize_in_turn(bytes) {
            if bytes > SMALL_BYTES {
                return Box::pin(self.wait_in_queue(bytes)).await;
            }
            tokio::time::sleep(PAUSE).await;
        }
        taken
    }

    async fn wait_in_queue(&self, bytes: usize) -> Reservation {
        let (grant, mut granted) = oneshot::channel();
        self.enqueue(MemoryWaiter { own: self.own.clone(), bytes: bytes as u64, grant });
        loop {
            let admitted_count = self.all.admitted_count.load(Relaxed);
            if let Ok(taken) = tokio::time::timeout(STALL, &mut granted).await {
                return taken.expect("a waiter leaves the queue with its memory");
            }
            let is_stalled = self.all.admitted_count.load(Relaxed) == admitted_count;
            if is_stalled && let Some(taken) = self.overtake(bytes) {
                // This closes the waiter's channel, by which it is found in the queue.
                drop(granted);
                self.queue().retain(|waiter| !waiter.grant.is_closed());
                return taken;
            }
        }
    }

    /// Returns whether more is counted than the limit allows.
    pub(crate) fn is_exceeded(&self) -> bool {
        self.all.taken.get() > self.all.bytes_max
    }

    /// Reserves room past the stalled queue, if as much then stays free.
    fn overtake(&self, bytes: usize) -> Option<Reservation> {
        let permits = u32::try_from(bytes / PERMIT_BYTES).ok()?;
        let permit = Arc::clone(&self.all.overtaking).try_acquire_many_owned(permits).ok()?;
        let mut taken = self.nothing();
        taken._overtaking = Some(permit);
        let leaves_as_much = |taken: &Reservation, bytes, _| taken.budget.fits(0, 2 * bytes);
        if taken.change(bytes, leaves_as_much) { Some(taken) } else { None }
    }

    fn enqueue(&self, waiter: MemoryWaiter) {
        let mut queue = self.queue();
        queue.push_back(waiter);
        self.serve(queue);
    }

    fn queue(&self) -> MutexGuard<'_, VecDeque<MemoryWaiter>> {
        self.all.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits waiters in order, until one finds no room. A waiter whose client has used up its
    /// share is passed over.
    fn serve(&self, mut queue: MutexGuard<'_, VecDeque<MemoryWaiter>>) {
        // Invariant: each waiter before `at` belongs to a client in `at_share`, which has used up
        // its share. Its later waiters are passed over, too, so each client keeps its order.
        let mut at = 0;
        let mut at_share = Vec::new();
        let mut granted = Vec::new();
        while let Some(MemoryWaiter { own, bytes, grant }) = queue.get(at) {
            let client = own.as_ref().map(Arc::as_ptr);
            let bytes = *bytes;
            if grant.is_closed() {
                queue.remove(at);
                continue;
            }
            if at_share.contains(&client) {
                at += 1;
                continue;
            }
            let budget = Self { all: Arc::clone(&self.all), own: own.clone() };
            assert!(at == 0 || !at_share.is_empty(), "only a client at its share is overtaken");
            if budget.admits(0, bytes) {
                budget.count(0, bytes);
                self.all.admitted_count.fetch_add(1, Relaxed);
                let taken = Reservation { budget, bytes, overdraft: None, _overtaking: None };
                let waiter = queue.remove(at).expect("it was found");
                granted.push((waiter.grant, taken));
            } else if budget.leaves_headroom(0, bytes) {
                // The budget has room, so it is the client's share that is used up.
                at_share.push(client);
            } else {
                break;
            }
        }
        // A waiter that has just left drops its reservation, which takes the lock.
        drop(queue);
        for (grant, taken) in granted {
            let _ = grant.send(taken);
        }
    }

    /// Changes the counts for a reservation that goes from `before` to `bytes`.
    fn count(&self, before: u64, bytes: u64) {
        // Atomic additions wrap, so this also subtracts.
        let change = bytes.wrapping_sub(before);
        self.all.taken.inc_by(change);
        if let Some(own) = &self.own {
            own.fetch_add(change, Relaxed);
        }
        if large_part(bytes) != large_part(before) {
            self.all.large.fetch_add(large_part(bytes).wrapping_sub(large_part(before)), Relaxed);
        }
    }

    /// Returns whether such a change stays within the limit and the client's share.
    fn fits(&self, before: u64, bytes: u64) -> bool {
        let all = &self.all;
        let is_small = large_part(bytes) == 0;
        let others = all.taken.get() - before;
        // Small reservations always have an eighth of the limit.
        if is_small && others.saturating_sub(all.large.load(Relaxed)) + bytes <= all.bytes_max / 8 {
            return true;
        }
        // A client must leave as much free as it uses, unless this reservation is all that it has.
        // Beside a large one, a small rest does not count: that may be the request which needs it.
        let own_rest = self.own.as_ref().map_or(0, |own| own.load(Relaxed) - before);
        let counted_rest = if is_small { own_rest } else { large_part(own_rest) };
        let kept_free = if counted_rest > 0 { counted_rest + bytes } else { 0 };
        others + bytes + kept_free <= all.bytes_max
    }

    /// Returns whether such a change leaves the last quarter of the limit free.
    fn leaves_headroom(&self, before: u64, bytes: u64) -> bool {
        self.all.taken.get() - before + bytes <= self.all.bytes_max / 4 * 3
    }

    /// Returns whether a reservation may become large when its turn has come.
    fn admits(&self, before: u64, bytes: u64) -> bool {
        let any_size_is_admitted = self.all.large.load(Relaxed) <= self.all.bytes_max / 4;
        any_size_is_admitted || (self.leaves_headroom(before, bytes) && self.fits(before, bytes))
    }
}

/// Bytes that are counted until this value is dropped.
#[derive(Debug)]
pub(crate) struct Reservation {
    budget: Budget,
    bytes: u64,
    /// Set while this reservation may exceed the limit.
    overdraft: Option<OwnedSemaphorePermit>,
    /// If it has overtaken the queue: its part of the room for those that do.
    _overtaking: Option<OwnedSemaphorePermit>,
}

impl Reservation {
    pub(crate) fn bytes(&self) -> usize {
        usize::try_from(self.bytes).expect("it was given as a size")
    }

    /// Changes the size without waiting. While nothing else is counted, any size is granted.
    ///
    /// # Errors
    /// `OVERLOADED` if there is no room for more. The reservation then keeps its size.
    pub(crate) fn resize(&mut self, bytes: usize) -> Result<(), ApiError> {
        let may_grow = |Self { budget, bytes: before, overdraft, .. }: &Self, bytes, _| {
            overdraft.is_some() || budget.fits(*before, bytes) || budget.all.taken.get() == *before
        };
        if self.change(bytes, may_grow) { Ok(()) } else { Err(no_room()) }
    }

    /// Changes the size to that of bytes which are already in memory.
    pub(crate) fn resize_anyway(&mut self, bytes: usize) {
        self.change(bytes, |_, _, _| true);
    }

    /// Changes the size unless that would overtake a waiter, or there is no room.
    pub(crate) fn resize_in_turn(&mut self, bytes: usize) -> bool {
        let becomes_large = bytes > SMALL_BYTES && self.bytes() <= SMALL_BYTES;
        if !becomes_large {
            return self.resize(bytes).is_ok();
        }
        self.change(bytes, |taken, bytes, is_next| {
            is_next && taken.budget.admits(taken.bytes, bytes)
        })
    }

    /// Changes the size for a read ahead, if there is room. Its holder may wait for other memory
    /// later, so it must leave room: a small one gets only half of the eighth that small
    /// reservations always have, and a large one a quarter of the limit.
    pub(crate) fn resize_ahead(&mut self, bytes: usize) -> bool {
        self.change(bytes, |Self { budget: Budget { all, .. }, bytes: before, .. }, bytes, _| {
            let taken = all.taken.get() - before;
            let large = all.large.load(Relaxed);
            if large_part(bytes) == 0 {
                taken.saturating_sub(large) + bytes <= all.bytes_max / 16
            } else {
                taken + bytes <= all.bytes_max / 4
            }
        })
    }

    /// Waits until the next [`Self::resize`] to at most this size is certain to succeed: until
    /// there is room, or this reservation has the overdraft.
    pub(crate) async fn make_room(&mut self, bytes: usize) {
        if self.has_room(bytes) {
            return;
        }
        let mut overdraft = std::pin::pin!(Arc::clone(&self.budget.all.overdraft).acquire_owned());
        // The overdraft may be gone for long, with a slow upload or a leader without a majority. So
        // this looks for room after each pause.
        while !self.has_room(bytes) {
            let permit = tokio::time::timeout(PAUSE, &mut overdraft).await;
            self.overdraft = permit.ok().map(|permit| permit.expect("it is never closed"));
        }
    }

    /// Waits for room, and grows to this size. The caller must keep the reservation until the
    /// memory is free, because it may have the overdraft.
    pub(crate) async fn grow(&mut self, bytes: usize) {
        if self.bytes() > SMALL_BYTES || bytes <= SMALL_BYTES {
            self.make_room(bytes).await;
            self.resize_anyway(bytes);
        } else {
            *self = self.budget.reserve(bytes).await;
        }
    }

    /// Makes room for decoding a request. A small one does not wait: its submit is refused if need
    /// be.
    ///
    /// # Errors
    /// `OVERLOADED` after the timeout.
    pub(crate) async fn prepare(
        &mut self,
        bytes: usize,
        timeout: Option<Duration>,
    ) -> Result<(), ApiError> {
        if bytes <= SMALL_BYTES {
            return Ok(());
        }
        // Boxed, because this case would make the future of every request larger.
        Box::pin(within(timeout, self.make_room(bytes))).await
    }

    /// Returns whether a resize to this size is certain to succeed. It grows now if there is room.
    fn has_room(&mut self, bytes: usize) -> bool {
        // The size is a worst case, which must not take the room of those who cannot wait.
        let may_grow = |Self { budget, bytes: before, .. }: &Self, bytes, _| {
            (large_part(bytes) == 0 || budget.leaves_headroom(*before, bytes))
                && budget.fits(*before, bytes)
        };
        self.overdraft.is_some() || bytes <= self.bytes() || self.change(bytes, may_grow)
    }

    /// Shrinks, or grows if `may_grow` agrees, and returns whether it has the new size. `may_grow`
    /// gets the reservation as it is, the new size, and whether the queue is empty.
    fn change(&mut self, bytes: usize, may_grow: impl FnOnce(&Self, u64, bool) -> bool) -> bool {
        let budget = &self.budget;
        let before = self.bytes;
        let bytes = bytes as u64;
        if bytes != before {
            // Small reservations take no lock, so each thread can exceed the limit by one of them.
            let queue = (large_part(before.max(bytes)) > 0).then(|| budget.queue());
            let is_next = queue.as_ref().is_none_or(|queue| queue.is_empty());
            if bytes > before && !may_grow(self, bytes, is_next) {
                return false;
            }
            budget.count(before, bytes);
            self.bytes = bytes;
            if bytes < before
                && let Some(queue) = queue
            {
                budget.serve(queue);
            }
        }
        // The overdraft is given back as soon as this size is within the limits.
        if self.overdraft.is_some() && budget.fits(bytes, bytes) {
            self.overdraft = None;
        }
        true
    }
}

/// Waits for memory, at most for the timeout that a client gave its request.
///
/// # Errors
/// `OVERLOADED` after that.
pub(crate) async fn within<T>(
    timeout: Option<Duration>,
    room: impl Future<Output = T>,
) -> Result<T, ApiError> {
    tokio::time::timeout(timeout.unwrap_or(WAIT_MAX), room).await.map_err(|_| no_room())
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
        self.resize_anyway(0);
    }
}

/// Frees large spare capacity of a response, because the budget counts only its length. With
/// mimalloc, `shrink_to_fit` keeps an allocation that is at least half full.
pub(crate) fn shrink(body: Vec<u8>) -> Vec<u8> {
    if body.capacity() - body.len() > SMALL_BYTES { body.as_slice().to_vec() } else { body }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    fn usual() -> Budget {
        Budget::new(Gauge::default(), 64 * MIB)
    }

    /// Begins a wait that must not end at once.
    fn waiting<F: Future>(wait: F) -> std::pin::Pin<Box<F>> {
        let mut wait = Box::pin(wait);
        assert!(wait.as_mut().now_or_never().is_none());
        wait
    }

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

    #[tokio::test]
    async fn waiters_are_served_in_order_without_being_polled() {
        let budget = usual();
        let (_slow_reader, first) = (budget.take(MIB).unwrap(), budget.take(30 * MIB).unwrap());
        let [gone, huge, later] = [40, 100, 1].map(|mib| waiting(budget.reserve(mib * MIB)));
        drop((gone, first));
        assert_eq!(budget.all.taken.get(), 101 << 20);
        let small: Vec<_> = std::iter::from_fn(|| budget.take(SMALL_BYTES).ok()).collect();
        assert_eq!(small.len() * SMALL_BYTES, 8 * MIB);
        drop((small, huge));
        assert_eq!(later.now_or_never().unwrap().bytes(), MIB);
        assert_eq!((budget.all.taken.get(), budget.all.large.load(Relaxed)), (1 << 20, 1 << 20));
    }

    #[tokio::test]
    async fn a_client_that_waits_for_its_share_delays_only_itself() {
        let budget = usual();
        let [a, b] = ["a", "b"].map(|name| budget.share_of(&name.parse().unwrap()));
        let held = a.take(28 * MIB).unwrap();
        let waits = [8, 1].map(|mib| waiting(a.reserve(mib * MIB)));
        assert!(b.reserve(8 * MIB).now_or_never().is_some());
        drop(held);
        assert!(waits.into_iter().all(|wait| wait.now_or_never().is_some()));
    }

    #[tokio::test]
    async fn slow_clients_do_not_lock_out_smaller_requests() {
        let budget = usual();
        let slow = budget.take(47 * MIB).unwrap();
        let large = waiting(budget.reserve(20 * MIB));
        let mut overtakers = vec![budget.reserve(8 * MIB).await, budget.reserve(4 * MIB).await];
        assert!(budget.overtake(3 * MIB).is_none(), "it would take most of the rest");
        overtakers.push(budget.reserve(MIB / 4).await);
        assert_eq!(budget.queue().len(), 1);
        drop(slow);
        let _large = large.now_or_never().expect("the overtakers do not delay it");
        assert!(budget.overtake(4 * MIB).is_none(), "they would hold more than a quarter");
    }

    #[test]
    fn reads_ahead_never_block_the_queue() {
        let budget = usual();
        let mut ahead: Vec<_> = (0..64).map(|_| budget.nothing()).collect();
        ahead.retain_mut(|taken| taken.resize_ahead(MIB));
        assert_eq!(ahead.len(), 16);
        assert!(budget.reserve(100 * MIB).now_or_never().is_some());
    }

    #[tokio::test]
    async fn requests_that_fill_the_budget_are_decoded_one_at_a_time() {
        let budget = usual();
        let [mut cheap, mut first, mut second] = [20; 3].map(|mib| budget.take(mib * MIB).unwrap());
        cheap.make_room(100 * MIB).await;
        cheap.resize(21 * MIB).unwrap();
        first.make_room(100 * MIB).now_or_never().expect("a result that fits needs no overdraft");
        first.resize(100 * MIB).unwrap();
        assert_eq!(second.prepare(100 * MIB, Some(Duration::ZERO)).await, Err(no_room()));
        let wait = waiting(second.make_room(100 * MIB));
        drop(first);
        wait.await;
        second.resize(100 * MIB).unwrap();
    }
}
