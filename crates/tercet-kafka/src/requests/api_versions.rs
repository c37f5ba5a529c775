//! Asks for the versions of the requests, and for the features of the cluster. From version 5 on, the request may
//! name the cluster that the client expects.

use tercet_replica::VERSION_KAFKA_4;

use super::{Api, Request};
use crate::code::Code;
use crate::wire::{Reader, Writer};

/// As in Java's `NetworkClient`.
pub(super) const CODES: &[Code] = &[Code::UnsupportedVersion, Code::RebootstrapRequired];

/// The features with the levels that they have from cluster version 5 on.
const FEATURES: [(&str, i16); 3] =
    [("group.version", 1), ("share.version", 2), ("transaction.version", 2)];
/// The first versions that wait for these features. Some clients take a version alone for its feature.
/// `ConsumerGroupHeartbeat` is offered and refused, as in Kafka: without it, librdkafka would wait for ever.
const WITH_FEATURES: [(Api, i16); 4] = [
    (Api::Produce, 12),
    (Api::EndTxn, 5),
    (Api::TxnOffsetCommit, 5),
    (Api::ConsumerGroupDescribe, 0),
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    if !r.is_flexible {
        return Some(Request::ApiVersions { software: String::new(), cluster: None });
    }
    // Earlier releases did not read these fields, so they need not be valid.
    let (software, _its_version) = (r.string().unwrap_or_default(), r.string());
    Some(Request::ApiVersions { software, cluster: r.since(5, Reader::nullable_string)? })
}

pub(super) fn encode<'w>(w: &'w mut Writer, code: &Code, cluster_version: &u32) -> &'w mut Writer {
    let has_features = *cluster_version >= VERSION_KAFKA_4;
    let offered = Api::ALL.into_iter().filter_map(|(api, versions)| {
        let waiting = WITH_FEATURES.iter().find(|(other, _)| *other == api && !has_features);
        let newest = waiting.map_or(*versions.end(), |(_, first)| first - 1);
        (newest >= 0).then_some([api as i16, *versions.start(), newest])
    });
    // An unknown version is answered in version 0, so that the client can choose another.
    let is_known = Api::ApiVersions.has(w.version);
    w.code(if is_known { *code } else { Code::UnsupportedVersion })
        .structs(&Vec::from_iter(offered), |w, numbers| {
            numbers.iter().fold(w, |w, number| w.i16(*number))
        });
    if is_known {
        w.throttle(1);
    }
    if !w.is_flexible {
        return w;
    }
    // Clients of version 3 fail at a range that begins with 0.
    let [supported, finalized] =
        [w.version >= 4, has_features].map(|has| if has { &FEATURES[..] } else { &[] });
    w.i8(3)
        .tagged(0, |w| w.structs(supported, |w, (name, level)| w.string(name).i16(0).i16(*level)))
        .tagged(1, |w| w.i64((*cluster_version).into()))
        .tagged(2, |w| {
            w.structs(finalized, |w, (name, level)| w.string(name).i16(*level).i16(*level))
        })
}
