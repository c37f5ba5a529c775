//! Short texts in the formats on disk and on the wire: a length in one byte, and then UTF-8.

use bytes::{Buf as _, BufMut as _};

/// Appends a text of at most 255 bytes.
pub(crate) fn put_text(out: &mut Vec<u8>, text: &str) {
    out.put_u8(u8::try_from(text.len()).expect("names, keys and addresses are short"));
    out.put_slice(text.as_bytes());
}

/// Takes a text from the beginning of `rest`.
pub(crate) fn get_text<'a>(rest: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::from(rest.try_get_u8().ok()?);
    std::str::from_utf8(rest.split_off(..length)?).ok()
}
