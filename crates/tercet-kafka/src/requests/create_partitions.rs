//! Adds partitions. The response has the result for each topic.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::admin::Changes;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::NotController,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::InvalidPartitions,
    Code::InvalidReplicaAssignment,
    Code::InvalidRequest,
    Code::PolicyViolation,
];

/// A topic that is to get more partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewPartitions {
    /// The name.
    pub name: String,
    /// The number of partitions afterwards.
    pub partitions: i32,
    /// The nodes of each new partition, if the client chooses them.
    pub assignments: Option<Vec<Vec<i32>>>,
}

fn decode_new_partitions(r: &mut Reader) -> Option<Changes<NewPartitions>> {
    let each = r.structs(|r| {
        Some(NewPartitions {
            name: r.string()?,
            partitions: r.i32()?,
            assignments: r.nullable_structs(|r| r.array(Reader::i32))?,
        })
    })?;
    let _timeout = r.i32()?;
    Some(Changes { each, validate_only: r.bool()? })
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::CreatePartitions(decode_new_partitions(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    results: &[(String, Result<(), Refusal>)],
) -> &'w mut Writer {
    w.throttle(0)
        .structs(results, |w, (name, result)| w.string(name).code_of(result).message_of(result))
}
