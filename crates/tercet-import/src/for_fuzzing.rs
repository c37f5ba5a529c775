//! The readers of foreign bytes, without files and sockets.

use bytes::Bytes;

use crate::properties::Properties;
use crate::source::requests::{self, Request};
use crate::source::sasl::{SHA_256, Scram};
use crate::source::{FetchLimits, Position};

/// The number of readers that [`response`] chooses from.
pub const KINDS: u8 = 15;

/// Reads properties, and returns all that a user would be shown. It opens no file that they name.
pub fn properties(text: &str) -> String {
    match Properties::parse(text, false) {
        Ok(properties) => format!("{properties:?}"),
        Err(error) => error,
    }
}

/// Reads the body of a response. The first byte chooses the request, and the second its version.
/// Returns whether the response is well-formed.
pub fn response(input: &[u8]) -> bool {
    fn read<T>(request: &Request<'_, T>, version: u8, body: &[u8]) -> bool {
        let api = &request.call.api;
        let versions: Vec<i16> = api.versions.clone().collect();
        let version = versions[usize::from(version) % versions.len()];
        (request.take)(&mut api.reader(Bytes::copy_from_slice(body), version)).is_some()
    }
    let [kind, version, body @ ..] = input else { return false };
    let limits = FetchLimits { bytes: 0, partition_bytes: 0, wait: std::time::Duration::ZERO };
    match kind % KINDS {
        0 => read(&requests::api_versions(), *version, body),
        1 => read(&requests::sasl_handshake(""), *version, body),
        2 => read(&requests::sasl_authenticate(b""), *version, body),
        3 => read(&requests::metadata(None), *version, body),
        4 => read(&requests::list_offsets(&[], Position::End), *version, body),
        5 => read(&requests::fetch(&[], limits), *version, body),
        6 => read(&requests::describe_configs(&[]), *version, body),
        7 => read(&requests::describe_log_dirs(), *version, body),
        8 => read(&requests::list_groups(0), *version, body),
        9 => read(&requests::offset_fetch(""), *version, body),
        14 => Scram::new(SHA_256, "user", "nonce").challenge(body).is_some(),
        kind => read(&requests::describe_group("")[usize::from(kind - 10)].1, *version, body),
    }
}
