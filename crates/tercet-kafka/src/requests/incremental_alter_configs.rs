//! Changes some settings, and leaves the others. It has the types and the response of
//! `AlterConfigs`.

use super::Request;
pub(super) use super::alter_configs::CODES;
use super::alter_configs::decode_alterations;
use crate::wire::Reader;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::AlterConfigs(decode_alterations(r, true)?))
}
