//! Selects the consumer groups of a list, and orders them by their *lag*: the number of records
//! that they have not read, or the age of the oldest one. That takes only their offsets: their
//! members are read for the few that an answer has.

use std::cmp::Reverse;
use std::ops::{Bound, Range};
use std::time::Instant;

use tercet_client::ApiError;
use tercet_kafka::coordinator::Rights;
use tercet_streams::{Catalog, ConsumerInfo, ConsumerName, StreamInfo, offset_of_seq};

use super::ages::{Ages, Unread};
use super::first_reads::FirstRead;
use super::{VisibleGroup, rights_of};
use crate::command::{ListOrder, Listing, MemoryClaim};
use crate::service::{Context, NodeHandle};

/// The memory of a group or of an offset while the groups are ranked. They share their names with
/// the catalog.
const RANKED_MEMORY: usize = 192;

/// The groups that a list has.
#[derive(Clone)]
pub(super) struct GroupSelection {
    /// The beginning of their names.
    pub(crate) prefix: String,
    /// If set, only the groups that read this topic.
    pub(crate) topic: Option<String>,
    /// A further filter on their names, and their order.
    pub(crate) listing: Listing,
}

impl GroupSelection {
    /// Returns the groups after a name.
    pub(crate) fn consumers<'a>(
        &'a self,
        catalog: &'a Catalog,
        after: Option<&str>,
    ) -> impl Iterator<Item = ConsumerInfo<'a>> + use<'a> {
        let after = after.filter(|after| **after >= *self.prefix);
        let from = match after {
            Some(name) => Bound::Excluded(name),
            None => Bound::Included(self.prefix.as_str()),
        };
        catalog
            .consumers_from(from)
            .take_while(|consumer| consumer.name.as_str().starts_with(&self.prefix))
            .filter(|consumer| self.listing.has(consumer.name.as_str()))
            .filter(|consumer| catalog.queue(consumer.name.as_str()).is_none())
            .filter(|consumer| self.may_have_topic(*consumer))
    }

    /// Filters by topic, as far as the catalog can. A group with members or without offsets passes,
    /// because the catalog does not say what it reads.
    fn may_have_topic(&self, consumer: ConsumerInfo<'_>) -> bool {
        let Some(topic) = self.topic.as_deref() else { return true };
        if consumer.positions().any(|position| position.stream.split().0 == topic) {
            return true;
        }
        consumer
            .group()
            .is_some_and(|group| group.members.is_some() || consumer.positions().len() == 0)
    }

    /// Filters by topic, once the members of the group have been read.
    pub(super) fn has_topic_of(&self, group: &VisibleGroup) -> bool {
        self.topic.as_ref().is_none_or(|topic| group.topics.contains(topic))
    }
}

/// The lag of one group, in the streams that the client may read.
struct RankedGroup {
    name: ConsumerName,
    /// The records that it has not read.
    lag: u64,
    /// Its part of [`GroupLags::unread`].
    unread: Range<usize>,
}

/// The lags of the selected groups.
#[derive(Default)]
struct GroupLags {
    groups: Vec<RankedGroup>,
    /// The places at which records wait. One list for all groups lets them share the reads of ages.
    unread: Vec<Option<Unread>>,
}

impl GroupLags {
    /// Adds a group with its lag. That counts from its offsets, and in a partition without one from
    /// the record at which a member has begun: its *first read*.
    fn add(
        &mut self,
        node: &NodeHandle,
        catalog: &Catalog,
        consumer: ConsumerInfo<'_>,
        rights: &Rights,
        claim: &MemoryClaim,
    ) -> Result<(), ApiError> {
        claim.add(RANKED_MEMORY * (1 + consumer.positions().len()))?;
        let first = self.unread.len();
        let mut lag = 0;
        for position in consumer.positions() {
            // Kafka's clients can commit a negative offset, which is no place in the stream.
            if rights.may_read(position.stream.split().0) && offset_of_seq(position.next_seq) >= 0 {
                lag += self.add_place(&consumer.stream_of(position), position.next_seq);
            }
        }
        for FirstRead { stream, began } in node.first_reads(catalog, consumer) {
            if let Some(seq) = began
                && rights.may_read(stream.name.split().0)
            {
                claim.add(RANKED_MEMORY)?;
                lag += self.add_place(&stream, seq);
            }
        }
        let unread = first..self.unread.len();
        self.groups.push(RankedGroup { name: consumer.name.clone(), lag, unread });
        Ok(())
    }

    /// Notes the place of a reader, if records wait there, and returns its lag.
    fn add_place(&mut self, stream: &StreamInfo, seq: u64) -> u64 {
        if let Some(unread) = Unread::of(stream, seq) {
            self.unread.push(Some(unread));
        }
        stream.records_from(seq)
    }
}

impl Context {
    /// Returns the names of the selected groups in their order, unless that is the order of their
    /// names.
    pub(super) async fn rank_groups(
        &self,
        selection: &GroupSelection,
        ages: &mut Ages<'_>,
        claim: &MemoryClaim,
        deadline: Instant,
    ) -> Result<Option<std::vec::IntoIter<ConsumerName>>, ApiError> {
        let order = selection.listing.order;
        if order == ListOrder::Name {
            return Ok(None);
        }
        let selection = selection.clone();
        let claim = claim.clone();
        let rights = rights_of(self.principal()?);
        let node = self.node.clone();
        let look = move |catalog: &Catalog| {
            let mut lags = GroupLags::default();
            for consumer in selection.consumers(catalog, None) {
                lags.add(&node, catalog, consumer, &rights, &claim)?;
            }
            Ok::<_, ApiError>(lags)
        };
        let linearizable = false;
        let GroupLags { mut groups, unread } =
            self.node.scan(linearizable, deadline, look).await??;
        if order == ListOrder::Age {
            let ages = ages.of(&unread).await;
            let oldest =
                |group: &RankedGroup| ages[group.unread.clone()].iter().flatten().max().copied();
            groups.sort_by_cached_key(|group| Reverse(oldest(group)));
        } else {
            groups.sort_by_key(|group| Reverse(group.lag));
        }
        let names = Vec::from_iter(groups.into_iter().map(|group| group.name));
        Ok(Some(names.into_iter()))
    }
}
