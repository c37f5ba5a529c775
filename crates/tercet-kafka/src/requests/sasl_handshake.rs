//! Chooses the SASL mechanism with this name. The response says whether the mechanism is accepted,
//! and names `PLAIN`.

use super::Request;
use crate::code::Code;
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `SaslClientAuthenticator`.
pub(super) const CODES: &[Code] = &[Code::UnsupportedSaslMechanism, Code::IllegalSaslState];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::SaslHandshake(r.string()?))
}

pub(super) fn encode<'w>(w: &'w mut Writer, code: &Code) -> &'w mut Writer {
    w.code(*code).array(&["PLAIN"], |w, name| w.string(name))
}
