//! The id of a server-sent event. A browser sends only that when it reconnects, so it has the
//! reader's whole place:
//!
//! ```text
//!   17:3:12:9f04c2e1
//!    │ │  │     └ the first digits of the generation's id
//!    │ │  └ the stream's `purged_seq`
//!    │ └ the stream's id
//!    └ the record
//! ```

use std::fmt;

use tercet_client::ApiError;

use crate::command::Page;
use crate::service::NodeHandle;

/// The first cluster version in which every node reads more than a number. Before it, a browser
/// that reconnects may reach one that refuses the id.
const VERSION_WHOLE: u32 = 6;

/// The place after a record.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct EventId {
    pub(super) seq: u64,
    /// `None` if the id is only a number.
    pub(super) history: Option<StreamHistory>,
}

/// The stream's state when an event was sent. A reader can resume only if that still fits.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct StreamHistory {
    pub(super) stream_id: u64,
    pub(super) purged_seq: u64,
    generation: u32,
}

impl EventId {
    pub(super) fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(5, ':').collect();
        match parts[..] {
            [seq] => Some(Self { seq: seq.parse().ok()?, history: None }),
            [seq, stream_id, purged_seq, generation] => {
                let history = StreamHistory {
                    stream_id: stream_id.parse().ok()?,
                    purged_seq: purged_seq.parse().ok()?,
                    generation: u32::from_str_radix(generation, 16).ok()?,
                };
                Some(Self { seq: seq.parse().ok()?, history: Some(history) })
            }
            _ => None,
        }
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.seq)?;
        let Some(StreamHistory { stream_id, purged_seq, generation }) = self.history else {
            return Ok(());
        };
        write!(f, ":{stream_id}:{purged_seq}:{generation:08x}")
    }
}

impl StreamHistory {
    /// Returns whether the ids of this node's events have a history.
    pub(super) fn is_sent_by(node: &NodeHandle) -> bool {
        node.condition.borrow().version >= VERSION_WHOLE
    }

    pub(super) fn of(page: &Page) -> Option<Self> {
        let generation = first_digits(page.generation_id?);
        Some(Self { stream_id: page.stream_id, purged_seq: page.purged_seq, generation })
    }

    /// Checks that the node's log is of this generation.
    pub(super) fn check_generation(self, node: &NodeHandle) -> Result<(), ApiError> {
        node.condition.borrow().check_generation_id(|own| first_digits(own) == self.generation)
    }
}

fn first_digits(generation_id: u128) -> u32 {
    u32::try_from(generation_id >> 96).expect("32 bits are left")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_reads_back_and_a_part_of_one_is_refused() {
        for text in ["17", "17:3:12:0f04c2e1"] {
            assert_eq!(EventId::parse(text).unwrap().to_string(), text);
        }
        for text in ["abc", "17:", "17:3", "17:3:12", "17:3:12:", "17:3:12:xyz", "17:3:12:0f:1"] {
            assert_eq!(EventId::parse(text), None, "{text}");
        }
    }
}
