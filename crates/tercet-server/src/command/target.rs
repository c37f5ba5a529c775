//! The name of a stream as a client writes it: `orders` is the whole topic, and `orders:0` its
//! first partition.
//!
//! The log, the peers and all answers call that partition `orders`.

use std::fmt;

use tercet_client::{ApiError, Reason};
use tercet_streams::{Action, NAME_BYTES_MAX, Name, Operation, Reach};

use super::quoted;

/// A topic, or one of its partitions.
#[derive(Clone, Debug)]
pub(crate) struct Target {
    /// The partition, or the first one of the topic.
    pub(crate) name: Name,
    /// Whether the client has named a partition by its number.
    pub(crate) has_number: bool,
}

impl Target {
    /// Checks a name. An empty one means `default`.
    pub(crate) fn parse(text: &str) -> Result<Self, ApiError> {
        if text.is_empty() {
            return Ok(Self::default());
        }
        let topic = text.strip_suffix(":0").filter(|topic| !topic.contains(':'));
        match topic.unwrap_or(text).parse() {
            Ok(name) => Ok(Self { name, has_number: text.contains(':') }),
            Err(why) => {
                let error =
                    ApiError::new(Reason::Invalid, format!("stream {}: {why}", quoted(text)));
                Err(error.with_stream(&text[..text.floor_char_boundary(NAME_BYTES_MAX)], None))
            }
        }
    }

    /// Returns whether a request means the whole topic. With an id, it means the partition that has
    /// it.
    pub(crate) fn is_topic(&self, stream_id: Option<u64>) -> bool {
        !self.has_number && stream_id.is_none() && !self.name.is_default()
    }

    /// Returns a step on the records or the offsets of this target.
    pub(crate) fn operation(self, stream_id: Option<u64>, action: Action) -> Operation {
        let reach = if self.is_topic(stream_id) { Reach::Topic } else { Reach::Stream };
        Operation { stream_id, reach, ..Operation::new(self.name, action) }
    }
}

impl Default for Target {
    fn default() -> Self {
        Self { name: Name::default_stream(), has_number: false }
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name.split() {
            (topic, 0) if self.has_number => write!(f, "{topic}:0"),
            _ => self.name.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_bare_name_without_an_id_is_the_topic() {
        for (text, stream_id, name, is_topic) in [
            ("orders", None, "orders", true),
            ("orders", Some(4), "orders", false),
            ("orders:0", None, "orders", false),
            ("orders:10", None, "orders:10", false),
            ("default", None, "default", false),
        ] {
            let target = Target::parse(text).unwrap();
            assert_eq!((target.name.as_str(), target.is_topic(stream_id)), (name, is_topic));
            assert_eq!(target.to_string(), text);
        }
        for text in [":0", "orders:00", "orders:1:0", "orders:0:0", "orders:"] {
            assert_eq!(Target::parse(text).unwrap_err().reason, Reason::Invalid, "{text}");
        }
    }
}
