//! Consumers, and the groups of Kafka's clients. A group is a consumer that also has a generation and members.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::Bytes;

/// The maximum length of the name of a consumer, in bytes. No string of Kafka's protocol is longer.
pub const CONSUMER_BYTES_MAX: usize = i16::MAX as usize;

/// Returns the `next_seq` that stores an offset of Kafka: the offset plus one, because sequence
/// numbers count from 1. A negative offset keeps its bits, and so lies above all positions.
/// `i64::MIN` would share its number with `i64::MAX`, so it is stored as `i64::MIN + 1`.
pub const fn seq_of_offset(offset: i64) -> u64 {
    offset.cast_unsigned() + if offset >= 0 || offset == i64::MIN { 1 } else { 0 }
}

/// Reverses [`seq_of_offset`].
pub const fn offset_of_seq(next_seq: u64) -> i64 {
    if next_seq > 1 << 63 { next_seq } else { next_seq.saturating_sub(1) }.cast_signed()
}

/// The name of a consumer or a group. It is any text.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct ConsumerName(Arc<str>);

impl ConsumerName {
    /// Returns the name as a text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether a cluster of version 3 can store the name. It has the rules of a stream's name.
    pub fn is_simple(&self) -> bool {
        super::name::is_valid_in_v4(&self.0)
    }
}

impl FromStr for ConsumerName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.len() > CONSUMER_BYTES_MAX {
            return Err(format!("a name has at most {CONSUMER_BYTES_MAX} bytes"));
        }
        Ok(Self(text.into()))
    }
}

impl std::borrow::Borrow<str> for ConsumerName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for ConsumerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The protocol by which the members of a group divide its partitions.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub enum GroupKind {
    /// All members join each generation, and one of them assigns.
    #[default]
    Classic = 0,
    /// The coordinator assigns, and each member follows by itself (KIP-848).
    Consumer = 1,
    /// All members share all partitions (KIP-932): the group is a queue.
    Share = 2,
}

impl GroupKind {
    pub(crate) const ALL: [Self; 3] = [Self::Classic, Self::Consumer, Self::Share];

    /// Returns Kafka's word for it, as in `group.protocol`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Classic => "classic",
            Self::Consumer => "consumer",
            Self::Share => "share",
        }
    }
}

/// A request of the coordinator of groups. It can be repeated.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum GroupChange {
    /// Replaces what is stored of a group, apart from its offsets.
    Store {
        /// The group.
        group: ConsumerName,
        /// The only generation whose members may commit from now on.
        generation: i32,
        /// Its protocol.
        kind: GroupKind,
        /// The kind of its members, such as "consumer". It has at most [`CONSUMER_BYTES_MAX`] bytes.
        protocol_type: String,
        /// The members, in bytes that only the coordinator understands. `None` if the group is empty.
        members: Option<Bytes>,
    },
    /// Deletes a group with all its offsets, unless it has members. The prefixes are as in
    /// [`RequireIdle`](super::Action::RequireIdle).
    Delete(ConsumerName, Vec<String>),
}
