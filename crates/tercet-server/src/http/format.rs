//! Splits the body of a request into records, as its content type says: `{"a":1}` as JSON is one record,
//! and two lines as `application/x-ndjson` are two.

use std::borrow::Cow;

use axum::http::HeaderMap;
use bytes::Bytes;
use tercet_text::NotText;

use super::json;
use super::lines::split_lines;
use crate::command::{invalid, quoted};
use crate::net::Problem;
use crate::net::body::unsupported;
use crate::net::headers::ContentType;
use crate::service::warnings::warn;

/// The form in which a body has its records.
#[derive(Debug)]
pub(super) struct Format {
    kind: Kind,
    charset: Option<String>,
    /// Whether each line of text is a record.
    has_lines: bool,
}

#[derive(Clone, Copy, Debug)]
enum Kind {
    Bytes,
    /// Bytes or text: the client does not say.
    Untyped,
    Text,
    Json,
    JsonLines,
}

impl Format {
    pub(super) fn of(headers: &HeaderMap, has_lines: bool) -> Result<Self, Problem> {
        let ContentType { essence, charset } = ContentType::of(headers)?;
        let kind = match essence.as_str() {
            // curl calls everything a form.
            "" | "application/x-www-form-urlencoded" => Kind::Untyped,
            "application/octet-stream" => Kind::Bytes,
            "text/plain" => Kind::Text,
            "application/x-ndjson"
            | "application/ndjson"
            | "application/jsonl"
            | "application/x-jsonlines" => Kind::JsonLines,
            json if json == "application/json" || json.ends_with("+json") => Kind::Json,
            other => {
                return Err(unsupported(format!(
                    "the content type {other} is unknown; known are application/json, \
                     application/x-ndjson (one record per line), text/plain and \
                     application/octet-stream"
                )));
            }
        };
        if has_lines && !matches!(kind, Kind::Untyped | Kind::Text) {
            let why =
                format!("the parameter lines splits text/plain, and not {essence}: leave it out");
            return Err(invalid(why).into());
        }
        Ok(Self { kind, charset, has_lines })
    }

    /// Returns the records in a body. Takes it by value, so that nothing else of it stays in memory
    /// while the records are in flight.
    pub(super) fn records(&self, body: Bytes, records_max: usize) -> Result<Vec<Bytes>, Problem> {
        // With other types, an empty body is mostly a mistake.
        if body.is_empty() && !matches!(self.kind, Kind::Bytes) {
            let example = r#"curl -H 'content-type: application/json' -d '{"event":"paid"}'"#;
            let why = format!(
                "the body is empty: send the record in it, as in {example}, or an empty record as \
                 application/octet-stream"
            );
            return Err(invalid(why).into());
        }
        // Some libraries call all text Latin-1. Bytes that are UTF-8 all the same stay as they are.
        let is_utf8 = || !body.contains(&0) && std::str::from_utf8(&body).is_ok();
        let charset = self.charset.as_deref().filter(|name| !is_ascii_or_utf8(name));
        let charset = charset.filter(|name| is_utf16(name) || !is_utf8());
        let split = |text| {
            if self.has_lines { lines(&text, records_max) } else { Ok(vec![text]) }
        };
        Ok(match self.kind {
            Kind::Text if let Some(charset) = charset => split(converted(body, charset)?)?,
            Kind::Bytes | Kind::Untyped | Kind::Text => split(body)?,
            Kind::Json => {
                let document = as_utf8(&body, charset)?;
                json::check(&document).map_err(invalid)?;
                vec![document]
            }
            Kind::JsonLines => json::documents(&as_utf8(&body, charset)?, records_max)?,
        })
    }
}

/// Returns plain text in UTF-8, or as it is if its character set is unknown.
fn converted(body: Bytes, charset: &str) -> Result<Bytes, Problem> {
    let name = quoted(charset);
    if !tercet_text::has_bom(&body) && tercet_text::decode_as(b"", Some(charset)).is_err() {
        warn(format!("the charset {name} is unknown, so the body is stored byte for byte"));
        return Ok(body);
    }
    let text = as_utf8(&body, Some(charset))?;
    if text != body {
        warn(format!(
            "the body is converted from {name} to UTF-8: to store its bytes, send it as \
             application/octet-stream"
        ));
    }
    Ok(text)
}

/// Splits text into lines. A byte order mark says how it is encoded, and is no part of the first line.
fn lines(body: &Bytes, records_max: usize) -> Result<Vec<Bytes>, Problem> {
    let text = if let Some(rest) = body.strip_prefix(tercet_text::BOM.as_bytes()) {
        body.slice_ref(rest)
    } else if tercet_text::has_bom(body) {
        as_utf8(body, None)?
    } else {
        // Without a mark, the bytes may be meant as they are.
        let first_end = body.iter().position(|byte| *byte == b'\n');
        if let Err(NotText::Wide(name)) = tercet_text::decode(&body[..body.len().min(4)]) {
            warn(format!("the body looks like {name}, but is split as bytes: send UTF-8"));
        } else if first_end.is_some_and(|at| at % 2 == 0 && body.get(at + 1) == Some(&0)) {
            warn("the body looks like UTF-16, but is split as bytes: send UTF-8");
        } else if first_end.is_none() && body.trim_ascii_end().contains(&b'\r') {
            warn("the body is one record, because only a line feed ends a line: send LF or CRLF");
        }
        body.clone()
    };
    Ok(split_lines(&text, records_max)?)
}

fn is_ascii_or_utf8(charset: &str) -> bool {
    ["utf-8", "utf8", "us-ascii"].iter().any(|name| name.eq_ignore_ascii_case(charset))
}

fn is_utf16(charset: &str) -> bool {
    charset.get(..6).is_some_and(|name| name.eq_ignore_ascii_case("utf-16"))
}

/// Returns text in UTF-8, without a byte order mark.
pub(super) fn as_utf8(body: &Bytes, charset: Option<&str>) -> Result<Bytes, Problem> {
    match tercet_text::decode_as(body, charset) {
        Ok(Cow::Borrowed(text)) => Ok(body.slice_ref(text.as_bytes())),
        Ok(Cow::Owned(text)) => Ok(text.into_bytes().into_boxed_slice().into()),
        Err(why @ NotText::UnknownCharset) => Err(unsupported(format!("the body: {why}"))),
        Err(why) => Err(invalid(format!("the body cannot be read: {why}")).into()),
    }
}
