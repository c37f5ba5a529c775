//! The place of a reader in a stream. Its first page fixes the stream's id and the log's generation, so
//! that no later page has other records under the same numbers.

use std::time::Instant;

use tercet_client::{ApiError, Reason};
use tercet_replica::Start;

use super::handle::NodeHandle;
use crate::command::read::{Page, Range, Source};

/// A reader of a stream.
#[derive(Debug)]
pub(crate) struct Cursor {
    node: NodeHandle,
    source: Source,
    start: Start,
    /// Whether the last page ended with the stream.
    is_at_end: bool,
}

impl Cursor {
    pub(crate) const fn new(node: NodeHandle, source: Source, start: Start) -> Self {
        Self { node, source, start, is_at_end: false }
    }

    /// Returns the node, which is bound to a generation after the first page.
    pub(crate) const fn node(&self) -> &NodeHandle {
        &self.node
    }

    pub(crate) const fn start(&self) -> Start {
        self.start
    }

    pub(crate) const fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Reads the next page. With a deadline for a read barrier, the read is linearizable.
    pub(crate) async fn read(
        &mut self,
        limit: u64,
        bytes_max: u64,
        barrier: Option<Instant>,
    ) -> Result<Page, ApiError> {
        let range = Range { source: self.source.clone(), start: self.start, limit, bytes_max };
        let page = match barrier {
            Some(deadline) => self.node.read_linearizable(range, deadline).await?,
            None => self.node.read_local(range).await?,
        };
        self.advance(&page);
        Ok(page)
    }

    /// Reads the next page without a barrier, and encodes it within the budget.
    pub(crate) async fn read_encoded<T: AsRef<[u8]>>(
        &mut self,
        limit: u64,
        bytes_max: u64,
        encode: impl Fn(&Page) -> T,
    ) -> Result<(Page, T), ApiError> {
        let range = Range { source: self.source.clone(), start: self.start, limit, bytes_max };
        let with_size = |page: &Page| {
            let encoded = encode(page);
            let bytes = encoded.as_ref().len();
            (encoded, bytes)
        };
        self.node.read_encoded(range, with_size).await.inspect(|(page, _)| self.advance(page))
    }

    fn advance(&mut self, page: &Page) {
        if self.node.generation.is_none() {
            self.node = self.node.clone().in_this_generation();
        }
        self.source.id = Some(page.stream_id);
        self.is_at_end = page.resume_seq >= page.next_seq;
        // A reader that has got nothing yet keeps its start, so that a trim cannot overtake it.
        if self.is_at_end || !page.records.is_empty() {
            self.start = Start::Seq(page.resume_seq);
        }
    }

    /// Checks that the stream exists and has the start, without reading records.
    pub(crate) async fn open(&mut self, barrier: Option<Instant>) -> Result<(), ApiError> {
        self.read(0, 0, barrier).await.map(drop)
    }

    /// Completes when the next read is likely to find records, or to fail.
    pub(crate) async fn wait(&self) {
        if let (true, Some(id), Start::Seq(seq)) = (self.is_at_end, self.source.id, self.start) {
            self.node.wait_for_record(&self.source.name, id, seq).await;
        }
    }

    /// Refuses a page that begins beyond the end of its stream, with `FUTURE`.
    pub(crate) fn check_start(&self, page: &Page) -> Result<(), ApiError> {
        if page.resume_seq <= page.next_seq {
            return Ok(());
        }
        let (name, error) = (&self.source.name, future(page.next_seq));
        Err(if name.is_default() { error } else { crate::command::errors::of_stream(name, error) })
    }
}

/// Returns the error for a read that begins after this sequence number.
pub(crate) fn future(next_seq: u64) -> ApiError {
    let mut error =
        ApiError::new(Reason::Future, format!("the next sequence number is {next_seq}"));
    error.next_seq = Some(next_seq);
    error
}

/// How many bytes of values one message of a read holds, unless the client asks for fewer.
const READ_BYTES: u64 = 512 << 10;

/// The most records in one message of a read.
const READ_RECORDS: u64 = 10_000;

/// Returns the most records and bytes to read for one message. If `bytes_max` is 0, the message has the
/// default size.
pub(crate) fn page_size(limit: u64, bytes_max: u64) -> (u64, u64) {
    (limit.min(READ_RECORDS), if bytes_max == 0 { READ_BYTES } else { bytes_max.min(READ_BYTES) })
}

/// Returns the records of `default` to read for one message, from `from_seq` on.
pub(crate) fn page_range(from_seq: u64, limit: u64, bytes_max: u64) -> Range {
    let (limit, bytes_max) = page_size(limit, bytes_max);
    Range::of_default(from_seq, limit, bytes_max)
}

/// Returns the error for a read that does not find the records that were there when it began.
pub(crate) fn lost_state() -> ApiError {
    ApiError::new(
        Reason::Quarantined,
        "this node has lost its state during the read: go on at another",
    )
}
