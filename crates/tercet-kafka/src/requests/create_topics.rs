//! Creates topics. The response has the result for each topic.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::admin::{Changes, Setting, SettingEdit, decode_edits};
use crate::code::{Code, Refusal};
use crate::wire::{Reader, TopicId, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`. It retries `NotController`, and hands the others to
/// the program.
pub(super) const CODES: &[Code] = &[
    Code::NotController,
    Code::RequestTimedOut,
    Code::KafkaStorageError,
    Code::TopicAuthorizationFailed,
    Code::InvalidTopic,
    Code::TopicAlreadyExists,
    Code::InvalidPartitions,
    Code::InvalidReplicationFactor,
    Code::InvalidReplicaAssignment,
    Code::InvalidConfig,
    Code::InvalidRequest,
    Code::PolicyViolation,
];

/// A topic to create.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NewTopic {
    /// The name.
    pub name: String,
    /// The number of partitions, or -1 for the default.
    pub partitions: i32,
    /// The number of replicas, or -1 for the default.
    pub replicas: i16,
    /// The nodes of each partition, if the client chooses them.
    pub assignments: Vec<(i32, Vec<i32>)>,
    /// The settings.
    pub configs: Vec<SettingEdit>,
}

fn decode_new_topics(r: &mut Reader) -> Option<Changes<NewTopic>> {
    let each = r.structs(|r| {
        Some(NewTopic {
            name: r.string()?,
            partitions: r.i32()?,
            replicas: r.i16()?,
            assignments: r.partitions(|r| r.array(Reader::i32))?,
            configs: decode_edits(r, false)?,
        })
    })?;
    let _timeout = r.i32()?;
    Some(Changes { each, validate_only: r.since(1, Reader::bool)? })
}

/// A topic that was created, or would be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Created {
    /// Its id; [`TopicId::NONE`] if it was only checked.
    pub id: TopicId,
    /// The number of its partitions.
    pub partitions: i32,
    /// The number of its replicas.
    pub replicas: i16,
    /// Its settings.
    pub settings: Vec<Setting>,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::CreateTopics(decode_new_topics(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    results: &[(String, Result<Created, Refusal>)],
) -> &'w mut Writer {
    let none = Created { id: TopicId::NONE, partitions: -1, replicas: -1, settings: Vec::new() };
    w.throttle(2).structs(results, |w, (name, result)| {
        let Created { id, partitions, replicas, settings } = result.as_ref().unwrap_or(&none);
        w.string(name)
            .since(7, |w| w.topic_id(*id))
            .code_of(result)
            .since(1, |w| w.message_of(result))
            .since(5, |w| {
                w.i32(*partitions).i16(*replicas).structs(settings, |w, setting| setting.encode(w))
            })
    })
}
