//! Asks for the versions of the requests, and for the features of the cluster. From version 5 on, the request may
//! name the cluster that the client expects.

use tercet_replica::VERSION_KAFKA_4;

use super::{Api, Request};
use crate::code::Code;
use crate::wire::{Reader, Writer};

/// As in Java's `NetworkClient`.
pub(super) const CODES: &[Code] = &[Code::UnsupportedVersion, Code::RebootstrapRequired];

/// A feature of the cluster, which has one of a range of levels.
#[derive(Clone, Copy)]
struct Feature {
    name: &'static str,
    lowest: i16,
    /// Its level before cluster version 5. The level 0 means that it is off.
    earlier: i16,
    /// Its level from then on.
    highest: i16,
}

const FEATURES: [Feature; 4] = [
    Feature { name: "group.version", lowest: 0, earlier: 0, highest: 1 },
    // Tools show these as the releases 3.3-IV3, 3.9-IV0 and 4.4-IV2 of Kafka.
    Feature { name: "metadata.version", lowest: 7, earlier: 21, highest: 33 },
    Feature { name: "share.version", lowest: 0, earlier: 0, highest: 2 },
    Feature { name: "transaction.version", lowest: 0, earlier: 0, highest: 2 },
];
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
    let is_understood = |feature: &Feature| w.version >= 4 || feature.lowest > 0;
    let supported = Vec::from_iter(FEATURES.into_iter().filter(is_understood));
    let level_of = |feature: &Feature| if has_features { feature.highest } else { feature.earlier };
    let finalized = Vec::from_iter(FEATURES.into_iter().filter(|feature| level_of(feature) > 0));
    w.i8(3)
        .tagged(0, |w| {
            w.structs(&supported, |w, feature| {
                w.string(feature.name).i16(feature.lowest).i16(feature.highest)
            })
        })
        .tagged(1, |w| w.i64((*cluster_version).into()))
        .tagged(2, |w| {
            w.structs(&finalized, |w, feature| {
                w.string(feature.name).i16(level_of(feature)).i16(level_of(feature))
            })
        })
}
