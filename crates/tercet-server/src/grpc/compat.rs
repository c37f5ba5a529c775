//! Accepts the binary request ids of release 0.1.0 in `Log.Submit`, and turns them into idempotency keys.

use bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use tercet_client::{ApiError, v1};

use crate::command::invalid;

/// Returns the key for field 2 of a submit. Text stays as it is, also with 16 bytes.
fn key_of(field: Vec<u8>) -> Result<String, ApiError> {
    String::from_utf8(field).or_else(|error| match error.as_bytes().try_into() {
        Ok(id) => Ok(format!("{:032x}", u128::from_be_bytes(id))),
        Err(_) => Err(invalid(format!(
            "a key is text in UTF-8, or an id of 16 bytes; these {} bytes are neither",
            error.as_bytes().len()
        ))),
    })
}

/// A submit whose key may have any bytes. The generated message refuses all but UTF-8.
///
/// Only `Log.Submit` takes it: a caller of `SubmitStream` would not understand the answers.
#[derive(Debug, Default)]
pub(crate) struct SubmitRequest {
    key: Vec<u8>,
    rest: v1::SubmitRequest,
}

impl SubmitRequest {
    pub(crate) fn with_text_key(self) -> Result<v1::SubmitRequest, ApiError> {
        Ok(v1::SubmitRequest { key: key_of(self.key)?, ..self.rest })
    }
}

/// The number of the field `key`.
const KEY: u32 = 2;

impl Message for SubmitRequest {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        self.rest.encode_raw(buf);
        encoding::bytes::encode(KEY, &self.key, buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match tag {
            KEY => encoding::bytes::merge(wire_type, &mut self.key, buf, context),
            _ => self.rest.merge_field(tag, wire_type, buf, context),
        }
    }

    fn encoded_len(&self) -> usize {
        self.rest.encoded_len() + encoding::bytes::encoded_len(KEY, &self.key)
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}
