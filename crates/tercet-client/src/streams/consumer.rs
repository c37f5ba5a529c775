//! A reader that stores its progress in the cluster.
//!
//! Each store names the offset that it replaces. So of two processes with one name only one can move it, and a
//! request that is sent again after a lost answer cannot take effect twice.

use std::time::Duration;

use super::{AtomicRequest, Position, ReadOptions, Reader, Start, StreamHandle};
use crate::error::{ApiError, Outcome, Reason};
use crate::retry::jittered;
use crate::v1;

/// The pause before a consumer asks again for a stream, or for a cluster that is unavailable.
const BACKOFF: Duration = Duration::from_millis(200);
/// How often in a row a page comes again unasked. A program that gathers pages would otherwise never end.
const REPETITIONS_MAX: u32 = 2;

/// Follows a stream from the offset that is stored under a name. [`StreamHandle::consumer`] returns it.
///
/// It waits while the stream does not exist yet, and while the cluster is unavailable; `tokio::time::timeout`
/// limits that. After a commit that fails or is cancelled, it goes on at the stored offset.
///
/// A page that was not committed comes again, so a commit never covers a page whose work has failed.
///
/// ```no_run
/// # async fn example(client: tercet_client::Client) -> Result<(), tercet_client::ApiError> {
/// let mut billing = client.stream("orders").consumer("billing").await?;
/// loop {
///     for order in billing.next_page().await? {
///         println!("{}: {:?}", order.seq, order.value);
///     }
///     billing.commit().await?;
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Consumer {
    /// It has its id from the moment at which it is found.
    stream: StreamHandle,
    name: String,
    page_size: usize,
    /// Whether it has seen an offset. If that is gone, to begin again would repeat all its work.
    has_offset: bool,
    /// Whether records were returned since the last commit or rewind.
    has_uncommitted: bool,
    /// How often records have come again since then, without a call of `rewind`.
    repetitions: u32,
    /// `None` while the stored offset must be fetched.
    reading: Option<(ConsumerOffset, Reader)>,
}

/// The stored offset of a consumer, for a program that reads by itself. Most use a [`Consumer`].
#[derive(Debug)]
pub struct ConsumerOffset {
    pub(super) stream: StreamHandle,
    pub(super) name: String,
    stored: Option<u64>,
    /// The tombstones before this number were gone when the consumer began, so it does not miss them.
    pub(super) purged_seq: Option<u64>,
    /// The offset of a store that may have taken effect without an answer.
    pub(super) in_doubt: Option<u64>,
}

impl StreamHandle {
    /// Returns the consumer with this name. Without a stored offset, it begins at the first record.
    ///
    /// # Errors
    /// No node answers, or the client may not read the stream or change this consumer.
    pub async fn consumer(&self, name: impl Into<String>) -> Result<Consumer, ApiError> {
        let name = name.into();
        if name.is_empty() {
            return Err(ApiError::new(Reason::Invalid, "the name of a consumer is not empty"));
        }
        let mut consumer = Consumer {
            stream: self.clone(),
            name,
            page_size: 1000,
            has_offset: false,
            has_uncommitted: false,
            repetitions: 0,
            reading: None,
        };
        match consumer.resume().await.map(drop) {
            Err(error) if !consumer.awaits_stream(&error) => Err(error),
            Ok(()) | Err(_) => Ok(consumer),
        }
    }
}

impl Consumer {
    /// Sets the most records that [`Self::next_page`] returns. The default is 1000.
    #[must_use]
    pub fn with_page_size(self, records: usize) -> Self {
        Self { page_size: records.max(1), ..self }
    }

    /// Waits for the records after the last commit, and returns at least one. The call can be cancelled, as in
    /// `select!`.
    ///
    /// # Errors
    /// [`Reason::Trimmed`] if retention has overtaken the offset. [`Reason::NotFound`] or
    /// [`Reason::Recreated`] if the stream was deleted. [`Reason::NotFound`] also after a commit
    /// that found the offset deleted. [`Reason::Invalid`] for each third repetition of a page in a row: call
    /// [`Self::rewind`] or [`Self::read_ahead`].
    pub async fn next_page(&mut self) -> Result<Vec<v1::StreamRecord>, ApiError> {
        if self.has_uncommitted {
            self.has_uncommitted = false;
            self.reading = None;
            self.repetitions = self.repetitions % (REPETITIONS_MAX + 1) + 1;
            if self.repetitions > REPETITIONS_MAX {
                return Err(self.repeated("asks for page after page, and commits none"));
            }
        }
        self.read_ahead().await
    }

    /// Waits for the records after those that were returned, to gather several pages for one commit.
    ///
    /// # Errors
    /// As [`Self::next_page`].
    pub async fn read_ahead(&mut self) -> Result<Vec<v1::StreamRecord>, ApiError> {
        let count = self.page_size;
        loop {
            match async { self.resume().await?.next_at_most(count).await }.await {
                Ok(page) => {
                    self.has_uncommitted = true;
                    return Ok(page);
                }
                Err(error) if may_pass(&error) || self.awaits_stream(&error) => {
                    tokio::time::sleep(jittered(BACKOFF)).await;
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Gives up the records that were returned since the last commit. They come again, and until then a commit
    /// does nothing and returns `false`.
    pub fn rewind(&mut self) {
        self.has_uncommitted = false;
        self.repetitions = 0;
        self.reading = None;
    }

    /// Stores the offset after the records that were returned. Returns `false` if another process has moved
    /// the offset; the consumer then goes on from there.
    ///
    /// # Errors
    /// The cluster refuses the request for good.
    pub async fn commit(&mut self) -> Result<bool, ApiError> {
        let client = self.stream.client().clone();
        self.commit_with(client.atomic()).await
    }

    /// Does what [`Self::commit`] does, and in the same step what `results` does: both happen, or neither.
    /// So each record has its results exactly once.
    ///
    /// # Errors
    /// The cluster refuses the request for good. If no record was returned since the last commit, nothing
    /// would keep a repetition from taking effect, so the errors are those of [`AtomicRequest::send`].
    /// [`Reason::Invalid`] if a page has come again without [`Self::rewind`], because `results` may then have its
    /// results twice. The consumer goes on at the last commit.
    pub async fn commit_with(&mut self, results: AtomicRequest<'_>) -> Result<bool, ApiError> {
        if self.repetitions > 0 && !results.is_empty() {
            self.rewind();
            return Err(self.repeated("has got a page twice, so its results are not stored"));
        }
        self.has_uncommitted = false;
        self.repetitions = 0;
        let Some((mut offset, reader)) = self.reading.take() else { return Ok(false) };
        let next_seq = reader.position();
        let may_repeat = offset.stored != Some(next_seq);
        loop {
            match offset.store_with(results.clone(), next_seq).await {
                Ok(()) => break,
                Err(error) if offset.is_moved(&error) => return Ok(false),
                Err(error) if may_repeat && may_pass(&error) => {
                    tokio::time::sleep(jittered(BACKOFF)).await;
                }
                Err(error) if offset.in_doubt.is_some() => {
                    return Err(error.with_outcome(Outcome::Unknown));
                }
                Err(error) => return Err(error),
            }
        }
        self.has_offset = true;
        self.reading = Some((offset, reader));
        Ok(true)
    }

    async fn resume(&mut self) -> Result<&mut Reader, ApiError> {
        if self.reading.is_none() {
            let info = self.stream.info_for_consumer(&self.name).await?;
            let mut offset = ConsumerOffset::new(&self.stream, &info, &self.name);
            self.stream = offset.stream.clone();
            if self.has_offset && offset.stored.is_none() {
                let why = format!(
                    "the offset of {} in {} was deleted while it ran: store one with tercet consumer \
                     set, or a new consumer begins at the first record",
                    self.name,
                    self.stream.name()
                );
                return Err(ApiError::new(Reason::NotFound, why));
            }
            self.has_offset = offset.stored.is_some();
            let reader =
                offset.read(ReadOptions { follow: true, ..ReadOptions::default() }).await?;
            self.reading = Some((offset, reader));
        }
        Ok(&mut self.reading.as_mut().expect("it was just set").1)
    }

    /// Returns the error for a program that may take a repeated page for the next one.
    fn repeated(&self, what: &str) -> ApiError {
        let why = format!(
            "the consumer {} {what}. `next_page` begins at the last commit: call `rewind` to try a page again, or \
             `read_ahead` to gather several for one commit",
            self.name
        );
        ApiError::new(Reason::Invalid, why).with_stream(self.stream.name(), Some(&self.name))
    }

    fn awaits_stream(&self, error: &ApiError) -> bool {
        error.reason == Reason::NotFound && self.stream.id().is_none()
    }
}

fn may_pass(error: &ApiError) -> bool {
    error.is_retryable() || matches!(error.reason, Reason::Deadline | Reason::KeyExpired)
}

impl ConsumerOffset {
    /// Returns the offset of a consumer, as this description of the stream has it.
    pub fn new(stream: &StreamHandle, info: &v1::StreamInfo, name: &str) -> Self {
        let known = info.consumers.iter().find(|consumer| consumer.name == name);
        Self {
            stream: stream.pinned_to(info.id),
            name: name.to_owned(),
            stored: known.map(|consumer| consumer.next_seq),
            purged_seq: known.map(v1::ConsumerInfo::purged_seq),
            in_doubt: None,
        }
    }

    /// Returns the next record that the consumer reads, if it has stored an offset.
    pub const fn stored(&self) -> Option<u64> {
        self.stored
    }

    /// Returns the place at which the consumer goes on.
    pub fn start(&self) -> Start {
        self.stored.map_or(Start::First, Start::Seq)
    }

    /// Begins a read at [`Self::start`].
    ///
    /// # Errors
    /// As [`StreamHandle::read_with`]. [`Reason::Trimmed`] also if compaction has removed a tombstone that the
    /// consumer has not got.
    pub async fn read(&mut self, options: ReadOptions) -> Result<Reader, ApiError> {
        let options = ReadOptions { purged_seq: self.purged_seq, ..options };
        let reader = self.stream.read_with(self.start(), options).await?;
        // A later value would not do. It could cover a tombstone that the reader has fetched and not returned.
        self.purged_seq = Some(reader.purged_seq());
        Ok(reader)
    }

    /// Stores a new offset. After an error or a cancellation, the call can be repeated with the same one.
    ///
    /// # Errors
    /// [`Reason::Conflict`] if another process has moved the offset.
    pub async fn store(&mut self, next_seq: u64) -> Result<(), ApiError> {
        let client = self.stream.client().clone();
        self.store_with(client.atomic(), next_seq).await
    }

    async fn store_with(
        &mut self,
        request: AtomicRequest<'_>,
        next_seq: u64,
    ) -> Result<(), ApiError> {
        if request.is_empty() && self.stored == Some(next_seq) {
            return Ok(());
        }
        // The call may be cancelled with its request in flight.
        let earlier = self.in_doubt.replace(next_seq);
        let position = self.position_at(next_seq);
        if let Err(error) = request.position(&self.stream, position).send().await {
            let is_own = earlier == Some(next_seq) && self.is_moved(&error);
            if !(is_own && error.next_seq == earlier) {
                self.in_doubt =
                    if error.outcome == Outcome::Unknown { self.in_doubt } else { earlier };
                return Err(error);
            }
        }
        self.note_stored(next_seq);
        Ok(())
    }

    /// Repeats a store that may have taken effect without an answer, so that the stored offset is known.
    pub(super) async fn settle(&mut self) -> Result<(), ApiError> {
        let Some(next_seq) = self.in_doubt else { return Ok(()) };
        // Boxed, because a topic has many offsets, and few are in doubt.
        Box::pin(self.store(next_seq)).await
    }

    /// Returns the change that moves this offset, unless another process has done so.
    pub(super) fn position_at(&self, next_seq: u64) -> Position {
        let position = Position::at(&self.name, next_seq).expecting(self.stored);
        match self.purged_seq {
            Some(purged_seq) => position.with_purged_seq(purged_seq),
            None => position,
        }
    }

    pub(super) const fn note_stored(&mut self, next_seq: u64) {
        self.stored = Some(next_seq);
        self.in_doubt = None;
    }

    /// Returns whether the condition on this offset has failed, and not one on another part of the request.
    fn is_moved(&self, error: &ApiError) -> bool {
        error.reason == Reason::Conflict
            && (error.stream(), error.consumer()) == (Some(self.stream.name()), Some(&self.name))
    }
}
