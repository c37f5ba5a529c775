//! The name of a client. Each batch states who wrote it, and each name has its own producers.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use bytes::{Buf as _, BufMut as _};

use crate::format::{get_text, put_text};

/// The maximum length of a client's name, in bytes.
const NAME_BYTES_MAX: usize = 64;
/// The beginning of the names that the program gives itself.
const OWN_PREFIX: &str = "tercet:";
/// The byte before an encoded name. No label of a request begins with it.
const NAME_TAG: u8 = 0x80;

/// The name that a client has proved by a token or a certificate. Each name has its own sessions and
/// keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Default, Debug)]
pub struct ClientName(Option<Arc<str>>);

impl ClientName {
    /// The name of all clients that need no proof.
    pub const ANONYMOUS: Self = Self(None);

    /// Returns the name, or `None` if the text is empty, too long, or has control characters. Use
    /// [`str::parse`] for a name that a user chooses.
    pub fn new(text: &str) -> Option<Self> {
        let fits = (1..=NAME_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control);
        fits.then(|| Self(Some(text.into())))
    }

    /// Returns the name of a part of this program. Users can neither take it nor revoke it.
    pub fn own(part: &'static str) -> Self {
        Self(Some(format!("{OWN_PREFIX}{part}").into()))
    }

    /// Returns whether this is [`Self::ANONYMOUS`].
    pub const fn is_anonymous(&self) -> bool {
        self.0.is_none()
    }

    /// Returns the name as a text, which is empty for [`Self::ANONYMOUS`].
    pub fn as_str(&self) -> &str {
        self.0.as_deref().unwrap_or("")
    }

    /// Returns the number of bytes that [`Self::encode`] writes.
    pub(crate) fn encoded_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |name| 2 + name.len())
    }

    /// Appends a tag, the length and the name to `out`. An anonymous client takes no bytes.
    pub fn encode(&self, out: &mut Vec<u8>) {
        if let Some(name) = &self.0 {
            out.put_u8(NAME_TAG);
            put_text(out, name);
        }
    }

    /// Takes a name from the beginning of `rest`. The client is anonymous if the bytes do not begin
    /// with the tag.
    pub fn decode(rest: &mut &[u8]) -> Option<Self> {
        let [NAME_TAG, _, ..] = rest else { return Some(Self::ANONYMOUS) };
        rest.advance(1);
        Self::new(get_text(rest)?)
    }

    /// Moves past a name, without checking it.
    pub(crate) fn skip(rest: &mut &[u8]) -> Option<()> {
        let [NAME_TAG, length, ..] = **rest else { return Some(()) };
        rest.split_off(..2 + usize::from(length)).map(drop)
    }

    /// Decodes a name like [`Self::decode`], at a place where one must stand.
    pub fn decode_named(rest: &mut &[u8]) -> Option<Self> {
        Self::decode(rest).filter(|name| !name.is_anonymous())
    }
}

impl FromStr for ClientName {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::new(text).filter(|_| !text.starts_with(OWN_PREFIX)).ok_or_else(|| {
            format!(
                "a client's name has 1 to {NAME_BYTES_MAX} bytes and no control characters, and does \
                 not begin with \"{OWN_PREFIX}\""
            )
        })
    }
}

impl fmt::Display for ClientName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
