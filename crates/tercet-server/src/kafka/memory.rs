//! Reserves the memory of lists and descriptions before they are built. Their size follows from the catalog or
//! the groups, so the reservation of the request does not cover them.

use std::collections::{BTreeMap, BTreeSet};

use tercet_client::ApiError;
use tercet_kafka::Request;
use tercet_replica::{Catalog, Table};

use super::Client;
use super::configs::RESOURCES_MAX;
use super::fetch::READ_TIMEOUT;
use crate::budget::{self, Reservation, SMALL_BYTES};
use crate::command::transactions::transactions_memory;

/// The memory for each byte that is described: its copies, and the encoding.
const WEIGHT: usize = 4;
/// The most memory for the partitions of a topic, or for its settings with their default values.
const TOPIC_MEMORY: usize = 12 << 10;
/// The memory of a group or an offset in a list, apart from its texts.
const ITEM_MEMORY: usize = 192;

fn of_all_topics(catalog: &Catalog) -> usize {
    WEIGHT * catalog.room(Table::Streams).used
}

fn of_settings(catalog: &Catalog, topics: &BTreeSet<String>) -> usize {
    let stored = topics.iter().filter_map(|name| catalog.topic(name)).flat_map(|it| it.settings);
    topics.len().min(RESOURCES_MAX) * TOPIC_MEMORY
        + stored.map(|(_, value)| WEIGHT * value.len()).sum::<usize>()
}

fn of_all_groups(catalog: &Catalog) -> usize {
    let texts = catalog
        .consumers()
        .map(|it| it.name.as_str().len() + it.group().map_or(0, |group| group.protocol_type.len()));
    texts.map(|bytes| ITEM_MEMORY + WEIGHT * bytes).sum()
}

/// The flag says whether all offsets are wanted. Otherwise the request has paid for all but their metadata.
fn of_offsets(catalog: &Catalog, groups: &BTreeMap<String, bool>) -> usize {
    let offsets = groups.iter().flat_map(|(name, &wants_all)| {
        catalog.consumer(name).into_iter().flat_map(|it| it.positions()).map(move |it| {
            WEIGHT * it.note.len()
                + usize::from(wants_all) * (ITEM_MEMORY + 2 * it.stream.as_str().len())
        })
    });
    offsets.sum()
}

fn of_protocol_types(catalog: &Catalog, groups: &BTreeSet<String>) -> usize {
    let stored = groups.iter().filter_map(|name| catalog.consumer(name)?.group());
    stored.map(|group| WEIGHT * group.protocol_type.len()).sum()
}

impl Client {
    /// Adds the memory of the response to that of a request.
    ///
    /// # Errors
    /// `OVERLOADED` if there is no room in time.
    pub(super) async fn reserve_response(
        &self,
        request: &Request,
        taken: &mut Reservation,
    ) -> Result<(), ApiError> {
        let own = taken.bytes();
        // The catalog may grow while the request waits.
        loop {
            let bytes = own + self.response_memory(request).await;
            if bytes <= taken.bytes() || taken.resize_in_turn(bytes) {
                return Ok(());
            }
            budget::within(Some(READ_TIMEOUT), taken.grow(bytes)).await?;
        }
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "most responses are as long as their requests"
    )]
    async fn response_memory(&self, request: &Request) -> usize {
        match request {
            Request::Metadata(request) => {
                let most = request.topics.as_ref().map_or(usize::MAX, |it| it.len() * TOPIC_MEMORY);
                // The usual request, for a few topics, is not worth a question to the driver.
                if most <= SMALL_BYTES / 2 {
                    most
                } else {
                    most.min(self.weigh(of_all_topics).await)
                }
            }
            Request::DescribeLogDirs(_) | Request::ElectLeaders(_) => {
                self.weigh(of_all_topics).await
            }
            Request::CreateTopics(topics) => topics.each.len().min(RESOURCES_MAX) * TOPIC_MEMORY,
            Request::DescribeConfigs(request) => {
                let names =
                    BTreeSet::from_iter(request.resources.iter().map(|(it, _)| it.name.clone()));
                self.weigh(move |catalog| of_settings(catalog, &names)).await
            }
            Request::ListGroups(_) => self.weigh(of_all_groups).await,
            Request::DescribeGroups { names, .. } => {
                let names = BTreeSet::from_iter(names.iter().cloned());
                let members: usize = self
                    .port
                    .coordinate(|groups, _| names.iter().map(|it| groups.bytes_of(it)).sum());
                2 * members + self.weigh(move |catalog| of_protocol_types(catalog, &names)).await
            }
            Request::OffsetFetch(wanted, _) => {
                let mut groups = BTreeMap::new();
                for (name, topics) in wanted {
                    *groups.entry(name.clone()).or_insert(false) |= topics.is_none();
                }
                self.weigh(move |catalog| of_offsets(catalog, &groups)).await
            }
            Request::ListTransactions(_) | Request::DescribeTransactions(_) => {
                self.weigh(transactions_memory).await
            }
            _ => 0,
        }
    }

    /// A node that cannot show its catalog refuses the request, too.
    async fn weigh(&self, look: impl Fn(&Catalog) -> usize + Send + Sync + 'static) -> usize {
        self.node().inspect(false, self.deadline(), look).await.unwrap_or(0)
    }
}
