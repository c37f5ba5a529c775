//! Lets a share group without members begin again at these offsets.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
pub(super) use super::describe_share_group_offsets::CODES;
use super::describe_share_group_offsets::{Results, put_results};
use crate::code::Refusal;
use crate::wire::{Reader, Writer};

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::AlterShareGroupOffsets(r.string()?, r.topics(Reader::i64)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<Results<()>, Refusal>,
) -> &'w mut Writer {
    put_results(w.throttle(0).refusal(result.as_ref().err()), result, |w, _| w)
}
