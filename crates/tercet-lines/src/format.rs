//! The lines that `tercet read` and `tercet tail` print for records.

use std::io::Write as _;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde::Serialize;
use tercet_client::{TopicRecord, v1};
use tercet_replica::{escape_line, escape_line_as_json};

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
                add_bytes_field("value", Some(record.value()), line);
            }
            Fields::ValueFirst if !self.has_forms() => {
                add_bytes_field("value", Some(record.value()), line);
                add_attributes(record, line);
                if record.value.is_none() {
                    add_field("tombstone", &true, line);
                }
            }
            Fields::Value | Fields::ValueFirst | Fields::All => {
                add_attributes(record, line);
                add_bytes_field("value", record.value.as_deref(), line);
            }
            Fields::OfPartition(TopicPartition { number, count }) => {
                add_field("partition", &number, line);
                add_field("offset", &(record.seq - 1), line);
                add_attributes(record, line);
                add_bytes_field("value", record.value.as_deref(), line);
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
    add_field("time_ms", &record.time_ms, line);
    add_bytes_field("key", record.key.as_deref(), line);
    line.extend_from_slice(br#","headers":["#);
    for (at, v1::Header { name, value }) in record.headers.iter().enumerate() {
        if at > 0 {
            line.push(b',');
        }
        line.extend_from_slice(br#"{"name":"#);
        add_json(name, line);
        add_bytes_field("value", value.as_deref(), line);
        line.push(b'}');
    }
    line.push(b']');
}

fn add_decoded_fields(name: &str, bytes: Option<&[u8]>, form: Option<Form>, line: &mut Vec<u8>) {
    let Some((bytes, form)) = bytes.zip(form) else { return };
    let Decoded { schema_id, text } = Decoded::of(bytes, form);
    add_field(&format!("{name}_decoded"), &text, line);
    if let Some(id) = schema_id {
        add_field(&format!("{name}_schema_id"), &id, line);
    }
}

/// Begins a further field of an object. Its name needs no escapes.
fn add_name(name: &str, line: &mut Vec<u8>) {
    line.extend_from_slice(b",\"");
    line.extend_from_slice(name.as_bytes());
    line.extend_from_slice(b"\":");
}

fn add_field(name: &str, value: &impl Serialize, line: &mut Vec<u8>) {
    add_name(name, line);
    add_json(value, line);
}

fn add_bytes_field(name: &str, bytes: Option<&[u8]>, line: &mut Vec<u8>) {
    add_name(name, line);
    match bytes {
        Some(bytes) => add_bytes(bytes, line),
        None => line.extend_from_slice(b"null"),
    }
}

fn add_json(value: &impl Serialize, line: &mut Vec<u8>) {
    serde_json::to_writer(line, value).expect("a vector grows");
}

/// Adds text as a string. Binary data has two forms: that of the HTTP API, and that of `values.log`.
fn add_bytes(bytes: &[u8], line: &mut Vec<u8>) {
    if let Ok(text) = str::from_utf8(bytes) {
        return add_json(&text, line);
    }
    // These two are long, and a serializer would search them for characters to escape.
    line.extend_from_slice(br#"{"base64":""#);
    line.extend_from_slice(BASE64_STANDARD.encode(bytes).as_bytes());
    line.extend_from_slice(br#"","escaped":"#);
    escape_line_as_json(bytes, line);
    line.push(b'}');
}

/// Returns bytes as `values.log` has them.
pub(crate) fn escaped(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    escape_line(bytes, &mut text);
    String::from_utf8(text).expect("bytes that are not text are escaped")
}

/// Returns a value as the lines of JSON have it.
pub fn value_to_json(value: &[u8]) -> serde_json::Value {
    let mut text = Vec::new();
    add_bytes(value, &mut text);
    serde_json::from_slice(&text).expect("it was just written")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_escaped_form_in_json_is_that_of_a_line() {
        let all_bytes = Vec::from_iter((0..=u8::MAX).cycle().take(5000));
        for value in [&all_bytes[..], b"\xef\xbb\xbf\xff", b"\xc3\xa4\"\\\xff\xc2\x85"] {
            assert_eq!(value_to_json(value)["escaped"], escaped(value));
        }
    }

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
