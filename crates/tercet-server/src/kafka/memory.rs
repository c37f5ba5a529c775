//! Reserves the memory of lists and descriptions before they are built. Their size follows from the
//! catalog or the groups, so the reservation of the request does not cover them.
//!
//! Each `of_…` function estimates the bytes for one kind of response.

use std::collections::{BTreeMap, BTreeSet};

use tercet_client::ApiError;
use tercet_kafka::Request;
use tercet_streams::{Catalog, TableKind};

use super::Client;
use super::admin::configs::RESOURCES_MAX;
use super::fetch::READ_TIMEOUT;
use crate::budget::{self, Reservation};

/// The memory for each byte that is described: its copies, and the encoding.
const WEIGHT: usize = 4;
/// The memory for 100 partitions of a topic, or for its settings with their default values. A
/// larger response is counted when it is encoded.
pub(super) const TOPIC_MEMORY: usize = 12 << 10;
/// The memory of a group or an offset in a list, apart from its texts.
const ITEM_MEMORY: usize = 192;

pub(super) fn of_all_topics(catalog: &Catalog) -> usize {
    WEIGHT * catalog.room(TableKind::Streams).used
}

pub(super) fn of_settings(catalog: &Catalog, topics: &BTreeSet<String>) -> usize {
    let stored =
        topics.iter().filter_map(|name| catalog.topic(name)).flat_map(|topic| topic.settings);
    topics.len().min(RESOURCES_MAX) * TOPIC_MEMORY
        + stored.map(|(_, value)| WEIGHT * value.len()).sum::<usize>()
}

pub(super) fn of_all_groups(catalog: &Catalog) -> usize {
    let mut bytes = 0;
    for consumer in catalog.consumers() {
        let type_bytes = consumer.group().map_or(0, |group| group.protocol_type.len());
        bytes += ITEM_MEMORY + WEIGHT * (consumer.name.as_str().len() + type_bytes);
    }
    bytes
}

/// The flag of a group says whether all its offsets are wanted. Otherwise the request names them,
/// and its own reservation covers all but their notes.
pub(super) fn of_offsets(catalog: &Catalog, groups: &BTreeMap<String, bool>) -> usize {
    let mut bytes = 0;
    for (name, &wants_all) in groups {
        let Some(consumer) = catalog.consumer(name) else { continue };
        for position in consumer.positions() {
            bytes += WEIGHT * position.note.len();
            if wants_all {
                bytes += ITEM_MEMORY + 2 * position.stream.as_str().len();
            }
        }
    }
    bytes
}

pub(super) fn of_queues(catalog: &Catalog, names: &BTreeSet<String>) -> usize {
    let streams =
        names.iter().filter_map(|name| catalog.queue(name)).flat_map(|queue| queue.streams());
    streams.map(|stream| ITEM_MEMORY + stream.name.as_str().len()).sum()
}

pub(super) fn of_protocol_types(catalog: &Catalog, groups: &BTreeSet<String>) -> usize {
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
            // A reservation grows at once if there is room, and no other request waits for it.
            if bytes <= taken.bytes() || taken.resize_in_turn(bytes) {
                return Ok(());
            }
            budget::within(Some(READ_TIMEOUT), taken.grow(bytes)).await?;
        }
    }

    /// Returns the bytes that `look` counts, or 0 if the node cannot show its catalog: it then
    /// refuses the request, too.
    pub(super) async fn weigh(
        &self,
        look: impl Fn(&Catalog) -> usize + Send + Sync + 'static,
    ) -> usize {
        let is_linearizable = false;
        self.node().inspect(is_linearizable, self.deadline(), look).await.unwrap_or(0)
    }
}
