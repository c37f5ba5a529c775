//! The names in the path of a request. The check of rights and the handlers read them with the same
//! function, so that they cannot mean different streams.

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use percent_encoding::percent_decode_str;
use tercet_client::ApiError;

use crate::command::steps::consumer_name;
use crate::command::{Target, invalid};
use crate::net::Problem;

/// The beginning of the paths that name a stream.
pub(crate) const STREAMS: &str = "/v1/streams/";
/// The beginning of those that name a group.
pub(crate) const GROUPS: &str = "/v1/groups/";
/// The beginning of those that name a queue.
pub(crate) const QUEUES: &str = "/v1/queues/";

/// Returns whether a path fits a pattern such as `/v1/streams/{name}`.
pub(crate) fn fits(pattern: &str, path: &str) -> bool {
    if !pattern.contains('{') {
        return pattern == path;
    }
    let mut parts = path.split('/');
    for wanted in pattern.split('/') {
        let Some(part) = parts.next() else { return false };
        let fills_placeholder = wanted.starts_with('{') && !part.is_empty();
        if part != wanted && !fills_placeholder {
            return false;
        }
    }
    parts.next().is_none()
}

/// Returns the stream that a path names, if it names one.
pub(crate) fn stream_in(path: &str) -> Result<Option<Target>, ApiError> {
    let part = path.strip_prefix(STREAMS).and_then(|rest| rest.split('/').next());
    // Libraries escape the colon of a partition.
    part.map(|part| Target::parse(&percent_decode_str(part).decode_utf8_lossy())).transpose()
}

/// Extracts `{name}`. A route without it is for `default`.
pub(crate) struct StreamName(pub(super) Target);

impl<S: Sync> FromRequestParts<S> for StreamName {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Problem> {
        Ok(Self(stream_in(request.uri.path())?.unwrap_or_default()))
    }
}

/// Extracts `{topic}`, `{group}` or `{queue}` as a text.
pub(crate) struct Named(pub(super) String);

impl<S: Sync> FromRequestParts<S> for Named {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Problem> {
        // The name follows the third slash, as in `/v1/topics/{topic}`.
        let part = percent_decode_str(request.uri.path().split('/').nth(3).unwrap_or(""));
        let why = "the name in the path is not UTF-8: escape its bytes as %XX";
        Ok(Self(part.decode_utf8().map_err(|_| invalid(why))?.into_owned()))
    }
}

/// Extracts `{consumer}`, which ends its path.
pub(crate) struct ConsumerInPath(pub(super) tercet_streams::ConsumerName);

impl<S: Sync> FromRequestParts<S> for ConsumerInPath {
    type Rejection = Problem;

    async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, Problem> {
        let part = percent_decode_str(request.uri.path().rsplit('/').next().unwrap_or(""));
        let why = "the name of the consumer is not UTF-8: escape its bytes as %XX";
        Ok(Self(consumer_name(&part.decode_utf8().map_err(|_| invalid(why))?)?))
    }
}
