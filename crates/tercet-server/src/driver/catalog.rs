//! Questions about the catalog of streams, and the readers that wait for it.

use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use tercet_client::ApiError;
use tercet_replica::{
    Ends, Isolation, Name, PARTITIONS_MAX, ReadError, StreamInfo, VERSION_STREAMS,
};
use tokio::sync::watch;

use super::Driver;
use super::errors::upgrade_needed;
use super::partitions::PartitionWaiters;
use super::reads::BarrierWaiter;
use crate::command::{Bounds, LIST_BYTES, Query, described_memory, listed_bytes, read_error};

type Published = watch::Sender<Ends>;

/// How long a linearizable request waits for the catalog after its barrier.
const CATALOG_TIMEOUT: Duration = Duration::from_secs(1);

/// The requests and readers that wait for the catalog to change.
#[derive(Debug, Default)]
pub(super) struct CatalogWaiters {
    /// Requests whose barrier is confirmed, each with the index that the catalog must reach and its
    /// deadline. Both rise from front to back.
    requests: VecDeque<(u64, Instant, BarrierWaiter)>,
    /// The ends of each stream that has followers, by its id and by what they see.
    bounds: BTreeMap<(u64, Isolation), (Name, Published)>,
    /// The catalog index as of which `bounds` are published.
    published: u64,
    /// Whether this node led then.
    has_led: bool,
    pub(super) partitions: PartitionWaiters,
}

impl CatalogWaiters {
    /// Returns when the oldest request must be refused.
    pub(super) fn due(&self) -> Option<Instant> {
        self.requests.front().map(|(_, deadline, _)| *deadline)
    }
}

impl Driver<'_> {
    pub(super) fn has_streams(&self) -> bool {
        self.replica.versions().cluster >= VERSION_STREAMS
    }

    /// Checks that this node can know of streams other than `default`.
    pub(super) fn check_streams(&self) -> Result<(), ApiError> {
        match self.replica.raft() {
            None => Err(self.no_leader()),
            Some(_) if self.has_streams() => Ok(()),
            Some(_) => Err(upgrade_needed()),
        }
    }

    /// Serves a request whose barrier is confirmed, as soon as the catalog shows all that is applied now.
    pub(super) fn await_catalog(&mut self, waiter: BarrierWaiter) {
        let applied = self.replica.applied_index();
        if !self.has_streams() || self.replica.catalog_index() >= applied {
            self.serve_waiter(waiter);
        } else {
            self.catalog.requests.push_back((applied, Instant::now() + CATALOG_TIMEOUT, waiter));
        }
    }

    /// Serves the requests that the catalog has caught up with, and wakes the followers of the streams
    /// that have changed.
    pub(super) fn follow_catalog(&mut self) {
        let index = self.replica.catalog_index();
        while let Some((needed, _, waiter)) = (self.catalog.requests)
            .pop_front_if(|(needed, deadline, _)| *needed <= index || *deadline <= Instant::now())
        {
            if needed <= index {
                self.serve_waiter(waiter);
            } else {
                waiter.fail(read_error(ReadError::Repairing));
            }
        }
        // Only `default`, with the id 0, can change without the catalog.
        let is_changed = std::mem::replace(&mut self.catalog.published, index) != index;
        self.desk.catalog_index.store(index, Ordering::Relaxed);
        let ids = ..=(if is_changed { u64::MAX } else { 0 }, Isolation::Uncommitted);
        let ended = self.catalog.bounds.extract_if(ids, |(id, isolation), (name, known)| {
            let found = self.replica.ends_of(name).ok().flatten();
            let Some((_, ends)) = found.filter(|(found, _)| found == id) else { return true };
            known.send_if_modified(|known| {
                std::mem::replace(known, ends).visible(*isolation) != ends.visible(*isolation)
            });
            known.is_closed()
        });
        ended.for_each(drop);
        let leads = self.leads();
        if std::mem::replace(&mut self.catalog.has_led, leads) && !leads {
            // Kafka's consumers must look for the next leader.
            self.catalog.bounds.values().for_each(|(_, known)| known.send_modify(|_| ()));
        }
        self.serve_partitions();
    }

    pub(super) fn bounds(
        &mut self,
        name: Name,
        isolation: Isolation,
    ) -> Result<Option<Bounds>, ApiError> {
        Ok(self.replica.ends_of(&name).map_err(read_error)?.map(|(stream_id, ends)| {
            let entry = self.catalog.bounds.entry((stream_id, isolation));
            let (_, known) = entry.or_insert_with(|| (name, watch::Sender::new(ends)));
            Bounds { stream_id, ends, changes: known.subscribe() }
        }))
    }

    pub(super) fn describe(&self, query: &Query) -> Result<Vec<StreamInfo>, ApiError> {
        let mut found = Vec::new();
        let claim = match query {
            Query::Nothing => return Ok(found),
            Query::One(name, claim) => {
                if !name.is_default() {
                    self.check_streams()?;
                }
                found.push(self.replica.stream(name).map_err(read_error)?);
                claim
            }
            Query::Topic(name, claim) => {
                found.extend(self.existing([name.clone()])?);
                found.extend(self.further_partitions(name, true)?);
                claim
            }
            Query::List { prefixes, after, limit, by_topic, claim } => {
                let (mut count, mut bytes) = (0, 0);
                for prefix in prefixes {
                    let streams = self.replica.streams(prefix.max(after)).map_err(read_error)?;
                    let streams = streams
                        .skip_while(|stream| stream.name.as_str() == after)
                        .take_while(|stream| stream.name.as_str().starts_with(prefix))
                        .filter(|stream| !by_topic || stream.name.split().1 == 0);
                    for stream in streams.take(limit - count) {
                        if bytes > LIST_BYTES {
                            break;
                        }
                        let further = self.further_partitions(&stream.name, *by_topic)?;
                        count += 1;
                        bytes += further.iter().chain([&stream]).map(listed_bytes).sum::<usize>();
                        found.push(stream);
                        found.extend(further);
                    }
                }
                claim
            }
        };
        // Only this thread has a copy that is not counted yet, so there is at most one.
        claim.add(described_memory(&found).0)?;
        if let Some(default) = found.iter_mut().find(|stream| stream.name.is_default()) {
            default.retention = self.config.retention;
        }
        Ok(found)
    }

    fn further_partitions(&self, topic: &Name, wanted: bool) -> Result<Vec<StreamInfo>, ApiError> {
        let count = if wanted { PARTITIONS_MAX } else { 1 };
        self.existing((1..count).filter_map(|number| topic.partition(number)))
    }

    /// Describes streams, up to the first one that does not exist.
    fn existing(&self, names: impl IntoIterator<Item = Name>) -> Result<Vec<StreamInfo>, ApiError> {
        let found = names.into_iter().map(|name| self.replica.stream(&name));
        let found = found.take_while(|it| !matches!(it, Err(ReadError::Stream(_))));
        found.collect::<Result<_, _>>().map_err(read_error)
    }
}
