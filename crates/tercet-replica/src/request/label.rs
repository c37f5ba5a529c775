//! The label of a request: its name, or else what it asks for, as one short value. An entry stores it, so that
//! the next leader recognises a repetition, and a follower sends it along when it forwards a request.
//!
//! ```text
//!  name            command             label                bytes
//!  key "order-7"   append …            Key("order-7")       02 07 6f 72 …
//!  none            trim default < 90   Trim { before: 90 }  03 5a 00 …
//! ```

use std::sync::Arc;

use bytes::{Buf as _, BufMut as _, Bytes};
use tercet_raft::NodeId;
use tercet_streams::format::{get_text, put_text};
use tercet_streams::{ClientName, Sequence};

use super::{MemberRequest, Numbered};

/// The maximum length of a key that a user chooses, in bytes.
pub const KEY_BYTES_MAX: usize = 64;

/// The label of a [`Request`](super::Request).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum RequestId {
    /// Opens a session. The request has no records, and [`session_id`](super::session_id) returns the id of the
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
    fn encode(self, out: &mut Vec<u8>) {
        match self {
            Self::Unnamed => out.put_u8(0),
            Self::Register(producer) => {
                out.put_u8(1);
                out.put_u64_le(producer);
            }
            Self::Batch(sequence) => {
                out.put_u8(2);
                out.put_u64_le(sequence.producer);
                out.put_u16_le(sequence.epoch);
                out.put_u32_le(sequence.first);
            }
        }
    }

    fn decode(rest: &mut &[u8]) -> Option<Self> {
        match rest.try_get_u8().ok()? {
            0 => Some(Self::Unnamed),
            1 => rest.try_get_u64_le().ok().map(Self::Register),
            2 => Some(Self::Batch(Sequence {
                producer: rest.try_get_u64_le().ok()?,
                epoch: rest.try_get_u16_le().ok()?,
                first: rest.try_get_u32_le().ok()?,
            })),
            _ => None,
        }
    }
}

impl MemberRequest {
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
        let mut bytes = Vec::new();
        self.encode(&mut bytes);
        bytes.into()
    }

    /// Decodes a name. Returns `None` if the bytes are not exactly one name.
    pub fn from_bytes(mut bytes: &[u8]) -> Option<Self> {
        Self::decode(&mut bytes).filter(|_| bytes.is_empty())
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
            UNLISTED => Self::Unlisted(Unlisted::decode(rest)?),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ADDRESS_BYTES_MAX, Request, records_body, records_of, session_id};

    fn read_from_an_entry(label: &RequestId) -> RequestId {
        let record_count = u32::from(!matches!(label, RequestId::OpenSession { .. }));
        let values = vec![Bytes::from_static(b"v"); record_count as usize];
        let body = records_body(7, &ClientName::ANONYMOUS, label, &values).concat();
        let header = tercet_wal::EntryHeader {
            term: 1,
            index: 1,
            first_seq: 1,
            record_count,
            kind: tercet_wal::KIND_RECORDS,
            flags: 0,
            log_id: 0,
            time_ms: 0,
            body_bytes: 0,
            crc: 0,
        };
        records_of(&tercet_wal::Entry::new(&header, &[&body])).unwrap().request
    }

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
            assert_eq!(
                RequestId::decode(&mut &bytes[..bytes.len() - 1]),
                None,
                "a name that is cut"
            );
            assert_eq!(Request::with_label(name.clone(), Vec::new()).label(), name);
            if !matches!(name, RequestId::Member(_) | RequestId::Revoke(_)) {
                assert_eq!(read_from_an_entry(&name), name, "the streams know where it ends");
            }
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
