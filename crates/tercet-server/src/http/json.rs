//! The JSON of the HTTP API: records and pages. A record's own JSON is copied, never encoded again.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use serde::Serialize;
use serde_json::value::RawValue;
use tercet_client::{ApiError, Reason};
use tercet_streams::{Header, StreamRecord};

use crate::command::Page;

/// The deepest document that an answer has in the field `json`. A page adds three levels, and jq
/// and serde_json read 127.
const DEPTH_MAX: usize = 124;

/// Consecutive records.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
#[cfg_attr(test, schema(as = RecordPage))]
pub(crate) struct RecordPageJson<'a> {
    /// The sequence number after the page, at which the next read goes on.
    next_seq: u64,
    records: Vec<RecordJson<'a>>,
}

/// A record of the log.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Record))]
struct RecordJson<'a> {
    /// The sequence number, from 1, without gaps.
    seq: u64,
    value: RecordValue<'a>,
    /// The record once more, if it is a JSON object or list of at most 124 levels. Its numbers have the
    /// digits that were sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
    json: Option<Box<RawValue>>,
}

/// Records of a stream, in order.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) struct StreamPage<'a> {
    /// The sequence number after the page, at which the next read goes on.
    next_seq: u64,
    records: Vec<StreamRecordJson<'a>>,
    /// The id of the stream. Send it with the next read.
    stream_id: u64,
    /// The first sequence number that the stream keeps.
    first_seq: u64,
    /// The sequence number after the last record of the stream.
    end_seq: u64,
    /// If compaction has left holes: the number before which they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    compacted_seq: Option<u64>,
    /// If tombstones have gone at the end of their retention: the number after the last one. Send it with the
    /// next read.
    #[serde(skip_serializing_if = "Option::is_none")]
    purged_seq: Option<u64>,
    /// If aborted transactions have left holes: the number before which they are.
    #[serde(skip_serializing_if = "Option::is_none")]
    aborted_seq: Option<u64>,
}

impl<'a> StreamPage<'a> {
    /// Returns a page of a stream that ends at `end_seq` for its reader.
    pub(super) fn of(page: &'a Page, end_seq: u64) -> Self {
        let records = page.records.iter().map(StreamRecordJson::of).collect();
        Self { records, ..Self::without_records(page, end_seq) }
    }

    pub(super) fn without_records(page: &Page, end_seq: u64) -> Self {
        Self {
            next_seq: page.resume_seq,
            records: Vec::new(),
            stream_id: page.stream_id,
            first_seq: page.ends.first_seq(),
            end_seq,
            // A stream without such holes has 0 or 1 here, and 0 in the next two.
            aborted_seq: Some(page.aborted_seq).filter(|seq| *seq > 1),
            compacted_seq: Some(page.compacted_seq).filter(|seq| *seq > 0),
            purged_seq: Some(page.purged_seq).filter(|seq| *seq > 0),
        }
    }
}

/// A record of a stream.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = StreamRecord))]
pub(super) struct StreamRecordJson<'a> {
    /// The sequence number in the stream, from 1. Compaction and aborted transactions leave holes.
    seq: u64,
    /// It is null if the record has no value.
    #[cfg_attr(test, schema(required))]
    value: Option<RecordValue<'a>>,
    /// The value once more, if it is a JSON object or list of at most 124 levels.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[cfg_attr(test, schema(value_type = Option<serde_json::Value>))]
    json: Option<Box<RawValue>>,
    /// The writer's time or else the leader's, in milliseconds since 1970.
    time_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<RecordValue<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    #[cfg_attr(test, schema(required = false))]
    headers: Vec<HeaderJson<'a>>,
}

/// A header of a record.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema), schema(as = Header))]
struct HeaderJson<'a> {
    name: &'a str,
    #[cfg_attr(test, schema(required))]
    value: Option<RecordValue<'a>>,
}

/// The fields of records and pages in an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fields {
    /// The records of `/v1/records`, where an absent value is empty.
    Values,
    /// The records of `/v1/streams/{name}/records`.
    All,
}

/// The exact bytes of a record: a string if they are UTF-8.
#[derive(Serialize)]
#[serde(untagged)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(crate) enum RecordValue<'a> {
    Text(&'a str),
    Bytes { base64: String },
}

impl<'a> RecordValue<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        match std::str::from_utf8(bytes) {
            Ok(text) => Self::Text(text),
            Err(_) => Self::Bytes { base64: BASE64.encode(bytes) },
        }
    }
}

impl<'a> RecordJson<'a> {
    fn of(record: &'a StreamRecord) -> Self {
        let value = RecordValue::of(record.value.as_deref().unwrap_or_default());
        let json = if let RecordValue::Text(text) = value { embedded(text) } else { None };
        Self { seq: record.seq, value, json }
    }
}

impl<'a> StreamRecordJson<'a> {
    pub(super) fn of(record: &'a StreamRecord) -> Self {
        let RecordJson { seq, value, json } = RecordJson::of(record);
        let header = |Header { name, value }: &'a Header| HeaderJson {
            name,
            value: value.as_deref().map(RecordValue::of),
        };
        Self {
            seq,
            value: record.value.is_some().then_some(value),
            json,
            time_ms: record.time_ms,
            key: record.key.as_deref().map(RecordValue::of),
            headers: record.headers.iter().map(header).collect(),
        }
    }
}

/// Returns a JSON object or list without the spaces and line breaks between its parts.
fn embedded(text: &str) -> Option<Box<RawValue>> {
    if !text.trim_ascii_start().starts_with(['{', '[']) || check(text.as_bytes()).is_err() {
        return None;
    }
    // The text is valid JSON, so its brackets match, and a backslash occurs only in a string.
    let mut compact = Vec::with_capacity(text.len());
    let mut depth = 0;
    let mut in_string = false;
    let mut is_escaped = false;
    for byte in text.bytes() {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => in_string = !in_string,
            _ if in_string => {}
            b'{' | b'[' if depth == DEPTH_MAX => return None,
            b'{' | b'[' => depth += 1,
            b'}' | b']' => depth -= 1,
            _ if byte.is_ascii_whitespace() => continue,
            _ => {}
        }
        compact.push(byte);
    }
    RawValue::from_string(String::from_utf8(compact).ok()?).ok()
}

/// Checks that a record is a JSON document.
///
/// # Errors
/// Also refuses JSON that common parsers cannot read, such as `1e999` or a thousand nested lists. A
/// record with it would make every answer that contains the record unreadable.
pub(crate) fn check(record: &[u8]) -> Result<(), String> {
    let mut from = serde_json::Deserializer::from_slice(record);
    serde_transcode::transcode(&mut from, &mut serde_json::Serializer::new(std::io::sink()))
        .and_then(|()| from.end())
        .map_err(|error| {
            let why = error.to_string().replace("recursion limit exceeded", "more than 127 levels");
            format!("this is not a JSON document: {why}")
        })
}

/// Splits a body into records: each line is a JSON document. Blank lines are skipped.
pub(crate) fn documents(body: &Bytes, records_max: usize) -> Result<Vec<Bytes>, ApiError> {
    let lines = body.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii).zip(1_u64..);
    let mut records = Vec::new();
    for (line, number) in lines.filter(|(line, _)| !line.is_empty()) {
        if records.len() == records_max {
            let why = format!("line {number}: {records_max} records are allowed in one request");
            return Err(ApiError::new(Reason::TooLarge, why));
        }
        check(line)
            .map_err(|why| ApiError::new(Reason::Invalid, format!("line {number}: {why}")))?;
        records.push(body.slice_ref(line));
    }
    // A slice keeps the whole body in memory, while the budget counts only the records.
    if records.iter().map(Bytes::len).sum::<usize>() < body.len() / 2 {
        for record in &mut records {
            *record = Bytes::copy_from_slice(record);
        }
    }
    Ok(records)
}

fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("all keys are text")
}

/// Returns a record as JSON on one line.
pub(crate) fn record_to_json(record: &StreamRecord, fields: Fields) -> String {
    match fields {
        Fields::Values => to_json(&RecordJson::of(record)),
        Fields::All => to_json(&StreamRecordJson::of(record)),
    }
}

/// Returns a page of records as JSON. The stream ends at `end_seq` for its reader.
pub(crate) fn page_to_json(page: &Page, fields: Fields, end_seq: u64) -> String {
    let next_seq = page.resume_seq;
    let records = page.records.iter();
    match fields {
        Fields::Values => {
            to_json(&RecordPageJson { next_seq, records: records.map(RecordJson::of).collect() })
        }
        Fields::All => to_json(&StreamPage::of(page, end_seq)),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use serde_json::{Value, json};

    use super::*;
    use crate::command::Range;

    fn record(seq: u64, value: Bytes) -> StreamRecord {
        StreamRecord { seq, time_ms: 9, value: Some(value), key: None, headers: Vec::new() }
    }

    #[test]
    fn only_a_stream_shows_more_than_the_value() {
        let header = |value| Header { name: "h".to_owned(), value };
        let full = StreamRecord {
            value: None,
            key: Some(Bytes::from_static(b"\xff")),
            headers: vec![header(Some(Bytes::new())), header(None)],
            ..record(7, Bytes::new())
        };
        assert_eq!(record_to_json(&full, Fields::Values), r#"{"seq":7,"value":""}"#);
        assert_eq!(
            record_to_json(&full, Fields::All),
            r#"{"seq":7,"value":null,"time_ms":9,"key":{"base64":"/w=="},"headers":[{"name":"h","value":""},{"name":"h","value":null}]}"#
        );
        let plain = record(7, Bytes::from_static(b"[1]"));
        assert_eq!(
            record_to_json(&plain, Fields::All),
            r#"{"seq":7,"value":"[1]","json":[1],"time_ms":9}"#
        );
    }

    #[test]
    fn each_line_is_a_document() {
        let of = |body: &'static str| documents(&Bytes::from_static(body.as_bytes()), 3);
        let records = of("{\"a\": 1}\r\n\n [2,\t3] \n\"x\"").unwrap();
        assert_eq!(records, ["{\"a\": 1}", "[2,\t3]", "\"x\""]);
        assert_eq!(of("\n").unwrap(), Vec::<Bytes>::new());
        assert!(of("1\n\npaid\n").unwrap_err().message.starts_with("line 3: this is not a JSON"));
        assert_eq!(of("1\n2\n3\n4\n").unwrap_err().reason, Reason::TooLarge);
    }

    #[test]
    fn only_json_that_all_can_read_is_accepted() {
        for good in [r#"{"event": "x"}"#, " [1, null]\n", "44", "true", r#""a\u00e4""#, "-1.5e9"] {
            assert_eq!(check(good.as_bytes()), Ok(()), "{good}");
        }
        let deep = "[".repeat(1000) + &"]".repeat(1000);
        for bad in ["", "{", "{} {}", "{'a': 1}", "1e999", r#""\ud800""#, deep.as_str()] {
            assert!(check(bad.as_bytes()).is_err(), "{bad}");
        }
        assert!(check(b"\"\xff\"").is_err());
    }

    #[test]
    fn documents_can_be_read_without_parsing_text() {
        let json = |value: &'static [u8]| {
            let text = record_to_json(&record(7, Bytes::from_static(value)), Fields::Values);
            assert!(!text.contains('\n'), "an event of a stream is one line: {text}");
            serde_json::from_str::<Value>(&text).unwrap()
        };
        let document = "{\"event\": \"x\",\n \"n\": [1]}";
        assert_eq!(
            json(document.as_bytes()),
            json!({ "seq": 7, "value": document, "json": { "event": "x", "n": [1] } })
        );
        // A number or a string is easy to read as text.
        assert_eq!(json(b"44"), json!({ "seq": 7, "value": "44" }));
        assert_eq!(json(b"{x}"), json!({ "seq": 7, "value": "{x}" }));
        assert_eq!(json(b"[1e999]"), json!({ "seq": 7, "value": "[1e999]" }));
        assert_eq!(json(b"\xff"), json!({ "seq": 7, "value": { "base64": "/w==" } }));
    }

    fn json_of(document: &str) -> Option<String> {
        embedded(document).map(|json| json.get().to_owned())
    }

    #[test]
    fn numbers_and_strings_keep_their_spelling() {
        let sent = r#"{"score":0.9522444552911937,"wei":123456789012345678901,"sum":99999999999999999.99}"#;
        assert_eq!(json_of(sent).unwrap(), sent);
        let spaced = "[ 1.0, 1E2,\r\n -0, \"a \\\" ] \\\\\", \"\\u00e4\" ]\n";
        assert_eq!(json_of(spaced).unwrap(), r#"[1.0,1E2,-0,"a \" ] \\","\u00e4"]"#);
    }

    #[test]
    fn no_record_makes_its_page_too_deep_to_read() {
        for depth in DEPTH_MAX..=127 {
            let document = r#"{"a":"#.repeat(depth) + "1" + &"}".repeat(depth);
            assert_eq!(check(document.as_bytes()), Ok(()));
            let range = Range {
                source: Default::default(),
                is_for_topic: false,
                start: tercet_streams::Start::First,
                limit: 1,
                bytes_max: 1,
                encoder: None,
                up_to_damage: false,
                isolation: tercet_streams::Isolation::Committed,
                undecoded: tercet_streams::Undecoded::Nothing,
            };
            let page = page_to_json(
                &Page::of_stand_in(&range, 2, |_| document.clone().into()),
                Fields::All,
                2,
            );
            let record = &serde_json::from_str::<Value>(&page).unwrap()["records"][0];
            assert_eq!(record["value"], document);
            assert_eq!(record.get("json").is_some(), depth == DEPTH_MAX);
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::default()
        })]

        #[test]
        fn only_the_spaces_of_a_document_go(
            items in prop::collection::vec((0.0..1e6_f64, r#"[ "\\\[\]{}a\n]{0,6}"#), 0..16),
        ) {
            let pretty = serde_json::to_string_pretty(&items).unwrap();
            prop_assert_eq!(json_of(&pretty).unwrap(), to_json(&items));
        }
    }
}
