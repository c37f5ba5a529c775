//! The lines that `tercet read` and `tercet tail` print for records.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::Serialize;
use tercet_client::{TopicRecord, v1};
use tercet_replica::escape_line;

use crate::forms::{Decoded, Form, Forms};

/// The fields that a record has in JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fields {
    /// The sequence number and the value, which is all that a node without streams tells.
    Value,
    /// These two as above, and then the time, the key and the headers. An absent value is empty there, so
    /// `tombstone` marks it.
    ValueFirst,
    /// The sequence number, the time, the key, the headers and the value, which may be null.
    All,
    /// Also the partition, and Kafka's offset.
    OfPartition(TopicPartition),
}

/// A partition of a topic.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TopicPartition {
    /// Its number, from 0.
    pub number: u32,
    /// The number of partitions in its topic, if that is known.
    pub count: Option<u32>,
}

/// The way in which a line shows its record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Style {
    /// A JSON object with its [`Fields`].
    Json,
    /// The value, escaped as in `values.log`, so that it cannot control a terminal.
    Escaped,
    /// The bytes of the value, for other programs.
    Raw,
}

/// The way in which records are printed, one on each line.
#[derive(Clone, Copy, Debug)]
pub struct LineFormat {
    /// The style of all lines.
    pub style: Style,
    /// The forms that the user has asked for.
    pub forms: Forms,
}

impl LineFormat {
    /// Adds the lines of records. Returns the number of the first record that takes several, if one does.
    pub fn add_page(
        self,
        records: &[v1::StreamRecord],
        fields: Fields,
        lines: &mut Vec<u8>,
    ) -> Option<u64> {
        let start = lines.len();
        for record in records {
            self.add(record, fields, lines);
        }
        self.first_with_break(records.iter(), &lines[start..])
    }

    /// Does the same for records of a topic with so many partitions.
    pub fn add_topic_page(
        self,
        records: &[TopicRecord],
        partition_count: u32,
        lines: &mut Vec<u8>,
    ) -> Option<u64> {
        let start = lines.len();
        for TopicRecord { partition, record } in records {
            let partition = TopicPartition { number: *partition, count: Some(partition_count) };
            self.add(record, Fields::OfPartition(partition), lines);
        }
        self.first_with_break(records.iter().map(|it| &it.record), &lines[start..])
    }

    fn first_with_break<'a>(
        self,
        mut records: impl ExactSizeIterator<Item = &'a v1::StreamRecord>,
        lines: &[u8],
    ) -> Option<u64> {
        if self.style != Style::Raw || memchr::memchr_iter(b'\n', lines).count() == records.len() {
            return None;
        }
        records.find(|record| record.value().contains(&b'\n')).map(|record| record.seq)
    }

    const fn has_forms(self) -> bool {
        self.forms.key_as.is_some() || self.forms.value_as.is_some()
    }

    fn add(self, record: &v1::StreamRecord, fields: Fields, line: &mut Vec<u8>) {
        if self.style == Style::Json {
            self.add_object(record, fields, line);
        } else {
            self.add_text(record, line);
        }
        line.push(b'\n');
    }

    fn add_text(self, record: &v1::StreamRecord, line: &mut Vec<u8>) {
        if let Some(form) = self.forms.key_as {
            add_in_form(record.key.as_deref(), form, line);
            line.push(b'\t');
        }
        let shows_null = self.has_forms() && record.value.is_none();
        match self.forms.value_as.or(shows_null.then_some(Form::Text)) {
            Some(form) => add_in_form(record.value.as_deref(), form, line),
            None if self.style == Style::Escaped => escape_line(record.value(), line),
            None => line.extend_from_slice(record.value()),
        }
    }

    fn add_object(self, record: &v1::StreamRecord, fields: Fields, line: &mut Vec<u8>) {
        line.extend_from_slice(br#"{"seq":"#);
        add_json(&record.seq, line);
        match fields {
            Fields::Value if !self.has_forms() => {
                add_field("value", &JsonBytes::of(record.value()), line);
            }
            Fields::ValueFirst if !self.has_forms() => {
                add_field("value", &JsonBytes::of(record.value()), line);
                add_attributes(record, line);
                if record.value.is_none() {
                    add_field("tombstone", &true, line);
                }
            }
            Fields::Value | Fields::ValueFirst | Fields::All => {
                add_attributes(record, line);
                add_field("value", &JsonBytes::or_null(&record.value), line);
            }
            Fields::OfPartition(TopicPartition { number, count }) => {
                add_field("partition", &number, line);
                add_field("offset", &(record.seq - 1), line);
                add_attributes(record, line);
                add_field("value", &JsonBytes::or_null(&record.value), line);
                // A copy needs the count to know whether a key belongs in the same partition.
                if let Some(count) = count.filter(|_| record.key.is_some()) {
                    add_field("partitions", &count, line);
                }
            }
        }
        add_decoded_fields("key", record.key.as_deref(), self.forms.key_as, line);
        add_decoded_fields("value", record.value.as_deref(), self.forms.value_as, line);
        line.push(b'}');
    }
}

fn add_in_form(bytes: Option<&[u8]>, form: Form, line: &mut Vec<u8>) {
    match bytes {
        Some(bytes) => write!(line, "{}", Decoded::of(bytes, form)).expect("a vector grows"),
        None => line.extend_from_slice(b"(null)"),
    }
}

/// Adds the time, the key and the headers to an object.
fn add_attributes(record: &v1::StreamRecord, line: &mut Vec<u8>) {
    let mut headers = Vec::new();
    for v1::Header { name, value } in &record.headers {
        headers.push(JsonHeader { name, value: JsonBytes::or_null(value) });
    }
    add_field("time_ms", &record.time_ms, line);
    add_field("key", &JsonBytes::or_null(&record.key), line);
    add_field("headers", &headers, line);
}

fn add_decoded_fields(name: &str, bytes: Option<&[u8]>, form: Option<Form>, line: &mut Vec<u8>) {
    let Some((bytes, form)) = bytes.zip(form) else { return };
    let Decoded { schema_id, text } = Decoded::of(bytes, form);
    add_field(&format!("{name}_decoded"), &text, line);
    if let Some(id) = schema_id {
        add_field(&format!("{name}_schema_id"), &id, line);
    }
}

/// Adds a further field to an object. Its name needs no escapes.
fn add_field(name: &str, value: &impl Serialize, line: &mut Vec<u8>) {
    line.extend_from_slice(b",\"");
    line.extend_from_slice(name.as_bytes());
    line.extend_from_slice(b"\":");
    add_json(value, line);
}

fn add_json(value: &impl Serialize, line: &mut Vec<u8>) {
    serde_json::to_writer(line, value).expect("a vector grows");
}

#[derive(Serialize)]
struct JsonHeader<'a> {
    name: &'a str,
    value: Option<JsonBytes<'a>>,
}

/// Bytes in JSON. Binary data has two forms: that of the HTTP API, and that of `values.log`.
#[derive(Serialize)]
#[serde(untagged)]
enum JsonBytes<'a> {
    Text(&'a str),
    Binary { base64: String, escaped: String },
}

impl<'a> JsonBytes<'a> {
    fn of(bytes: &'a [u8]) -> Self {
        match str::from_utf8(bytes) {
            Ok(text) => Self::Text(text),
            Err(_) => {
                Self::Binary { base64: BASE64_STANDARD.encode(bytes), escaped: escaped(bytes) }
            }
        }
    }

    fn or_null(bytes: &'a Option<Bytes>) -> Option<Self> {
        bytes.as_deref().map(Self::of)
    }
}

/// Returns bytes as `values.log` has them.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    escape_line(bytes, &mut text);
    String::from_utf8(text).expect("bytes that are not text are escaped")
}

/// Returns a value as the lines of JSON have it.
pub fn value_to_json(value: &[u8]) -> serde_json::Value {
    serde_json::json!(JsonBytes::of(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_has_text_as_it_is_and_other_values_in_two_forms() {
        for (value, expected) in [
            (&b"a \"b\"\n"[..], r#"{"seq":7,"value":"a \"b\"\n"}"#),
            (
                b"a\xff\xfe\n",
                r#"{"seq":7,"value":{"base64":"Yf/+Cg==","escaped":"a\\xff\\xfe\\n"}}"#,
            ),
        ] {
            let record =
                v1::StreamRecord { seq: 7, value: Some(value.into()), ..Default::default() };
            let format = LineFormat { style: Style::Json, forms: Forms::default() };
            let mut line = Vec::new();
            format.add_page(&[record], Fields::Value, &mut line);
            assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
        }
    }
}
