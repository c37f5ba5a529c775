//! Deletes topics. The response has the result for each topic.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, TopicId, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::NotController,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::UnknownTopicId,
    Code::InvalidRequest,
    Code::PolicyViolation,
];

/// A topic to delete. A valid request has either the name or the id, and its response has both.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Deletion {
    /// The name.
    pub name: Option<String>,
    /// The id, or [`TopicId::NONE`].
    pub id: TopicId,
}

fn decode_deletions(r: &mut Reader) -> Option<Vec<Deletion>> {
    if r.version >= 6 {
        return r.structs(|r| Some(Deletion { name: r.nullable_string()?, id: r.topic_id()? }));
    }
    r.array(|r| Some(Deletion { name: Some(r.string()?), id: TopicId::NONE }))
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DeleteTopics(decode_deletions(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    results: &[(Deletion, Result<(), Refusal>)],
) -> &'w mut Writer {
    w.throttle(1).structs(results, |w, (Deletion { name, id }, result)| {
        w.nullable_since(6, name.as_deref())
            .since(6, |w| w.topic_id(*id))
            .code_of(result)
            .since(5, |w| w.message_of(result))
    })
}
