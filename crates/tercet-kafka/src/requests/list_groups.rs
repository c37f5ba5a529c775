//! Asks for the names of the groups, perhaps only of those with some states or types.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use tercet_streams::GroupKind;

use super::Request;
use crate::code::{Code, code_of};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] = &[
    Code::CoordinatorNotAvailable,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
];

/// The groups that a client wants listed. An empty list allows all.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct GroupFilter {
    /// Their states.
    pub states: Vec<String>,
    /// Their types.
    pub types: Vec<String>,
}

impl GroupFilter {
    fn decode(r: &mut Reader) -> Option<Self> {
        let words = |r: &mut Reader| r.array(Reader::string);
        Some(Self { states: r.since(4, words)?, types: r.since(5, words)? })
    }

    /// Returns whether a group in this state is wanted.
    pub fn allows(&self, kind: GroupKind, state: &str) -> bool {
        let has = |words: &[String], word| {
            words.is_empty() || words.iter().any(|wanted| wanted.trim().eq_ignore_ascii_case(word))
        };
        has(&self.states, state) && has(&self.types, kind.name())
    }
}

/// A group in a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ListedGroup {
    /// Its name.
    pub group: String,
    /// The type of its protocol.
    pub protocol_type: String,
    /// Its kind.
    pub kind: GroupKind,
    /// Kafka's word for its state, such as `Stable`.
    pub state: &'static str,
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::ListGroups(GroupFilter::decode(r)?))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<Vec<ListedGroup>, Code>,
) -> &'w mut Writer {
    let groups = result.as_deref().unwrap_or_default();
    w.throttle(1).code(code_of(result)).structs(groups, |w, listed| {
        w.string(&listed.group)
            .string(&listed.protocol_type)
            .since(4, |w| w.string(listed.state))
            .since(5, |w| w.string(listed.kind.name()))
    })
}
