//! The members of a Kafka group as they are stored in the log, so that the next leader can go on
//! with them. The catalog holds the generation and the type of the protocol.
//!
//! ```text
//!  snapshot   version u8 = 1 | cluster generation u64 | phase u8 | protocol | leader | list of members
//!  member     id | has instance u8 | [instance] | client id | host | client name | list of prefixes
//!             | session timeout u32 | rebalance timeout u32 | list of (protocol, subscription)
//!             | list of (topic, has id u8, [id u64]) | assignment
//! ```
//! A group in which a member has epochs has version 2, which needs cluster version 5. It goes on:
//!
//! ```text
//!  for each member   [pattern] | [assignor u8] | [rack]
//!                    | [number u16 | epoch i32 | previous epoch i32 | is waiting + 2 × has left u8]
//!  then              [group epoch i32 | list of (topic id u64, name, list of partitions)]
//!  partition         [target u16] | [owner u16 | since i32 | is revoking u8]
//! ```
//! There, a byte that is 0 or 1 comes before each part in brackets.
//! Numbers are little-endian, and timeouts are in milliseconds. Texts, bytes and lists begin with
//! their length as a `u32`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes};

use super::consumer::{Assignment, Assignor, Epochs, Owner, PartitionSlot};
use super::io::Rights;
use crate::Pattern;

/// The most bytes for the members of a group, and the most for their assignments.
pub const GROUP_BYTES_MAX: usize = 4 << 20;
/// The most protocols that a member may offer.
pub(super) const PROTOCOLS_MAX: usize = 16;
/// The overhead that is charged for a member, and for each element of its lists. It is their
/// overhead in memory, which exceeds their framing here.
const MEMBER_BYTES: usize = 1024;
pub(super) const ELEMENT_BYTES: usize = 64;

/// The part of a group with members that outlives the leader.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Snapshot {
    /// The generation of the cluster that has stored it.
    pub cluster_generation: u64,
    /// The state of the group.
    pub phase: GroupPhase,
    /// The protocol of the latest generation.
    pub protocol: String,
    /// The id of the member that assigns. While the group prepares a rebalance, that member may
    /// have left.
    pub leader: String,
    /// The members in the order in which they came, each with its id and its assignment. There is
    /// one at least.
    pub members: Vec<(String, MemberProfile, Bytes)>,
    /// The epochs of the members by their ids, in a group of the consumer protocol and on its way
    /// back.
    pub epochs: BTreeMap<String, Epochs>,
    /// The partitions, if the group has the consumer protocol. The assignments in `members` are
    /// then empty.
    pub assignment: Option<Assignment>,
}

/// The states of a group with members.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum GroupPhase {
    /// The members must join again.
    Preparing = 1,
    /// The members have joined, and wait for the leader's assignments.
    Completing = 2,
    /// The members have their assignments.
    Stable = 3,
    /// The coordinator has yet to compute a target.
    Assigning = 4,
    /// Some members have not reached it.
    Reconciling = 5,
}

impl GroupPhase {
    /// Returns Kafka's word for it.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Preparing => "PreparingRebalance",
            Self::Completing => "CompletingRebalance",
            Self::Stable => "Stable",
            Self::Assigning => "Assigning",
            Self::Reconciling => "Reconciling",
        }
    }
}

/// The settings and subscriptions with which a member has joined.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct MemberProfile {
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
    /// Its further choices in the consumer protocol.
    pub options: Options,
}

/// The part of a [`MemberProfile`] that only the consumer protocol has.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Options {
    /// It also reads the topics that match this.
    pub pattern: Option<String>,
    /// Its vote.
    pub assignor: Option<Assignor>,
    /// Its rack, which is only shown.
    pub rack: Option<String>,
}

/// All that the matches of a member's pattern depend on.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct PatternKey {
    pub(super) pattern: String,
    /// They have no name, so that clients with the same prefixes share their matches.
    pub(super) rights: Rights,
}

impl MemberProfile {
    /// Returns whether the member speaks the classic protocol.
    pub const fn is_classic(&self) -> bool {
        !self.protocols.is_empty()
    }

    /// Returns whether two members read the same topics with the same rights, and vote alike.
    pub(super) fn reads_like(&self, other: &Self) -> bool {
        self.rights == other.rights
            && self.topics.keys().eq(other.topics.keys())
            && self.options == other.options
    }

    pub(super) fn pattern_key(&self) -> Option<PatternKey> {
        Some(PatternKey {
            pattern: self.options.pattern.clone()?,
            rights: Rights { name: String::new(), prefixes: self.rights.prefixes.clone() },
        })
    }

    /// Returns whether the member has joined with an earlier topic of this name. Ids only grow.
    pub(super) fn had_older(&self, topic: &str, id: u64) -> bool {
        self.topics.get(topic).copied().flatten().is_some_and(|old| old < id)
    }

    pub(super) fn subscription(&self, protocol: &str) -> Option<&Bytes> {
        self.protocols.iter().find(|(name, _)| name == protocol).map(|(_, bytes)| bytes)
    }

    /// Returns the bytes that a member with this id counts, in memory and towards
    /// [`GROUP_BYTES_MAX`].
    pub(super) fn bytes(&self, id: &str) -> usize {
        let instance = self.instance.as_deref().unwrap_or_default();
        let texts = [id, instance, &self.client_id, &self.host, &self.rights.name];
        let protocols = self.protocols.iter().map(|(name, bytes)| name.len() + bytes.len());
        let options = self.options.pattern.iter().chain(&self.options.rack);
        let names = self.topics.keys().chain(&self.rights.prefixes).chain(options);
        let elements = protocols.chain(names.map(String::len));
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
            put_option(out, *id, Vec::put_u64_le);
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
            options: Options::default(),
        })
    }
}

impl Snapshot {
    /// Returns the topics that its members name or match, with repetitions.
    pub fn topics(&self) -> impl Iterator<Item = &str> + Clone {
        let named = self.members.iter().flat_map(|(_, profile, _)| profile.topics.keys());
        named.map(String::as_str).chain(self.assignment.iter().flat_map(Assignment::names))
    }

    /// Gives each member of the consumer protocol its partitions as a classic assignment, for
    /// showing them.
    pub fn with_assignments(mut self) -> Self {
        if let Some(all) = &self.assignment {
            let mut owned = all.by_member(|slot| Some(slot.owner?.member));
            for (id, _, assignment) in &mut self.members {
                *assignment =
                    all.to_classic(owned.remove(&self.epochs[id].number).unwrap_or_default());
            }
        }
        self
    }

    /// Returns the bytes to store.
    pub fn encode(&self) -> Bytes {
        assert!(self.is_sound(), "a group is sound when it is stored");
        let mut out = vec![if self.epochs.is_empty() { 1 } else { 2 }];
        out.put_u64_le(self.cluster_generation);
        out.put_u8(self.phase as u8);
        put_bytes(&mut out, &self.protocol);
        put_bytes(&mut out, &self.leader);
        put_list(&mut out, self.members.iter(), |out, (id, profile, assignment)| {
            put_bytes(out, id);
            profile.encode(out);
            put_bytes(out, assignment);
        });
        if !self.epochs.is_empty() {
            self.encode_consumers(&mut out);
        }
        out.into()
    }

    fn encode_consumers(&self, out: &mut Vec<u8>) {
        for (id, MemberProfile { options, .. }, _) in &self.members {
            put_option(out, options.pattern.as_ref(), put_bytes);
            put_option(out, options.assignor, |out, assignor| out.put_u8(assignor as u8));
            put_option(out, options.rack.as_ref(), put_bytes);
            put_option(out, self.epochs.get(id), |out, epochs| {
                out.put_u16_le(epochs.number);
                out.put_i32_le(epochs.current);
                out.put_i32_le(epochs.previous);
                out.put_u8(u8::from(epochs.is_waiting) | u8::from(epochs.has_left) << 1);
            });
        }
        let put_slot = |out: &mut Vec<u8>, slot: &PartitionSlot| {
            put_option(out, slot.target, Vec::put_u16_le);
            put_option(out, slot.owner, |out, owner| {
                out.put_u16_le(owner.member);
                out.put_i32_le(owner.since);
                out.put_u8(owner.is_revoking.into());
            });
        };
        put_option(out, self.assignment.as_ref(), |out, assignment| {
            out.put_i32_le(assignment.epoch);
            put_list(out, assignment.topics.iter(), |out, (id, (name, slots))| {
                out.put_u64_le(*id);
                put_bytes(out, name.as_str());
                put_list(out, slots.iter(), put_slot);
            });
        });
    }

    fn decode_consumers(&mut self, rest: &mut &[u8]) -> Option<()> {
        for (id, profile, _) in &mut self.members {
            profile.options = Options {
                pattern: get_option(rest, get_text)?,
                assignor: get_option(rest, get_assignor)?,
                rack: get_option(rest, get_text)?,
            };
            if let Some(epochs) = get_option(rest, get_epochs)? {
                self.epochs.insert(id.clone(), epochs);
            }
        }
        self.assignment = get_option(rest, get_assignment)?;
        let patterns: BTreeSet<_> =
            self.members.iter().flat_map(|(_, profile, _)| &profile.options.pattern).collect();
        (!self.epochs.is_empty() && patterns.into_iter().all(|text| Pattern::new(text).is_ok()))
            .then_some(())
    }

    /// Returns `None` unless the bytes are a group that the coordinator can continue.
    pub fn decode(mut bytes: &[u8]) -> Option<Self> {
        let rest = &mut bytes;
        let version = rest.try_get_u8().ok().filter(|version| (1..=2).contains(version))?;
        let cluster_generation = rest.try_get_u64_le().ok()?;
        let phase = rest.try_get_u8().ok()?;
        let phases = [
            GroupPhase::Preparing,
            GroupPhase::Completing,
            GroupPhase::Stable,
            GroupPhase::Assigning,
            GroupPhase::Reconciling,
        ];
        let member = |rest: &mut &[u8]| {
            Some((get_text(rest)?, MemberProfile::decode(rest)?, get_bytes(rest)?))
        };
        let mut snapshot = Self {
            cluster_generation,
            phase: phases.into_iter().find(|known| *known as u8 == phase)?,
            protocol: get_text(rest)?,
            leader: get_text(rest)?,
            members: get_list(rest, member)?,
            epochs: BTreeMap::new(),
            assignment: None,
        };
        if version == 2 {
            snapshot.decode_consumers(rest)?;
        }
        (rest.is_empty() && snapshot.is_sound()).then_some(snapshot)
    }

    /// Returns whether the group keeps the invariants that the coordinator relies on.
    fn is_sound(&self) -> bool {
        let profiles = || self.members.iter().map(|(_, profile, _)| profile);
        let mut ids = BTreeSet::new();
        let mut instances = BTreeSet::new();
        for (id, profile, _) in &self.members {
            let has_own_id = !id.is_empty() && ids.insert(id);
            let has_own_instance =
                profile.instance.as_ref().is_none_or(|name| instances.insert(name));
            if !has_own_id || !has_own_instance || profile.protocols.len() > PROTOCOLS_MAX {
                return false;
            }
        }
        let classic = || profiles().filter(|profile| profile.is_classic());
        let is_common = |name: &str| classic().all(|profile| profile.subscription(name).is_some());
        let has_common_protocol = classic()
            .next()
            .is_none_or(|first| first.protocols.iter().any(|(name, _)| is_common(name)));
        if self.members.is_empty() || !has_common_protocol {
            return false;
        }
        let is_classic = classic().count() == self.members.len();
        match (self.phase, &self.assignment) {
            (GroupPhase::Preparing, None) => is_classic,
            (GroupPhase::Completing | GroupPhase::Stable, None) => {
                is_classic && ids.contains(&self.leader) && is_common(&self.protocol)
            }
            (
                GroupPhase::Assigning | GroupPhase::Reconciling | GroupPhase::Stable,
                Some(assignment),
            ) => !is_classic && self.fits(assignment),
            _ => false,
        }
    }

    /// Returns whether each member has a number of its own, and each partition names only members.
    fn fits(&self, assignment: &Assignment) -> bool {
        let numbers = BTreeSet::from_iter(self.epochs.values().map(|epochs| epochs.number));
        let mut named = assignment
            .slots()
            .flat_map(|slot| [slot.target, slot.owner.map(|owner| owner.member)])
            .flatten();
        numbers.len() == self.members.len() && named.all(|number| numbers.contains(&number))
    }
}

fn put_option<T>(out: &mut Vec<u8>, value: Option<T>, put: impl Fn(&mut Vec<u8>, T)) {
    out.put_u8(value.is_some().into());
    if let Some(value) = value {
        put(out, value);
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
    for element in elements {
        put(out, element);
    }
}

fn get_assignor(rest: &mut &[u8]) -> Option<Assignor> {
    Assignor::ALL.get(usize::from(rest.try_get_u8().ok()?)).copied()
}

fn get_epochs(rest: &mut &[u8]) -> Option<Epochs> {
    let number = rest.try_get_u16_le().ok()?;
    let current = rest.try_get_i32_le().ok()?;
    let previous = rest.try_get_i32_le().ok()?;
    let flags = rest.try_get_u8().ok()?;
    Some(Epochs { number, current, previous, is_waiting: flags & 1 != 0, has_left: flags & 2 != 0 })
}

fn get_assignment(rest: &mut &[u8]) -> Option<Assignment> {
    let epoch = rest.try_get_i32_le().ok()?;
    let topics = get_list(rest, |rest| {
        let id = rest.try_get_u64_le().ok()?;
        let name = get_text(rest)?.parse().ok()?;
        let slots = get_list(rest, get_slot)?;
        Some((id, (name, slots)))
    })?;
    Some(Assignment { epoch, topics })
}

fn get_slot(rest: &mut &[u8]) -> Option<PartitionSlot> {
    let target = get_option(rest, |rest| rest.try_get_u16_le().ok())?;
    let owner = get_option(rest, |rest| {
        Some(Owner {
            member: rest.try_get_u16_le().ok()?,
            since: rest.try_get_i32_le().ok()?,
            is_revoking: rest.try_get_u8().ok()? != 0,
        })
    })?;
    Some(PartitionSlot { target, owner })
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
