//! Selects the groups of a list, and orders them by their lag. That takes only their offsets: their members are read
//! for the few that an answer has.

use std::cmp::Reverse;
use std::ops::Bound;
use std::time::Instant;

use tercet_client::ApiError;
use tercet_streams::{Catalog, ConsumerInfo, ConsumerName, offset_of_seq};

use super::ages::{Ages, Unread};
use super::first_reads::FirstRead;
use super::rights_of;
use crate::command::{ListOrder, Listing, MemoryClaim};
use crate::service::Context;

/// The memory of a group or of an offset while the groups are ranked. They share their names with the catalog.
const RANKED_MEMORY: usize = 192;

/// The groups that a list has.
#[derive(Clone)]
pub(super) struct GroupSelection {
    pub(crate) prefix: String,
    pub(crate) topic: Option<String>,
    pub(crate) listing: Listing,
}

impl GroupSelection {
    /// Returns the groups after a name. One with members or without offsets passes the filter by topic,
    /// because the catalog does not say what it reads.
    pub(crate) fn consumers<'a>(
        &'a self,
        catalog: &'a Catalog,
        after: Option<&str>,
    ) -> impl Iterator<Item = ConsumerInfo<'a>> + use<'a> {
        let after = after.filter(|after| **after >= *self.prefix);
        let may_read = |it: &ConsumerInfo<'_>| {
            let has_offset = |topic| it.positions().any(|at| at.stream.split().0 == topic);
            self.topic.as_deref().is_none_or(has_offset)
                || it
                    .group()
                    .is_some_and(|group| group.members.is_some() || it.positions().len() == 0)
        };
        (catalog.consumers_from(after.map_or(Bound::Included(&self.prefix), Bound::Excluded)))
            .take_while(|consumer| consumer.name.as_str().starts_with(&self.prefix))
            .filter(|consumer| self.listing.has(consumer.name.as_str()))
            .filter(|consumer| catalog.queue(consumer.name.as_str()).is_none())
            .filter(may_read)
    }
}

impl Context {
    /// Returns the names of the selected groups in their order, unless that is the order of their names.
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
        let (selection, claim, rights) =
            (selection.clone(), claim.clone(), rights_of(self.principal()?));
        let node = self.node.clone();
        let look = move |catalog: &Catalog| {
            let (mut groups, mut unread) = (Vec::new(), Vec::new());
            for consumer in selection.consumers(catalog, None) {
                claim.add(RANKED_MEMORY * (1 + consumer.positions().len()))?;
                let (mut lag, first) = (0, unread.len());
                for at in consumer.positions() {
                    if rights.may_read(at.stream.split().0) && offset_of_seq(at.next_seq) >= 0 {
                        let stream = consumer.stream_of(at);
                        lag += stream.records_from(at.next_seq);
                        unread.extend(Unread::of(&stream, at.next_seq).map(Some));
                    }
                }
                for FirstRead { stream, began } in node.first_reads(catalog, consumer) {
                    if let Some(seq) = began
                        && rights.may_read(stream.name.split().0)
                    {
                        claim.add(RANKED_MEMORY)?;
                        lag += stream.records_from(seq);
                        unread.extend(Unread::of(&stream, seq).map(Some));
                    }
                }
                groups.push((lag, first..unread.len(), consumer.name.clone()));
            }
            Ok::<_, ApiError>((groups, unread))
        };
        let (mut groups, unread) = self.node.scan(false, deadline, look).await??;
        if order == ListOrder::Age {
            let ages = ages.of(&unread).await;
            groups.sort_by_cached_key(|(_, own, _)| {
                Reverse(ages[own.clone()].iter().max().copied().flatten())
            });
        } else {
            groups.sort_by_key(|(lag, ..)| Reverse(*lag));
        }
        Ok(Some(Vec::from_iter(groups.into_iter().map(|(.., name)| name)).into_iter()))
    }
}
