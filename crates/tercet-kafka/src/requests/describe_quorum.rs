//! Asks for the state of Raft. Kafka calls that log partition 0 of `__cluster_metadata`.
//!
//! The number in `since` is the first version of the message that has the field.

use super::Request;
use crate::cluster::Broker;
use crate::code::{Code, Refusal};
use crate::wire::{ByPartition, Reader, TopicId, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] =
    &[Code::NotLeaderOrFollower, Code::ClusterAuthorizationFailed, Code::UnknownTopicOrPartition];

/// The topic that a request must name.
pub const TOPIC: &str = "__cluster_metadata";

/// The log as its leader sees it. Indexes count from 1, so the last index is Kafka's end offset.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Quorum {
    /// The leader.
    pub leader: i32,
    /// Its term.
    pub term: i32,
    /// The last committed index.
    pub commit: u64,
    /// The voters.
    pub voters: Vec<QuorumMember>,
    /// The learners.
    pub observers: Vec<QuorumMember>,
}

/// A member of a [`Quorum`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumMember {
    /// Its slot.
    pub id: i32,
    /// The last index that it is known to have.
    pub last: Option<u64>,
    /// The present time in milliseconds since 1970, if it answers.
    pub heard_ms: Option<u64>,
    /// The same, if it also has all that is committed.
    pub caught_up_ms: Option<u64>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeQuorum(r.topics(|_| Some(()))?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    topics: &ByPartition<Result<Quorum, Refusal>>,
    nodes: &[Broker],
) -> &'w mut Writer {
    let none = Quorum::default();
    w.code(Code::None).since(2, |w| w.nullable_string(None)).topics(topics, |w, result| {
        let Quorum { leader, term, commit, voters, observers } = result.as_ref().unwrap_or(&none);
        w.code_of(result)
            .since(2, |w| w.message_of(result))
            .i32(*leader)
            .i32(*term)
            .number(Some(*commit));
        [voters, observers].into_iter().fold(w, |w, replicas| {
            w.structs(replicas, |w, replica| {
                w.i32(replica.id)
                    .since(2, |w| w.topic_id(TopicId::NONE))
                    .number(replica.last)
                    .since(1, |w| w.number(replica.heard_ms).number(replica.caught_up_ms))
            })
        })
    });
    w.since(2, |w| {
        w.structs(nodes, |w, node| {
            // Each node has a list of one listener.
            w.i32(node.id)
                .length(Some(1))
                .string("PEER")
                .string(&node.host)
                .i16(node.port.cast_signed())
                .tags()
        })
    })
}
