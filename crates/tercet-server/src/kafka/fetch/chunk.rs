//! A *chunk* is a page of records in Kafka's encoding, ready for the response to a `Fetch`. A page
//! is what one read gets of one stream.
//!
//! A chunk is a list of pieces, so that large stored batches need no copy: they stay in the buffers
//! into which they were read.

use std::sync::Arc;

use bytes::Bytes;
use tercet_client::ApiError;
use tercet_kafka::{PIECE_BYTES_MIN, cut_batches, encode_marker, encode_page};
use tercet_streams::{Ends, StoredBatch, StreamRecord};

use crate::budget::Reservation;
use crate::command::{Page, Range};
use crate::service::{Encoded, Mode, NodeHandle, PageFormat, read_many};

/// The encoding of the pages that the consumers at the end of a stream share.
pub(super) const FORMAT: PageFormat = PageFormat { name: "Kafka", encode };

/// Returns a marker if the page ends with aborted records, which the read has skipped. A marker is
/// a batch that moves a consumer on, and shows nothing. Without it, the consumer would ask for
/// those records again and again.
fn marker_of(page: &Page) -> Vec<u8> {
    let mut marker = Vec::new();
    let skips_numbers = page.resume_seq > page.last_seq() + 1;
    // Only numbers before `aborted_seq` belong to aborted transactions, or to an import's gaps.
    if skips_numbers && page.resume_seq <= page.aborted_seq {
        encode_marker(&mut marker, page.resume_seq - 1);
    }
    marker
}

fn encode(page: Page) -> Vec<u8> {
    let mut batches = Vec::new();
    encode_page(&mut batches, &page.records, &page.batches, page.has_append_time);
    batches.extend(marker_of(&page));
    batches
}

/// The [`Encoder`](tercet_replica::RecordEncoder) of reads. It returns `None` for a page that has
/// only stored batches, if they are large on average. They are then sent as they are.
pub(super) fn encode_unless_large(
    records: &[StreamRecord],
    batches: &[StoredBatch],
    has_append_time: bool,
) -> Option<Vec<u8>> {
    let bytes: usize = batches.iter().map(|batch| batch.sent().len()).sum();
    let are_large = records.is_empty() && bytes >= batches.len() * PIECE_BYTES_MIN;
    if are_large {
        return None;
    }
    let mut out = Vec::new();
    encode_page(&mut out, records, batches, has_append_time);
    Some(out)
}

/// An encoded page.
#[derive(Debug)]
pub(super) struct Chunk {
    pub(in crate::kafka) pieces: Vec<Bytes>,
    pub(in crate::kafka) bytes: usize,
    /// The number of its records. A batch that was not decoded counts as one.
    pub(in crate::kafka) count: u64,
    /// The sequence number at which the next read begins.
    pub(super) resume_seq: u64,
    /// The ends of its stream at the time of the read.
    pub(super) ends: Ends,
    /// The memory of all chunks that were read with it. They may share buffers.
    pub(in crate::kafka) taken: Arc<Reservation>,
}

impl Chunk {
    fn new(page: Page, taken: Arc<Reservation>) -> Self {
        let marker = marker_of(&page);
        let Page { encoded, records, batches, resume_seq, ends, has_append_time, .. } = page;
        let count = (encoded.count + records.len() + batches.len()) as u64;
        let mut pieces = encoded.pieces;
        match encode_unless_large(&records, &batches, has_append_time) {
            Some(rest) => pieces.push(rest.into()),
            None => pieces.extend(batches.into_iter().map(StoredBatch::into_sent)),
        }
        pieces.push(marker.into());
        Self { bytes: pieces.iter().map(Bytes::len).sum(), pieces, count, resume_seq, ends, taken }
    }

    /// Reads a chunk of each range, with about `bytes_max` in all.
    pub(in crate::kafka) async fn read(
        node: &NodeHandle,
        ranges: &[Range],
        bytes_max: usize,
        mode: Mode,
    ) -> Result<Vec<Result<Self, ApiError>>, ApiError> {
        let (pages, taken) = read_many(node, ranges, bytes_max, mode, 0).await?;
        let taken = Arc::new(taken);
        Ok(pages.into_iter().map(|page| Ok(Self::new(page?, Arc::clone(&taken)))).collect())
    }

    /// Returns its beginning, as [`cut_batches`] does, unless nothing is left.
    pub(in crate::kafka) fn cut(self, bytes_max: usize, keeps_first: bool) -> Option<Self> {
        let mut batches = self.pieces.concat();
        let resume_seq = cut_batches(&mut batches, bytes_max, keeps_first)?;
        Some(Self {
            bytes: batches.len(),
            pieces: vec![batches.into_boxed_slice().into()],
            resume_seq,
            ..self
        })
    }
}

impl From<Encoded> for Chunk {
    fn from(Encoded { body, page, size }: Encoded) -> Self {
        let resume_seq = page.resume_seq;
        let ends = page.ends;
        let taken = Arc::new(page.taken.expect("a shared page has its memory"));
        let (count, _) = size;
        Self { bytes: body.len(), pieces: vec![body], count, resume_seq, ends, taken }
    }
}
