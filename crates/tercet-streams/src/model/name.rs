//! The names of streams. A partition is a stream of its own, whose name ends in its number:
//! the Kafka topic `orders` with three partitions is the streams `orders`, `orders:1` and `orders:2`.

use std::fmt;
use std::str::FromStr;
use std::sync::{Arc, LazyLock};

/// The maximum length of the name of a stream, in bytes.
pub const NAME_BYTES_MAX: usize = 249;
/// The maximum number of partitions of a stream.
pub const PARTITIONS_MAX: u32 = 1000;
/// The same up to cluster version 4, whose nodes cannot decode a name with a higher number.
pub(crate) const PARTITIONS_MAX_V4: u32 = 100;
/// The name of the stream that a request without a name is for.
pub const DEFAULT_STREAM: &str = "default";

/// The valid name of a stream. Partition 3 of the stream `orders` is the stream `orders:3`, and
/// partition 0 is `orders` itself.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Name(Arc<str>);

pub(crate) static DEFAULT_NAME: LazyLock<Name> = LazyLock::new(|| Name(DEFAULT_STREAM.into()));

impl Name {
    /// Returns [`DEFAULT_STREAM`].
    pub fn default_stream() -> Self {
        DEFAULT_NAME.clone()
    }

    /// Returns the name of the internal stream with an id. No client can write it, and it sorts after all others.
    pub(crate) fn internal(id: u64) -> Self {
        Self(format!("~{id}").into())
    }

    /// Returns whether the stream belongs to a group or to a compacted stream, and not to clients.
    pub(crate) fn is_internal(&self) -> bool {
        self.0.starts_with('~')
    }

    /// Returns whether this is [`DEFAULT_STREAM`].
    pub fn is_default(&self) -> bool {
        self.as_str() == DEFAULT_STREAM
    }

    /// Returns the name as a text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name without the number of its partition, and that number.
    pub fn split(&self) -> (&str, u32) {
        split_partition(&self.0)
    }

    /// Returns the name of another partition of the same stream, or `None` if there can be none.
    pub fn partition(&self, number: u32) -> Option<Self> {
        match (self.split(), number) {
            ((_, own), _) if own == number => Some(self.clone()),
            ((first, _), 0) => Some(Self(first.into())),
            ((first, _), 1..PARTITIONS_MAX) => Some(Self(format!("{first}:{number}").into())),
            _ => None,
        }
    }
}

/// Splits off the number of a partition. Each partition has only one name, so `a:0`, `a:01` and
/// `a:+1` are not split.
fn split_partition(text: &str) -> (&str, u32) {
    let suffix = text.split_once(':').filter(|(_, digits)| !digits.starts_with(['0', '+']));
    let found = suffix.and_then(|(first, digits)| Some((first, digits.parse().ok()?)));
    found.filter(|(_, number)| *number < PARTITIONS_MAX).unwrap_or((text, 0))
}

pub(super) fn is_valid_in_v4(text: &str) -> bool {
    is_valid(text) && split_partition(text).1 < PARTITIONS_MAX_V4
}

fn is_valid(text: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    let (first, _) = split_partition(text);
    let fits = (1..=NAME_BYTES_MAX).contains(&first.len());
    fits && first.bytes().all(is_allowed) && first != "." && first != ".."
}

impl FromStr for Name {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if is_valid(text) {
            return Ok(Self(text.into()));
        }
        let hint = if text.contains(':') { "; partition 3 of the topic a is a:3" } else { "" };
        Err(format!(
            "a name has 1 to {NAME_BYTES_MAX} of the characters A-Z, a-z, 0-9, '.', '_' and '-', and is \
             neither \".\" nor \"..\"{hint}"
        ))
    }
}

impl std::borrow::Borrow<str> for Name {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
