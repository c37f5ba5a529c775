//! The messages of consumer groups.

use std::time::Duration;

use bytes::Bytes;

use crate::cluster::NO_OPERATIONS;
use crate::code::Code;
use crate::data::millis;
use crate::wire::{Reader, Topics, Writer};

/// The type of the protocol that consumers speak in their groups.
pub const CONSUMER: &str = "consumer";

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
    fn decode(r: &mut Reader, since: i16) -> Option<Self> {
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
pub(crate) fn named_bytes(r: &mut Reader) -> Option<Vec<(String, Bytes)>> {
    r.array(|r| Some((r.string()?, Bytes::copy_from_slice(&r.bytes()?))))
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

/// A new generation of a group, as one member learns of it.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Joined {
    /// The number of the generation.
    pub generation: i32,
    /// The chosen protocol.
    pub protocol: String,
    /// The id of the member that assigns the partitions.
    pub leader: String,
    /// The id of this member.
    pub id: String,
    /// For the leader: all members with their subscriptions.
    pub members: Vec<(MemberId, Bytes)>,
}

pub(crate) fn encode_joined<'w>(
    w: &'w mut Writer,
    result: &Result<Joined, Code>,
) -> &'w mut Writer {
    let none = Joined { generation: -1, ..Joined::default() };
    let Joined { generation, protocol, leader, id, members } = result.as_ref().unwrap_or(&none);
    w.throttle(2)
        .code(code_of(result))
        .i32(*generation)
        .string(protocol)
        .string(leader)
        .string(id)
        .array(members, |w, (member, subscription)| member.encode(w, 5).bytes(subscription))
}

fn code_of<T>(result: &Result<T, Code>) -> Code {
    result.as_ref().err().copied().unwrap_or(Code::None)
}

pub(crate) fn decode_leavers(r: &mut Reader) -> Option<Vec<MemberId>> {
    let member = |r: &mut Reader| MemberId::decode(r, 3);
    if r.version >= 3 { r.array(member) } else { Some(vec![member(r)?]) }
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
        .since(3, |w| w.array(members, |w, (member, code)| member.encode(w, 3).code(*code)))
}

/// The offset of a group in a partition.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Committed {
    /// The next offset to read. A client commits a negative one, here `None`, to forget it.
    pub offset: Option<u64>,
    /// A text of the client.
    pub note: String,
}

pub(crate) fn decode_commits(r: &mut Reader) -> Option<Topics<Committed>> {
    if r.version <= 4 {
        let _retention = r.i64()?;
    }
    r.topics(|r| {
        let (offset, _leader_epoch) = (r.i64()?.try_into().ok(), r.since(6, Reader::i32)?);
        Some(Committed { offset, note: r.string()? })
    })
}

pub(crate) fn encode_offsets<'w>(
    w: &'w mut Writer,
    code: Code,
    topics: &Topics<Result<Option<Committed>, Code>>,
) -> &'w mut Writer {
    w.throttle(3)
        .topics(topics, |w, result| {
            let found = result.as_ref().ok().and_then(Option::as_ref);
            w.number(found.and_then(|found| found.offset))
                .since(5, |w| w.i32(-1))
                .string(found.map_or("", |found| &found.note))
                .code(code_of(result))
        })
        .since(2, |w| w.code(code))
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
    w.throttle(1).array(groups, |w, (name, result)| {
        let Description { state, protocol_type, protocol, members } =
            result.as_ref().unwrap_or(&none);
        w.code(code_of(result))
            .string(name)
            .string(state)
            .string(protocol_type)
            .string(protocol)
            .array(members, |w, it| {
                let w = it.member.encode(w, 4).string(&it.client_id).string(&it.host);
                w.bytes(&it.subscription).bytes(&it.assignment)
            })
            .since(3, |w| w.i32(NO_OPERATIONS))
    })
}
