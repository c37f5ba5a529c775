//! Asks for the members of share groups. The response has a part of the fields of `ConsumerGroupDescribe`.

use super::Request;
pub(super) use super::consumer_group_describe::CODES;
use super::consumer_group_describe::{DescribedConsumerGroups, put_groups, put_partitions};
use crate::TopicIds;
use crate::wire::{Reader, Writer};

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    Some(Request::ShareGroupDescribe {
        names: r.array(Reader::string)?,
        with_operations: r.bool()?,
    })
}

pub(super) fn encode<'w>(
    w: &'w mut Writer,
    ids: &TopicIds,
    groups: &DescribedConsumerGroups,
) -> &'w mut Writer {
    put_groups(w, groups, |w, it| {
        w.string(&it.member.id).nullable_string(it.rack.as_deref()).i32(it.epoch);
        w.string(&it.client_id).string(&it.host).array(&it.topics, |w, name| w.string(name));
        put_partitions(w, ids, &it.owned)
    })
}
