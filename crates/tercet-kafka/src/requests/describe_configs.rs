//! Asks for the settings of *resources*: topics, brokers and groups. A setting's *synonyms* are the
//! values that its other sources have, such as its default.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::admin::{Resource, Setting};
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::RequestTimedOut,
    Code::TopicAuthorizationFailed,
    Code::ClusterAuthorizationFailed,
    Code::InvalidTopic,
    Code::UnknownTopicOrPartition,
    Code::InvalidRequest,
    Code::GroupAuthorizationFailed,
];

/// A question about settings.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribeConfigs {
    /// The resources, each with the names of the settings that are wanted. No name stands for all.
    pub resources: Vec<(Resource, Vec<String>)>,
    /// Whether [`Setting::synonyms`] are wanted.
    pub with_synonyms: bool,
}

impl DescribeConfigs {
    fn decode(r: &mut Reader) -> Option<Self> {
        let resources = r.structs(|r| Some((Resource::decode(r)?, r.array(Reader::string)?)))?;
        Some(Self { resources, with_synonyms: r.since(1, Reader::bool)? })
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::DescribeConfigs(DescribeConfigs::decode(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    results: &[(Resource, Result<Vec<Setting>, Refusal>)],
) -> &'w mut Writer {
    w.throttle(0).structs(results, |w, (resource, result)| {
        let w = resource.encode(w.code_of(result).message_of(result));
        w.structs(result.as_deref().unwrap_or_default(), |w, setting| {
            setting
                .encode(w)
                .since(1, |w| {
                    w.structs(&setting.synonyms, |w, (name, value, source)| {
                        w.string(name).string(value).i8(*source as i8)
                    })
                })
                // It has no documentation.
                .since(3, |w| w.i8(setting.value_type as i8).nullable_string(None))
        })
    })
}
