//! Asks for offsets of groups: for all of a group's, if it has no list of topics. The flag says
//! that an offset which an open transaction would move is to be refused. The response has the
//! offsets of each group of the request.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::code::{Code, code_of};
use crate::groups::CommittedOffset;
use crate::wire::{ByPartition, Reader, TopicRef, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `ConsumerCoordinator`. Its older releases end at
/// `CoordinatorNotAvailable`.
pub(super) const CODES: &[Code] = &[
    Code::NotCoordinator,
    Code::CoordinatorLoadInProgress,
    Code::GroupAuthorizationFailed,
    Code::TopicAuthorizationFailed,
    Code::UnknownTopicOrPartition,
    Code::InvalidGroupId,
    Code::UnstableOffsetCommit,
    Code::UnknownTopicId,
];

/// The groups of a request, each with its partitions unless all are wanted.
pub type WantedOffsets = Vec<(String, Option<ByPartition<(), TopicRef>>)>;

/// Takes the groups whose offsets are wanted. Before version 8 there is one.
fn decode_offset_fetch(r: &mut Reader) -> Option<WantedOffsets> {
    let group = |r: &mut Reader| {
        let name = r.string()?;
        // Only members of the new group protocol (KIP-848) name themselves. The answer is true for
        // any epoch.
        let _member = r.since(9, Reader::nullable_string)?;
        let _epoch = r.since(9, Reader::i32)?;
        let ids_since = 10;
        let topic =
            |r: &mut Reader| Some((r.topic(ids_since)?, r.array(|r| Some((r.i32()?, ())))?));
        Some((name, r.nullable_structs(topic)?))
    };
    if r.version >= 8 { r.structs(group) } else { Some(vec![group(r)?]) }
}

/// The offsets of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Offsets {
    /// The group.
    pub group: String,
    /// The result for the group. Version 1 repeats an error in each of `topics`.
    pub code: Code,
    /// The offsets.
    pub topics: ByPartition<Result<Option<CommittedOffset>, Code>, TopicRef>,
}

impl Offsets {
    fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.topics_or_ids(&self.topics, |w, result| {
            let found = result.as_ref().ok().and_then(Option::as_ref);
            let code =
                if w.version < 2 && self.code != Code::None { self.code } else { code_of(result) };
            let leader_epoch = found.and_then(|found| found.leader_epoch);
            w.i64(found.and_then(|found| found.offset).unwrap_or(-1))
                .since(5, |w| w.i32(leader_epoch.map_or(-1, u32::cast_signed)))
                .string(found.map_or("", |found| &found.note))
                .code(code)
        })
        .since(2, |w| w.code(self.code))
    }
}

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::OffsetFetch(decode_offset_fetch(r)?, r.since(7, Reader::bool)?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, groups: &[Offsets]) -> &'w mut Writer {
    if w.version >= 8 {
        return w
            .throttle(3)
            .structs(groups, |w, offsets| offsets.encode(w.string(&offsets.group)));
    }
    groups.first().expect("such a request names one group").encode(w.throttle(3))
}
