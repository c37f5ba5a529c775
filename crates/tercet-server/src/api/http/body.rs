//! The body of a request: read within the limits, decompressed, and split into records.

use std::borrow::Cow;
use std::io::Read;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use futures_util::StreamExt as _;
use hyper::body::Body as _;
use tercet_client::ApiError;
use tercet_text::NotText;

use super::headers::{ContentType, codings};
use super::warnings::warn;
use super::{Problem, invalid, quoted};
use crate::api::intake::{memory_of_operations, too_large};
use crate::api::streams::ITEMS_MAX;
use crate::api::{Context, compat, json};
use crate::budget::{Reservation, SMALL_BYTES, within};

/// The most bytes that one byte of gzip or deflate stands for.
const INFLATION_MAX: usize = 1032;

/// Refuses a body of a kind that this node does not read.
pub(in crate::api) fn unsupported(why: impl Into<String>) -> Problem {
    Problem::with_status(invalid(why), StatusCode::UNSUPPORTED_MEDIA_TYPE)
}

/// Reads the body of a request that carries values, and decompresses it. The reservation has room for
/// decoding it: resize or drop that before anything waits for the client, or for memory.
///
/// # Errors
/// `TOO_LARGE` if the body is too long, `OVERLOADED` if the budget has no room in time, and `INVALID` if
/// it is broken.
pub(in crate::api) async fn whole_body(
    context: &Context,
    headers: &HeaderMap,
    body: Body,
    timeout: Option<Duration>,
) -> Result<(Bytes, Reservation), Problem> {
    let coding = Coding::of(headers)?;
    let bytes_max = context.intake.message_bytes_max();
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > bytes_max {
        return Err(too_large("the body", bytes_max).into());
    }
    let mut taken = context.admit(announced, timeout).await?;
    let (mut body, mut whole) = (body.into_data_stream(), Vec::with_capacity(announced));
    while let Some(piece) = body.next().await {
        let piece = piece.map_err(|error| broken_off(&error))?;
        let bytes = whole.len() + piece.len();
        if bytes > bytes_max {
            return Err(too_large("the body", bytes_max).into());
        }
        // A body without a length is counted as it arrives. Over HTTP/2, a wait would block the connection.
        if bytes > taken.bytes() {
            if context.wait_slot.is_none() {
                Box::pin(within(timeout, taken.make_room(bytes))).await?;
            }
            taken.resize(bytes)?;
        }
        whole.extend_from_slice(&piece);
    }
    if !matches!(coding, Coding::None) {
        let plain = whole.len().saturating_mul(INFLATION_MAX).min(bytes_max);
        taken.prepare(whole.len() + plain, timeout).await?;
    }
    let body = coding.decompress(whole.into_boxed_slice().into(), bytes_max)?;
    taken.prepare(decoded_max(&body), timeout).await?;
    Ok((body, taken))
}

/// Returns about the most memory that a body of any format takes when it is decoded.
fn decoded_max(body: &[u8]) -> usize {
    // Each operation, record and header has one of these bytes. A long body is not searched.
    let parts = if body.len() <= SMALL_BYTES / 8 {
        1 + body.iter().filter(|byte| matches!(byte, b'{' | b'\n')).count()
    } else {
        body.len() / r#"{"name":""},"#.len()
    };
    memory_of_operations(2 * body.len(), parts.min(3 * ITEMS_MAX), parts)
}

fn broken_off(error: &dyn std::error::Error) -> ApiError {
    let here = || invalid(format!("the body did not arrive whole: {error}"));
    error.source().map_or_else(here, broken_off)
}

/// The compression of a body.
#[derive(Clone, Copy)]
enum Coding {
    None,
    Gzip,
    Deflate,
}

impl Coding {
    fn of(headers: &HeaderMap) -> Result<Self, Problem> {
        match codings(headers).join(", ").as_str() {
            "" => Ok(Self::None),
            "gzip" | "x-gzip" => Ok(Self::Gzip),
            "deflate" => Ok(Self::Deflate),
            other => Err(unsupported(format!(
                "the Content-Encoding {} is unknown; known are gzip and deflate",
                quoted(other)
            ))),
        }
    }

    fn decompress(self, body: Bytes, bytes_max: usize) -> Result<Bytes, ApiError> {
        let mut rest = &body[..];
        let decoder: Box<dyn Read> = match self {
            Self::None => return Ok(body),
            Self::Gzip => Box::new(MultiGzDecoder::new(&mut rest)),
            Self::Deflate => Box::new(ZlibDecoder::new(&mut rest)),
        };
        let broken = |why: &dyn std::fmt::Display| {
            invalid(format!("the body is not compressed as its Content-Encoding says: {why}"))
        };
        let mut plain = Vec::new();
        let read = decoder.take(bytes_max as u64 + 1).read_to_end(&mut plain);
        if read.map_err(|error| broken(&error))? > bytes_max {
            return Err(too_large("the decompressed body", bytes_max));
        }
        if !rest.is_empty() {
            return Err(broken(&"bytes follow its end"));
        }
        Ok(plain.into_boxed_slice().into())
    }
}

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
    /// A list of records, or one value.
    PackedJson,
    JsonLines,
}

impl Format {
    pub(super) fn of(
        headers: &HeaderMap,
        has_lines: bool,
        unpacks_json: bool,
    ) -> Result<Self, Problem> {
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
            "application/json" if unpacks_json => Kind::PackedJson,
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
            Kind::PackedJson => compat::unpack(&as_utf8(&body, charset)?, records_max)?,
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
    Ok(compat::lines(&text, records_max)?)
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
