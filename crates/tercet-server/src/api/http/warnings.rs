//! Warnings in answers, for a request that is valid but probably not what its sender meant.
//!
//! Each is a `Tercet-Warning` header, which is metadata in gRPC. A JSON object also lists them in `warnings`, because curl shows no
//! headers. They are collected per task, since most arise in deserializers, which take no context.

use std::cell::RefCell;
use std::convert::Infallible;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use bytes::Bytes;
use percent_encoding::{CONTROLS, utf8_percent_encode};
use tercet_client::{ApiError, Outcome, Reason};

use super::Problem;

/// The limits on warnings. By default, nginx refuses an answer with more than 4 KiB of headers.
const COUNT_MAX: usize = 6;
const HEADER_BYTES_MAX: usize = 400;

tokio::task_local! {
    static WARNINGS: RefCell<Vec<String>>;
}

/// Adds a warning to the answer of the current request, unless it has the same one. Does nothing
/// outside of [`run`].
pub(in crate::api) fn warn(text: impl Into<String>) {
    let _ = WARNINGS.try_with(|warnings| {
        let (mut warnings, text) = (warnings.borrow_mut(), text.into());
        if warnings.len() < COUNT_MAX && !warnings.contains(&text) {
            warnings.push(text);
        }
    });
}

/// Returns the result of a function, and its warnings.
#[cfg(test)]
pub(in crate::api) fn collect<T>(call: impl FnOnce() -> T) -> (T, Vec<String>) {
    WARNINGS.sync_scope(RefCell::default(), || (call(), WARNINGS.with(RefCell::take)))
}

/// Runs a handler, and adds its warnings to its answer.
pub(in crate::api) async fn run(request: Request, handler: Next) -> Response {
    let handled = async { (handler.run(request).await, WARNINGS.with(RefCell::take)) };
    let (response, warnings) = WARNINGS.scope(RefCell::default(), handled).await;
    if warnings.is_empty() { response } else { attach(response, &warnings).await }
}

async fn attach(response: Response, warnings: &[String]) -> Response {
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

    #[test]
    fn warnings_are_distinct_and_few() {
        let ((), warnings) = collect(|| (0..100).for_each(|at| warn((at / 2).to_string())));
        assert_eq!(warnings, ["0", "1", "2", "3", "4", "5"]);
    }

    #[tokio::test]
    async fn every_answer_gets_the_header_and_an_object_gets_the_field() {
        for (kind, body, expected) in [
            ("application/json", "{\"a\":{}}\n", "{\"a\":{},\"warnings\":[\"ü\\n\"]}\n"),
            ("application/problem+json", "{}", r#"{"warnings":["ü\n"]}"#),
            ("application/json", "[1]", "[1]"),
            ("text/plain", "{}", "{}"),
        ] {
            let response = ([(header::CONTENT_TYPE, kind)], body).into_response();
            let response = attach(response, &["ü\n".to_owned()]).await;
            assert_eq!(response.headers()["tercet-warning"], "%C3%BC%0A");
            assert_eq!(to_bytes(response.into_body(), 100).await.unwrap(), expected);
        }
    }
}
