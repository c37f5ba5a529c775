//! The atomic request as JSON, and an acknowledgement alone. A field that is unknown, repeated or
//! of another type is an error. The comments and types are the source of `openapi.json`.

use std::borrow::Cow;
use std::time::{Duration, Instant};

use axum::Json;
use axum::body::Body;
use axum::http::HeaderMap;
use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error as _, MapAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tercet_client::v1::stream_trim::What;
use tercet_client::{ApiError, v1};
use tercet_streams::{ClientName, Header, NewRecord as Record, Operation};

use super::append_columns::ColumnReader;
use super::format::as_json;
use super::params::{self, Params};
use super::path::Named;
use super::records::{Wait, submission_of};
use super::{columns, json};
use crate::command::steps::{Append, name_of};
use crate::command::{invalid, units};
use crate::net::Problem;
use crate::net::body::whole_body;
use crate::net::headers::{self, ContentType};
use crate::service::Context;
use crate::service::queues::acknowledgements;
use crate::service::write::operations::operations_of;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(crate) struct AppendParams {
    /// Whether a majority or every member must have the request on disk.
    #[serde(default)]
    #[cfg_attr(test, param(inline, required = false))]
    wait: Wait,
    /// How long the node may try; at most an hour. The default is `limits.deadline`.
    #[serde(default, deserialize_with = "params::timeout")]
    #[cfg_attr(test, param(value_type = Option<String>, example = "5s"))]
    timeout: Option<Duration>,
}

/// An atomic request. Its trims happen first, then its appends, positions and acknowledgements.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct AppendRequest {
    #[serde(default, deserialize_with = "objects")]
    appends: Vec<StreamAppend>,
    #[serde(default, deserialize_with = "objects")]
    positions: Vec<PositionChange>,
    #[serde(default, deserialize_with = "objects")]
    trims: Vec<StreamTrim>,
    #[serde(default, deserialize_with = "objects")]
    acks: Vec<Acknowledgement>,
    /// Says that each `time_ms` and `older_than_ms` counts milliseconds, also one that looks like another unit.
    #[serde(default)]
    exact_units: bool,
}

/// What a worker says of jobs, by their sequence numbers. It fails unless the lease holds all of them.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Acknowledgement {
    /// It can be left out if the path names the queue.
    queue: Option<String>,
    /// As the acquisition has returned it, like `stream` and `stream_id`.
    lease_id: String,
    stream: String,
    stream_id: Option<u64>,
    /// These are done.
    #[serde(default)]
    accept: Vec<u64>,
    /// These have failed, and are delivered again unless this was their last attempt.
    #[serde(default)]
    release: Vec<u64>,
    /// These can never succeed, and become dead letters.
    #[serde(default)]
    reject: Vec<u64>,
    /// The lease of these begins again.
    #[serde(default)]
    renew: Vec<u64>,
    /// How long the released jobs wait, if not the queue's retry delay.
    delay_ms: Option<u64>,
    /// The length of the renewed lease, if not the queue's.
    lease_ms: Option<u64>,
}

impl From<Acknowledgement> for v1::Acknowledgement {
    fn from(ack: Acknowledgement) -> Self {
        Self {
            queue: ack.queue.unwrap_or_default(),
            lease_id: ack.lease_id,
            stream: ack.stream,
            stream_id: ack.stream_id,
            accept: ack.accept,
            release: ack.release,
            reject: ack.reject,
            renew: ack.renew,
            delay_ms: ack.delay_ms,
            lease_ms: ack.lease_ms,
        }
    }
}

/// Records for one stream. The first append creates the stream.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct StreamAppend {
    stream: String,
    #[serde(deserialize_with = "records")]
    #[cfg_attr(test, schema(value_type = Vec<NewRecordJson>))]
    records: Vec<Record>,
    /// The request fails unless the first record gets this number.
    #[serde(default, deserialize_with = "expect_next")]
    #[cfg_attr(test, schema(nullable = false))]
    expect_next: Option<u64>,
    /// The request fails unless the stream exists with this id.
    #[serde(default, deserialize_with = "stream_id")]
    #[cfg_attr(test, schema(nullable = false))]
    stream_id: Option<u64>,
}

/// A record to append. It has exactly one of `value` and `json`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = NewRecord))]
struct NewRecordJson {
    /// The value, or null for a record without one.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schema(value_type = Option<json::RecordValue>))]
    value: Option<Option<Blob>>,
    /// The value as a JSON document, which is stored as it is written.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
    json: Option<Box<RawValue>>,
    #[cfg_attr(test, schema(value_type = Option<json::RecordValue>))]
    key: Option<Blob>,
    #[serde(default, deserialize_with = "objects")]
    headers: Vec<NewHeader>,
    /// The time in milliseconds since 1970. The default is the leader's.
    time_ms: Option<u64>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct NewHeader {
    name: String,
    #[cfg_attr(test, schema(value_type = Option<json::RecordValue>))]
    value: Option<Blob>,
}

/// A change of the position of a consumer.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct PositionChange {
    stream: String,
    consumer: String,
    /// The next record that the consumer reads, or null to delete the position.
    // A field that is forgotten must not delete anything.
    #[serde(deserialize_with = "Option::deserialize")]
    #[cfg_attr(test, schema(required))]
    next_seq: Option<u64>,
    /// The request fails unless this position is stored now. 0 stands for none.
    #[serde(default, deserialize_with = "expect_seq")]
    #[cfg_attr(test, schema(nullable = false))]
    expect_seq: Option<u64>,
    /// A text of up to 255 bytes that is stored with the position.
    note: Option<String>,
    /// The `purged_seq` of the first page that the consumer has read since it resumed. The default is the present one.
    purged_seq: Option<u64>,
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "stream_id")]
    #[cfg_attr(test, schema(nullable = false))]
    stream_id: Option<u64>,
}

/// The removal of the oldest records. It has exactly one of `before`, `keep` and `older_than_ms`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct StreamTrim {
    stream: String,
    before: Option<u64>,
    keep: Option<u64>,
    older_than_ms: Option<u64>,
    /// Also removes a queue's unfinished jobs, and the live keys of a topic that is only compacted.
    #[serde(default)]
    accept_loss: bool,
    /// The request fails unless the stream has this id.
    #[serde(default, deserialize_with = "stream_id")]
    #[cfg_attr(test, schema(nullable = false))]
    stream_id: Option<u64>,
}

impl From<StreamAppend> for Append {
    fn from(append: StreamAppend) -> Self {
        let StreamAppend { stream, records, expect_next, stream_id } = append;
        Self { stream, records, expect_next, stream_id }
    }
}

impl From<PositionChange> for v1::PositionChange {
    fn from(change: PositionChange) -> Self {
        Self {
            stream: change.stream,
            consumer: change.consumer,
            next_seq: change.next_seq,
            expect_seq: change.expect_seq,
            note: change.note.unwrap_or_default(),
            stream_id: change.stream_id,
            purged_seq: change.purged_seq,
            force: false,
        }
    }
}

impl From<StreamTrim> for v1::StreamTrim {
    fn from(trim: StreamTrim) -> Self {
        let StreamTrim { stream, before, keep, older_than_ms, accept_loss, stream_id } = trim;
        let what = match (before, keep, older_than_ms) {
            (Some(seq), None, None) => Some(What::Before(seq)),
            (None, Some(count), None) => Some(What::Keep(count)),
            (None, None, Some(ms)) => Some(What::OlderThanMs(ms)),
            _ => None,
        };
        Self { stream, stream_id, what, accept_loss }
    }
}

/// Bytes, written as a string or as `{"base64":"…"}`.
struct Blob(Bytes);

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Encoded<'a> {
            #[serde(borrow)]
            base64: Cow<'a, str>,
        }
        struct Either;
        impl<'de> Visitor<'de> for Either {
            type Value = Blob;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a string or {\"base64\":…}")
            }

            fn visit_str<E>(self, text: &str) -> Result<Blob, E> {
                Ok(Blob(Bytes::copy_from_slice(text.as_bytes())))
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Blob, A::Error> {
                let Encoded { base64 } = Encoded::deserialize(MapAccessDeserializer::new(map))?;
                let broken = |error| A::Error::custom(format!("the base64 is broken: {error}"));
                Ok(Blob(BASE64_STANDARD.decode(&*base64).map_err(broken)?.into()))
            }
        }
        from.deserialize_any(Either)
    }
}

/// A struct that is written as an object. Serde would also take a list of its fields.
struct Object<T>(T);

impl<'de, T: Deserialize<'de>> Deserialize<'de> for Object<T> {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        struct Fields<T>(std::marker::PhantomData<T>);
        impl<'de, T: Deserialize<'de>> Visitor<'de> for Fields<T> {
            type Value = T;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<T, A::Error> {
                T::deserialize(MapAccessDeserializer::new(map))
            }
        }
        from.deserialize_map(Fields(std::marker::PhantomData)).map(Self)
    }
}

pub(super) fn objects<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    Ok(Vec::deserialize(from)?.into_iter().map(|Object(item)| item).collect())
}

/// Tells a field that is null from one that is left out.
fn present<'de, D: Deserializer<'de>, T: Deserialize<'de>>(from: D) -> Result<Option<T>, D::Error> {
    T::deserialize(from).map(Some)
}

/// Reads a condition. A null is refused: it could mean "no condition", or "nothing is stored".
fn condition<'de, D: Deserializer<'de>>(
    from: D,
    field: &str,
    advice: &str,
) -> Result<Option<u64>, D::Error> {
    let ambiguous = || {
        D::Error::custom(format!(
            "{field} is null: {advice}, or leave the field out for no condition"
        ))
    };
    Option::deserialize(from)?.ok_or_else(ambiguous).map(Some)
}

fn expect_seq<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    condition(from, "expect_seq", "send 0 to require that no position is stored")
}

fn expect_next<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    condition(from, "expect_next", "send 1 to require a stream that never had a record")
}

fn stream_id<'de, D: Deserializer<'de>>(from: D) -> Result<Option<u64>, D::Error> {
    condition(from, "stream_id", "send the id that a read of the stream has returned")
}

/// Reads records. Each is checked at once, so that a long list of empty ones takes no memory.
fn records<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Record>, D::Error> {
    struct Checked(Record);
    impl<'de> Deserialize<'de> for Checked {
        fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
            let Object(NewRecordJson { value, json, key, headers, time_ms }) =
                Object::deserialize(from)?;
            let bytes = |blob: Option<Blob>| blob.map(|Blob(bytes)| bytes);
            let value = match (value, json) {
                (Some(value), None) => bytes(value),
                (None, Some(document)) => {
                    json::check(document.get().as_bytes()).map_err(D::Error::custom)?;
                    Some(Bytes::copy_from_slice(document.get().as_bytes()))
                }
                _ => return Err(D::Error::custom("a record has exactly one of value and json")),
            };
            let header = |NewHeader { name, value }| Header { name, value: bytes(value) };
            let headers = headers.into_iter().map(header).collect();
            Ok(Self(Record { value, key: bytes(key), headers, time_ms }))
        }
    }
    Ok(Vec::deserialize(from)?.into_iter().map(|Checked(record)| record).collect())
}

pub(super) fn object_in<'de, T: Deserialize<'de>>(body: &'de [u8]) -> Result<T, ApiError> {
    if let Ok(Object(object)) = serde_json::from_slice(body) {
        return Ok(object);
    }
    // To track the path of each field is slow, so only a body with an error is read in that way.
    let mut from = serde_json::Deserializer::from_slice(body);
    let bad = |why: String| {
        // The message may quote a long part of the body.
        let why = &why[..why.floor_char_boundary(400)];
        invalid(format!("the body: {}", tercet_text::visible(&why.replace('`', "\""))))
    };
    let Object(object) =
        serde_path_to_error::deserialize(&mut from).map_err(|error| bad(error.to_string()))?;
    from.end().map_err(|error| bad(error.to_string()))?;
    Ok(object)
}

/// Reads a request whose records follow it in columns.
fn request_in_columns(body: &[u8]) -> Result<AppendRequest, ApiError> {
    let broken =
        |place: &str, why: String| invalid(format!("{place} of the body in columns: {why}"));
    let mut reader = ColumnReader::new(body);
    let head = reader.head().map_err(|why| broken("the head", why))?;
    let mut request: AppendRequest = object_in(head)?;
    for (index, append) in request.appends.iter_mut().enumerate() {
        if !append.records.is_empty() {
            return Err(invalid(
                "the head of a body in columns has records: leave its lists empty",
            ));
        }
        append.records =
            reader.section().map_err(|why| broken(&format!("appends[{index}]"), why))?;
    }
    reader.finish().map_err(|why| broken("the end", why))?;
    Ok(request)
}

/// Returns the operations of a client's request.
fn operations_in(request: AppendRequest, client: &ClientName) -> Result<Vec<Operation>, ApiError> {
    let AppendRequest { appends, positions, trims, acks, exact_units } = request;
    // An empty name is more likely a variable that is not set than a wish for `default`, so
    // `name_of` refuses it.
    let names = appends
        .iter()
        .map(|append| &append.stream)
        .chain(positions.iter().map(|change| &change.stream))
        .chain(trims.iter().map(|trim| &trim.stream));
    for name in names.filter(|name| name.is_empty()) {
        name_of("stream", name)?;
    }
    let appends = appends.into_iter().map(Append::from).collect();
    let positions = positions.into_iter().map(v1::PositionChange::from).collect();
    let trims = trims.into_iter().map(v1::StreamTrim::from).collect();
    let acks: Vec<_> = acks.into_iter().map(v1::Acknowledgement::from).collect();
    let acks = acknowledgements(client, &acks)?;
    let operations = operations_of(appends, positions, trims, acks)?;
    units::check(&operations, exact_units)?;
    Ok(operations)
}

/// Append to several streams, move positions, trim and acknowledge jobs, atomically
///
/// All of the request happens, or nothing. Appends need the right to append to their streams, positions
/// and acknowledgements the right to read, and trims the right to operate.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "appendAtomically", params(AppendParams),
    request_body(content = AppendRequest, content_type = "application/json"),
    responses((status = 200, description = "The request is committed.", body = v1::AppendResponse)),
))]
pub(crate) async fn append(
    context: Context,
    Params(params): Params<AppendParams>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<v1::AppendResponse>, Problem> {
    let parse = |body: &Bytes| {
        let request = if ContentType::of(&headers)?.essence == columns::CONTENT_TYPE {
            request_in_columns(body)?
        } else {
            object_in(&as_json(&headers, body)?)?
        };
        Ok(operations_in(request, &context.node.client)?)
    };
    carry_out(&context, &params, &headers, body, &parse).await
}

/// Acknowledge jobs
///
/// It accepts, releases, rejects or renews them. To store results in the same step, use `acks` in `/v1/append`.
#[cfg_attr(test, utoipa::path(
    post, path = "", operation_id = "acknowledgeJobs", params(AppendParams),
    request_body(content = Acknowledgement, content_type = "application/json"),
    responses((status = 200, description = "The request is committed.", body = v1::AppendResponse)),
))]
pub(crate) async fn acknowledge(
    context: Context,
    Named(queue): Named,
    Params(params): Params<AppendParams>,
    headers: HeaderMap,
    body: Body,
) -> Result<Json<v1::AppendResponse>, Problem> {
    let parse = |body: &Bytes| {
        let mut ack: Acknowledgement = object_in(&as_json(&headers, body)?)?;
        if *ack.queue.get_or_insert_with(|| queue.clone()) != queue {
            return Err(invalid("the path and the body name different queues").into());
        }
        Ok(acknowledgements(&context.node.client, &[ack.into()])?)
    };
    carry_out(&context, &params, &headers, body, &parse).await
}

type Parse<'a> = dyn Fn(&Bytes) -> Result<Vec<Operation>, Problem> + Sync + 'a;

/// Reads a body, and submits the operations that `parse` finds in it as one request.
async fn carry_out(
    context: &Context,
    params: &AppendParams,
    headers: &HeaderMap,
    body: Body,
    parse: &Parse<'_>,
) -> Result<Json<v1::AppendResponse>, Problem> {
    let (body, taken) = whole_body(context, headers, body, params.timeout).await?;
    headers::absent(headers, "Expect-Next")?;
    let begun = Instant::now();
    let operations = parse(&body)?;
    let submission =
        submission_of(headers, operations, params.wait, context.deadline(params.timeout))?;
    drop(body);
    Ok(Json(context.append(submission, taken, begun).await?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::{Value, json};
    use tercet_streams::{Action, TrimTo};

    use super::*;

    fn parse(body: &[u8]) -> Result<Vec<Operation>, ApiError> {
        operations_in(object_in(body)?, &ClientName::ANONYMOUS)
    }

    #[test]
    fn each_append_in_columns_takes_the_next_section() {
        let body_of = |records: Value, values: &[u8]| {
            let appends = ["a", "b"].map(|stream| json!({"stream": stream, "records": records}));
            let head = json!({"appends": appends}).to_string();
            let mut body = u32::try_from(head.len()).unwrap().to_le_bytes().to_vec();
            body.extend(head.bytes());
            for value in values {
                body.extend([1, 0, -1, -1, 1, -1, 0].into_iter().flat_map(i32::to_le_bytes));
                body.push(*value);
            }
            body
        };
        let request = request_in_columns(&body_of(json!([]), b"xy")).unwrap();
        let records = Vec::from_iter(request.appends.into_iter().map(|append| append.records));
        assert_eq!(records, ["x", "y"].map(|value| [Record::from(Bytes::from(value))]));
        for (body, says) in [
            (body_of(json!([]), b"x"), "appends[1] of the body in columns: 4 bytes are needed"),
            (body_of(json!([]), b"xyz"), "29 bytes follow"),
            (body_of(json!([{"value": "lost"}]), b"xy"), "leave its lists empty"),
        ] {
            let why = request_in_columns(&body).err().unwrap().message;
            assert!(why.contains(says), "{why}");
        }
    }

    #[test]
    fn trims_come_first_and_documents_keep_their_spelling() {
        let body = r#"{"positions":[{"stream":"a","consumer":"c","next_seq":null}],
            "appends":[{"stream":"b","records":[{"json":{"n": 1.0}},{"json":null},{"value":null}]}],
            "trims":[{"stream":"a","keep":0}]}"#;
        let operations = parse(body.as_bytes()).unwrap();
        assert_eq!(operations[0].action, Action::Trim(TrimTo::Keep(0)));
        let values: Vec<_> =
            operations[1].records().iter().map(|record| record.value.clone()).collect();
        assert_eq!(values, [Some(r#"{"n": 1.0}"#.into()), Some("null".into()), None]);
        assert!(matches!(operations[2].action, Action::Position { next_seq: None, .. }));
    }

    #[test]
    fn a_null_condition_and_a_time_in_another_unit_are_refused() {
        let position = |more: &str| {
            format!(r#""positions":[{{"stream":"a","consumer":"c","next_seq":2{more}}}]"#)
        };
        let append = |time_ms: u64, more: &str| {
            let records = json!([{"value": "", "time_ms": time_ms}]);
            format!(r#""appends":[{{"stream":"a","records":{records}{more}}}]"#)
        };
        let of = |fields: &str| parse(format!("{{{fields}}}").as_bytes());
        let now_ms = 1_798_135_200_000;
        let trim = r#""trims":[{"stream":"a","older_than_ms":3600}]"#.to_owned();
        for (fields, says, is_of_units) in [
            (position(r#","expect_seq":null"#), "expect_seq is null: send 0", false),
            (position(r#","stream_id":null"#), "stream_id is null", false),
            (append(now_ms, r#","expect_next":null"#), "expect_next is null", false),
            (append(now_ms / 1000, ""), " seconds", true),
            (append(now_ms * 1_000_000, ""), "nanoseconds", true),
            (trim, "the age 3600", true),
        ] {
            let why = of(&fields).unwrap_err().message;
            assert!(why.contains(says) && why.contains("exact_units") == is_of_units, "{why}");
            assert_eq!(of(&format!(r#"{fields},"exact_units":true"#)).is_ok(), is_of_units);
        }
        for fields in [position(""), position(r#","expect_seq":0"#), append(now_ms, "")] {
            of(&fields).unwrap();
        }
    }

    #[test]
    fn a_mistake_is_named_with_its_place() {
        let record = |text: &str| format!(r#"{{"appends":[{{"stream":"a","records":[{text}]}}]}}"#);
        let many = vec![json!({"stream": "a", "keep": 1}); 101];
        let ack = |more: &str| {
            format!(r#"{{"acks":[{{"queue":"q","lease_id":"l","stream":"a"{more}}}]}}"#)
        };
        for (body, says) in [
            (ack(""), "names a job in accept"),
            (ack(r#","accept":1"#), "acks[0].accept"),
            (ack(r#","renew":[1],"lease_ms":30"#), "a lease of 30"),
            (ack(&format!(r#","accept":{:?}"#, vec![1; 10_001])), "10000 jobs together"),
            ("[]".to_owned(), "expected an object"),
            ("{}".to_owned(), "one append, position or trim at least"),
            ("{} {}".to_owned(), "trailing characters"),
            (r#"{"append":[]}"#.to_owned(), "unknown field \"append\""),
            (r#"{"trims":[],"trims":[]}"#.to_owned(), "duplicate field \"trims\""),
            (
                r#"{"trims":[{"stream":"a","keep":1,"before":1}]}"#.to_owned(),
                "stream a: a trim needs one",
            ),
            (r#"{"trims":[{"stream":"a","keep":-1}]}"#.to_owned(), "trims[0].keep"),
            (r#"{"trims":[{"stream":"a/b","keep":1}]}"#.to_owned(), "stream \"a/b\": a name has"),
            (r#"{"trims":[{"stream":"","keep":0}]}"#.to_owned(), "stream \"\": a name has"),
            (
                r#"{"positions":[{"stream":"a","consumer":"c"}]}"#.to_owned(),
                "missing field \"next_seq\"",
            ),
            (json!({"trims": many}).to_string(), "101 trims"),
            (record(""), "stream a: an append has one record"),
            (record("{}"), "exactly one of value and json"),
            (record(r#"{"value":"","json":1}"#), "exactly one of value and json"),
            (record(r#"["a"]"#), "appends[0].records[0]"),
            (record(r#"{"value":44}"#), "a string or {\"base64\""),
            (record(r#"{"value":{"base64":"?"}}"#), "base64 is broken"),
            (record(r#"{"json":1e999}"#), "not a JSON document"),
        ] {
            let error = parse(body.as_bytes()).unwrap_err();
            assert!(error.message.contains(says), "{body}: {error}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn a_record_has_the_bytes_that_were_sent(
            [value, key, of_header] in prop::array::uniform3(prop::option::of(prop_oneof![
                prop::collection::vec(any::<u8>(), 0..6),
                any::<String>().prop_map(String::into_bytes),
            ].prop_map(Bytes::from))),
            name: String,
            time_ms: Option<u64>,
            cut: prop::sample::Index,
        ) {
            let written = |bytes: &Option<Bytes>| match bytes.as_deref().map(std::str::from_utf8) {
                None => Value::Null,
                Some(Ok(text)) => json!(text),
                Some(Err(_)) => json!({"base64": BASE64_STANDARD.encode(bytes.as_ref().unwrap())}),
            };
            let headers = json!([{"name": name, "value": written(&of_header)}]);
            let record = json!({"value": written(&value), "key": written(&key), "headers": headers, "time_ms": time_ms});
            let body = json!({"appends": [{"stream": "a", "records": [record]}], "exact_units": true}).to_string().into_bytes();
            let headers = vec![Header { name, value: of_header }].into();
            let operations = parse(&body).unwrap();
            prop_assert_eq!(operations[0].records(), [Record { value, key, headers, time_ms }]);
            prop_assert!(parse(&body[..cut.index(body.len())]).is_err());
        }
    }
}
