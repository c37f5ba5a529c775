//! Lists consumer groups. They are copied from the catalog in batches until the answer is full: in
//! the order of their names, or in that of a *ranking* by their lag.
//!
//! A group is hidden if a member reads a topic that the client may not read. The members are not in
//! the catalog, and are read for each group of a batch. So a whole batch may add nothing.

use std::time::Instant;

use prost::Message as _;
use tercet_client::{ApiError, v1};
use tercet_streams::{CONSUMER_BYTES_MAX, Catalog, ConsumerName};

use super::ranking::GroupSelection;
use super::{VisibleGroup, rights_of};
use crate::command::steps::name_of;
use crate::command::{LIST_BYTES, Listing, MemoryClaim, Reserved};
use crate::security::Right;
use crate::service::Context;
use crate::service::write::intake::is_linearizable;
use crate::service::write::operations::LIST_MAX;

/// The most groups that are copied from the catalog at once.
const BATCH: usize = 100;

/// The groups with which a list goes on.
enum NextGroups {
    /// Those that follow a name, or the first ones.
    After(Option<String>),
    /// The next ones of a ranking.
    Named(Vec<ConsumerName>),
}

impl Context {
    /// Lists the groups that the client may see. The route has checked that it may read some
    /// stream.
    pub(crate) async fn groups(
        &self,
        mut request: v1::ListGroupsRequest,
        listing: Listing,
        deadline: Instant,
    ) -> Result<Reserved<v1::ListGroupsResponse>, ApiError> {
        // A request that waits for memory must be small, so these texts are cut. No name is this
        // long, so that changes no comparison.
        for text in request.after.iter_mut().chain([&mut request.prefix]) {
            *text = text[..text.ceil_char_boundary(CONSUMER_BYTES_MAX + 1)].to_owned();
        }
        // `reserved` repeats the attempt until its claim of memory has had room.
        let list = |claim, deadline| self.list_groups(request.clone(), &listing, claim, deadline);
        self.node.reserved(deadline, list).await
    }

    async fn list_groups(
        &self,
        request: v1::ListGroupsRequest,
        listing: &Listing,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<v1::ListGroupsResponse, ApiError> {
        let v1::ListGroupsRequest { prefix, mut after, limit, consistency, topic } = request;
        let linearizable = is_linearizable(consistency)?;
        let limit = if limit == 0 { LIST_MAX } else { LIST_MAX.min(limit as usize) };
        if let Some(topic) = &topic {
            self.allow(Right::Read, &name_of("topic", topic)?)?;
        }
        let selection = GroupSelection { prefix, topic, listing: listing.clone() };
        let mut lags = self.lags(linearizable, deadline).await?;
        let mut ranking = self.rank_groups(&selection, &mut lags.ages, &claim, deadline).await?;

        let mut groups = Vec::new();
        let mut bytes = 0;
        let mut left_to_skip = listing.skip;
        loop {
            let next = match &mut ranking {
                Some(names) => NextGroups::Named(names.by_ref().take(BATCH).collect()),
                None => NextGroups::After(after.take()),
            };
            let batch = self.batch(selection.clone(), next, claim.clone(), deadline).await?;
            let is_last = match &ranking {
                Some(names) => names.len() == 0,
                None => batch.len() < BATCH,
            };
            for group in batch {
                after = Some(group.name.to_string());
                // A group that is left out gives the memory of its members back.
                let claimed_before = claim.bytes();
                let group = self.add_members(group, &claim).await?;
                let Some(group) = group.filter(|group| selection.has_topic_of(group)) else {
                    claim.set(claimed_before)?;
                    continue;
                };
                if left_to_skip > 0 {
                    left_to_skip -= 1;
                    claim.set(claimed_before)?;
                    continue;
                }
                if groups.len() == limit || bytes > LIST_BYTES {
                    return Ok(v1::ListGroupsResponse { groups, more: true });
                }
                let message = self.message_of(group, &mut lags, claim.clone(), deadline).await?;
                bytes += message.encoded_len();
                groups.push(message);
            }
            if is_last {
                return Ok(v1::ListGroupsResponse { groups, more: false });
            }
        }
    }

    /// Copies the next visible groups from the catalog, without their members.
    async fn batch(
        &self,
        selection: GroupSelection,
        next: NextGroups,
        claim: MemoryClaim,
        deadline: Instant,
    ) -> Result<Vec<VisibleGroup>, ApiError> {
        let rights = rights_of(self.principal()?);
        let look = move |catalog: &Catalog, log_ms| {
            let consumers: Box<dyn Iterator<Item = _>> = match &next {
                NextGroups::After(name) => Box::new(selection.consumers(catalog, name.as_deref())),
                NextGroups::Named(names) => {
                    Box::new(names.iter().filter_map(|name| catalog.consumer(name.as_str())))
                }
            };
            consumers
                .filter_map(|consumer| VisibleGroup::of(consumer, &rights, log_ms))
                .take(BATCH)
                .map(|group| group.claimed(&claim))
                .collect::<Result<Vec<_>, _>>()
        };
        // The list has waited for its read barrier at its beginning.
        let needs_barrier = false;
        self.node.scan_with_time(needs_barrier, deadline, look).await?
    }
}
