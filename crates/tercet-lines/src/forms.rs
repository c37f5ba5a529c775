//! Prints a key or a value in the form that `--key-as` or `--value-as` names.

use clap::{Args, ValueEnum};
use serde_json::value::RawValue;
use tercet_text::{read_number, show_hex, show_protobuf, split_schema_id};

use crate::format::escaped;

/// The form in which a key or a value is printed.
#[derive(ValueEnum, Clone, Copy, PartialEq, Eq, Debug)]
pub enum Form {
    /// With escapes for line breaks and for bytes that are not text
    Text,
    /// A JSON document, on one line
    Json,
    /// Two digits for each byte
    Hex,
    /// A signed big-endian number of 1, 2, 4 or 8 bytes, as Kafka's serializers write it
    Number,
    /// A message of protobuf, with the numbers of its fields
    Protobuf,
}

/// The forms that a command prints.
#[derive(Args, Clone, Copy, Default, Debug)]
pub struct Forms {
    /// Print values in this form, after the id of a registry's schema if they have one
    #[arg(long, value_name = "FORM", ignore_case = true)]
    pub value_as: Option<Form>,
    /// Print the key in this form before each value, with a tab between them
    #[arg(long, value_name = "FORM", ignore_case = true)]
    pub key_as: Option<Form>,
}

/// Bytes in a form, on one line.
pub(crate) struct Decoded {
    /// The id in a schema registry's header, which is no part of `text`.
    pub(crate) schema_id: Option<u32>,
    /// If the bytes do not have the form, this says so, and has them as hex.
    pub(crate) text: String,
}

impl Decoded {
    pub(crate) fn of(bytes: &[u8], form: Form) -> Self {
        let header = split_schema_id(bytes).filter(|_| match form {
            Form::Json | Form::Protobuf => true,
            // A large number of 8 bytes begins like a header.
            Form::Text | Form::Hex => bytes.len() != 8,
            Form::Number => false,
        });
        let (schema_id, data) = header.map_or((None, bytes), |(id, data)| (Some(id), data));
        let text = match form {
            Form::Text => Ok(escaped(data)),
            // All bytes are shown, so that `--key-as hex` takes what it has printed.
            Form::Hex => Ok(show_hex(bytes)),
            Form::Json => one_line(data).ok_or("JSON"),
            Form::Number => read_number(data).map(|it| it.to_string()).ok_or("a number"),
            Form::Protobuf => show_protobuf(data, schema_id.is_some()).ok_or("protobuf"),
        };
        let text = text.unwrap_or_else(|form| format!("(not {form}) 0x{}", show_hex(data)));
        Self { schema_id, text }
    }
}

impl std::fmt::Display for Decoded {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.schema_id.iter().try_for_each(|id| write!(f, "(schema {id}) "))?;
        f.write_str(&self.text)
    }
}

/// Keeps the digits of numbers and the order of fields. A string of JSON has no raw line break or tab.
fn one_line(bytes: &[u8]) -> Option<String> {
    let document: &RawValue = serde_json::from_slice(bytes).ok()?;
    Some(document.get().split(['\n', '\r', '\t']).map(|it| it.trim_start_matches(' ')).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_form_is_one_line_and_says_what_does_not_fit() {
        for (bytes, form, expected) in [
            (&b"a\n\xff"[..], Form::Text, r"a\n\xff"),
            (
                b"\0\0\0\0\x07{\n  \"b\": 1.50,\n  \"a\": \" \"\n}\n",
                Form::Json,
                r#"(schema 7) {"b": 1.50,"a": " "}"#,
            ),
            (b"\0\0\0\0\x07\0\x08\x01", Form::Protobuf, "(schema 7) {1: 1}"),
            (b"\0\0\0\0\x07\x02", Form::Hex, "(schema 7) 000000000702"),
            (b"\0\0\0\0\x07\0\0\0", Form::Number, "117440512"),
            (b"\0\0\0\0\x07\0\0\0", Form::Hex, "0000000007000000"),
            (b"abc", Form::Number, "(not a number) 0x616263"),
            (b"{", Form::Json, "(not JSON) 0x7b"),
        ] {
            assert_eq!(Decoded::of(bytes, form).to_string(), expected);
        }
    }
}
