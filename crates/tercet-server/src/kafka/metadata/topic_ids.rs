//! The newest versions of some requests name topics by their ids. Their handlers work with names,
//! and this translates in both directions.
//!
//! `by_name` translates a request, and returns a `Naming`. Its `restore` translates the results
//! back, and adds a refusal for each id that got no name.

use std::collections::BTreeMap;
use std::time::Instant;

use tercet_kafka::{ByPartition, Code, Refusal, TopicId, TopicIds, TopicRef};
use tercet_streams::{Catalog, Name};

use crate::kafka::fetch::locate::unknown;
use crate::kafka::{BARRIER_TIMEOUT, Client};

/// The most names that a connection remembers between two requests.
const REMEMBERED_MAX: usize = 256;

/// The names of ids. An id never gets another name, but its topic may be deleted.
pub(in crate::kafka) type TopicNames = BTreeMap<TopicId, Name>;

/// The topics of a request by their names.
pub(in crate::kafka) struct NamedTopics<T> {
    pub(in crate::kafka) topics: ByPartition<T>,
    /// What is needed to answer in the request's own terms.
    pub(in crate::kafka) naming: Naming,
}

/// A topic whose id has no name for this client.
struct UnnamedTopic {
    id: TopicId,
    partitions: Vec<i32>,
    why: Refusal,
}

/// How a request has named its topics.
#[derive(Default)]
pub(in crate::kafka) struct Naming {
    /// The topics that it has named by their ids.
    pub(in crate::kafka) ids: BTreeMap<Name, TopicId>,
    refused: Vec<UnnamedTopic>,
}

impl Naming {
    /// Returns whether an id has stayed without a name because no leader confirms this node.
    pub(in crate::kafka) fn lacks_leader(&self) -> bool {
        self.refused.iter().any(|topic| topic.why.code == Code::NotLeaderOrFollower)
    }

    /// Names results as the request has named their topics, and adds those of the refused ones.
    pub(in crate::kafka) fn restore<T>(
        self,
        results: ByPartition<T>,
        refuse: impl Fn(&Refusal) -> T,
    ) -> ByPartition<T, TopicRef> {
        let named =
            results.into_iter().map(|(name, partitions)| match self.ids.get(name.as_str()) {
                Some(id) => (TopicRef::Id(*id), partitions),
                None => (TopicRef::Name(name), partitions),
            });
        let refused = self.refused.into_iter().map(|UnnamedTopic { id, partitions, why }| {
            let results = partitions.into_iter().map(|number| (number, refuse(&why)));
            (TopicRef::Id(id), results.collect())
        });
        named.chain(refused).collect()
    }
}

impl Client {
    /// Returns the mapping between the ids of topics and of streams. It changes when the cluster is
    /// restored or recovered.
    pub(in crate::kafka) fn topic_ids(&self) -> TopicIds {
        TopicIds::of_cluster(self.node().condition.borrow().cluster_id.unwrap_or_default())
    }

    /// Returns the topics of a request by their names. It asks the catalog only for those that
    /// `known` lacks.
    pub(in crate::kafka) async fn by_name<T>(
        &self,
        topics: ByPartition<T, TopicRef>,
        known: &mut TopicNames,
    ) -> NamedTopics<T> {
        let mut wanted = Vec::new();
        for (topic, _) in &topics {
            if let TopicRef::Id(id) = topic {
                wanted.push(*id);
            }
        }
        let is_certain = self.find_names(&wanted, known).await;
        let mut named = Vec::new();
        let mut naming = Naming::default();
        for (topic, partitions) in topics {
            let id = match topic {
                TopicRef::Name(name) => {
                    named.push((name, partitions));
                    continue;
                }
                TopicRef::Id(id) => id,
            };
            let why = match known.get(&id) {
                Some(name) if self.may_see(name) => {
                    naming.ids.insert(name.clone(), id);
                    named.push((name.to_string(), partitions));
                    continue;
                }
                // The usual message has the topic's name, which this client may not learn.
                Some(_) => {
                    Code::TopicAuthorizationFailed.because("use another token for this topic")
                }
                None if is_certain => unknown(&topic),
                None => Code::NotLeaderOrFollower.because("no leader confirms this node"),
            };
            let partitions = partitions.into_iter().map(|(number, _)| number).collect();
            naming.refused.push(UnnamedTopic { id, partitions, why });
        }
        if known.len() > REMEMBERED_MAX {
            known.clear();
        }
        NamedTopics { topics: named, naming }
    }

    /// Corrects the refusals for the ids of topics that were deleted after their names had been
    /// remembered.
    pub(in crate::kafka) async fn note_deleted_ids<T>(
        &self,
        results: &mut ByPartition<Result<T, Refusal>, TopicRef>,
    ) {
        let mut missing = Vec::new();
        for (topic, partitions) in results {
            let TopicRef::Id(id) = topic else { continue };
            for (_, result) in partitions {
                if let Err(why) = result
                    && why.code == Code::UnknownTopicOrPartition
                {
                    missing.push((*id, why));
                }
            }
        }
        let wanted = Vec::from_iter(missing.iter().map(|(id, _)| *id));
        let mut known = TopicNames::new();
        if self.find_names(&wanted, &mut known).await {
            for (id, why) in missing.into_iter().filter(|(id, _)| !known.contains_key(id)) {
                *why = unknown(&TopicRef::Id(id));
            }
        }
    }

    /// Adds the names of these ids. Returns whether those that are still missing surely have no
    /// topic.
    async fn find_names(&self, wanted: &[TopicId], known: &mut TopicNames) -> bool {
        // Only an id that this node's catalog lacks is worth a read barrier.
        for is_linearizable in [false, true] {
            if wanted.iter().all(|id| known.contains_key(id)) {
                break;
            }
            let look = |catalog: &Catalog| {
                let ids = self.topic_ids();
                // The known ids are looked up again. That drops those of deleted topics, so that no
                // name has two ids.
                let all = known.keys().chain(wanted);
                all.filter_map(|id| Some((*id, catalog.topic_name(ids.stream_id(*id)?)?.clone())))
                    .collect()
            };
            match self.node().inspect(is_linearizable, Instant::now() + BARRIER_TIMEOUT, look).await
            {
                Ok(found) => *known = found,
                Err(_) => return false,
            }
        }
        true
    }
}
