//! Tests of how the parts of a request are read.

use std::collections::BTreeMap;

use axum::http::{HeaderMap, HeaderName, HeaderValue};
use axum::response::IntoResponse as _;
use bytes::Bytes;
use tercet_client::{ApiError, Reason};

use super::cluster::{MemberParams, wanted};
use super::format::BodyFormat;
use super::params;
use super::records::{ReadParams, SubmitParams};
use super::trim::TrimParams;
use crate::net::{Problem, headers};

fn with(lines: &[(&'static str, &[u8])]) -> HeaderMap {
    let header = |(name, value): &(&'static str, &[u8])| {
        (HeaderName::from_static(name), HeaderValue::from_bytes(value).unwrap())
    };
    lines.iter().map(header).collect()
}

#[test]
fn a_header_is_read_or_named() {
    for key in ["müller-1".as_bytes(), b"m\xfcller-1"] {
        let headers = with(&[("idempotency-key", key)]);
        assert_eq!(headers::one(&headers, "Idempotency-Key").unwrap().unwrap(), "müller-1");
    }
    let number = |lines: &[_]| headers::number(&with(lines), "Expect-Next");
    assert_eq!(number(&[]), Ok(None));
    assert_eq!(number(&[("expect-next", "7\u{a0}".as_bytes())]), Ok(Some(7)));
    for bad in ["", "abc", "1\u{a0}000", "-1", "1, 2"] {
        let error = number(&[("expect-next", bad.as_bytes())]).unwrap_err();
        assert!(error.message.starts_with("the header Expect-Next is a number"), "{error}");
    }
    let twice = number(&[("expect-next", b"1"), ("expect-next", b"2")]).unwrap_err();
    assert_eq!(twice.message, "the header Expect-Next is there twice");
}

#[test]
fn accept_means_what_http_says() {
    let json = "application/json";
    let text = "text/plain";
    let events = "text/event-stream";
    let of = |accept: &str| {
        headers::negotiate(&with(&[("accept", accept.as_bytes())]), &[json, text, events])
    };
    for (accept, expected) in [
        ("", Some(json)),
        ("*/*", Some(json)),
        ("application/json, text/plain, */*", Some(json)),
        ("text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2", Some(json)),
        ("text/html,application/xhtml+xml,application/xml;q=0.9,*/*;q=0.8", Some(json)),
        ("text/plain;q=0", Some(json)),
        ("application/xml", Some(json)),
        ("Text/Plain; charset=utf-8", Some(text)),
        ("*/*;q=0.1, text/plain", Some(text)),
        ("application/json;q=0.5, text/*", Some(text)),
        ("application/json;q=0, */*", Some(text)),
        ("text/event-stream, application/json", Some(events)),
        ("application/json;q=0", None),
    ] {
        assert_eq!(of(accept), Ok(expected), "{accept}");
    }
    for bad in ["json", "text/plain;q=high", "text/plain;q=2"] {
        assert!(of(bad).unwrap_err().message.contains("the header Accept"), "{bad}");
    }
}

#[test]
fn the_content_type_says_what_a_body_is() {
    let of = |body: &'static [u8], kind: &str| {
        let format = BodyFormat::of(&with(&[("content-type", kind.as_bytes())]), false);
        let records = format.and_then(|format| format.records(Bytes::from_static(body), 10));
        records.map_err(|problem| problem.into_response().status().as_u16())
    };
    let document = "{ \"event\":\"x\" }\n";
    for (body, kind, records) in [
        (document.as_bytes(), "application/json; charset=utf-8", &[document.as_bytes()][..]),
        (b"[1]", "application/cloudevents+json", &[b"[1]"]),
        (b"\xef\xbb\xbf[1]\r\n", "application/json;", &[b"[1]\r\n"]),
        (b"\xff\xfe[\x001\0]\0", "application/json", &[b"[1]"]),
        (b"[1]\n[2]\n", "Application/X-NDJSON", &[b"[1]", b"[2]"]),
        (b"\xef\xbb\xbf[1]\r\n[2]\r\n", "application/jsonl", &[b"[1]", b"[2]"]),
        ("\"ü\"".as_bytes(), "application/json; charset=latin1", &["\"ü\"".as_bytes()]),
        (b"m\xfcller", "text/plain; charset=\"ISO-8859-1\"", &[b"m\xfcller"]),
        ("müller".as_bytes(), "text/plain; charset=ISO-8859-1", &["müller".as_bytes()]),
        (b"a\0b\0", "text/plain; charset=utf-16le", &[b"a\0b\0"]),
        (b"\xef\xbb\xbfa\r\n\xff", "text/plain; charset=utf-8", &[b"\xef\xbb\xbfa\r\n\xff"]),
        (b"\xfc", "application/octet-stream; charset=latin1", &[b"\xfc"]),
        (b"\xff\xfea\0", "", &[b"\xff\xfea\0"]),
        (b"", "application/octet-stream", &[b""]),
    ] {
        assert_eq!(of(body, kind).unwrap(), records, "{kind}");
    }
    for (body, kind, status) in [
        (&b""[..], "text/plain", 400),
        (b"", "", 400),
        (b"paid", "application/json", 400),
        (b"\"\xfc\"", "application/json", 400),
        (b"[1]", "json", 400),
        (b"\"\xfc\"", "application/json; charset=latin1", 400),
        (b"[1]\n\xef\xbb\xbf[2]\n", "application/jsonl", 400),
        (b"a=1", "multipart/form-data", 415),
    ] {
        assert_eq!(of(body, kind), Err(status), "{kind}");
    }
}

#[test]
fn lines_follow_a_byte_order_mark_and_are_otherwise_bytes() {
    let of = |body: &[u8], kind: &str| {
        let format = BodyFormat::of(&with(&[("content-type", kind.as_bytes())]), true).ok()?;
        let (records, warnings) =
            crate::service::warnings::collect(|| format.records(body.to_vec().into(), 9));
        Some((records.ok()?.join(&b'|'), warnings.concat()))
    };
    let text = "\u{feff}Müller\r\nJosé\r\n";
    let [little, big]: [Vec<u8>; 2] = [u16::to_le_bytes, u16::to_be_bytes]
        .map(|bytes| text.encode_utf16().flat_map(bytes).collect());
    for body in [text.as_bytes(), &little, &big] {
        for kind in ["", "text/plain", "text/plain; charset=utf-8"] {
            assert_eq!(of(body, kind), Some(("Müller|José".into(), String::new())), "{body:?}");
        }
    }
    assert_eq!(of(&little[..5], "text/plain"), None);
    assert_eq!(of(&little[2..], "text/plain; charset=UTF-16LE"), None);
    let latin = of(b"\xfc\na", "text/plain; charset=latin1");
    assert_eq!(latin, Some((b"\xfc|a".into(), String::new())));
    let (records, warning) = of(b"a\rb\r", "text/plain").unwrap();
    assert!(records == b"a\rb" && warning.contains("line feed"), "{records:?}, {warning}");
}

#[test]
fn only_text_is_split_into_lines() {
    let count = |kind: &str, has_lines| {
        let format = BodyFormat::of(&with(&[("content-type", kind.as_bytes())]), has_lines);
        let records = format.and_then(|format| format.records("[1,\n2,3]".into(), 10));
        records.map(|records| records.len()).ok()
    };
    for text in ["", "text/plain", "application/x-www-form-urlencoded"] {
        assert_eq!((count(text, true), count(text, false)), (Some(2), Some(1)));
    }
    assert_eq!(count("application/octet-stream", true), None);
    assert_eq!(count("application/json", true), None);
    assert_eq!(count("application/json", false), Some(1));
    assert_eq!(count("application/cloudevents+json", false), Some(1));
}

fn refusal<T: serde::de::DeserializeOwned>(query: &str) -> Option<String> {
    let pairs = query.split('&').map(|pair| pair.split_once('=').unwrap());
    let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned()));
    params::parse::<T>(pairs.collect()).err().map(|error| error.message)
}

#[test]
fn a_parameter_is_read_or_named() {
    assert_eq!(refusal::<ReadParams>("from=1&wait=0.5&consistency=local&_=17"), None);
    assert_eq!(refusal::<SubmitParams>("lines="), None);
    assert_eq!(refusal::<TrimParams>("older-than=7 Days&timeout=1.5s"), None);
    assert_eq!(refusal::<MemberParams>("move=n4&learner=True&alive=0"), None);
    for (refusal, why) in [
        (refusal::<TrimParams>("keep=1&keep=2"), "the parameter \"keep\" is there twice"),
        (refusal::<ReadParams>("from="), "the parameter from: \"\" is not a number"),
        (refusal::<ReadParams>("form=1"), "unknown parameter \"form\", expected one of \"from\""),
        (refusal::<SubmitParams>("wait=5s"), "the parameter wait: unknown variant \"5s\""),
        (refusal::<SubmitParams>("timeout=0"), "the parameter timeout: "),
        (refusal::<MemberParams>("learner=maybe"), "learner: \"maybe\" is not true or false"),
        (refusal::<MemberParams>("remove=nn2"), "remove: \"nn2\" is no node"),
    ] {
        assert!(refusal.as_ref().is_some_and(|said| said.contains(why)), "{why}: {refusal:?}");
    }
    let kinds = |kinds: &str| wanted(&BTreeMap::from([("kinds".to_owned(), kinds.to_owned())]));
    assert_eq!(kinds("state, became_leader").unwrap().kinds, ["state", "became_leader"]);
    assert!(kinds("leaders").unwrap_err().message.contains("\"leaders\" is no kind"));
}

#[test]
fn an_error_that_passes_says_when_to_retry() {
    let after = |reason| {
        let response = Problem::from(ApiError::new(reason, "")).into_response();
        response.headers().get("retry-after").cloned()
    };
    assert_eq!(after(Reason::NoLeader), Some(1.into()));
    assert_eq!(after(Reason::Invalid), None);
}
