//! What only programs written for release 0.1.0 need: bodies with several records, request
//! ids, and `/v1/events`. Each is translated into what the rest of the API has.

use std::convert::Infallible;
use std::sync::Arc;

use axum::body::Body;
use axum::response::Response;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;
use tercet_client::{ApiError, Reason};
use tercet_replica::report::Event;

use super::events::{COMMENT, CONTENT_TYPE, SILENCE_MAX};
use super::json;
use super::params::NoParams;
use crate::command::invalid;
use crate::history::{History, Place, Report};
use crate::net::Problem;
use crate::net::response::streamed;
use crate::net::watch::missed;
use crate::service::{Context, NodeHandle};

/// Splits text into one record for each line. The end of the last line may be missing.
pub(crate) fn lines(text: &Bytes, records_max: usize) -> Result<Vec<Bytes>, ApiError> {
    let lines = text.strip_suffix(b"\n").unwrap_or(text).split(|byte| *byte == b'\n');
    check_count(lines.clone().count(), records_max)?;
    Ok(lines.map(|line| text.slice_ref(line.strip_suffix(b"\r").unwrap_or(line))).collect())
}

/// Returns the records of `{"records":[…]}`, of a list, or of one value.
pub(crate) fn unpack(body: &[u8], records_max: usize) -> Result<Vec<Bytes>, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Wrapped<'a> {
        #[serde(borrow)]
        records: &'a RawValue,
    }
    json::check(body).map_err(invalid)?;
    let body = body.trim_ascii();
    let list = match body.first() {
        Some(b'[') => body,
        _ => match serde_json::from_slice::<Wrapped<'_>>(body) {
            Ok(wrapped) => wrapped.records.get().as_bytes(),
            Err(_) => return Ok(vec![record_of(body)?]),
        },
    };
    let no_list = |_| invalid("\"records\" is a list, such as [\"a\",\"b\"]");
    // A list of these takes no memory, however long it is.
    check_count(
        serde_json::from_slice::<Vec<IgnoredAny>>(list).map_err(no_list)?.len(),
        records_max,
    )?;
    let values: Vec<&RawValue> = serde_json::from_slice(list).map_err(no_list)?;
    values.iter().map(|value| record_of(value.get().as_bytes())).collect()
}

fn record_of(value: &[u8]) -> Result<Bytes, ApiError> {
    #[derive(Deserialize)]
    #[serde(deny_unknown_fields)]
    struct Binary {
        base64: String,
    }
    let record = match value.first() {
        Some(b'"') => serde_json::from_slice::<String>(value).map(Bytes::from),
        Some(b't' | b'f') => Ok(Bytes::copy_from_slice(value)),
        Some(b'{') => match serde_json::from_slice(value) {
            Ok(Binary { base64 }) => {
                let broken = |error| invalid(format!("the base64 of a record is broken: {error}"));
                Ok(BASE64_STANDARD.decode(base64).map_err(broken)?.into())
            }
            Err(error) => Err(error),
        },
        _ => serde_json::from_slice::<serde_json::Number>(value).map(|it| it.to_string().into()),
    };
    record.map_err(|_| {
        invalid(
            "this node has api.unpack_json, so a record is a string, a number, a boolean or \
             {\"base64\":…}: send other documents as application/x-ndjson",
        )
    })
}

fn check_count(count: usize, records_max: usize) -> Result<(), ApiError> {
    if count > records_max {
        let why = format!("{count} records in one request; {records_max} are allowed");
        return Err(ApiError::new(Reason::TooLarge, why));
    }
    Ok(())
}

/// Returns the id that release 0.1.0 made of a key: 32 hex digits or a UUID as they are, and any
/// other text as a hash in the form of a UUID of version 8.
///
/// # Errors
/// `INVALID` if the key is empty, or has more than 64 characters.
#[deprecated(note = "`SubmitOptions::key` takes the text itself")]
pub fn request_id_of_key(key: &str) -> Result<u128, ApiError> {
    if key.is_empty() || key.chars().count() > 64 {
        return Err(invalid("a key has 1 to 64 characters"));
    }
    Ok(tercet_replica::request_id_of_key(key))
}

/// Follow what happens on this node
///
/// `/v1/watch` has more: all nodes, their states and messages, and the past.
#[cfg_attr(test, utoipa::path(
    get, path = "/v1/events", operation_id = "followEvents",
    responses((status = 200, description = "Server-sent events from now on, without an end.",
        body = String, content_type = "text/event-stream")),
))]
pub(crate) async fn events(context: Context, _: NoParams) -> Result<Response, Problem> {
    let node = context.node;
    node.check_revocations()?;
    let follower =
        Follower { place: node.history.end(), history: Arc::clone(&node.history), last: None };
    let events = stream::unfold(follower, async |mut follower| {
        let events = tokio::time::timeout(SILENCE_MAX, follower.next()).await;
        Some((events.unwrap_or_else(|_| COMMENT.to_owned()), follower))
    });
    let events = events.take_until(node.until(NodeHandle::check_revocations));
    // The comment lets a proxy pass the headers on.
    let events = stream::iter([COMMENT.to_owned()]).chain(events);
    Ok(streamed(CONTENT_TYPE, Body::from_stream(events.map(Ok::<_, Infallible>))))
}

/// A reader of a node's events.
struct Follower {
    history: Arc<History>,
    place: Place,
    /// The number of the last event or message that was read.
    last: Option<u64>,
}

impl Follower {
    /// Waits for events, and returns them as text.
    async fn next(&mut self) -> String {
        let mut text = String::new();
        while text.is_empty() {
            let reports = self.history.read(&mut self.place).await;
            if let count @ 1.. = missed(&reports, &mut self.last) {
                text += &format!("event: gap\ndata: {count}\n\n");
            }
            text.extend(reports.iter().filter_map(|report| self.event_of(report)));
        }
        text
    }

    fn event_of(&self, report: &Report) -> Option<String> {
        let Report::Event(Event { seq: Some(seq), at, node, term, kind, text, .. }) = report else {
            return None;
        };
        // This is the only kind that has another name in this stream.
        let kind = if kind == "state_lost" { "amnesia" } else { kind };
        let at_us = at.saturating_sub(self.history.boot);
        let data = json!({
            "node": node, "seq": seq, "at_us": at_us, "term": term, "kind": kind, "text": text,
        });
        Some(format!("id: {seq}\ndata: {data}\n\n"))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use tercet_raft::NodeId;

    use super::*;
    use crate::history::Reporter;

    #[test]
    fn lines_become_records() {
        let records = |text: &'static str| lines(&text.into(), 3);
        assert_eq!(records("a\nb\n").unwrap(), ["a", "b"]);
        assert_eq!(records("a\r\n\n b").unwrap(), ["a", "", " b"]);
        assert_eq!(records("\n").unwrap(), [""]);
        assert_eq!(records("\n\n\n\n").unwrap_err().reason, Reason::TooLarge);
    }

    #[test]
    fn json_is_unpacked() {
        let records = |body: &str| unpack(body.as_bytes(), 4);
        let all = records(r#" {"records": ["a", 1e2, true, {"base64": "/wA="}]}"#).unwrap();
        assert_eq!(all, [&b"a"[..], b"100.0", b"true", b"\xff\0"]);
        assert_eq!(records(r#"[ "a" , "" ]"#).unwrap(), ["a", ""]);
        assert_eq!(records(r#""a\nb""#).unwrap(), ["a\nb"]);
        assert_eq!(records("-44\n").unwrap(), ["-44"]);
        assert_eq!(records(r#"{"base64":"YQ=="}"#).unwrap(), ["a"]);
        assert_eq!(records("[1,2,3,4,5]").unwrap_err().reason, Reason::TooLarge);
        for (bad, why) in [
            ("{", "not a JSON document"),
            (r#"{"records": 1}"#, "is a list"),
            (r#"{"records": [], "x": 1}"#, "api.unpack_json"),
            ("[null]", "api.unpack_json"),
            ("[[1]]", "api.unpack_json"),
            (r#"{"event": "paid"}"#, "api.unpack_json"),
            (r#"[{"base64": "?"}]"#, "base64 of a record is broken"),
        ] {
            let error = records(bad).unwrap_err();
            assert!(
                error.reason == Reason::Invalid && error.message.contains(why),
                "{bad}: {error}"
            );
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_is_unpacked_and_any_damage_is_survived(texts: Vec<String>, at: usize, byte: u8) {
            let mut body = json!({"records": texts}).to_string().into_bytes();
            assert_eq!(unpack(&body, usize::MAX).unwrap(), texts);
            let at = at % body.len();
            body[at] = byte;
            if let Err(error) = unpack(&body, usize::MAX) {
                assert_eq!(error.reason, Reason::Invalid);
            }
        }
    }

    #[test]
    #[allow(deprecated, reason = "it is under test")]
    fn a_key_has_the_id_that_it_had() {
        let id = Ok(0x0190_1234_5678_7abc_8def_0123_4567_89ab);
        assert_eq!(request_id_of_key("01901234-5678-7abc-8def-0123456789ab"), id);
        assert_eq!(request_id_of_key("0190123456787ABC8DEF0123456789AB"), id);
        assert_eq!(request_id_of_key("order 4711"), Ok(0x8739_292b_c334_838d_a402_454d_66c8_4d22));
        assert!(request_id_of_key("").is_err() && request_id_of_key(&"x".repeat(65)).is_err());
    }

    #[tokio::test]
    async fn a_slow_reader_of_events_learns_of_its_gap() {
        let history = Arc::new(History::new(Instant::now()));
        let mut reporter = Reporter::new(NodeId::new(1).unwrap(), Arc::clone(&history));
        let mut report =
            |count| (0..count).for_each(|_| reporter.notice(1, "notice", String::new()));
        let mut follower = Follower { place: history.end(), history, last: None };
        report(1);
        assert!(follower.next().await.starts_with("id: 1\n"));
        report(20_005);
        assert!(follower.next().await.starts_with("event: gap\ndata: 5\n\nid: 7\n"));
    }
}
