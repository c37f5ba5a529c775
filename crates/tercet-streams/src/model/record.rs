//! Records: a value, and perhaps a record key, headers and a time. A writer sends a [`NewRecord`]. A reader
//! gets it back as a [`StreamRecord`], with the sequence number and the time that the leader has added.

use bytes::Bytes;

/// A header of a record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Header {
    /// The name, which other headers of the record may repeat.
    pub name: String,
    /// The value. An absent one differs from an empty one.
    pub value: Option<Bytes>,
}

impl Header {
    /// The size that the two lengths count for.
    pub(crate) const FRAMING_BYTES: usize = 8;

    /// Returns the size of the name and the value, with their lengths.
    pub(crate) fn bytes(&self) -> usize {
        Self::FRAMING_BYTES + self.name.len() + self.value.as_ref().map_or(0, Bytes::len)
    }
}

/// The headers of a new record, encoded as in a batch. As a list they take up to ten times the memory, and
/// so would each clone.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Headers(pub(crate) Bytes);

/// A record to append.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NewRecord {
    /// The value. An absent one differs from an empty one.
    pub value: Option<Bytes>,
    /// The record key. A compacted stream keeps the latest record of each.
    pub key: Option<Bytes>,
    /// The headers, in order.
    pub headers: Headers,
    /// The time in milliseconds since 1970. With `None`, the record gets the leader's.
    pub time_ms: Option<u64>,
}

impl From<Bytes> for NewRecord {
    fn from(value: Bytes) -> Self {
        Self { value: Some(value), ..Self::default() }
    }
}

impl NewRecord {
    /// Returns whether it deletes a key.
    pub const fn is_tombstone(&self) -> bool {
        self.key.is_some() && self.value.is_none()
    }

    /// Returns whether the record is a value and nothing else, as those of a plain submit are.
    pub fn is_plain(&self) -> bool {
        self.value.is_some()
            && self.key.is_none()
            && self.headers.is_empty()
            && self.time_ms.is_none()
    }

    /// Returns the size that counts for limits: the value, the key, and the headers with their lengths.
    pub fn bytes(&self) -> usize {
        bytes_of(&self.value, &self.key, &[]) + self.headers.bytes()
    }
}

/// A committed record of a stream.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StreamRecord {
    /// The sequence number in the stream, from 1. Compaction leaves holes between these numbers.
    pub seq: u64,
    /// The writer's time or else the leader's, in milliseconds since 1970.
    pub time_ms: u64,
    /// The value. An absent one differs from an empty one.
    pub value: Option<Bytes>,
    /// The record key.
    pub key: Option<Bytes>,
    /// The headers, in order.
    pub headers: Vec<Header>,
}

impl StreamRecord {
    /// Returns the size as [`NewRecord::bytes`] counts it.
    #[inline]
    pub fn bytes(&self) -> usize {
        bytes_of(&self.value, &self.key, &self.headers)
    }
}

#[inline]
fn bytes_of(value: &Option<Bytes>, key: &Option<Bytes>, headers: &[Header]) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    length(value) + length(key) + headers.iter().map(Header::bytes).sum::<usize>()
}
