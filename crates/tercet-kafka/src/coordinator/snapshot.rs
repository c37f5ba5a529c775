//! The members of a group as they are stored. The catalog holds the generation and the type of the protocol.
//!
//! ```text
//!  snapshot   version u8 = 1 | cluster generation u64 | phase u8 | protocol | leader | list of members
//!  member     id | has instance u8 | [instance] | client id | host | client name | list of prefixes
//!             | session timeout u32 | rebalance timeout u32 | list of (protocol, subscription)
//!             | list of (topic, has id u8, [id u64]) | assignment
//! ```
//! Numbers are little-endian, and timeouts are in milliseconds. Texts, bytes and lists begin with their
//! length as a `u32`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::io::Rights;

const VERSION: u8 = 1;
/// The most bytes for the members of a group, and the most for their assignments.
pub const GROUP_BYTES_MAX: usize = 4 << 20;
/// The most protocols that a member may offer.
pub(super) const PROTOCOLS_MAX: usize = 16;
/// The overhead that is charged for a member, and for each element of its lists. It is their overhead in
/// memory, which exceeds their framing here.
const MEMBER_BYTES: usize = 1024;
pub(super) const ELEMENT_BYTES: usize = 64;

/// The part of a group with members that outlives the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The generation of the cluster that has stored it.
    pub cluster_generation: u64,
    /// The state of the group.
    pub phase: Phase,
    /// The protocol of the latest generation.
    pub protocol: String,
    /// The id of the member that assigns. While the group prepares a rebalance, that member may have left.
    pub leader: String,
    /// The members in the order in which they came, each with its id and its assignment. There is one at least.
    pub members: Vec<(String, Profile, Bytes)>,
}

/// The states of a group with members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The members must join again.
    Preparing = 1,
    /// The members have joined, and wait for the leader's assignments.
    Completing = 2,
    /// The members have their assignments.
    Stable = 3,
}

/// The settings and subscriptions with which a member has joined.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Profile {
    /// The name that a static member keeps when it is restarted.
    pub instance: Option<String>,
    /// The name that its client has given itself.
    pub client_id: String,
    /// The address of its client.
    pub host: String,
    /// The permissions of its client.
    pub rights: Rights,
    /// How long it may be silent.
    pub session_timeout: Duration,
    /// How long it may take to join the next generation.
    pub rebalance_timeout: Duration,
    /// The protocols that it knows, the best first, each with its subscription.
    pub protocols: Vec<(String, Bytes)>,
    /// The topics that it reads, each with its id if it existed.
    pub topics: BTreeMap<String, Option<u64>>,
}

impl Profile {
    /// Returns whether the member has joined with an earlier topic of this name. Ids only grow.
    pub(super) fn had_older(&self, topic: &str, id: u64) -> bool {
        self.topics.get(topic).copied().flatten().is_some_and(|old| old < id)
    }

    pub(super) fn subscription(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, bytes)| bytes)
    }

    /// Returns the bytes that a member with this id counts, in memory and towards [`GROUP_BYTES_MAX`].
    pub(super) fn bytes(&self, id: &str) -> usize {
        let instance = self.instance.as_deref().unwrap_or_default();
        let texts = [id, instance, &self.client_id, &self.host, &self.rights.name];
        let elements = (self.protocols.iter().map(|(name, bytes)| name.len() + bytes.len()))
            .chain(self.topics.keys().chain(&self.rights.prefixes).map(String::len));
        MEMBER_BYTES
            + texts.map(str::len).iter().sum::<usize>()
            + elements.map(|bytes| ELEMENT_BYTES + bytes).sum::<usize>()
    }

    fn encode(&self, out: &mut Vec<u8>) {
        out.put_u8(self.instance.is_some().into());
        for text in self.instance.iter().chain([&self.client_id, &self.host, &self.rights.name]) {
            put_bytes(out, text);
        }
        put_list(out, self.rights.prefixes.iter(), put_bytes);
        for timeout in [self.session_timeout, self.rebalance_timeout] {
            out.put_u32_le(timeout.as_millis().try_into().unwrap_or(u32::MAX));
        }
        put_list(out, self.protocols.iter(), |out, (name, subscription)| {
            put_bytes(out, name);
            put_bytes(out, subscription);
        });
        put_list(out, self.topics.iter(), |out, (name, id)| {
            put_bytes(out, name);
            out.put_u8(id.is_some().into());
            out.extend(id.iter().flat_map(|id| id.to_le_bytes()));
        });
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let millis =
            |rest: &mut &[u8]| Some(Duration::from_millis(rest.try_get_u32_le().ok()?.into()));
        let topic = |rest: &mut &[u8]| {
            Some((get_text(rest)?, get_option(rest, |rest| rest.try_get_u64_le().ok())?))
        };
        Some(Self {
            instance: get_option(rest, get_text)?,
            client_id: get_text(rest)?,
            host: get_text(rest)?,
            rights: Rights { name: get_text(rest)?, prefixes: get_list(rest, get_text)? },
            session_timeout: millis(rest)?,
            rebalance_timeout: millis(rest)?,
            protocols: get_list(rest, |rest| Some((get_text(rest)?, get_bytes(rest)?)))?,
            topics: get_list(rest, topic)?,
        })
    }
}

impl Snapshot {
    /// Returns the bytes to store.
    pub fn encode(&self) -> Bytes {
        assert!(self.is_sound(), "a group is sound when it is stored");
        let mut out = vec![VERSION];
        out.put_u64_le(self.cluster_generation);
        out.put_u8(self.phase as u8);
        put_bytes(&mut out, &self.protocol);
        put_bytes(&mut out, &self.leader);
        put_list(&mut out, self.members.iter(), |out, (id, profile, assignment)| {
            put_bytes(out, id);
            profile.encode(out);
            put_bytes(out, assignment);
        });
        out.into()
    }

    /// Returns `None` unless the bytes are a group that the coordinator can continue.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        rest.try_get_u8().ok().filter(|version| *version == VERSION)?;
        let (cluster_generation, phase) = (rest.try_get_u64_le().ok()?, rest.try_get_u8().ok()?);
        let phases = [Phase::Preparing, Phase::Completing, Phase::Stable];
        let member =
            |rest: &mut &[u8]| Some((get_text(rest)?, Profile::decode(rest)?, get_bytes(rest)?));
        let snapshot = Self {
            cluster_generation,
            phase: phases.into_iter().find(|it| *it as u8 == phase)?,
            protocol: get_text(rest)?,
            leader: get_text(rest)?,
            members: get_list(rest, member)?,
        };
        (rest.is_empty() && snapshot.is_sound()).then_some(snapshot)
    }

    /// Returns whether the group keeps the invariants that the coordinator relies on.
    fn is_sound(&self) -> bool {
        let profiles = || self.members.iter().map(|(_, profile, _)| profile);
        let (mut ids, mut instances) = (BTreeSet::new(), BTreeSet::new());
        let is_common = |name: &str| profiles().all(|it| it.subscription(name).is_some());
        let Some(first) = profiles().next() else { return false };
        self.members.iter().all(|(id, ..)| !id.is_empty() && ids.insert(id))
            && profiles().flat_map(|it| &it.instance).all(|instance| instances.insert(instance))
            && profiles().all(|it| it.protocols.len() <= PROTOCOLS_MAX)
            && match self.phase {
                Phase::Preparing => first.protocols.iter().any(|(name, _)| is_common(name)),
                Phase::Completing | Phase::Stable => {
                    ids.contains(&self.leader) && is_common(&self.protocol)
                }
            }
    }
}

fn put_length(out: &mut Vec<u8>, length: usize) {
    out.put_u32_le(length.try_into().expect("the size of a group is limited"));
}

fn put_bytes(out: &mut Vec<u8>, bytes: impl AsRef<[u8]>) {
    put_length(out, bytes.as_ref().len());
    out.put_slice(bytes.as_ref());
}

fn put_list<T>(
    out: &mut Vec<u8>,
    elements: impl ExactSizeIterator<Item = T>,
    put: impl Fn(&mut Vec<u8>, T),
) {
    put_length(out, elements.len());
    elements.for_each(|element| put(out, element));
}

fn get_slice<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = rest.try_get_u32_le().ok()?;
    rest.split_off(..length as usize)
}

/// Copies the bytes, or one member would keep the whole record in memory.
fn get_bytes(rest: &mut &[u8]) -> Option<Bytes> {
    get_slice(rest).map(Bytes::copy_from_slice)
}

fn get_text(rest: &mut &[u8]) -> Option<String> {
    str::from_utf8(get_slice(rest)?).ok().map(str::to_owned)
}

fn get_option<T>(rest: &mut &[u8], get: impl Fn(&mut &[u8]) -> Option<T>) -> Option<Option<T>> {
    match rest.try_get_u8().ok()? {
        0 => Some(None),
        1 => get(rest).map(Some),
        _ => None,
    }
}

fn get_list<T, C: FromIterator<T>>(
    rest: &mut &[u8],
    get: impl Fn(&mut &[u8]) -> Option<T>,
) -> Option<C> {
    (0..rest.try_get_u32_le().ok()?).map(|_| get(rest)).collect()
}
