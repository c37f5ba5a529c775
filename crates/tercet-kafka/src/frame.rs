//! The frames of requests and responses, with their headers:
//!
//! ```text
//!  request    length | key of its kind | version | correlation id | client id | [tags] | body
//!  response   length | correlation id | [tags] | body | [tags]
//! ```
//! Newer versions are *flexible*: they have shorter lengths, and *tags*, which are optional fields.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::requests::{Api, Request, Response};
use crate::wire::{ELEMENTS_MAX, Reader, Writer};

impl Api {
    pub(crate) fn has(self, version: i16) -> bool {
        Self::ALL.iter().any(|(api, versions)| *api == self && versions.contains(&version))
    }

    /// Returns whether a version has the flexible encoding. An unknown one is treated like version
    /// 0.
    fn is_flexible(self, version: i16) -> bool {
        version >= self.first_flexible() && self.has(version)
    }
}

/// The header of a request.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RequestHeader {
    /// The kind of the request.
    pub api: Api,
    /// Its version, which the response has, too.
    pub version: i16,
    /// The number that the response repeats.
    pub correlation_id: i32,
    /// The name that the client has given itself. It proves nothing.
    pub client_id: String,
}

/// The reason why a frame is no request. The protocol has no answer for it, so the connection ends.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum DecodeError {
    /// The frame is too short for a header.
    #[error("this is no request of Kafka's protocol")]
    Header,
    /// The kind or the version is not in [`Api::ALL`].
    #[error(
        "version {version} of the request with key {key} is not supported: see docs/reference/kafka.md"
    )]
    Unsupported {
        /// The key of the kind.
        key: i16,
        /// The version.
        version: i16,
    },
    /// The body does not match its lengths, or is too large.
    #[error("a request {0:?} is malformed, or has more than {ELEMENTS_MAX} elements")]
    Body(Api),
}

/// Decodes a frame without its length.
///
/// # Errors
/// Returns an error if it is no request that [`Api::ALL`] lists.
pub fn decode(frame: Bytes) -> Result<(RequestHeader, Request), DecodeError> {
    let r = &mut Reader::new(frame);
    let mut fields = || Some((r.i16()?, r.i16()?, r.i32()?, r.string()?));
    let (key, version, correlation_id, client_id) = fields().ok_or(DecodeError::Header)?;
    // A client learns the versions from the refusal of its `ApiVersions`.
    let is_it = |(api, versions): &(Api, RangeInclusive<i16>)| {
        *api as i16 == key && (versions.contains(&version) || *api == Api::ApiVersions)
    };
    let (api, _) =
        Api::ALL.into_iter().find(is_it).ok_or(DecodeError::Unsupported { key, version })?;
    r.version = version;
    r.is_flexible = api.is_flexible(version);
    r.tags().ok_or(DecodeError::Header)?;
    let request = api.decode_body(r).ok_or(DecodeError::Body(api))?;
    Ok((RequestHeader { api, version, correlation_id, client_id }, request))
}

impl Response {
    /// Returns the frame that answers the request with this header, with its length.
    pub fn encode(&self, to: &RequestHeader) -> Vec<u8> {
        self.encode_in_pieces(to).concat()
    }

    /// Returns the same frame in pieces, which share the memory of large batches.
    pub fn encode_in_pieces(&self, to: &RequestHeader) -> Vec<Bytes> {
        let RequestHeader { api, version, correlation_id, .. } = *to;
        let mut w = Writer::new(api, version, api.is_flexible(version));
        // `finish` replaces the 0 with the length.
        w.i32(0).i32(correlation_id);
        // A client reads this header before it knows which versions the node has. The body has its
        // own tagged fields.
        if api == Api::ApiVersions {
            self.encode_body(&mut w);
        } else {
            self.encode_body(w.tags());
            w.tags();
        }
        w.finish()
    }
}
