//! The messages of consumer groups.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;

use crate::cluster::Operations;
use crate::code::{Code, code_of};
use crate::data::millis;
use crate::wire::{Reader, Topics, Writer};

/// The type of the protocol that consumers speak in their groups.
pub const CONSUMER: &str = "consumer";
/// The session timeouts that a member may choose.
pub const SESSION_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_mins(30);

/// The names of a member.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct MemberId {
    /// The name that the coordinator has given it; empty before that.
    pub id: String,
    /// The name that a static member keeps when it is restarted.
    pub instance: Option<String>,
}

impl MemberId {
    /// Takes the names. The second exists from a version on.
    pub(crate) fn decode(r: &mut Reader, since: i16) -> Option<Self> {
        Some(Self { id: r.string()?, instance: r.since(since, Reader::nullable_string)? })
    }

    fn encode<'w>(&self, w: &'w mut Writer, since: i16) -> &'w mut Writer {
        w.string(&self.id).since(since, |w| w.nullable_string(self.instance.as_deref()))
    }
}

/// A client's claim to be a member of a generation of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    /// The group.
    pub group: String,
    /// The generation, or -1 in a commit of a client that is no member.
    pub generation: i32,
    /// The member.
    pub member: MemberId,
}

impl Membership {
    pub(crate) fn decode(r: &mut Reader, instance_since: i16) -> Option<Self> {
        let (group, generation) = (r.string()?, r.i32()?);
        Some(Self { group, generation, member: MemberId::decode(r, instance_since)? })
    }
}

/// Takes an array of names with bytes. They are copied, because a group keeps them.
fn named_bytes(r: &mut Reader) -> Option<Vec<(String, Bytes)>> {
    r.structs(|r| Some((r.string()?, Bytes::copy_from_slice(&r.bytes()?))))
}

/// A request to join a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Join {
    /// The group.
    pub group: String,
    /// How long the member may be silent.
    pub session_timeout: Duration,
    /// How long it may take to join the next generation.
    pub rebalance_timeout: Duration,
    /// The member.
    pub member: MemberId,
    /// The type of the protocols, such as [`CONSUMER`].
    pub protocol_type: String,
    /// The ways to assign partitions that the member knows, the best first, each with its subscription.
    pub protocols: Vec<(String, Bytes)>,
    /// Whether a new dynamic member is first refused with its id, and then joins with it (KIP-394).
    pub requires_known_id: bool,
    /// Whether the client understands [`Joined::skips_assignment`] (KIP-814).
    pub may_skip_assignment: bool,
}

impl Join {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let (group, session_timeout) = (r.string()?, millis(r.i32()?));
        Some(Self {
            group,
            session_timeout,
            rebalance_timeout: if r.version >= 1 { millis(r.i32()?) } else { session_timeout },
            member: MemberId::decode(r, 5)?,
            protocol_type: r.string()?,
            protocols: named_bytes(r)?,
            requires_known_id: r.version >= 4,
            may_skip_assignment: r.version >= 9,
        })
    }

    /// Returns the topics to which a consumer subscribes, in order. Other members have none.
    pub fn topics(&self) -> Vec<String> {
        let topics = |(_, subscription): &(String, Bytes)| {
            let r = &mut Reader::new(subscription.clone());
            r.i16().and_then(|_version| r.array(Reader::string))
        };
        let first = self.protocols.first().filter(|_| self.protocol_type == CONSUMER);
        let mut topics = first.and_then(topics).unwrap_or_default();
        topics.sort_unstable();
        topics
    }
}

/// Returns the partitions in the assignment of a consumer, or none if the bytes are something else.
pub fn assigned(assignment: Bytes) -> Vec<(String, Vec<i32>)> {
    let topic = |r: &mut Reader| Some((r.string()?, r.array(Reader::i32)?));
    let r = &mut Reader::new(assignment);
    r.i16().and_then(|_version| r.array(topic)).unwrap_or_default()
}

/// A new generation of a group, as one member learns of it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Joined {
    /// The number of the generation.
    pub generation: i32,
    /// The type of the protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The id of the member that assigns the partitions.
    pub leader: String,
    /// Whether the leader is to send no assignments, because those of the group stay.
    pub skips_assignment: bool,
    /// The id of this member.
    pub id: String,
    /// For the leader: all members with their subscriptions.
    pub members: Vec<(MemberId, Bytes)>,
}

/// The refusal of a [`Join`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NotJoined {
    /// The reason.
    pub code: Code,
    /// The id of the member, or empty. With [`Code::MemberIdRequired`] it is the one to join with.
    pub id: String,
}

impl From<Code> for NotJoined {
    fn from(code: Code) -> Self {
        Self { code, id: String::new() }
    }
}

pub(crate) fn encode_joined<'w>(
    w: &'w mut Writer,
    result: &Result<Joined, NotJoined>,
) -> &'w mut Writer {
    let (code, id) = match result {
        Ok(joined) => (Code::None, &joined.id),
        Err(refusal) => (refusal.code, &refusal.id),
    };
    let joined = result.as_ref().ok();
    w.throttle(2)
        .code(code)
        .i32(joined.map_or(-1, |it| it.generation))
        .since(7, |w| w.nullable_string(joined.map(|it| it.protocol_type.as_str())))
        .nullable_since(7, joined.map(|it| it.protocol.as_str()))
        .string(joined.map_or("", |it| &it.leader))
        .since(9, |w| w.bool(joined.is_some_and(|it| it.skips_assignment)))
        .string(id)
        .structs(joined.map_or(&[][..], |it| &it.members), |w, (member, subscription)| {
            member.encode(w, 5).bytes(subscription)
        })
}

/// A member's request for its assignment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SyncRequest {
    /// The member.
    pub of: Membership,
    /// The type of the protocol that the member takes the group to have, if it says so.
    pub protocol_type: Option<String>,
    /// The protocol that the member takes the group to have, if it says so.
    pub protocol: Option<String>,
    /// From the leader of the group: the assignments of all members, by their ids.
    pub assignments: Vec<(String, Bytes)>,
}

impl SyncRequest {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        Some(Self {
            of: Membership::decode(r, 3)?,
            protocol_type: r.since(5, Reader::nullable_string)?,
            protocol: r.since(5, Reader::nullable_string)?,
            assignments: named_bytes(r)?,
        })
    }
}

/// The answer to a [`SyncRequest`].
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Synced {
    /// The type of the protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The member's assignment.
    pub assignment: Bytes,
}

pub(crate) fn encode_synced<'w>(
    w: &'w mut Writer,
    result: &Result<Synced, Code>,
) -> &'w mut Writer {
    let synced = result.as_ref().ok();
    w.throttle(1)
        .code(code_of(result))
        .since(5, |w| {
            w.nullable_string(synced.map(|it| it.protocol_type.as_str()))
                .nullable_string(synced.map(|it| it.protocol.as_str()))
        })
        .bytes(synced.map_or(&[][..], |it| &it.assignment))
}

pub(crate) fn decode_leavers(r: &mut Reader) -> Option<Vec<MemberId>> {
    let member = |r: &mut Reader| {
        let (member, _reason) = (MemberId::decode(r, 3)?, r.since(5, Reader::nullable_string)?);
        Some(member)
    };
    if r.version >= 3 { r.structs(member) } else { Some(vec![member(r)?]) }
}

pub(crate) fn encode_left<'w>(
    w: &'w mut Writer,
    result: &Result<Vec<(MemberId, Code)>, Code>,
) -> &'w mut Writer {
    let members = result.as_deref().unwrap_or_default();
    let code = match members {
        [(_, code)] if w.version < 3 => *code,
        _ => code_of(result),
    };
    w.throttle(1)
        .code(code)
        .since(3, |w| w.structs(members, |w, (member, code)| member.encode(w, 3).code(*code)))
}

/// The offset of a group in a partition.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Committed {
    /// The next offset to read, if there is one. A negative one is only stored: kafkajs means "earliest" by -2.
    pub offset: Option<i64>,
    /// The leader epoch that the client has given. It means nothing here.
    pub leader_epoch: Option<u32>,
    /// A text of the client.
    pub note: String,
}

pub(crate) fn decode_commits(r: &mut Reader) -> Option<Topics<Committed>> {
    if (2..=4).contains(&r.version) {
        let _retention = r.i64()?;
    }
    r.topics(|r| {
        let offset = Some(r.i64()?);
        let leader_epoch = r.since(6, |r| Some(r.i32()?.try_into().ok()))?;
        if r.version == 1 {
            let _time = r.i64()?;
        }
        Some(Committed { offset, leader_epoch, note: r.string()? })
    })
}

/// Takes the groups whose offsets are wanted. Before version 8 there is one.
pub(crate) fn decode_offset_fetch(r: &mut Reader) -> Option<Vec<(String, Option<Topics<()>>)>> {
    let group = |r: &mut Reader| {
        let name = r.string()?;
        // Only members of the new group protocol (KIP-848) name themselves.
        let (_member, _epoch) = (r.since(9, Reader::nullable_string)?, r.since(9, Reader::i32)?);
        Some((name, r.selection()?))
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
    pub topics: Topics<Result<Option<Committed>, Code>>,
}

impl Offsets {
    fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.topics(&self.topics, |w, result| {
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

pub(crate) fn encode_offsets<'w>(w: &'w mut Writer, groups: &[Offsets]) -> &'w mut Writer {
    if w.version >= 8 {
        return w.throttle(3).structs(groups, |w, it| it.encode(w.string(&it.group)));
    }
    groups.first().expect("such a request names one group").encode(w.throttle(3))
}

/// The type of all groups: they do not speak the new group protocol (KIP-848).
const CLASSIC: &str = "classic";

/// The groups that a client wants listed. An empty list allows all.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Filter {
    /// Their states.
    pub states: Vec<String>,
    /// Their types.
    pub types: Vec<String>,
}

impl Filter {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let words = |r: &mut Reader| r.array(Reader::string);
        Some(Self { states: r.since(4, words)?, types: r.since(5, words)? })
    }

    /// Returns whether a group in this state is wanted.
    pub fn allows(&self, state: &str) -> bool {
        let has = |words: &[String], word| {
            words.is_empty() || words.iter().any(|it| it.trim().eq_ignore_ascii_case(word))
        };
        has(&self.states, state) && has(&self.types, CLASSIC)
    }
}

/// A group in a list.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// Its name.
    pub group: String,
    /// The type of its protocol.
    pub protocol_type: String,
    /// Kafka's word for its state, such as `Stable`.
    pub state: &'static str,
}

pub(crate) fn encode_listed<'w>(
    w: &'w mut Writer,
    result: &Result<Vec<Listed>, Code>,
) -> &'w mut Writer {
    w.throttle(1).code(code_of(result)).structs(result.as_deref().unwrap_or_default(), |w, it| {
        w.string(&it.group)
            .string(&it.protocol_type)
            .since(4, |w| w.string(it.state))
            .since(5, |w| w.string(CLASSIC))
    })
}

/// A group, for people and tools.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Description {
    /// Kafka's word for its state, such as `Stable`.
    pub state: &'static str,
    /// The type of its protocol.
    pub protocol_type: String,
    /// The chosen protocol.
    pub protocol: String,
    /// The members.
    pub members: Vec<MemberDescription>,
    /// The client's permissions for the group, if it has asked for them.
    pub operations: Option<Operations>,
}

/// A member in a [`Description`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MemberDescription {
    /// Its names.
    pub member: MemberId,
    /// The name that its client has given itself.
    pub client_id: String,
    /// The address of that client.
    pub host: String,
    /// Its subscription.
    pub subscription: Bytes,
    /// Its assignment.
    pub assignment: Bytes,
}

pub(crate) fn encode_descriptions<'w>(
    w: &'w mut Writer,
    groups: &[(String, Result<Description, Code>)],
) -> &'w mut Writer {
    let none = Description::default();
    w.throttle(1).structs(groups, |w, (name, result)| {
        let Description { state, protocol_type, protocol, members, operations } =
            result.as_ref().unwrap_or(&none);
        w.code(code_of(result))
            .string(name)
            .string(state)
            .string(protocol_type)
            .string(protocol)
            .structs(members, |w, it| {
                let w = it.member.encode(w, 4).string(&it.client_id).string(&it.host);
                w.bytes(&it.subscription).bytes(&it.assignment)
            })
            .since(3, |w| w.operations(*operations))
    })
}
