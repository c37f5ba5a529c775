//! Turns a line of `tercet read --json` back into a record, for `tercet submit --from-json`.
//!
//! People and jq write such lines, too. So every field but the value is optional, and one that is
//! unknown, repeated or of another type is an error: it may be a key or a time that would get lost.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tercet_client::v1;
use tercet_replica::unescape_value;
use tercet_streams::PARTITIONS_MAX;
use tercet_text::{parse_time, shortened, suspect_millis};

use crate::format::TopicPartition;

/// Returns the record of a line and its partition, or else the cause and the remedy.
pub(crate) fn parse_record(line: &str) -> Result<(v1::NewRecord, Option<TopicPartition>), String> {
    let line: Line<'_> = object(line, r#"{"key":"4711","value":"paid"}"#)?;
    for (name, exact, decoded) in
        [("key", line.key, line.key_decoded), ("value", line.value, line.value_decoded)]
    {
        if exact.is_none() && decoded.is_some() {
            return Err(format!(
                "`{name}_decoded` does not have the exact bytes: keep the field `{name}`"
            ));
        }
    }
    let is_tombstone = field(line.tombstone, "tombstone", "true or false")? == Some(true);
    let value = match bytes(line.value, "value")? {
        Some(value) if is_tombstone && !value.is_empty() => {
            return Err("a tombstone has no value: remove `tombstone` or `value`".to_owned());
        }
        _ if is_tombstone => None,
        // A field that is forgotten must not delete a key.
        None if line.value.is_none() => {
            return Err(r#"`value` is missing: add it, or "value":null for a tombstone"#.to_owned());
        }
        value => value,
    };
    let headers: Option<Vec<&RawValue>> =
        field(line.headers, "headers", &format!("a list such as [{HEADER}]"))?;
    let headers = (headers.into_iter().flatten().zip(1..))
        .map(|(it, number)| header(it).map_err(|why| format!("header {number}: {why}")))
        .collect::<Result<_, _>>()?;
    let time_ms = time_of(&line)?;
    let partition = field(line.partition, "partition", "a whole number from 0")?;
    if partition.is_some_and(|number| number >= PARTITIONS_MAX) {
        return Err(format!("no topic has this `partition`: write one below {PARTITIONS_MAX}"));
    }
    let count = field(line.partitions, "partitions", "a whole number from 1")?;
    let partition = partition.map(|number| TopicPartition { number, count });
    Ok((v1::NewRecord { value, key: bytes(line.key, "key")?, headers, time_ms }, partition))
}

/// Returns the time of a record. A number that looks like another unit counts only in a line of `tercet read`.
fn time_of(line: &Line<'_>) -> Result<Option<u64>, String> {
    let text: Option<String> = field(line.time, "time", "a text such as \"2026-12-24T18:00:00Z\"")?;
    let number = field(line.time_ms, "time_ms", "a whole number of milliseconds since 1970")?;
    match (text, number) {
        (Some(_), Some(_)) => Err("a record has one time: remove `time` or `time_ms`".to_owned()),
        (Some(text), None) => parse_time(&text).map(Some),
        (None, Some(ms))
            if line.seq.is_none()
                && let Some(why) = suspect_millis(ms) =>
        {
            Err(format!("`time_ms`: {why}. If that time is meant, write it as a text in `time`"))
        }
        (None, number) => Ok(number),
    }
}

const HEADER: &str = r#"{"name":"by","value":"post"}"#;

/// The fields are parsed one by one, so that an error can name its field.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Line<'a> {
    #[serde(borrow, default, deserialize_with = "present")]
    value: Option<&'a RawValue>,
    #[serde(borrow, default, deserialize_with = "present")]
    key: Option<&'a RawValue>,
    headers: Option<&'a RawValue>,
    time: Option<&'a RawValue>,
    time_ms: Option<&'a RawValue>,
    partition: Option<&'a RawValue>,
    partitions: Option<&'a RawValue>,
    tombstone: Option<&'a RawValue>,
    // The stream numbers its records anew, and the others only show the key and the value again.
    seq: Option<IgnoredAny>,
    #[serde(rename = "offset")]
    _offset: Option<IgnoredAny>,
    key_decoded: Option<IgnoredAny>,
    value_decoded: Option<IgnoredAny>,
    #[serde(rename = "key_schema_id")]
    _key_schema_id: Option<IgnoredAny>,
    #[serde(rename = "value_schema_id")]
    _value_schema_id: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Header<'a> {
    name: String,
    #[serde(borrow)]
    value: Option<&'a RawValue>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Binary {
    base64: Option<String>,
    escaped: Option<String>,
}

/// Tells a field that is null from one that is absent.
fn present<'a, D: Deserializer<'a>>(from: D) -> Result<Option<&'a RawValue>, D::Error> {
    Deserialize::deserialize(from).map(Some)
}

fn object<'a, T: Deserialize<'a>>(text: &'a str, example: &str) -> Result<T, String> {
    // Serde would also fill the fields from a list.
    if !text.trim_start().starts_with('{') {
        return Err(format!("it is not a JSON object: write one such as {example}"));
    }
    serde_json::from_str(text).map_err(|error| {
        // The text is one line, and not the first of the input.
        let (said, column) = (error.to_string(), error.column());
        let why = shortened(said.rsplit_once(" at line ").map_or(&said, |(why, _)| why));
        if error.is_data() {
            format!("{why}: correct the field, as in {example}")
        } else {
            format!(
                "{why} at column {column}: write one whole object on each line, as `jq -c` does"
            )
        }
    })
}

fn field<'a, T: Deserialize<'a>>(
    raw: Option<&'a RawValue>,
    name: &str,
    expected: &str,
) -> Result<Option<T>, String> {
    let text = raw.map_or("null", RawValue::get);
    serde_json::from_str(text)
        .map_err(|_| format!("`{name}` is {}: write {expected}", shortened(text)))
}

fn header(raw: &RawValue) -> Result<v1::Header, String> {
    let Header { name, value } = object(raw.get(), HEADER)?;
    Ok(v1::Header { name, value: bytes(value, "value")? })
}

/// Undoes [`crate::value_to_json`].
fn bytes(raw: Option<&RawValue>, name: &str) -> Result<Option<Bytes>, String> {
    let Some(Binary { base64, escaped }) = raw.and_then(|raw| object(raw.get(), "").ok()) else {
        return Ok(field::<String>(raw, name, BYTES)?.map(Bytes::from));
    };
    let base64 = (base64.map(|text| BASE64_STANDARD.decode(text)).transpose()).map_err(|_| {
        format!("`{name}` has invalid `base64`: write the standard alphabet, with padding")
    })?;
    let bad_escape = || {
        format!(r"`{name}` has invalid `escaped`: a backslash must begin \\, \n, \r, \t or \xHH")
    };
    let escaped =
        escaped.map(|text| unescape_value(text.as_bytes()).ok_or_else(bad_escape)).transpose()?;
    match (base64, escaped) {
        (Some(one), Some(other)) if one != other => {
            Err(format!("`base64` and `escaped` of `{name}` differ: remove one of them"))
        }
        (Some(bytes), _) | (None, Some(bytes)) => Ok(Some(bytes.into())),
        (None, None) => Err(format!("`{name}` has no bytes: write {BYTES}")),
    }
}

const BYTES: &str =
    r#"a string, {"base64":"…"} or null; jq's `tojson` makes a string of a document"#;

#[cfg(test)]
mod tests {
    use tercet_raft::Random;
    use tercet_text::visible_json;

    use super::*;
    use crate::{Fields, Form, Forms, LineFormat, Style};

    fn index(random: &mut Random, count: usize) -> usize {
        usize::try_from(random.below(count as u64)).unwrap()
    }

    fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
        all[index(random, all.len())]
    }

    fn some_bytes(random: &mut Random) -> Option<Bytes> {
        let texts =
            ["a", "\"", "\\", "\\x41", "\r\n", "\u{feff}", "\u{9b}", "😀", "{}", "\0\0\0\0\x07"];
        let count = random.below(6).checked_sub(1)?;
        let part = |_| match random.below(4) {
            0 => vec![random.next().to_le_bytes()[0]],
            _ => pick(random, &texts).into(),
        };
        Some((0..count).flat_map(part).collect())
    }

    /// Returns a record, its partition, and the line that some form of `read --json` has for it.
    fn printed(random: &mut Random) -> (v1::NewRecord, Option<TopicPartition>, String) {
        let (key, value) = (some_bytes(random), some_bytes(random));
        let time_ms = random.next() >> random.below(64);
        let headers = (0..random.below(4)).map(|_| v1::Header {
            name: pick(random, &["h", "", "\"ü\n"]).to_owned(),
            value: some_bytes(random),
        });
        let record = v1::StreamRecord { seq: 7, time_ms, key, value, headers: headers.collect() };
        let third = TopicPartition { number: 3, count: record.key.as_ref().map(|_| 4) };
        let (fields, partition) = pick(
            random,
            &[
                (Fields::ValueFirst, None),
                (Fields::All, None),
                (Fields::OfPartition(third), Some(third)),
            ],
        );
        let all = [Form::Text, Form::Json, Form::Hex, Form::Number, Form::Protobuf];
        let mut form = || (random.below(3) == 0).then(|| pick(random, &all));
        let (forms, mut line) = (Forms { key_as: form(), value_as: form() }, Vec::new());
        LineFormat { style: Style::Json, forms }.add_page(
            std::slice::from_ref(&record),
            fields,
            &mut line,
        );
        assert_eq!(line.pop(), Some(b'\n'));
        let v1::StreamRecord { value, key, headers, .. } = record;
        let record = v1::NewRecord { value, key, headers, time_ms: Some(time_ms) };
        (record, partition, String::from_utf8(line).unwrap())
    }

    #[test]
    fn every_form_of_a_printed_record_is_restored() {
        for seed in 0..3000 {
            let (record, partition, line) = printed(&mut Random::new(seed));
            assert!(!line.contains(['\n', '\r']), "seed {seed}: {line}");
            for line in [&line, &visible_json(&line)] {
                assert_eq!(
                    parse_record(line),
                    Ok((record.clone(), partition)),
                    "seed {seed}: {line}"
                );
            }
        }
    }

    #[test]
    fn a_line_that_is_cut_is_refused_and_no_damage_causes_a_panic() {
        for seed in 0..3000 {
            let random = &mut Random::new(seed);
            let mut line = printed(random).2;
            let at = line.floor_char_boundary(index(random, line.len()));
            assert!(parse_record(&line[..at]).is_err(), "seed {seed}: {line}");
            line.remove(at);
            line.insert_str(at, pick(random, &["", "\"", "\\", "{", "[", "]", ",", "9", "-", "ü"]));
            if let Err(why) = parse_record(&line) {
                assert!(why.contains(": ") && !why.contains("at line"), "seed {seed}: {why}");
            }
        }
    }

    #[test]
    fn a_line_needs_only_a_value() {
        let record = v1::NewRecord::new;
        for (line, expected) in [
            (r#" { "value": "a" } "#, record("a")),
            (
                r#"{"value":"","key":null,"headers":null,"time_ms":null,"partition":null}"#,
                record(""),
            ),
            (r#"{"value":{"base64":"YQ=="},"key":{"escaped":"\\n"}}"#, record("a").with_key("\n")),
            (r#"{"key":"k","value":null}"#, v1::NewRecord::tombstone("k")),
            (r#"{"key":"k","tombstone":true}"#, v1::NewRecord::tombstone("k")),
        ] {
            assert_eq!(parse_record(line), Ok((expected, None)), "{line}");
        }
    }

    #[test]
    fn a_refusal_names_its_cause() {
        for (line, why) in [
            ("paid", "not a JSON object"),
            (r#"["a"]"#, "not a JSON object"),
            ("{", "`jq -c`"),
            (r#"{"value":"a"}{"value":"b"}"#, "trailing characters at column 14"),
            (r#"{"value":"a","kye":"k"}"#, "unknown field `kye`"),
            (r#"{"value":"a","value":"b"}"#, "duplicate field `value`"),
            (r#"{"key":"k"}"#, "`value` is missing"),
            (r#"{"value":"a","tombstone":true}"#, "a tombstone has no value"),
            (r#"{"value_decoded":"a"}"#, "keep the field `value`"),
            (r#"{"value":"a","key_decoded":"7"}"#, "keep the field `key`"),
            (r#"{"value":{"id":1}}"#, "`tojson`"),
            (r#"{"value":{}}"#, "`value` has no bytes"),
            (r#"{"value":"\ud800"}"#, "`value` is"),
            (r#"{"value":"a","key":7}"#, "`key` is 7: write a string"),
            (r#"{"value":{"base64":"YQ"}}"#, "invalid `base64`"),
            (r#"{"value":{"escaped":"\\q"}}"#, "invalid `escaped`"),
            (r#"{"value":{"base64":"YQ==","escaped":"b"}}"#, "differ"),
            (r#"{"value":"a","headers":{"by":"post"}}"#, "write a list"),
            (r#"{"value":"a","headers":[["by","post"]]}"#, "header 1: it is not a JSON object"),
            (r#"{"value":"a","headers":[{"key":"by"}]}"#, "header 1: unknown field `key`"),
            (r#"{"value":"a","time_ms":1798135200}"#, "write it as a text in `time`"),
            (r#"{"value":"a","time":"2026-12-24"}"#, "is not a time with its zone"),
            (r#"{"value":"a","time_ms":1.5}"#, "`time_ms` is 1.5: write a whole number"),
            (r#"{"value":"a","partition":-1}"#, "`partition` is -1"),
            (r#"{"value":"a","partition":1000}"#, "below 1000"),
        ] {
            let said = parse_record(line).unwrap_err();
            assert!(said.contains(why), "{line}: {said}");
        }
    }
}
