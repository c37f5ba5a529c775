//! Logs in with a message of SASL PLAIN, after `SaslHandshake` has chosen that mechanism. The
//! response says whether the login is accepted.
//!
//! The number in `since` is the first version of the message that has the field.

use std::fmt;

use bytes::Bytes;

use super::Request;
use crate::code::{Code, Refusal};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `SaslClientAuthenticator`.
pub(super) const CODES: &[Code] = &[Code::SaslAuthenticationFailed, Code::IllegalSaslState];

/// The message of SASL PLAIN (RFC 4616).
#[derive(Clone, PartialEq, Eq)]
pub struct Login(pub Bytes);

impl Login {
    /// Returns the password, or `None` if this is no such message. The names before it mean
    /// nothing.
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

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::SaslAuthenticate(Login(r.bytes()?)))
}

pub(super) fn encode<'w>(w: &'w mut Writer, result: &Result<(), Refusal>) -> &'w mut Writer {
    // PLAIN sends nothing back. With a lifetime of 0, the client need not log in again.
    let lifetime_ms = 0;
    w.code_of(result).message_of(result).bytes(&[]).since(1, |w| w.i64(lifetime_ms))
}
