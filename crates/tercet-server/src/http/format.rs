//! Splits the body of a request into records, as its content type says: `{"a":1}` as JSON is one
//! record, and two lines as `application/x-ndjson` are two.

use std::borrow::Cow;

use axum::http::HeaderMap;
use bytes::Bytes;

use super::json;
use super::lines::split_lines;
use crate::command::invalid;
use crate::net::Problem;
use crate::net::body::unsupported;
use crate::net::headers::ContentType;
use crate::service::warnings::warn;

/// The form in which a body has its records.
#[derive(Debug)]
pub(super) struct BodyFormat {
    kind: BodyKind,
    /// Whether the sender says that the body is in UTF-16.
    is_utf16: bool,
    /// Whether each line of text is a record.
    has_lines: bool,
}

#[derive(Clone, Copy, Debug)]
enum BodyKind {
    Bytes,
    /// Bytes or text: the client does not say.
    Untyped,
    Text,
    Json,
    JsonLines,
}

impl BodyFormat {
    pub(super) fn of(headers: &HeaderMap, has_lines: bool) -> Result<Self, Problem> {
        let ContentType { essence, is_utf16 } = ContentType::of(headers)?;
        let kind = match essence.as_str() {
            // curl calls everything a form.
            "" | "application/x-www-form-urlencoded" => BodyKind::Untyped,
            "application/octet-stream" => BodyKind::Bytes,
            "text/plain" => BodyKind::Text,
            "application/x-ndjson"
            | "application/ndjson"
            | "application/jsonl"
            | "application/x-jsonlines" => BodyKind::JsonLines,
            json if json == "application/json" || json.ends_with("+json") => BodyKind::Json,
            other => {
                return Err(unsupported(format!(
                    "the content type {other} is unknown; known are application/json, \
                     application/x-ndjson (one record per line), text/plain and \
                     application/octet-stream"
                )));
            }
        };
        if has_lines && !matches!(kind, BodyKind::Untyped | BodyKind::Text) {
            let why =
                format!("the parameter lines splits text/plain, and not {essence}: leave it out");
            return Err(invalid(why).into());
        }
        Ok(Self { kind, is_utf16, has_lines })
    }

    /// Returns the records in a body. Takes it by value, so that nothing else of it stays in memory
    /// while the records are in flight.
    pub(super) fn records(&self, body: Bytes, records_max: usize) -> Result<Vec<Bytes>, Problem> {
        // With other types, an empty body is mostly a mistake.
        if body.is_empty() && !matches!(self.kind, BodyKind::Bytes) {
            let example = r#"curl -H 'content-type: application/json' -d '{"event":"paid"}'"#;
            let why = format!(
                "the body is empty: send the record in it, as in {example}, or an empty record as \
                 application/octet-stream"
            );
            return Err(invalid(why).into());
        }
        Ok(match self.kind {
            BodyKind::Untyped | BodyKind::Text if self.has_lines => {
                self.lines(body, records_max)?
            }
            BodyKind::Bytes | BodyKind::Untyped | BodyKind::Text => vec![body],
            BodyKind::Json => {
                let document = as_utf8(&body)?;
                json::check(&document).map_err(invalid)?;
                vec![document]
            }
            BodyKind::JsonLines => json::documents(&as_utf8(&body)?, records_max)?,
        })
    }

    /// Splits a body into lines. With a byte order mark it is text, and otherwise any bytes.
    fn lines(&self, body: Bytes, records_max: usize) -> Result<Vec<Bytes>, Problem> {
        let text = if tercet_text::has_bom(&body) {
            as_utf8(&body)?
        } else if self.is_utf16 {
            // Its line feeds have two bytes, so each line would be cut within a character.
            return Err(unsupported("lines in UTF-16 need a byte order mark: send UTF-8"));
        } else {
            body
        };
        if !text.contains(&b'\n') && text.trim_ascii_end().contains(&b'\r') {
            warn("the body is one record, because only a line feed ends a line: send LF or CRLF");
        }
        Ok(split_lines(&text, records_max)?)
    }
}

/// Returns a body of JSON in UTF-8. Refuses one that its sender says is something else.
pub(super) fn as_json(headers: &HeaderMap, body: &Bytes) -> Result<Bytes, Problem> {
    let ContentType { essence, .. } = ContentType::of(headers)?;
    // curl calls everything a form.
    if matches!(essence.as_str(), "application/json" | "application/x-www-form-urlencoded" | "") {
        return as_utf8(body);
    }
    Err(unsupported(format!("this request takes application/json, and not {essence}")))
}

/// Returns text in UTF-8, without a byte order mark.
fn as_utf8(body: &Bytes) -> Result<Bytes, Problem> {
    match tercet_text::decode(body) {
        Ok(Cow::Borrowed(text)) => Ok(body.slice_ref(text.as_bytes())),
        Ok(Cow::Owned(text)) => Ok(text.into_bytes().into_boxed_slice().into()),
        Err(why) => Err(invalid(format!("the body cannot be read: {why}")).into()),
    }
}
