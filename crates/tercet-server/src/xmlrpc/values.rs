//! Converts between the values of XML-RPC and Tercet's records, numbers and texts.
//!
//! A value becomes the text that Python's `str()` would write. A text that XML cannot carry goes
//! out as base64.

use std::collections::BTreeMap;

use bytes::Bytes;
use dxr::{Fault, Value};
use tercet_client::v1;
use tercet_replica::Record;

use super::faults::bad_params;

/// Returns the number in a value, if it is an integer from 1 on.
pub(super) fn positive(value: &Value) -> Option<u64> {
    let number = match value {
        Value::Integer(number) => i64::from(*number),
        Value::Long(number) => *number,
        Value::Boolean(_)
        | Value::String(_)
        | Value::Double(_)
        | Value::DateTime(_)
        | Value::Base64(_)
        | Value::Struct(_)
        | Value::Array(_)
        | Value::Nil
        | _ => return None,
    };
    u64::try_from(number).ok().filter(|number| *number > 0)
}

/// Returns the record for a value: its text, as Python's `str()` would write it, or its bytes.
pub(super) fn record_of(value: Value) -> Result<Bytes, Fault> {
    let text = match value {
        Value::Integer(number) => number.to_string(),
        Value::Long(number) => number.to_string(),
        Value::Boolean(yes) => if yes { "True" } else { "False" }.to_owned(),
        Value::String(text) => text,
        Value::Double(number) => text_of_double(number),
        Value::DateTime(time) => time.to_string(),
        Value::Base64(bytes) => return Ok(bytes.into()),
        Value::Nil => "None".to_owned(),
        Value::Struct(_) | Value::Array(_) | _ => {
            return Err(bad_params(
                "a value is a scalar (int, string, boolean, double, base64, dateTime or nil), not \
                 an array or a struct",
            ));
        }
    };
    Ok(text.into())
}

/// Formats a double as Python does: with the fewest digits that read back as the same number, and
/// with an exponent if that is below -4 or above 15.
pub(super) fn text_of_double(number: f64) -> String {
    if number.is_nan() {
        return "nan".to_owned();
    }
    if number.is_infinite() {
        return if number > 0.0 { "inf" } else { "-inf" }.to_owned();
    }
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').expect("{:e} writes an exponent");
    let exponent: i32 = exponent.parse().expect("an exponent is a number");
    if !(-4..16).contains(&exponent) {
        let sign = if exponent < 0 { '-' } else { '+' };
        return format!("{digits}e{sign}{:02}", exponent.abs());
    }
    let plain = number.to_string();
    if plain.contains('.') { plain } else { plain + ".0" }
}

pub(super) fn record_to_value(record: &Record) -> Value {
    let value = match std::str::from_utf8(&record.value) {
        Ok(value) => text(value),
        Err(_) => Value::Base64(record.value.to_vec()),
    };
    structure([("seq", number(record.seq)), ("value", value)])
}

pub(super) fn status_to_value(status: &v1::StatusResponse) -> Value {
    let peer = |peer: &v1::PeerStatus| {
        structure([
            ("id", number(peer.id.into())),
            ("match_index", optional(peer.match_index)),
            ("next_index", optional(peer.next_index)),
            ("lag", optional(peer.lag)),
            ("reachable", Value::Boolean(peer.reachable)),
            ("state", text(&peer.state)),
            ("client_address", text(&peer.client_address)),
            ("error", text(&peer.error)),
        ])
    };
    structure([
        ("node", number(status.node.into())),
        ("role", text(&status.role)),
        ("leader", optional(status.leader.map(u64::from))),
        ("leader_address", text(&status.leader_address)),
        ("term", number(status.term)),
        ("voted_for", optional(status.voted_for.map(u64::from))),
        ("first_seq", number(status.first_seq)),
        ("next_seq", number(status.next_seq)),
        ("last_index", number(status.last_index)),
        ("durable_index", number(status.durable_index)),
        ("commit_index", number(status.commit_index)),
        ("applied_index", number(status.applied_index)),
        ("incarnation", text(&status.incarnation)),
        ("cluster_id", text(&status.cluster_id)),
        ("generation", number(status.generation)),
        ("cluster_name", text(&status.cluster_name)),
        ("version", text(&status.version)),
        ("uptime_ms", number(status.uptime_ms)),
        ("sync_p99_us", number(status.sync_p99_us)),
        ("problems", Value::Array(status.problems.iter().map(|problem| text(problem)).collect())),
        ("lab_remedies", Value::Array(status.lab_remedies.iter().map(|line| text(line)).collect())),
        ("peers", Value::Array(status.peers.iter().map(peer).collect())),
    ])
}

pub(super) fn structure<const N: usize>(members: [(&str, Value); N]) -> Value {
    let members = members.map(|(name, value)| (name.to_owned(), value));
    Value::Struct(BTreeMap::from(members))
}

/// Returns a number as an `int` if it fits into 32 bits, because some clients do not know `i8`.
pub(super) fn number(number: u64) -> Value {
    i32::try_from(number)
        .map_or_else(|_| Value::Long(i64::try_from(number).unwrap_or(i64::MAX)), Value::Integer)
}

pub(super) fn optional(value: Option<u64>) -> Value {
    value.map_or(Value::Nil, number)
}

/// Returns text as a string, or as base64 if XML cannot carry it. XML does not allow most control
/// characters, not even escaped.
pub(super) fn text(text: &str) -> Value {
    if text.chars().all(is_xml) {
        Value::String(text.to_owned())
    } else {
        Value::Base64(text.as_bytes().to_vec())
    }
}

/// Returns whether XML 1.0 allows this character (section 2.2).
pub(super) const fn is_xml(c: char) -> bool {
    matches!(c, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..)
}
