//! Asks for the members of share groups. The response has a part of the fields of
//! `ConsumerGroupDescribe`.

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
    put_groups(w, groups, |w, consumer| {
        w.string(&consumer.member.id).nullable_string(consumer.rack.as_deref()).i32(consumer.epoch);
        w.string(&consumer.client_id)
            .string(&consumer.host)
            .array(&consumer.topics, |w, name| w.string(name));
        put_partitions(w, ids, &consumer.owned)
    })
}
