//! Joins a share group, stays in it, or leaves it. It has a part of the fields of
//! `ConsumerGroupHeartbeat`, and the same response.

use std::time::Duration;

use super::Request;
pub(super) use super::consumer_group_heartbeat::{CODES, encode};
use crate::groups::{ConsumerHeartbeat, MemberId, Membership};
use crate::wire::Reader;

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    let group = r.string()?;
    let id = r.string()?;
    let generation = r.i32()?;
    let of = Membership { group, generation, member: MemberId { id, instance: None } };
    Some(Request::ShareGroupHeartbeat(ConsumerHeartbeat {
        rack: r.nullable_string()?,
        topics: r.nullable_array(Reader::string)?,
        // A member of a share group owns no partition, so it never has to give one up.
        rebalance_timeout: Some(Duration::ZERO),
        owned: Some(Vec::new()),
        ..ConsumerHeartbeat::of(of)
    }))
}
