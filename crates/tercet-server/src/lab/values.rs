//! Adds the values to the lines that a node prints for a Raft lab class, the *classic* output:
//!
//! ```text
//!   node1 appended entry at index 3   becomes   node1 appended entry at index 3 (value x)
//! ```
//! The events of the core have only indexes. An entry is gone from the log when its removal is
//! reported, so the values of the latest entries are kept here.

use std::collections::BTreeMap;

use tercet_raft::Event;
use tercet_replica::{LoggedContent, LoggedEntry, escape_value};

use super::classic::ENTRIES_MAX;

/// The most values that a sentence names.
const VALUES_MAX: usize = 20;
/// The most bytes of a value that are shown.
const BYTES_MAX: usize = 40;

/// The values of the latest entries of a log, as text, by index.
#[derive(Debug, Default)]
pub(super) struct LatestValues(BTreeMap<u64, Vec<String>>);

impl LatestValues {
    /// Keeps the values of these entries, and forgets the oldest ones.
    pub(super) fn keep(&mut self, entries: &[LoggedEntry]) {
        for LoggedEntry { index, content, .. } in entries {
            let values = if let LoggedContent::Records { values, .. } = content {
                // One more shows that the list is not complete.
                values.iter().take(VALUES_MAX + 1).map(|value| text(value)).collect()
            } else {
                Vec::new()
            };
            self.0.insert(*index, values);
        }
        while self.0.len() > ENTRIES_MAX {
            self.0.pop_first();
        }
    }

    /// Adds the values to the sentence of an append or a removal, before its reason if it has one.
    /// `read(from, count)` returns entries of the log, and is asked for at most [`ENTRIES_MAX`].
    pub(super) fn name(
        &mut self,
        event: &Event,
        sentence: String,
        read: impl FnOnce(u64, usize) -> Vec<LoggedEntry>,
    ) -> String {
        let named = if let Event::Appended { first, last, term, .. } = event {
            let count = usize::try_from(last.0 + 1 - first.0).unwrap_or(usize::MAX);
            let count = count.min(ENTRIES_MAX);
            let entries = read(last.0 + 1 - count as u64, count);
            // Another leader may have replaced the entries since the event.
            if entries.last().is_some_and(|entry| (entry.index, entry.term) == (last.0, term.0)) {
                self.keep(&entries);
            }
            self.list(first.0, last.0)
        } else if let Event::Truncated { from, to } = event {
            let named = self.list(from.0, to.0);
            self.0.split_off(&from.0);
            named
        } else {
            None
        };
        match (named, sentence.split_once(':')) {
            (None, _) => sentence,
            (Some(named), Some((what, why))) => format!("{what} ({named}):{why}"),
            (Some(named), None) => format!("{sentence} ({named})"),
        }
    }

    /// Lists the values of these entries, or returns `None` if none is known.
    fn list(&self, first: u64, last: u64) -> Option<String> {
        let known = self.0.range(first..=last).flat_map(|(_, values)| values);
        let mut values: Vec<&str> = known.take(VALUES_MAX + 1).map(String::as_str).collect();
        if let Some(surplus) = values.get_mut(VALUES_MAX) {
            *surplus = "…";
        }
        // The first entries are too old to be kept, so the list begins with a gap.
        if !values.is_empty() && !self.0.contains_key(&first) {
            values.insert(0, "…");
        }
        match values[..] {
            [] => None,
            [value] => Some(format!("value {value}")),
            _ => Some(format!("values {}", values.join(", "))),
        }
    }
}

fn text(value: &[u8]) -> String {
    let mut text = Vec::new();
    escape_value(&value[..value.len().min(BYTES_MAX)], &mut text);
    let rest = if value.len() > BYTES_MAX { "…" } else { "" };
    format!("{}{rest}", String::from_utf8_lossy(&text))
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tercet_raft::{Index, NodeId, Term};

    use super::*;

    /// Returns the sentence of an event on a node with this log, whose entries are of term 2.
    fn said(latest: &mut LatestValues, event: Event, log: &[&[&str]]) -> String {
        let entry = |(values, index): (&&[&str], u64)| {
            let values = values.iter().map(|value| Bytes::from(value.to_string())).collect();
            let content = LoggedContent::Records { request: 1.into(), values };
            LoggedEntry { index, term: 2, content }
        };
        let entries = log.iter().zip(1..).map(entry);
        let read = |from, count| entries.filter(|entry| entry.index >= from).take(count).collect();
        latest.name(&event, event.classic(NodeId::new(1).unwrap()).unwrap(), read)
    }

    fn appended(first: u64, last: u64, term: u64) -> Event {
        let (first, last, term) = (Index(first), Index(last), Term(term));
        Event::Appended { first, last, term, leads: false, is_noop: false }
    }

    #[test]
    fn appended_and_removed_values_are_named() {
        let mut latest = LatestValues::default();
        let log: [&[&str]; 3] = [&[], &["a", "b\n"], &["x"]];
        let mut say = |event| said(&mut latest, event, &log);
        assert_eq!(say(appended(1, 1, 2)), "node1 appended entry at index 1");
        assert_eq!(say(appended(2, 2, 2)), "node1 appended entry at index 2 (values a, b\\n)");
        assert_eq!(say(appended(3, 3, 2)), "node1 appended entry at index 3 (value x)");
        assert_eq!(
            say(Event::Truncated { from: Index(3), to: Index(3) }),
            "node1 removed entry at index 3 (value x): the leader's log differs"
        );
        assert_eq!(say(appended(3, 3, 1)), "node1 appended entry at index 3", "it was replaced");
    }

    #[test]
    fn a_sentence_stays_short() {
        let mut latest = LatestValues::default();
        let long = "v".repeat(1000);
        let sentence = said(&mut latest, appended(1, 1, 2), &[&[&long]]);
        assert!(sentence.ends_with(&format!("(value {}…)", &long[..BYTES_MAX])), "{sentence}");
        let sentence = said(&mut latest, appended(2, 500, 2), &[&["v"][..]; 500]);
        assert!(sentence.ends_with(&format!("(values …, {}…)", "v, ".repeat(20))), "{sentence}");
        assert_eq!(latest.0.len(), ENTRIES_MAX);
    }
}
