//! The names of requests, by which the log recognises repetitions.

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_raft::NodeId;

use crate::client::ClientName;
use crate::streams::IS_BUILT;
use crate::streams::producers::Sequence;
use crate::text::{get_text, put_text};

/// The maximum length of a key that a user chooses, in bytes.
pub const KEY_BYTES_MAX: usize = 64;

/// The name of a request. As long as the log remembers a request, no other one with its name is
/// appended.
///
/// Programs use sessions. An entry of the log opens a session, and the requests of the session are
/// numbered. Each request also names the number below which the client has all answers, so that the
/// log needs to remember only the few requests without an answer.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RequestId {
    /// Opens a session. The request has no records, and [`session_id`] returns the id of the
    /// session.
    OpenSession {
        /// A random number, so that sessions of different clusters have different ids.
        nonce: u64,
    },
    /// A request of a session.
    Numbered(Numbered),
    /// A key that a user chose. It has 1 to [`KEY_BYTES_MAX`] bytes.
    Key(Arc<str>),
    /// Trims the log: removes the entries before the one with this record. The request has no
    /// records. It can be repeated without a name, because the log is trimmed only once.
    Trim {
        /// The sequence number of a record, or of the next one to remove all entries.
        before: u64,
    },
    /// Changes a member. The request has no records. It can be repeated without a name, because it
    /// succeeds if the member is as requested already.
    Member(MemberRequest),
    /// Revokes the name of a client for good. The request has no records, and can be repeated.
    Revoke(ClientName),
    /// A request for streams that the table of requests does not remember.
    Unlisted(Unlisted),
}

/// A request that needs no session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Unlisted {
    /// Operations without a name. Each repetition is carried out again.
    Unnamed,
    /// Makes the producer with this id known. The request has no operations, and can be repeated.
    Register(u64),
    /// One append of a producer. The catalog recognises a repetition of its last five.
    Batch(Sequence),
}

impl Unlisted {
    const fn bytes(self) -> usize {
        match self {
            Self::Unnamed => 1,
            Self::Register(_) => 1 + 8,
            Self::Batch(_) => 1 + 8 + 2 + 4,
        }
    }

    fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Unnamed => out.put_u8(0),
            Self::Register(producer) => {
                out.put_u8(1);
                out.put_u64_le(producer);
            }
            Self::Batch(sequence) => {
                out.put_u8(2);
                sequence.encode(out);
            }
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        match rest.try_get_u8().ok()? {
            0 => Some(Self::Unnamed),
            1 => rest.try_get_u64_le().ok().map(Self::Register),
            2 => Sequence::decode(rest).map(Self::Batch),
            _ => None,
        }
    }
}

/// A change of a member that an operator asks for.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum MemberRequest {
    /// Adds a member. Its machine starts with an empty directory.
    Add {
        /// The slot.
        node: NodeId,
        /// The peer address of the machine.
        address: Arc<str>,
        /// Whether the member gets the log only, and never a vote.
        is_learner: bool,
    },
    /// Puts a new machine with an empty directory in the place of another one.
    Replace {
        /// The slot.
        node: NodeId,
        /// The peer address of the new machine.
        address: Arc<str>,
        /// Whether the earlier machine may still be alive.
        even_if_alive: bool,
    },
    /// Changes the address of a machine that keeps its directory.
    Move {
        /// The slot.
        node: NodeId,
        /// The new peer address.
        address: Arc<str>,
    },
    /// Removes a member.
    Remove {
        /// The slot.
        node: NodeId,
    },
}

/// The maximum length of a peer address, in bytes.
pub const ADDRESS_BYTES_MAX: usize = 255;

impl MemberRequest {
    /// Returns the slot that the request is about.
    pub const fn node(&self) -> NodeId {
        match self {
            Self::Add { node, .. }
            | Self::Replace { node, .. }
            | Self::Move { node, .. }
            | Self::Remove { node } => *node,
        }
    }

    /// Returns the address in the request, or an empty text.
    pub fn address(&self) -> &str {
        match self {
            Self::Add { address, .. }
            | Self::Replace { address, .. }
            | Self::Move { address, .. } => address,
            Self::Remove { .. } => "",
        }
    }

    /// Appends the request to `out`: a byte for what it asks, the slot, and the length of the address
    /// with the address.
    fn encode(&self, out: &mut Vec<u8>) {
        let what = match self {
            Self::Add { is_learner, .. } => u8::from(*is_learner),
            Self::Replace { even_if_alive, .. } => 2 + u8::from(*even_if_alive),
            Self::Move { .. } => 4,
            Self::Remove { .. } => 5,
        };
        out.put_slice(&[what, self.node().slot()]);
        put_text(out, self.address());
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        let what = rest.try_get_u8().ok()?;
        let node = NodeId::new(rest.try_get_u8().ok()?)?;
        let address = Arc::from(get_text(rest)?);
        Some(match what {
            0 | 1 => Self::Add { node, address, is_learner: what == 1 },
            2 | 3 => Self::Replace { node, address, even_if_alive: what == 3 },
            4 => Self::Move { node, address },
            5 => Self::Remove { node },
            _ => return None,
        })
    }
}

/// A request of a session.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Numbered {
    /// The id of the session.
    pub session: u128,
    /// The number of the request in its session, from 1.
    pub number: u64,
    /// The number below which the client has the answers to all requests. It repeats none of them.
    pub answered_below: u64,
}

/// Returns the id of the session that the entry at `index` opened. The lower half of the id is the
/// index.
pub const fn session_id(nonce: u64, index: u64) -> u128 {
    (nonce as u128) << 64 | index as u128
}

const OPEN_SESSION: u8 = 0;
const NUMBERED: u8 = 1;
const KEY: u8 = 2;
const TRIM: u8 = 3;
const MEMBER: u8 = 4;
const REVOKE: u8 = 5;
const UNLISTED: u8 = 6;

/// Makes a key from a number, for simulated clients. All these keys have the same length.
impl From<u128> for RequestId {
    fn from(number: u128) -> Self {
        Self::Key(format!("{number:039}").into())
    }
}

impl RequestId {
    /// Returns the number that a key consists of, or `None` if the name is not such a key.
    pub fn number(&self) -> Option<u128> {
        let Self::Key(key) = self else { return None };
        key.parse().ok()
    }

    /// Returns the name for a key that a user chose.
    ///
    /// # Errors
    /// Returns a message for the user if the key is empty or too long.
    pub fn from_key(key: &str) -> Result<Self, String> {
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let length = key.len();
            return Err(format!("a key has 1 to {KEY_BYTES_MAX} bytes; this one has {length}"));
        }
        Ok(Self::Key(key.into()))
    }

    /// Returns the encoded name, as it is in the log.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.bytes());
        self.encode(&mut bytes);
        bytes.into()
    }

    /// Decodes a name. Returns `None` if the bytes are not exactly one name.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        Self::decode(&mut bytes).filter(|_| bytes.is_empty())
    }

    /// Returns the number of bytes that [`Self::encode`] writes.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::OpenSession { .. } | Self::Trim { .. } => 1 + 8,
            Self::Numbered(_) => 1 + 16 + 8 + 8,
            Self::Key(key) => 1 + 1 + key.len(),
            Self::Member(request) => 1 + 3 + request.address().len(),
            Self::Revoke(name) => 1 + name.bytes(),
            Self::Unlisted(request) => 1 + if IS_BUILT { request.bytes() } else { 0 },
        }
    }

    /// Appends the encoded name to `out`: a byte for its kind, then its fields in order,
    /// little-endian. The length of a key precedes the key, in one byte.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) {
        match self {
            Self::OpenSession { nonce } => {
                out.put_u8(OPEN_SESSION);
                out.put_u64_le(*nonce);
            }
            Self::Numbered(Numbered { session, number, answered_below }) => {
                out.put_u8(NUMBERED);
                out.put_u128_le(*session);
                out.put_u64_le(*number);
                out.put_u64_le(*answered_below);
            }
            Self::Key(key) => {
                out.put_u8(KEY);
                put_text(out, key);
            }
            Self::Trim { before } => {
                out.put_u8(TRIM);
                out.put_u64_le(*before);
            }
            Self::Member(request) => {
                out.put_u8(MEMBER);
                request.encode(out);
            }
            Self::Revoke(name) => {
                out.put_u8(REVOKE);
                name.encode(out);
            }
            Self::Unlisted(_) if !IS_BUILT => {}
            Self::Unlisted(request) => {
                out.put_u8(UNLISTED);
                request.encode(out);
            }
        }
    }

    /// Takes a name from the beginning of `rest`. Returns `None` if there is none.
    pub(crate) fn decode(rest: &mut &[u8]) -> Option<Self> {
        Some(match rest.try_get_u8().ok()? {
            OPEN_SESSION => Self::OpenSession { nonce: rest.try_get_u64_le().ok()? },
            NUMBERED => Self::Numbered(Numbered {
                session: rest.try_get_u128_le().ok()?,
                number: rest.try_get_u64_le().ok()?,
                answered_below: rest.try_get_u64_le().ok()?,
            }),
            KEY => Self::from_key(get_text(rest)?).ok()?,
            TRIM => Self::Trim { before: rest.try_get_u64_le().ok()? },
            MEMBER => Self::Member(MemberRequest::decode(rest)?),
            REVOKE => Self::Revoke(ClientName::decode_named(rest)?),
            UNLISTED if IS_BUILT => Self::Unlisted(Unlisted::decode(rest)?),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_read_as_it_was_written() {
        let numbered = Numbered { session: session_id(7, 9), number: 3, answered_below: 2 };
        let node = NodeId::new(4).unwrap();
        for name in [
            RequestId::OpenSession { nonce: u64::MAX },
            RequestId::Numbered(numbered),
            RequestId::Trim { before: 901 },
            RequestId::Unlisted(Unlisted::Unnamed),
            RequestId::Unlisted(Unlisted::Register(u64::MAX)),
            RequestId::Unlisted(Unlisted::Batch(Sequence { producer: 1, epoch: 2, first: 3 })),
            RequestId::Revoke("billing".parse().unwrap()),
            RequestId::Member(MemberRequest::Add {
                node,
                address: "h4:7".into(),
                is_learner: true,
            }),
            RequestId::Member(MemberRequest::Replace {
                node,
                address: "x".repeat(ADDRESS_BYTES_MAX).into(),
                even_if_alive: true,
            }),
            RequestId::Member(MemberRequest::Move { node, address: "h4:8".into() }),
            RequestId::Member(MemberRequest::Remove { node }),
            RequestId::from_key("order-4711").unwrap(),
            RequestId::from_key(&"x".repeat(KEY_BYTES_MAX)).unwrap(),
        ] {
            let mut bytes = Vec::new();
            name.encode(&mut bytes);
            assert_eq!(bytes.len(), name.bytes());
            assert_eq!(
                RequestId::decode(&mut &bytes[..bytes.len() - 1]),
                None,
                "a name that is cut"
            );
            bytes.extend(b"rest");
            let mut rest = &bytes[..];
            assert_eq!(RequestId::decode(&mut rest), Some(name));
            assert_eq!(rest, b"rest");
        }
    }

    #[test]
    fn keys_have_1_to_64_bytes() {
        assert!(RequestId::from_key("").is_err());
        assert!(RequestId::from_key(&"x".repeat(KEY_BYTES_MAX + 1)).is_err());
    }
}
