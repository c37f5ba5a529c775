//! The lines that `tercet read` and `tercet tail` print for records.

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde_json::json;
use tercet_client::v1;
use tercet_replica::escape_line;
use tercet_text::{visible_json, visible_lines};

use super::forms::Decoded;
use crate::output::{self, shown};
use crate::records::search_args::{Form, Forms};

/// The fields that a record has in JSON.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fields {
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
pub(crate) struct TopicPartition {
    pub(crate) number: u32,
    /// The number of partitions in its topic, if that is known.
    pub(crate) count: Option<u32>,
}

/// The way in which records are printed, one on each line.
#[derive(Clone, Copy, Debug)]
pub(super) struct Format {
    kind: Kind,
    forms: Forms,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Kind {
    /// A JSON object with the sequence number and the value.
    Json,
    /// Escaped as in `values.log`, so that a value cannot control the terminal.
    Escaped,
    /// The bytes of the value, for other programs.
    Raw,
    /// As `Raw`, after the user was warned that a value takes several lines.
    RawAfterWarning,
}

impl Format {
    pub(super) fn new(json: bool, is_escaped: bool, forms: Forms) -> Self {
        let kind = match (json, is_escaped || output::goes_to_a_terminal()) {
            (true, _) => Kind::Json,
            (false, true) => Kind::Escaped,
            (false, false) => Kind::Raw,
        };
        Self { kind, forms }
    }

    pub(super) fn is_json(self) -> bool {
        self.kind == Kind::Json
    }

    const fn has_forms(self) -> bool {
        self.forms.key_as.is_some() || self.forms.value_as.is_some()
    }

    /// Prints lines of this format. A terminal gets further escapes, which stand for the same values.
    pub(super) fn print(self, lines: &[u8]) -> std::io::Result<()> {
        if !output::goes_to_a_terminal() {
            return output::data(lines);
        }
        let text = String::from_utf8_lossy(lines);
        let text =
            if self.kind == Kind::Json { visible_json(&text).into() } else { visible_lines(&text) };
        output::data(text.as_bytes())
    }

    /// Adds records as lines of output.
    pub(super) fn add_page(
        self,
        records: &[v1::StreamRecord],
        fields: Fields,
        lines: &mut Vec<u8>,
    ) {
        let has_forms = self.has_forms();
        let is_whole = self.kind == Kind::Json && (fields != Fields::Value || has_forms);
        for record in records {
            if is_whole {
                self.add_whole(record, fields, lines);
            } else if has_forms {
                self.add_decoded(record, lines);
            } else {
                self.add_value(record.seq, record.value(), lines);
            }
        }
    }

    fn add_decoded(self, record: &v1::StreamRecord, lines: &mut Vec<u8>) {
        let text = |bytes: &Option<Bytes>, form| match bytes {
            Some(bytes) => Decoded::of(bytes, form).to_string(),
            None => "(null)".to_owned(),
        };
        if let Some(form) = self.forms.key_as {
            lines.extend(text(&record.key, form).bytes().chain(*b"\t"));
        }
        match self.forms.value_as.or(record.value.is_none().then_some(Form::Text)) {
            Some(form) => lines.extend(text(&record.value, form).bytes().chain(*b"\n")),
            None => self.add_value(record.seq, record.value(), lines),
        }
    }

    fn add_whole(self, record: &v1::StreamRecord, fields: Fields, lines: &mut Vec<u8>) {
        let v1::StreamRecord { seq, time_ms, key, headers, value } = record;
        let mut decoded = String::new();
        for (name, bytes, form) in
            [("key", key, self.forms.key_as), ("value", value, self.forms.value_as)]
        {
            let Some((bytes, form)) = bytes.as_ref().zip(form) else { continue };
            let Decoded { schema_id, text } = Decoded::of(bytes, form);
            decoded += &format!(r#","{name}_decoded":{}"#, json!(text));
            decoded.extend(schema_id.map(|id| format!(r#","{name}_schema_id":{id}"#)));
        }
        // Each `serde_json::Value` is slow, because this crate is not optimised.
        let or_null = |bytes: &Option<Bytes>| match bytes {
            Some(bytes) => value_to_json(bytes).to_string(),
            None => "null".to_owned(),
        };
        let mut list = String::new();
        for v1::Header { name, value } in headers {
            let comma = if list.is_empty() { "" } else { "," };
            list += &format!(r#"{comma}{{"name":{},"value":{}}}"#, json!(name), or_null(value));
        }
        let (key, value) = (or_null(key), or_null(value));
        let parts = format!(r#""time_ms":{time_ms},"key":{key},"headers":[{list}]"#);
        let fields = match fields {
            Fields::OfPartition(TopicPartition { number, count }) => {
                let offset = seq - 1;
                // A copy needs the count to know whether a key belongs in the same partition.
                let count = count.filter(|_| record.key.is_some());
                let count =
                    count.map_or(String::new(), |count| format!(r#","partitions":{count}"#));
                format!(r#""partition":{number},"offset":{offset},{parts},"value":{value}{count}"#)
            }
            Fields::ValueFirst if !self.has_forms() && record.value.is_none() => {
                format!(r#""value":"",{parts},"tombstone":true"#)
            }
            Fields::ValueFirst if !self.has_forms() => format!(r#""value":{value},{parts}"#),
            Fields::Value | Fields::ValueFirst | Fields::All => {
                format!(r#"{parts},"value":{value}"#)
            }
        };
        lines.extend_from_slice(format!("{{\"seq\":{seq},{fields}{decoded}}}\n").as_bytes());
    }

    fn add_value(self, seq: u64, value: &[u8], lines: &mut Vec<u8>) {
        match self.kind {
            Kind::Json => {
                // `json!` would build a map for each record, and this crate is not optimised.
                let line = format!(r#"{{"seq":{seq},"value":{}}}"#, value_to_json(value));
                lines.extend_from_slice(line.as_bytes());
            }
            Kind::Escaped => escape_line(value, lines),
            Kind::Raw | Kind::RawAfterWarning => lines.extend_from_slice(value),
        }
        lines.push(b'\n');
    }

    /// Warns once if a value takes more than one of these lines.
    pub(super) fn note_breaks(&mut self, records: &[v1::StreamRecord], lines: &[u8]) {
        if self.kind == Kind::Raw
            && memchr::memchr_iter(b'\n', lines).count() > records.len()
            && let Some(seq) =
                records.iter().find(|it| it.value().contains(&b'\n')).map(|it| it.seq)
        {
            output::note(&format!(
                "value {seq} has a line break, so it takes several lines: --escaped prints each \
                 value on one line"
            ));
            self.kind = Kind::RawAfterWarning;
        }
    }
}

/// Returns a value as JSON. A value that is not text has two forms: that of the HTTP API, and that
/// of `values.log`.
pub(crate) fn value_to_json(value: &[u8]) -> serde_json::Value {
    match std::str::from_utf8(value) {
        Ok(text) => text.into(),
        Err(_) => json!({
            "base64": BASE64_STANDARD.encode(value),
            "escaped": String::from_utf8_lossy(&shown(value)),
        }),
    }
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
            let mut line = Vec::new();
            Format::new(true, false, Forms::default()).add_value(7, value, &mut line);
            assert_eq!(String::from_utf8(line).unwrap(), format!("{expected}\n"));
        }
    }
}
