//! Reads the body of a request within the limits and the memory budget, and decompresses it.

use std::io::Read;
use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use futures_util::StreamExt as _;
use hyper::body::Body as _;
use tercet_client::ApiError;
use tercet_kafka::is_padded;
use tercet_streams::OPERATIONS_MAX;

use super::Problem;
use super::headers::codings;
use crate::budget::{Reservation, SMALL_BYTES, within};
use crate::command::{invalid, memory_of_operations, quoted};
use crate::service::Context;
use crate::service::write::intake::{run_decompression, too_large};

/// The most bytes that one byte of gzip or deflate stands for.
const INFLATION_MAX: usize = 1032;

/// Refuses a body of a kind that this node does not read.
pub(crate) fn unsupported(why: impl Into<String>) -> Problem {
    Problem::with_status(invalid(why), StatusCode::UNSUPPORTED_MEDIA_TYPE)
}

/// Reads the body of a request that carries values, and decompresses it. The reservation has room
/// for decoding it: resize or drop that before anything waits for the client, or for memory.
///
/// # Errors
/// `TOO_LARGE` if the body is too long, `OVERLOADED` if the budget has no room in time, and
/// `INVALID` if it is broken.
pub(crate) async fn whole_body(
    context: &Context,
    headers: &HeaderMap,
    body: Body,
    timeout: Option<Duration>,
) -> Result<(Bytes, Reservation), Problem> {
    let coding = Coding::of(headers)?;
    let bytes_max = context.intake.limits.message_bytes_max();
    let announced = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if announced > bytes_max {
        return Err(too_large("the body", bytes_max).into());
    }
    let mut taken = context.admit(announced, timeout).await?;
    let mut pieces = body.into_data_stream();
    let mut whole = Vec::with_capacity(announced);
    while let Some(piece) = pieces.next().await {
        let piece = piece.map_err(|error| broken_off(&error))?;
        let bytes = whole.len() + piece.len();
        if bytes > bytes_max {
            return Err(too_large("the body", bytes_max).into());
        }
        // A body without a length is counted as it arrives.
        if bytes > taken.bytes() {
            // Over HTTP/2, a wait for memory would block the whole connection.
            let is_http2 = context.wait_slot.is_some();
            if !is_http2 {
                Box::pin(within(timeout, taken.make_room(bytes))).await?;
            }
            taken.resize(bytes)?;
        }
        whole.extend_from_slice(&piece);
    }
    let mut body = Bytes::from(whole.into_boxed_slice());
    if !matches!(coding, Coding::None) {
        let plain_max = body.len().saturating_mul(INFLATION_MAX).min(bytes_max);
        taken.prepare(body.len() + plain_max, timeout).await?;
        body = run_decompression(&context.node, body.len(), move || {
            coding.decompress(body, bytes_max)
        })
        .await?;
    }
    taken.prepare(decoded_max(&body), timeout).await?;
    Ok((body, taken))
}

/// Returns about the most memory that a body of any format takes when it is decoded.
fn decoded_max(body: &[u8]) -> usize {
    // Each operation, record and header has a `{` or a line feed. A long body is not searched, but
    // taken to consist of the shortest part there is, a header without a name. The records of a
    // short body in columns are missed here. They are few, and count as soon as they are decoded.
    let parts = if body.len() <= SMALL_BYTES / 8 {
        1 + memchr::memchr2_iter(b'{', b'\n', body).count()
    } else {
        body.len() / r#"{"name":""},"#.len()
    };
    memory_of_operations(2 * body.len(), parts.min(OPERATIONS_MAX), parts)
}

/// Returns the error for a body that broke off, with the innermost cause.
fn broken_off(error: &dyn std::error::Error) -> ApiError {
    match error.source() {
        Some(cause) => broken_off(cause),
        None => invalid(format!("the body did not arrive whole: {error}")),
    }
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
        if is_padded(body.len(), plain.len()) {
            return Err(invalid(format!(
                "the body has {} bytes, but only {} when it is decompressed: leave out the empty blocks, or \
                 send it without compression",
                body.len(),
                plain.len()
            )));
        }
        Ok(plain.into_boxed_slice().into())
    }
}
