//! Asks for the things of some kinds that have settings, or of all kinds. Version 0 asks only for
//! the subscriptions to metrics of clients, of which there are none.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::Request;
use crate::admin::Resource;
use crate::code::{Code, code_of};
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `KafkaAdminClient`.
pub(super) const CODES: &[Code] =
    &[Code::RequestTimedOut, Code::ClusterAuthorizationFailed, Code::UnsupportedVersion];

const CLIENT_METRICS: i8 = 16;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::ListConfigResources(if r.version == 0 {
        vec![CLIENT_METRICS]
    } else {
        r.array(Reader::i8)?
    }))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<Vec<Resource>, Code>,
) -> &'w mut Writer {
    let resources = result.as_deref().unwrap_or_default();
    w.throttle(0).code(code_of(result)).structs(resources, |w, resource| {
        w.string(&resource.name).since(1, |w| w.i8(resource.kind))
    })
}
