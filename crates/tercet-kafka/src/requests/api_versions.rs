//! Asks for [`Api::ALL`].

use super::{Api, Request};
use crate::code::Code;
use crate::wire::{Reader, Writer};

/// As in Java's `NetworkClient`.
pub(super) const CODES: &[Code] = &[Code::UnsupportedVersion];

pub(super) fn decode(_: &mut Reader) -> Option<Request> {
    Some(Request::ApiVersions)
}

pub(super) fn encode(w: &mut Writer) -> &mut Writer {
    // An unknown version is answered in version 0, so that the client can choose another.
    let is_known = Api::ApiVersions.has(w.version);
    w.code(if is_known { Code::None } else { Code::UnsupportedVersion })
        .structs(&Api::ALL, |w, (api, versions)| {
            w.i16(*api as i16).i16(*versions.start()).i16(*versions.end())
        });
    if is_known { w.throttle(1) } else { w }
}
