//! Questions about the catalog of streams, and the readers that wait for it.
//!
//! The catalog may lag behind the applied entries. So in each turn [`Driver::follow_catalog`]
//! serves the requests that it has caught up with, and wakes the readers of the streams that have
//! changed.
//!
//! A *follower* here is a reader that waits at the end of a stream, and not a role of Raft. A
//! request's *barrier* is confirmed when this node has applied all that was committed before it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Weak;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tercet_client::ApiError;
use tercet_raft::RoleKind;
use tercet_streams::{Catalog, Ends, Isolation, Name, ReadError, Touched};
use tokio::sync::{Notify, watch};

use super::Driver;
use super::partitions::PartitionWaiters;
use super::reads::BarrierWaiter;
use crate::command::{CatalogView, StreamBounds, lost_state, read_error};

/// The ends of a stream that has followers.
#[derive(Debug)]
struct Published {
    name: Name,
    /// Each follower holds a receiver, so a closed channel means that none is left.
    ends: watch::Sender<Ends>,
    /// It is dropped after `ends`, so that the consumers find that channel closed when they wake.
    consumers: StreamFollowers,
}

/// The consumers of Kafka or the dispatchers that follow a stream. Each waits for all its
/// partitions at once.
#[derive(Default, Debug)]
struct StreamFollowers(Vec<Weak<Notify>>);

impl StreamFollowers {
    fn add(&mut self, consumer: &Weak<Notify>) {
        self.0.retain(|other| other.strong_count() > 0 && !other.ptr_eq(consumer));
        self.0.push(Weak::clone(consumer));
    }

    /// Wakes the followers, and forgets those that are gone.
    fn wake(&mut self) {
        self.0.retain(|consumer| {
            let Some(consumer) = consumer.upgrade() else { return false };
            consumer.notify_one();
            true
        });
    }
}

impl Drop for StreamFollowers {
    fn drop(&mut self) {
        self.wake();
    }
}

/// How long a linearizable request waits for the catalog after its barrier.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(1);

/// A request whose barrier is confirmed, and that waits for the catalog.
#[derive(Debug)]
struct ConfirmedRequest {
    /// The index that the catalog must reach.
    index: u64,
    deadline: Instant,
    waiter: BarrierWaiter,
}

/// The requests and readers that wait for the catalog to change.
#[derive(Debug, Default)]
pub(super) struct CatalogWaiters {
    /// Their indexes and their deadlines rise from front to back.
    requests: VecDeque<ConfirmedRequest>,
    /// The ends of each stream that has followers, by its id and by whether they see the records of
    /// open transactions.
    bounds: BTreeMap<(u64, Isolation), Published>,
    /// The dispatchers of queues, by the ids of their streams. They are also woken when a job
    /// changes its state, which moves no end of the stream.
    dispatchers: BTreeMap<u64, StreamFollowers>,
    /// Whether this node led at the last call of `follow_leadership`.
    has_led: bool,
    pub(super) partitions: PartitionWaiters,
}

impl CatalogWaiters {
    /// Registers a dispatcher, which `wake` wakes when one of these streams changes.
    pub(super) fn watch(&mut self, streams: Vec<u64>, wake: &Weak<Notify>) {
        for id in streams {
            self.dispatchers.entry(id).or_default().add(wake);
        }
    }

    /// Wakes the dispatchers of the streams with these ids, and forgets those that have ended.
    fn wake_dispatchers(&mut self, first: u64, last: u64) {
        let ended = self.dispatchers.extract_if(first..=last, |_, dispatchers| {
            dispatchers.wake();
            dispatchers.0.is_empty()
        });
        ended.for_each(drop);
    }

    /// Returns when the oldest request must be refused.
    pub(super) fn due(&self) -> Option<Instant> {
        self.requests.front().map(|request| request.deadline)
    }
}

impl Driver<'_> {
    /// Checks that this node can know of streams other than `default`.
    pub(super) fn check_streams(&self) -> Result<(), ApiError> {
        match self.replica.raft() {
            None => Err(self.no_leader()),
            Some(_) => Ok(()),
        }
    }

    /// Returns whether this node has lost its state, and so may lack any stream.
    pub(super) fn is_quarantined(&self) -> bool {
        self.replica.raft().is_some_and(|raft| raft.role() == RoleKind::Quarantined)
    }

    /// Serves a request whose barrier is confirmed, as soon as the catalog shows all that is
    /// applied now.
    pub(super) fn await_catalog(&mut self, waiter: BarrierWaiter) {
        let applied = self.replica.applied_index();
        if self.replica.catalog_index() >= applied {
            self.serve_waiter(waiter);
        } else {
            let deadline = Instant::now() + CATALOG_TIMEOUT;
            self.catalog.requests.push_back(ConfirmedRequest { index: applied, deadline, waiter });
        }
    }

    /// Serves the requests that the catalog has caught up with, and wakes the followers of the
    /// streams that have changed.
    pub(super) fn follow_catalog(&mut self) {
        let index = self.replica.catalog_index();
        self.serve_confirmed(index);
        self.desk.catalog_index.store(index, Ordering::Relaxed);
        self.wake_followers();
        self.follow_leadership();
    }

    /// Serves the requests that need the catalog up to `index`, and refuses those that are overdue.
    fn serve_confirmed(&mut self, index: u64) {
        let is_over = |request: &mut ConfirmedRequest| {
            request.index <= index || request.deadline <= Instant::now()
        };
        while let Some(request) = self.catalog.requests.pop_front_if(is_over) {
            if request.index <= index {
                self.serve_waiter(request.waiter);
            } else {
                request.waiter.fail(read_error(ReadError::Repairing));
            }
        }
    }

    /// Wakes the readers and dispatchers of the streams that have changed since the last call.
    fn wake_followers(&mut self) {
        match self.replica.take_touched() {
            Touched::All => {
                self.publish_ends(0, u64::MAX);
                self.catalog.wake_dispatchers(0, u64::MAX);
            }
            Touched::Only(mut ids) => {
                // `default`, with the id 0, can change without the catalog.
                self.publish_ends(0, 0);
                ids.sort_unstable();
                ids.dedup();
                for id in ids {
                    self.publish_ends(id, id);
                    self.catalog.wake_dispatchers(id, id);
                }
            }
        }
    }

    /// Wakes those whose work depends on whether this node leads.
    fn follow_leadership(&mut self) {
        let leads = self.leads();
        if leads && self.replica.inspect(Catalog::has_dead_jobs).unwrap_or(false) {
            self.desk.dead_jobs.notify_one();
        }
        let has_led = std::mem::replace(&mut self.catalog.has_led, leads);
        if has_led && !leads {
            // Kafka's consumers must look for the next leader.
            for known in self.catalog.bounds.values_mut() {
                known.consumers.wake();
            }
        }
    }

    /// Returns a copy of the catalog, which any thread may read.
    pub(super) fn view(&self) -> Result<Box<CatalogView>, ApiError> {
        let catalog = self.replica.inspect(Catalog::clone).map_err(read_error)?;
        // A plain log has only values of `default`, which its catalog does not describe.
        let plain = catalog.is_plain().then(|| self.replica.stream(&Name::default_stream()));
        Ok(Box::new(CatalogView {
            catalog,
            log_ms: self.replica.log_ms(self.now()),
            retention: self.config.retention,
            plain: plain.transpose().map_err(read_error)?,
            lacks_streams: if self.is_quarantined() {
                Some(lost_state())
            } else {
                self.check_streams().err()
            },
        }))
    }

    /// Publishes the ends of the streams with these ids, and forgets those that are gone or have no
    /// reader.
    fn publish_ends(&mut self, first: u64, last: u64) {
        let ids = (first, Isolation::Committed)..=(last, Isolation::Uncommitted);
        let ended = self.catalog.bounds.extract_if(ids, |(id, isolation), known| {
            let found = self.replica.ends_of(&known.name).ok().flatten();
            // With another id, the stream was deleted and created again.
            let Some((_, ends)) = found.filter(|(found_id, _)| found_id == id) else { return true };
            let before = *known.ends.borrow();
            if before != ends {
                known.ends.send_replace(ends);
            }
            if before.visible(*isolation) != ends.visible(*isolation) {
                known.consumers.wake();
            }
            known.ends.is_closed()
        });
        ended.for_each(drop);
    }

    /// Returns the ends of a stream, if it exists, and publishes their changes from now on.
    pub(super) fn bounds(
        &mut self,
        name: Name,
        isolation: Isolation,
        consumer: Option<&Weak<Notify>>,
    ) -> Result<Option<StreamBounds>, ApiError> {
        let Some((stream_id, ends)) = self.replica.ends_of(&name).map_err(read_error)? else {
            return Ok(None);
        };
        let entry = self.catalog.bounds.entry((stream_id, isolation));
        let known = entry.or_insert_with(|| Published {
            name,
            ends: watch::Sender::new(ends),
            consumers: StreamFollowers::default(),
        });
        if let Some(consumer) = consumer {
            known.consumers.add(consumer);
        }
        Ok(Some(StreamBounds { stream_id, ends, changes: known.ends.subscribe() }))
    }
}
