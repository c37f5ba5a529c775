//! Finds the partitions that a member of a group reads, and in which the group has never stored an offset. A group
//! that is stuck on its first record has only such partitions, so the catalog shows no lag for it.

use std::time::{Duration, Instant};

use tercet_client::ApiError;
use tercet_kafka::coordinator::Snapshot;
use tercet_kafka::embedded::assigned;
use tercet_kafka::groups::CONSUMER;
use tercet_replica::{Catalog, ConsumerInfo, ConsumerName, GroupKind, Name, StreamInfo};

use super::NodeHandle;
use super::clients::Caller;
use crate::budget::Budget;
use crate::command::Claim;

/// The most groups whose members are read, and the most partitions that are found.
const FOUND_MAX: usize = 1000;
/// How long the members of all groups may take.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The memory for reading and decoding members, for each byte that they take in the log.
const MEMBERS_WEIGHT: usize = 8;
/// The memory of a partition that is found. It shares the names with the catalog.
const FOUND_MEMORY: usize = 512;

/// A partition in which a group has no offset.
pub(crate) struct Uncommitted {
    pub(crate) group: ConsumerName,
    pub(crate) stream: StreamInfo,
    /// The record with which its member has begun.
    pub(crate) seq: u64,
}

/// A group of consumers that has members.
struct Active {
    name: ConsumerName,
    /// The internal stream with the members, and its size.
    members: Name,
    members_bytes: usize,
    has_offsets: bool,
}

impl Active {
    fn of(consumer: ConsumerInfo<'_>) -> Option<Self> {
        let group = consumer.group()?;
        let members = group.members?;
        let is_of_consumers = group.kind != GroupKind::Share && group.protocol_type == CONSUMER;
        is_of_consumers.then(|| Self {
            name: consumer.name.clone(),
            members,
            members_bytes: consumer
                .members_bytes()
                .try_into()
                .expect("the size of a group is limited"),
            has_offsets: consumer.positions().len() > 0,
        })
    }
}

/// Returns the groups to look at. A group without any offset comes first, because nothing else reports its lag.
fn active_groups(catalog: &Catalog) -> Vec<Active> {
    let all = || catalog.consumers().filter_map(Active::of);
    let without_offsets = all().filter(|group| !group.has_offsets);
    without_offsets.chain(all().filter(|group| group.has_offsets)).take(FOUND_MAX).collect()
}

impl NodeHandle {
    /// Returns such partitions, as far as their members have fetched from this node.
    pub(crate) async fn uncommitted(
        &self,
        catalog: &Catalog,
        claim: &Claim,
    ) -> Result<Vec<Uncommitted>, ApiError> {
        let mut found = Vec::new();
        if self.clients.fetch_starts.is_empty() {
            return Ok(found);
        }
        let deadline = Instant::now() + TIMEOUT;
        let claimed_before = claim.bytes();
        for group in active_groups(catalog) {
            if Instant::now() >= deadline {
                break;
            }
            claim.add(MEMBERS_WEIGHT * group.members_bytes)?;
            // The claim covers this read. In the node's budget, it could wait for the memory of its own request.
            let node =
                Self { budget: Budget::new(Default::default(), claim.bytes()), ..self.clone() };
            let record = node.read_members(group.members).await.ok().flatten();
            if let Some(members) = record.and_then(|record| Snapshot::decode(&record)) {
                self.add_uncommitted(catalog, &group.name, members.with_assignments(), &mut found);
            }
            claim.set(claimed_before + FOUND_MEMORY * found.len())?;
        }
        Ok(found)
    }

    fn add_uncommitted(
        &self,
        catalog: &Catalog,
        group: &ConsumerName,
        members: Snapshot,
        found: &mut Vec<Uncommitted>,
    ) {
        let Some(consumer) = catalog.consumer(group.as_str()) else { return };
        for (_, profile, assignment) in members.members {
            let Ok(host) = profile.host.trim_start_matches('/').parse() else { continue };
            let caller = Caller::new(&profile.client_id, host, "kafka");
            for name in assigned(assignment).into_iter().flat_map(partitions_in) {
                if found.len() < FOUND_MAX
                    && consumer.position(name.as_str()).is_none()
                    && let Some(id) = catalog.id_of(name.as_str())
                    && let Some(seq) = self.clients.fetch_starts.get(id, &caller)
                    && !found.iter().any(|known| known.stream.id == id && known.group == *group)
                    && let Some(stream) = catalog.list(name.as_str()).next()
                {
                    let stream = StreamInfo { consumers: Vec::new(), ..stream };
                    found.push(Uncommitted { group: group.clone(), stream, seq });
                }
            }
        }
    }
}

/// Returns the streams of the partitions that an assignment has of one topic.
fn partitions_in((topic, numbers): (String, Vec<i32>)) -> impl Iterator<Item = Name> {
    let topic = topic.parse::<Name>().ok();
    numbers.into_iter().filter_map(move |number| topic.as_ref()?.partition(number.try_into().ok()?))
}
