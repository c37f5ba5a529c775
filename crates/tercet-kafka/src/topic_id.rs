//! The ids of topics in Kafka's protocol, which have 16 bytes:
//!
//! ```text
//!  0 | the first 62 bits of the cluster's id | 1 | the id of the stream of partition 0 (64 bits)
//! ```
//! A restore or a recovery begins a new *generation* of the cluster, with another id. So clients
//! notice a topic that was created again, restored or recovered.

use crate::TopicId;

/// The ids of the topics of one generation. It holds their common first half, followed by zeros.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicIds(u128);

impl TopicIds {
    /// Kafka reserves the ids 0 and 1, so one bit is always set. The first bit is always clear,
    /// because Kafka's tools would take an id whose Base64 begins with `-` for an option.
    pub const fn of_cluster(cluster_id: u128) -> Self {
        Self((cluster_id >> 65 | 1) << 64)
    }

    /// Returns the id of the topic whose partition 0 is the stream with this id.
    pub fn topic_id(self, stream_id: u64) -> TopicId {
        TopicId(self.0 | u128::from(stream_id))
    }

    /// Returns the id of the stream of partition 0, or `None` if the topic is not of this
    /// generation.
    pub fn stream_id(self, id: TopicId) -> Option<u64> {
        // The result fits into 64 bits only if the first halves are equal.
        (id.0 ^ self.0).try_into().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_is_not_reserved_and_names_a_stream_of_one_generation() {
        let other = TopicIds::of_cluster(7 << 100);
        for ids in [0, 1, u128::MAX].map(TopicIds::of_cluster) {
            for stream_id in [0, 1, u64::MAX] {
                let id = ids.topic_id(stream_id);
                assert!((2..1 << 127).contains(&id.0), "{id:?}");
                assert_eq!((ids.stream_id(id), other.stream_id(id)), (Some(stream_id), None));
            }
            assert_eq!(ids.stream_id(TopicId::NONE), None);
        }
    }
}
