//! Asks for the nodes. The response is that of `Metadata` without the topics.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::cluster::Metadata;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] =
    &[Code::RequestTimedOut, Code::MismatchedEndpointType, Code::UnsupportedEndpointType];

/// A question about the nodes alone.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct DescribeCluster {
    /// Whether the client asks what it may do with the cluster.
    pub with_operations: bool,
    /// The kind of the nodes, such as [`Self::BROKERS`].
    pub endpoint_type: i8,
}

impl DescribeCluster {
    /// The kind of the nodes that serve clients.
    pub const BROKERS: i8 = 1;
    /// The kind of the nodes that only hold Kafka's metadata.
    pub const CONTROLLERS: i8 = 2;

    fn decode(r: &mut Reader) -> Option<Self> {
        let with_operations = r.bool()?;
        Some(Self {
            with_operations,
            endpoint_type: if r.version >= 1 { r.i8()? } else { Self::BROKERS },
        })
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeCluster(DescribeCluster::decode(r)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<Metadata, Refusal>) -> &'w mut Writer {
    let none = Metadata::default();
    let Metadata { brokers, cluster_id, leader, operations, .. } = result.as_ref().unwrap_or(&none);
    w.throttle(0)
        .code_of(result)
        .message_of(result)
        .since(1, |w| w.i8(DescribeCluster::BROKERS))
        .string(cluster_id.as_deref().unwrap_or_default())
        .i32(leader.unwrap_or(-1))
        .structs(brokers, |w, broker| {
            let rack = None;
            let is_fenced = false;
            broker.encode(w).nullable_string(rack).since(2, |w| w.bool(is_fenced))
        })
        .operations(*operations)
}
