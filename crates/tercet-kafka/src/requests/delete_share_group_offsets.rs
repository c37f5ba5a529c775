//! Lets a share group without members forget these topics.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
pub(super) use super::describe_share_group_offsets::CODES;
use crate::code::Refusal;
use crate::wire::{Reader, TopicId, Writer};

/// The result for each topic.
pub type Deleted = Vec<(String, Result<TopicId, Refusal>)>;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DeleteShareGroupOffsets(r.string()?, r.structs(Reader::string)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<Deleted, Refusal>) -> &'w mut Writer {
    let topics = result.as_deref().unwrap_or_default();
    w.throttle(0).refusal(result.as_ref().err()).structs(topics, |w, (name, deleted)| {
        w.string(name)
            .topic_id(*deleted.as_ref().unwrap_or(&TopicId::NONE))
            .refusal(deleted.as_ref().err())
    })
}
