//! Encodes a batch of another cluster again, if an import cannot take it as it is.
//!
//! Kafka limits only the compressed size of a batch, so one of a megabyte may hold records of twenty. It is cut
//! between its records, which keep their offsets:
//!
//! ```text
//!  offsets   7  8  9  10  11  12  13
//!  batch     a  b  ·  c   d   e   ·
//!  pieces    a  b  · │c   d  │e   ·        together they cover the same offsets
//! ```

use bytes::Bytes;

use super::imported::head_of;
use super::{APPEND_TIME, BatchHead, BatchWriter, BorrowedRecord, CODEC, ImportError};
use crate::format::records::HeaderBytes;

/// The size of a piece without compression, unless it has only one record. Readers decompress a piece as a whole.
const PIECE_BYTES: usize = 1 << 20;

/// The rules by which a batch is encoded again.
#[derive(Clone, Copy, Debug)]
pub struct Reshaping {
    /// A batch that takes more than this, with or without its compression, is cut.
    pub batch_bytes_max: usize,
    /// A batch whose records take more than this is refused, because they are all in memory together.
    pub plain_bytes_max: usize,
    /// Whether bytes that are not UTF-8 in a header's name become U+FFFD. Otherwise the record is refused.
    pub replaces_header_names: bool,
}

impl Reshaping {
    /// Returns batches with the records of this one from the offset `from` on, or `None` if that would not help.
    ///
    /// # Errors
    /// Returns the reason why the records cannot be kept in any shape.
    pub fn apply(&self, batch: &Bytes, from: u64) -> Result<Option<Bytes>, ImportError> {
        let head = head_of(batch)?;
        let (plain, _) = head.unpack_imported(batch, self.plain_bytes_max)?;
        let mut has_non_utf8_names = false;
        head.check_each(&plain, |record| {
            let offset = head.offset_of(record);
            // A checked record has no `content_bytes` only if the name of a header is not UTF-8.
            if offset >= from && record.content_bytes().is_none() {
                has_non_utf8_names = true;
                if !self.replaces_header_names {
                    return Err(ImportError::HeaderName(offset));
                }
            }
            Ok(())
        })?;
        let is_large = head.count > 1 && plain.len().max(batch.len()) > self.batch_bytes_max;
        Ok((is_large || has_non_utf8_names).then(|| self.cut(&head, &plain, from)))
    }

    /// Encodes checked records as pieces.
    fn cut(&self, head: &BatchHead, mut plain: &[u8], from: u64) -> Bytes {
        let piece_bytes = PIECE_BYTES.min(self.batch_bytes_max / 2);
        let attributes = head.attributes & (CODEC | APPEND_TIME);
        let all = std::iter::from_fn(|| BorrowedRecord::decode(&mut plain));
        let mut records = all.skip_while(|record| head.offset_of(record) < from).peekable();
        // A sequence number is an offset plus one.
        let mut first_seq = head.first_seq().max(from + 1);
        let mut pieces = Vec::new();
        while let Some(first) = records.next() {
            let start = pieces.len();
            let mut writer = BatchWriter::begin(&mut pieces, first_seq);
            push(&mut writer, &mut pieces, head, &first);
            while let Some(record) =
                records.next_if(|next| pieces.len() - start + next.content.len() <= piece_bytes)
            {
                push(&mut writer, &mut pieces, head, &record);
            }
            first_seq = records.peek().map_or(head.next_seq(), |next| head.offset_of(next) + 1);
            writer.end(&mut pieces, first_seq, attributes);
        }
        pieces.into()
    }
}

/// Adds a record of the batch `head`. Bytes that are not UTF-8 in a header's name become U+FFFD.
fn push(
    writer: &mut BatchWriter,
    out: &mut Vec<u8>,
    head: &BatchHead,
    record: &BorrowedRecord<'_>,
) {
    let place = (head.offset_of(record) + 1, head.time_of(record));
    let content = [record.key, record.value];
    if record.content_bytes().is_some() {
        writer.push(out, place, content, HeaderBytes::Kafka(record.headers));
        return;
    }
    let mut rest = record.headers;
    let raw = std::iter::from_fn(|| super::get_raw_header(&mut rest));
    let headers = Vec::from_iter(raw.map(|(name, value)| (String::from_utf8_lossy(name), value)));
    writer.push(out, place, content, headers.iter().map(|(name, value)| (&**name, *value)));
}
