//! Responses that do not end, and the memory and the warnings of a response.
//!
//! Each warning is a `Tercet-Warning` header, which is metadata in gRPC. curl shows no headers, so
//! a JSON object gets them, too: `{"first_seq":1}` becomes `{"first_seq":1,"warnings":["…"]}`.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::{Body, to_bytes};
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use bytes::Bytes;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use tercet_client::{ApiError, Outcome, Reason};

use super::Problem;
use crate::budget::Reservation;
use crate::command::Reserved;

/// Lets a response keep a reservation until its connection counts the body.
pub(crate) fn holding(mut response: Response, taken: Reservation) -> Response {
    response.extensions_mut().insert(Arc::new(taken));
    response
}

impl<T: serde::Serialize> IntoResponse for Reserved<T> {
    fn into_response(self) -> Response {
        holding(axum::Json(self.0).into_response(), self.1)
    }
}

/// Returns an answer that goes on for as long as its body does.
pub(crate) fn streamed(content_type: &'static str, body: Body) -> Response {
    // By default, nginx would hold the bytes back until its buffer is full.
    let headers = [
        ("content-type", content_type),
        ("cache-control", "no-cache"),
        ("x-accel-buffering", "no"),
    ];
    (headers, body).into_response()
}

/// The longest header of a warning. By default, nginx refuses more than 4 KiB of headers.
const HEADER_BYTES_MAX: usize = 400;

/// Adds the warnings of a handler to its answer.
pub(crate) async fn with_warnings(response: Response, warnings: &[String]) -> Response {
    let (mut head, body) = response.into_parts();
    for warning in warnings {
        let mut ascii = utf8_percent_encode(warning, CONTROLS).to_string();
        ascii.truncate(HEADER_BYTES_MAX);
        let value = HeaderValue::try_from(ascii).expect("it is printable ASCII");
        head.headers.append("tercet-warning", value);
    }
    let kind = head.headers.get(header::CONTENT_TYPE);
    if !kind.is_some_and(|kind| kind == "application/json" || kind == "application/problem+json") {
        return Response::from_parts(head, body);
    }
    let json = match to_bytes(body, usize::MAX).await {
        Ok(json) => json,
        Err(error) => {
            let error = ApiError::new(Reason::Internal, error.to_string());
            return Problem::from(error.with_outcome(Outcome::Unknown)).into_response();
        }
    };
    let Some(open) = json.trim_ascii_end().strip_suffix(b"}") else {
        return Response::from_parts(head, json.into());
    };
    let comma = if open == b"{" { "" } else { "," };
    let field = Bytes::from(format!("{comma}\"warnings\":{}", serde_json::json!(warnings)));
    head.headers.insert(header::CONTENT_LENGTH, (json.len() + field.len()).into());
    // A page of records is large, so it is not copied.
    let pieces = [json.slice(..open.len()), field, json.slice(open.len()..)];
    let pieces = futures_util::stream::iter(pieces.map(Ok::<_, Infallible>));
    Response::from_parts(head, Body::from_stream(pieces))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_answer_gets_the_header_and_an_object_gets_the_field() {
        for (kind, body, expected) in [
            ("application/json", "{\"a\":{}}\n", "{\"a\":{},\"warnings\":[\"ü\\n\"]}\n"),
            ("application/problem+json", "{}", r#"{"warnings":["ü\n"]}"#),
            ("application/json", "[1]", "[1]"),
            ("text/plain", "{}", "{}"),
        ] {
            let response = ([(header::CONTENT_TYPE, kind)], body).into_response();
            let response = with_warnings(response, &["ü\n".to_owned()]).await;
            assert_eq!(response.headers()["tercet-warning"], "%C3%BC%0A");
            assert_eq!(to_bytes(response.into_body(), 100).await.unwrap(), expected);
        }
    }
}
