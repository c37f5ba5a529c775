//! Finds the partitions that a group reads, and in which it has never stored an offset. A group
//! that is stuck on its first record has only such partitions, so the catalog shows no lag for it.
//!
//! So the place of such a group comes from one of two hints:
//!
//! - Its [*first read*](super::first_reads) is the fetch that followed a member's request for the
//!   missing offset. It counts even while the member is gone, because a member that fails there
//!   often ends, and is started again.
//! - Where that is not known, the *first fetch* of a running member stands in: the record with
//!   which its connection began in a partition that is assigned to it.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use tercet_client::ApiError;
use tercet_kafka::coordinator::Snapshot;
use tercet_kafka::embedded::assigned;
use tercet_kafka::groups::CONSUMER;
use tercet_streams::{Catalog, ConsumerInfo, ConsumerName, GroupKind, StreamInfo};

use super::{MEMBERS_WEIGHT, assigned_streams};
use crate::budget::Budget;
use crate::command::MemoryClaim;
use crate::service::NodeHandle;
use crate::service::cluster::clients::Caller;

/// The most groups whose members are read, and the most partitions that are found.
const FOUND_MAX: usize = 1000;
/// How long the members of all groups may take.
const TIMEOUT: Duration = Duration::from_millis(500);
/// The memory of a partition that is found. It shares the names with the catalog.
const FOUND_MEMORY: usize = 512;

/// A partition in which a group has no offset.
pub(crate) struct Uncommitted {
    pub(crate) group: ConsumerName,
    pub(crate) stream: StreamInfo,
    /// The record with which its member has begun.
    pub(crate) seq: u64,
}

impl NodeHandle {
    /// Returns such partitions, as far as their members have fetched from this node. Their memory
    /// is added to `claim`.
    pub(crate) async fn uncommitted(
        &self,
        catalog: &Catalog,
        claim: &MemoryClaim,
    ) -> Result<Vec<Uncommitted>, ApiError> {
        let mut found = Vec::new();
        if self.clients.fetch_starts.is_empty() {
            return Ok(found);
        }
        let deadline = Instant::now() + TIMEOUT;
        let claimed_before = claim.bytes();
        for group in self.reading_groups(catalog) {
            if Instant::now() >= deadline {
                break;
            }
            let members = self.members_of(group, claim).await?;
            self.add_first_reads(catalog, group, members.as_ref(), &mut found);
            if let Some(members) = members {
                self.add_first_fetches(catalog, group, members, &mut found);
            }
            claim.set(claimed_before + FOUND_MEMORY * found.len())?;
        }
        Ok(found)
    }

    /// Returns the groups to look at. A group without any offset comes first, because nothing else
    /// reports its lag.
    fn reading_groups<'a>(&self, catalog: &'a Catalog) -> Vec<ConsumerInfo<'a>> {
        let is_reading = |consumer: &ConsumerInfo<'_>| {
            let Some(group) = consumer.group() else { return false };
            let is_of_consumers = group.kind != GroupKind::Share && group.protocol_type == CONSUMER;
            is_of_consumers
                && (group.members.is_some() || !self.first_reads(catalog, *consumer).is_empty())
        };
        let without_offsets = catalog.consumers().filter(|group| group.positions().len() == 0);
        let with_offsets = catalog.consumers().filter(|group| group.positions().len() > 0);
        without_offsets.chain(with_offsets).filter(is_reading).take(FOUND_MAX).collect()
    }

    /// Returns `None` if the group has no members, or if they cannot be read.
    async fn members_of(
        &self,
        group: ConsumerInfo<'_>,
        claim: &MemoryClaim,
    ) -> Result<Option<Snapshot>, ApiError> {
        let Some(stream) = group.group().and_then(|group| group.members) else { return Ok(None) };
        let bytes = usize::try_from(group.members_bytes()).expect("the size of a group is limited");
        claim.add(MEMBERS_WEIGHT * bytes)?;
        // The claim covers this read. In the node's budget, it could wait for the memory of its own
        // request.
        let node = Self { budget: Budget::new(Default::default(), claim.bytes()), ..self.clone() };
        let record = node.read_members(stream).await.ok().flatten();
        Ok(record.and_then(|record| Snapshot::decode(&record)).map(Snapshot::with_assignments))
    }

    fn add_first_reads(
        &self,
        catalog: &Catalog,
        group: ConsumerInfo<'_>,
        members: Option<&Snapshot>,
        found: &mut Vec<Uncommitted>,
    ) {
        let subscribed: Option<BTreeSet<&str>> = members.map(|members| members.topics().collect());
        for read in self.first_reads(catalog, group) {
            if found.len() < FOUND_MAX
                && !read.is_abandoned(subscribed.as_ref())
                && let Some(seq) = read.began
            {
                found.push(Uncommitted { group: group.name.clone(), stream: read.stream, seq });
            }
        }
    }

    /// Adds the assigned partitions that are not found yet.
    fn add_first_fetches(
        &self,
        catalog: &Catalog,
        consumer: ConsumerInfo<'_>,
        members: Snapshot,
        found: &mut Vec<Uncommitted>,
    ) {
        let group = consumer.name;
        for (_, profile, assignment) in members.members {
            let Ok(host) = profile.host.trim_start_matches('/').parse() else { continue };
            let caller = Caller::new(&profile.client_id, host, "kafka");
            let topics = assigned(assignment).into_iter();
            for name in topics.flat_map(|(topic, numbers)| assigned_streams(&topic, numbers)) {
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
