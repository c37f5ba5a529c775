//! The messages by which a client logs in, and finds the nodes and the topics.

use std::fmt;

use bytes::Bytes;

use crate::api::Api;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The value of "authorized operations" that says nothing.
pub(crate) const NO_OPERATIONS: i32 = i32::MIN;

/// The message of SASL PLAIN (RFC 4616).
#[derive(Clone, PartialEq, Eq)]
pub struct Login(pub Bytes);

impl Login {
    /// Returns the password, or `None` if this is no such message. The names before it mean nothing.
    pub fn password(&self) -> Option<&str> {
        std::str::from_utf8(&self.0).ok()?.splitn(3, '\0').nth(2)
    }
}

impl fmt::Debug for Login {
    /// Logs must not contain a token.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Login(..)")
    }
}

/// A question about the nodes and the topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetadataRequest {
    /// The topics; `None` for all.
    pub topics: Option<Vec<String>>,
    /// Whether missing topics are to be created.
    pub creates: bool,
}

impl MetadataRequest {
    pub(crate) fn decode(r: &mut Reader) -> Option<Self> {
        let topics = r.nullable_array(Reader::string)?;
        let topics = topics.filter(|topics| r.version > 0 || !topics.is_empty());
        Some(Self { topics, creates: r.version < 4 || r.bool()? })
    }
}

/// A node with its address for Kafka's clients.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Broker {
    /// The slot.
    pub id: i32,
    /// A name or an IP address, without brackets.
    pub host: String,
    /// The port.
    pub port: u16,
}

impl Broker {
    /// Returns the node with an address of the form `host:port`, or `None` for another text.
    pub fn at(id: i32, address: &str) -> Option<Self> {
        let (host, port) = address.rsplit_once(':')?;
        Some(Self { id, host: host.trim_matches(['[', ']']).to_owned(), port: port.parse().ok()? })
    }

    fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.i32(self.id).string(&self.host).i32(self.port.into())
    }
}

/// The nodes and the topics. All partitions have the same leader and the same replicas.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Metadata {
    /// The nodes that clients may use.
    pub brokers: Vec<Broker>,
    /// The id of the cluster.
    pub cluster_id: Option<String>,
    /// The leader, which is one of `brokers`.
    pub leader: Option<i32>,
    /// The voters.
    pub replicas: Vec<i32>,
    /// The voters that the answering node reaches.
    pub in_sync: Vec<i32>,
    /// The number of partitions of each topic.
    pub topics: Vec<(String, Result<u32, Code>)>,
}

impl Metadata {
    pub(crate) fn encode<'w>(&self, w: &'w mut Writer) -> &'w mut Writer {
        w.throttle(3)
            .array(&self.brokers, |w, broker| {
                broker.encode(w).since(1, |w| w.nullable_string(None))
            })
            .since(2, |w| w.nullable_string(self.cluster_id.as_deref()))
            .since(1, |w| w.i32(self.leader.unwrap_or(-1)))
            .array(&self.topics, |w, (name, count)| {
                let numbers: Vec<i32> = (0..).take(count.unwrap_or(0) as usize).collect();
                w.code(count.err().unwrap_or(Code::None))
                    .string(name)
                    .since(1, |w| w.bool(false))
                    .array(&numbers, |w, number| self.encode_partition(w, *number))
                    .since(8, |w| w.i32(NO_OPERATIONS))
            })
            .since(8, |w| w.i32(NO_OPERATIONS))
    }

    /// Without a leader epoch, clients do not ask whether the log was truncated. It never is.
    fn encode_partition<'w>(&self, w: &'w mut Writer, number: i32) -> &'w mut Writer {
        w.code(if self.leader.is_some() { Code::None } else { Code::LeaderNotAvailable })
            .i32(number)
            .i32(self.leader.unwrap_or(-1))
            .since(7, |w| w.i32(-1))
            .array(&self.replicas, |w, id| w.i32(*id))
            .array(&self.in_sync, |w, id| w.i32(*id))
            .since(5, |w| w.i32(0))
    }
}

pub(crate) fn encode_coordinator<'w>(
    w: &'w mut Writer,
    result: &Result<Broker, Refusal>,
) -> &'w mut Writer {
    let w = w.throttle(1).code_of(result).since(1, |w| w.message_of(result));
    match result {
        Ok(broker) => broker.encode(w),
        Err(_) => w.i32(-1).string("").i32(-1),
    }
}

pub(crate) fn encode_versions(w: &mut Writer) -> &mut Writer {
    let version = w.version;
    if version == 3 {
        // A compact array has its length plus one, and each structure ends with a count of tagged fields.
        w.code(Code::None).i8(i8::try_from(Api::ALL.len() + 1).expect("there are few"));
        for (api, versions) in Api::ALL {
            w.i16(api as i16).i16(*versions.start()).i16(*versions.end()).i8(0);
        }
        return w.throttle(0).i8(0);
    }
    // An unknown version is answered in version 0, so that the client can choose another.
    let is_known = (0..3).contains(&version);
    w.code(if is_known { Code::None } else { Code::UnsupportedVersion })
        .array(&Api::ALL, |w, (api, versions)| {
            w.i16(*api as i16).i16(*versions.start()).i16(*versions.end())
        });
    if is_known { w.throttle(1) } else { w }
}
