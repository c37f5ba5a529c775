//! The place of a reader in a stream. Its first page fixes the stream's id and the log's generation, so
//! that no later page has other records under the same numbers.

use std::time::Instant;

use tercet_client::{ApiError, Reason};
use tercet_replica::Start;

use crate::node::{NodeHandle, Page, Range, Source};

/// A reader of a stream.
#[derive(Debug)]
pub(super) struct Cursor {
    node: NodeHandle,
    source: Source,
    start: Start,
    /// Whether the last page ended with the stream.
    is_at_end: bool,
}

impl Cursor {
    pub(super) const fn new(node: NodeHandle, source: Source, start: Start) -> Self {
        Self { node, source, start, is_at_end: false }
    }

    /// Returns the node, which is bound to a generation after the first page.
    pub(super) const fn node(&self) -> &NodeHandle {
        &self.node
    }

    pub(super) const fn start(&self) -> Start {
        self.start
    }

    pub(super) const fn is_at_end(&self) -> bool {
        self.is_at_end
    }

    /// Reads the next page. With a deadline for a read barrier, the read is linearizable.
    pub(super) async fn read(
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
    pub(super) async fn read_encoded<T: AsRef<[u8]>>(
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
    pub(super) async fn open(&mut self, barrier: Option<Instant>) -> Result<(), ApiError> {
        self.read(0, 0, barrier).await.map(drop)
    }

    /// Completes when the next read is likely to find records, or to fail.
    pub(super) async fn wait(&self) {
        if let (true, Some(id), Start::Seq(seq)) = (self.is_at_end, self.source.id, self.start) {
            self.node.wait_for_record(id, seq).await;
        }
    }

    /// Refuses a page that begins beyond the end of its stream, with `FUTURE`.
    pub(super) fn check_start(&self, page: &Page) -> Result<(), ApiError> {
        if page.resume_seq <= page.next_seq {
            return Ok(());
        }
        let (name, error) = (&self.source.name, future(page.next_seq));
        Err(if name.is_default() { error } else { crate::operations::of_stream(name, error) })
    }
}

/// Returns the error for a read that begins after this sequence number.
pub(super) fn future(next_seq: u64) -> ApiError {
    let mut error =
        ApiError::new(Reason::Future, format!("the next sequence number is {next_seq}"));
    error.next_seq = Some(next_seq);
    error
}
