//! Acknowledges jobs of a share group, as `ShareFetch` does. Version 2 adds renewals.

use super::Request;
pub(super) use super::share_fetch::CODES;
use super::share_fetch::{ShareRequest, ShareResponse, put_outcome, put_shared};
use crate::code::Refusal;
use crate::wire::{Reader, Writer};

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let mut request = ShareRequest::decode_head(r)?;
    request.decode_partitions(r)?;
    Some(Request::ShareAcknowledge(request))
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    result: &Result<ShareResponse, Refusal>,
) -> &'w mut Writer {
    let lease_since = 2;
    put_shared(w, result, lease_since, put_outcome)
}
