//! Asks for the partitions that are being moved to other nodes. Tercet moves none, so the
//! response is an empty list, or a refusal if the client lacks the right.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[Code::NotController, Code::ClusterAuthorizationFailed];

pub(super) fn decode(_: &mut Reader) -> Option<Request> {
    Some(Request::ListPartitionReassignments)
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<(), Refusal>) -> &'w mut Writer {
    w.throttle(0).code_of(result).message_of(result).empty_array()
}
