//! The types of the requests of consumer groups, and the fields that they share.

use std::ops::RangeInclusive;
use std::time::Duration;

use bytes::Bytes;

pub use crate::requests::consumer_group_describe::{ConsumerDescription, ConsumerGroupDescription};
pub use crate::requests::consumer_group_heartbeat::{Assigned, ConsumerHeartbeat};
pub use crate::requests::describe_groups::{GroupDescription, MemberDescription};
pub use crate::requests::join_group::{Join, Joined, NotJoined};
pub use crate::requests::list_groups::{GroupFilter, ListedGroup};
pub use crate::requests::offset_fetch::Offsets;
pub use crate::requests::sync_group::{SyncRequest, SyncResponse};
use crate::wire::{Reader, Writer};

/// The type of the protocol that consumers speak in their groups.
pub const CONSUMER: &str = "consumer";
/// That of share groups.
pub const SHARE: &str = "share";
/// The session timeouts that a member may choose.
pub const SESSION_TIMEOUTS: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_mins(30);

/// The settings of a group that the consumer protocol obeys, with their defaults.
pub const SESSION_TIMEOUT: (&str, Duration) =
    ("consumer.session.timeout.ms", Duration::from_secs(45));
/// See [`SESSION_TIMEOUT`].
pub const HEARTBEAT_INTERVAL: (&str, Duration) =
    ("consumer.heartbeat.interval.ms", Duration::from_secs(5));

/// The same for a share group.
pub const SHARE_SESSION_TIMEOUT: &str = "share.session.timeout.ms";
/// See [`SHARE_SESSION_TIMEOUT`].
pub const SHARE_HEARTBEAT_INTERVAL: &str = "share.heartbeat.interval.ms";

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

    pub(crate) fn encode<'w>(&self, w: &'w mut Writer, since: i16) -> &'w mut Writer {
        w.string(&self.id).since(since, |w| w.nullable_string(self.instance.as_deref()))
    }
}

/// A client's claim to be a member of a generation of a group.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Membership {
    /// The group.
    pub group: String,
    /// The generation or the member epoch, or -1 in a commit of a client that is no member.
    pub generation: i32,
    /// The member.
    pub member: MemberId,
}

impl Membership {
    pub(crate) fn decode(r: &mut Reader, instance_since: i16) -> Option<Self> {
        let group = r.string()?;
        let generation = r.i32()?;
        Some(Self { group, generation, member: MemberId::decode(r, instance_since)? })
    }
}

/// Takes an array of names with bytes. They are copied, because a group keeps them.
pub(crate) fn named_bytes(r: &mut Reader) -> Option<Vec<(String, Bytes)>> {
    r.structs(|r| Some((r.string()?, Bytes::copy_from_slice(&r.bytes()?))))
}

/// Numbers of partitions, by the id that partition 0 of their topic has as a stream.
pub type Partitions = Vec<(u64, Vec<i32>)>;

/// The offset of a group in a partition.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct CommittedOffset {
    /// The next offset to read, if there is one. A negative one is only stored: kafkajs means
    /// "earliest" by -2.
    pub offset: Option<i64>,
    /// The leader epoch that the client has given. It means nothing here.
    pub leader_epoch: Option<u32>,
    /// A text of the client.
    pub note: String,
}
