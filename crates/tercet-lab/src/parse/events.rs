//! Parses patterns of events: `append_rejected(follower=n2 prev=3)`, or without parentheses in a
//! line of `expect trace`.
//!
//! An unknown kind, field or value is an error. Otherwise the pattern would match nothing, and a misspelt
//! `expect count … = 0` would always pass.

use tercet_raft::{DenyReason, DropReason};

use super::cursor::Result;
use super::nodes::Statement;
use super::words::node_name;
use crate::ast::{EVENT_KINDS, EventPattern, FieldValue, WARNING_KINDS};

/// The fields that every kind has.
const COMMON_FIELDS: &[&str] = &["node", "term"];

/// The names that values had in 0.1.0, each with today's.
const EARLIER_NAMES: &[(&str, &str)] = &[("amnesia", "state_lost"), ("muted", "quarantined")];

/// The values that a field can have.
#[derive(Clone, Copy)]
enum Values {
    Node,
    Number,
    Position,
    Names(&'static [&'static str]),
}

fn values_of(kind: &str, field: &str) -> Values {
    match (kind, field) {
        (_, "reason") => Values::Names(DenyReason::NAMES),
        (_, "why") => Values::Names(DropReason::NAMES),
        (_, "kind") => Values::Names(WARNING_KINDS),
        ("pre_vote_asked" | "vote_asked", "last") => Values::Position,
        ("term" | "truncated" | "nextindex" | "matchindex" | "commit", "from" | "to") => {
            Values::Number
        }
        (_, "node" | "leader" | "follower" | "peer" | "from" | "to") => Values::Node,
        _ => Values::Number,
    }
}

impl Statement<'_> {
    /// Reads a line of `expect trace`.
    pub(super) fn event_line(mut self) -> Result<EventPattern> {
        let (kind, known) = self.event_kind()?;
        if self.cursor.sees("(") {
            self.event_in_parentheses(kind, known)
        } else {
            let fields = self.event_fields(&kind, known)?;
            self.cursor.done()?;
            Ok(EventPattern { kind, fields })
        }
    }

    /// Reads `kind` or `kind(field=value …)`.
    pub(super) fn event(&mut self) -> Result<EventPattern> {
        let (kind, known) = self.event_kind()?;
        if self.cursor.sees("(") {
            self.event_in_parentheses(kind, known)
        } else {
            Ok(EventPattern { kind, fields: Vec::new() })
        }
    }

    fn event_kind(&mut self) -> Result<(String, &'static [&'static str])> {
        let Some(word) = self.cursor.name() else {
            return Err(self.cursor.expected("a kind of event"));
        };
        match EVENT_KINDS.iter().find(|(kind, _)| *kind == word.text) {
            Some((_, fields)) => Ok((word.text, fields)),
            None => {
                let kinds: Vec<&str> = EVENT_KINDS.iter().map(|(kind, _)| *kind).collect();
                Err(self.cursor.unknown(&word, &kinds))
            }
        }
    }

    fn event_in_parentheses(&mut self, kind: String, known: &[&str]) -> Result<EventPattern> {
        let opened = self.cursor.take("(");
        assert!(opened, "the caller saw the parenthesis");
        let fields = self.event_fields(&kind, known)?;
        if !self.cursor.take(")") {
            return Err(self.cursor.expected("a field or \")\""));
        }
        Ok(EventPattern { kind, fields })
    }

    /// Reads `field=value` pairs until something else comes.
    fn event_fields(&mut self, kind: &str, known: &[&str]) -> Result<Vec<(String, FieldValue)>> {
        let mut fields: Vec<(String, FieldValue)> = Vec::new();
        while let Some(field) = self.cursor.name() {
            if !known.contains(&field.text.as_str())
                && !COMMON_FIELDS.contains(&field.text.as_str())
            {
                let all: Vec<&str> = known.iter().chain(COMMON_FIELDS).copied().collect();
                let mut error = self.cursor.unknown(&field, &all);
                error.message = format!("{kind}: {}", error.message);
                return Err(error);
            }
            if fields.iter().any(|(earlier, _)| *earlier == field.text) {
                return Err(self.cursor.about(&field, "is there twice"));
            }
            if !self.cursor.take("=") {
                return Err(self.cursor.expected("\"=\""));
            }
            let value = self.checked_value(values_of(kind, &field.text))?;
            fields.push((field.text, value));
        }
        Ok(fields)
    }

    /// Reads the value of a field, and refuses one that no event can have there.
    fn checked_value(&mut self, values: Values) -> Result<FieldValue> {
        let word = self.cursor.clone().word("(),")?;
        let number = |text: &str| text.parse::<u64>().ok();
        let value = match (values, self.field_value()?) {
            (Values::Node, node @ FieldValue::Node(_)) => Some(node),
            (Values::Number, number @ FieldValue::Number(_)) => Some(number),
            (Values::Node, FieldValue::Text(text)) => {
                node_name(&text).flatten().map(|_| FieldValue::Text(text))
            }
            (Values::Number, FieldValue::Text(text)) => {
                number(&text).map(|number| FieldValue::Text(number.to_string()))
            }
            (Values::Position, FieldValue::Text(text)) => {
                text.split_once('@').and_then(|(index, term)| {
                    Some(FieldValue::Text(format!("{}@{}", number(index)?, number(term)?)))
                })
            }
            (Values::Names(names), _) => {
                let earlier = EARLIER_NAMES.iter().find(|(earlier, _)| *earlier == word.text);
                let name = earlier.map_or(word.text.as_str(), |(_, name)| name);
                if !names.contains(&name) {
                    return Err(self.cursor.unknown(&word, names));
                }
                Some(FieldValue::Text(name.to_owned()))
            }
            (Values::Node | Values::Number | Values::Position, _) => None,
        };
        let what = match values {
            Values::Node => "is no node, such as n2",
            Values::Position => "is no index with its term, such as 4@2",
            Values::Number | Values::Names(_) => "is no number, such as 3 or $L.term",
        };
        value.ok_or_else(|| self.cursor.about(&word, what))
    }

    fn field_value(&mut self) -> Result<FieldValue> {
        let mut ahead = self.cursor.clone();
        let word = ahead.word("(),")?;
        let base = word.text.split('.').next().unwrap_or_default();
        let names_node = base.starts_with('$') || base == "leader" || node_name(base).is_some();
        if names_node && !word.quoted {
            let node = self.node()?;
            let dotted = word.text.contains('.');
            return if dotted {
                self.number_of(node).map(FieldValue::Number)
            } else {
                Ok(FieldValue::Node(node))
            };
        }
        if word.text.is_empty() && !word.quoted {
            return Err(self.cursor.expected("a value"));
        }
        self.cursor = ahead;
        Ok(FieldValue::Text(word.text))
    }
}
