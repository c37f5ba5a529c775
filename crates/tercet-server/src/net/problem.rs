//! Errors as HTTP answers: the reason decides the status, and the body is the JSON of RFC 9457.

use axum::http::{HeaderMap, HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use serde::Serialize;
use tercet_client::{ApiError, Reason, to_status};

use super::headers::is_grpc;

/// An error as an HTTP response.
#[derive(Debug)]
pub(crate) struct Problem {
    error: ApiError,
    status: StatusCode,
}

impl From<ApiError> for Problem {
    fn from(error: ApiError) -> Self {
        let mut status = status_of(error.reason);
        // A redirect needs an address.
        if status == StatusCode::TEMPORARY_REDIRECT && error.leader.is_none() {
            status = StatusCode::SERVICE_UNAVAILABLE;
        }
        Self { error, status }
    }
}

pub(crate) const fn status_of(reason: Reason) -> StatusCode {
    match reason {
        Reason::Conflict => StatusCode::PRECONDITION_FAILED,
        Reason::NoLeader | Reason::LeadershipLost | Reason::Quarantined | Reason::Repairing => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        Reason::NotLeader => StatusCode::TEMPORARY_REDIRECT,
        Reason::Deadline => StatusCode::GATEWAY_TIMEOUT,
        Reason::Overloaded => StatusCode::TOO_MANY_REQUESTS,
        Reason::DiskFull => StatusCode::INSUFFICIENT_STORAGE,
        Reason::KeyReused => StatusCode::UNPROCESSABLE_ENTITY,
        Reason::NotAMember | Reason::NotFound => StatusCode::NOT_FOUND,
        Reason::KeyExpired
        | Reason::WrongCluster
        | Reason::SlotTaken
        | Reason::AddressTaken
        | Reason::TooMany
        | Reason::StillAlive
        | Reason::LastVoter
        | Reason::ChangePending
        | Reason::UpgradeBlocked
        | Reason::UpgradeNeeded
        | Reason::Exists
        | Reason::Recreated
        | Reason::StillNeeded
        | Reason::NoQuorumAfter => StatusCode::CONFLICT,
        Reason::TooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Reason::Future => StatusCode::RANGE_NOT_SATISFIABLE,
        Reason::Trimmed => StatusCode::GONE,
        Reason::Unauthenticated => StatusCode::UNAUTHORIZED,
        Reason::Forbidden => StatusCode::FORBIDDEN,
        Reason::Invalid | Reason::Partitioned => StatusCode::BAD_REQUEST,
        Reason::Internal | _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl Problem {
    /// Returns the problem with this status instead of the usual one for its reason.
    pub(crate) const fn with_status(error: ApiError, status: StatusCode) -> Self {
        Self { error, status }
    }

    /// Returns the answer in the protocol of a request: gRPC or HTTP.
    pub(crate) fn for_request(self, headers: &HeaderMap) -> Response {
        if is_grpc(headers) { to_status(&self.error).into_http() } else { self.into_response() }
    }
}

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let Self { error, status } = self;
        let body = problem(&error, status.as_u16());
        let mut response = (status, body).into_response();
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/problem+json"));
        let is_transient = matches!(status.as_u16(), 429 | 503);
        if let Some(ms) = error.retry_after_ms.or(is_transient.then_some(1000)) {
            headers.insert(header::RETRY_AFTER, HeaderValue::from(ms.div_ceil(1000)));
        }
        if status == StatusCode::TEMPORARY_REDIRECT
            && let Some(leader) = error.leader
        {
            response.extensions_mut().insert(RedirectTo(leader));
        }
        response
    }
}

/// The client address of the node to which an answer redirects.
#[derive(Clone)]
struct RedirectTo(String);

/// Adds the `Location` of a redirect: the same path and query, at the other node.
pub(crate) fn locate(uri: &Uri, mut response: Response) -> Response {
    if let Some(RedirectTo(address)) = response.extensions_mut().remove()
        && let Some(target) = uri.path_and_query()
        // Without a scheme, the client keeps to http or https.
        && let Ok(location) = HeaderValue::from_bytes(format!("//{address}{target}").as_bytes())
    {
        response.headers_mut().insert(header::LOCATION, location);
    }
    response
}

/// An error, as `application/problem+json` (RFC 9457).
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Problem))]
pub(crate) struct ProblemJson<'a> {
    /// The consumer whose position caused the error. With `CONFLICT`, `next_seq` is that position.
    #[serde(skip_serializing_if = "Option::is_none")]
    consumer: Option<&'a str>,
    /// A sentence for people. It may change.
    detail: &'a str,
    /// With `TRIMMED`: the first record that is kept.
    #[serde(skip_serializing_if = "Option::is_none")]
    first_seq: Option<u64>,
    /// The client address of the leader.
    #[serde(skip_serializing_if = "Option::is_none")]
    leader: Option<&'a str>,
    /// With `CONFLICT` and `FUTURE`: the number of the next record.
    #[serde(skip_serializing_if = "Option::is_none")]
    next_seq: Option<u64>,
    /// `not_appended` if the request has changed nothing and never will, and otherwise `unknown`.
    #[cfg_attr(test, schema(pattern = "^(not_appended|unknown)$"))]
    outcome: &'static str,
    /// The stable name of the cause, such as `NO_LEADER`. Later versions add names.
    reason: &'static str,
    /// When to try again, in milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    retry_after_ms: Option<u64>,
    /// The HTTP status.
    status: u16,
    /// The stream that caused the error.
    #[serde(skip_serializing_if = "Option::is_none")]
    stream: Option<&'a str>,
    /// The same as `reason`.
    title: &'static str,
}

/// Returns an error as JSON on one line.
pub(crate) fn problem(error: &ApiError, status: u16) -> String {
    let problem = ProblemJson {
        consumer: error.consumer(),
        detail: &error.message,
        first_seq: error.first_seq,
        leader: error.leader.as_deref(),
        next_seq: error.next_seq,
        outcome: error.outcome.as_str(),
        reason: error.reason.as_str(),
        retry_after_ms: error.retry_after_ms,
        status,
        stream: error.stream(),
        title: error.reason.as_str(),
    };
    serde_json::to_string(&problem).expect("all keys are text")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redirect_keeps_a_query_that_is_not_encoded() {
        let mut response = Response::default();
        response.extensions_mut().insert(RedirectTo("127.0.0.1:7102".to_owned()));
        let located = locate(&"/v1/records?key=größe".parse().unwrap(), response);
        let location = located.headers()[header::LOCATION].as_bytes();
        assert_eq!(location, "//127.0.0.1:7102/v1/records?key=größe".as_bytes());
    }
}
