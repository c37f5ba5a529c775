//! Selects the queues of a list, and orders them: by their waiting jobs, their dead jobs, or the
//! age of their oldest job. That takes only these figures of each queue. Just the few that an
//! answer has are described in full.

use std::cmp::Reverse;
use std::ops::{Bound, Range};
use std::time::Instant;

use tercet_client::ApiError;
use tercet_streams::{Catalog, ConsumerName, QueueInfo};

use super::describe::{oldest_in, waiting_in};
use crate::command::{ListOrder, Listing, MemoryClaim};
use crate::service::Context;
use crate::service::groups::ages::{Ages, Unread};

/// The memory of a queue or of a partition while the queues are ranked. They share their names with
/// the catalog.
const RANKED_MEMORY: usize = 192;

/// The queues that a list has.
#[derive(Clone)]
pub(super) struct QueueSelection {
    /// The beginning of their names.
    pub(super) prefix: String,
    /// If set, only the queues whose names follow this one.
    pub(super) after: Option<String>,
    /// If set, only the queues of this topic.
    pub(super) topic: Option<String>,
    /// The prefixes of the topics that the client may read.
    pub(super) prefixes: Vec<String>,
    /// A further filter on their names, and their order.
    pub(super) listing: Listing,
}

impl QueueSelection {
    /// Returns the queues in the order of their names.
    pub(super) fn queues<'a>(
        &'a self,
        catalog: &'a Catalog,
    ) -> impl Iterator<Item = QueueInfo<'a>> {
        // The list begins at the prefix or behind `after`, whichever is later.
        let after = self.after.as_deref().filter(|after| **after >= *self.prefix);
        let has_topic = |queue: &QueueInfo<'_>| {
            self.topic.as_deref().is_none_or(|topic| queue.topics().contains(topic))
        };
        catalog
            .queues_from(after.map_or(Bound::Included(&self.prefix), Bound::Excluded))
            .take_while(|queue| queue.name.as_str().starts_with(&self.prefix))
            .filter(|queue| self.listing.has(queue.name.as_str()))
            .filter(|queue| queue.is_visible_to(&self.prefixes))
            .filter(has_topic)
    }
}

/// The figures by which a queue is ordered.
struct Figures {
    name: ConsumerName,
    waiting: u64,
    dead: u64,
    /// Where its partitions are in the list of all oldest jobs.
    oldest: Range<usize>,
}

/// What the catalog knows for a ranking, at one log time.
struct QueueSurvey {
    queues: Vec<Figures>,
    /// For each partition of those queues, the record that has the age of its oldest job.
    oldest: Vec<Option<Unread>>,
    log_ms: u64,
}

impl QueueSurvey {
    fn of(
        selection: &QueueSelection,
        catalog: &Catalog,
        log_ms: u64,
        claim: &MemoryClaim,
    ) -> Result<Self, ApiError> {
        let mut queues = Vec::new();
        let mut oldest = Vec::new();
        for queue in selection.queues(catalog) {
            let streams = queue.streams();
            claim.add(RANKED_MEMORY * (1 + streams.len()))?;
            let first = oldest.len();
            oldest.extend(streams.iter().map(|stream| oldest_in(queue, stream)));
            queues.push(Figures {
                name: queue.name.clone(),
                waiting: streams.iter().map(|stream| waiting_in(queue, stream)).sum(),
                dead: queue.dead(),
                oldest: first..oldest.len(),
            });
        }
        Ok(Self { queues, oldest, log_ms })
    }
}

impl Context {
    /// Returns the names of the selected queues in their order, unless that is the order of their
    /// names.
    pub(super) async fn rank_queues(
        &self,
        selection: &QueueSelection,
        linearizable: bool,
        claim: &MemoryClaim,
        deadline: Instant,
    ) -> Result<Option<Vec<ConsumerName>>, ApiError> {
        let order = selection.listing.order;
        if order == ListOrder::Name {
            return Ok(None);
        }
        let selection = selection.clone();
        let claim = claim.clone();
        let look =
            move |catalog: &Catalog, log_ms| QueueSurvey::of(&selection, catalog, log_ms, &claim);
        let QueueSurvey { mut queues, oldest, log_ms } =
            self.node.scan_with_time(linearizable, deadline, look).await??;
        if order == ListOrder::Age {
            let ages = Ages::new(&self.node, log_ms).of(&oldest).await;
            let age_of =
                |queue: &Figures| ages[queue.oldest.clone()].iter().max().copied().flatten();
            queues.sort_by_cached_key(|queue| Reverse(age_of(queue)));
        } else if order == ListOrder::Dead {
            queues.sort_by_key(|queue| Reverse(queue.dead));
        } else {
            queues.sort_by_key(|queue| Reverse(queue.waiting));
        }
        Ok(Some(queues.into_iter().map(|queue| queue.name).collect()))
    }
}
