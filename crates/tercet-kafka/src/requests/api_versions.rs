//! Asks for the versions of the requests, and for the features of the cluster. From version 5 on,
//! the request may name the cluster that the client expects.
//!
//! The number in `throttle` or `since` is the first version of the message that has the field.

use super::{Api, Request};
use crate::code::Code;
use crate::wire::{Reader, Writer};

/// The errors that clients expect in the response.
/// They are those of Java's `NetworkClient`.
pub(super) const CODES: &[Code] = &[Code::UnsupportedVersion, Code::RebootstrapRequired];

/// A feature of the cluster, which has one of a range of levels.
#[derive(Clone, Copy)]
struct KafkaFeature {
    name: &'static str,
    lowest: i16,
    /// The level that is in force.
    highest: i16,
}

const FEATURES: [KafkaFeature; 4] = [
    KafkaFeature { name: "group.version", lowest: 0, highest: 1 },
    // Tools show these as the releases 3.3-IV3 and 4.4-IV2 of Kafka.
    KafkaFeature { name: "metadata.version", lowest: 7, highest: 33 },
    KafkaFeature { name: "share.version", lowest: 0, highest: 2 },
    KafkaFeature { name: "transaction.version", lowest: 0, highest: 2 },
];

pub(super) fn decode(r: &mut Reader) -> Option<Request> {
    if !r.is_flexible {
        return Some(Request::ApiVersions { software: String::new(), cluster: None });
    }
    // Earlier releases did not read these fields, so they need not be valid.
    let software = r.string().unwrap_or_default();
    let _its_version = r.string();
    Some(Request::ApiVersions { software, cluster: r.since(5, Reader::nullable_string)? })
}

pub(super) fn encode<'w>(w: &'w mut Writer, code: &Code, cluster_version: &u32) -> &'w mut Writer {
    let offered = Api::ALL.map(|(api, versions)| [api as i16, *versions.start(), *versions.end()]);
    // An unknown version is answered in version 0, so that the client can choose another.
    let is_known = Api::ApiVersions.has(w.version);
    w.code(if is_known { *code } else { Code::UnsupportedVersion })
        .structs(&offered, |w, numbers| numbers.iter().fold(w, |w, number| w.i16(*number)));
    if is_known {
        w.throttle(1);
    }
    if !w.is_flexible {
        return w;
    }
    // Clients of version 3 fail at a range that begins with 0.
    let is_understood = |feature: &KafkaFeature| w.version >= 4 || feature.lowest > 0;
    let supported = Vec::from_iter(FEATURES.into_iter().filter(is_understood));
    // The tagged fields have the supported features, the epoch of the levels, and the levels that
    // are in force, each as a range of one.
    let tagged_fields = 3;
    w.i8(tagged_fields)
        .tagged(0, |w| {
            w.structs(&supported, |w, feature| {
                w.string(feature.name).i16(feature.lowest).i16(feature.highest)
            })
        })
        .tagged(1, |w| w.i64((*cluster_version).into()))
        .tagged(2, |w| {
            w.structs(&FEATURES, |w, feature| {
                w.string(feature.name).i16(feature.highest).i16(feature.highest)
            })
        })
}
