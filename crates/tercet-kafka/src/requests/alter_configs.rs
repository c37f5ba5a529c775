//! Changes settings, in either of the two ways. The response has the result for each resource.
//!
//! The number in `throttle` is the first version of the message that has the field.

use super::Request;
use crate::admin::{Changes, Resource, SettingEdit, decode_edits};
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::NotController,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::TopicAuthorizationFailed,
    Code::ClusterAuthorizationFailed,
    Code::InvalidTopic,
    Code::UnknownTopicOrPartition,
    Code::InvalidConfig,
    Code::InvalidRequest,
    Code::PolicyViolation,
    Code::GroupAuthorizationFailed,
];

/// A change of the settings of a resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Alteration {
    /// The resource.
    pub resource: Resource,
    /// The changes.
    pub edits: Vec<SettingEdit>,
    /// Whether the other settings stay. Otherwise they get their defaults.
    pub is_incremental: bool,
}

pub(super) fn decode_alterations(
    r: &mut Reader,
    is_incremental: bool,
) -> Option<Changes<Alteration>> {
    let each = r.structs(|r| {
        let resource = Resource::decode(r)?;
        let edits = decode_edits(r, is_incremental)?;
        Some(Alteration { resource, edits, is_incremental })
    })?;
    Some(Changes { each, validate_only: r.bool()? })
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::AlterConfigs(decode_alterations(r, false)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    results: &[(Resource, Result<(), Refusal>)],
) -> &'w mut Writer {
    w.throttle(0).structs(results, |w, (resource, result)| {
        resource.encode(w.code_of(result).message_of(result))
    })
}
