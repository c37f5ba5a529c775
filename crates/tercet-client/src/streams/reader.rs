//! A read of a stream that outlives the node that serves it.
//!
//! The first answer fixes the stream's id and turns the start into a sequence number. When a call
//! breaks, the reader sends both to the next node. So it skips nothing, repeats nothing, and never goes
//! on in a stream that was created again.
//!
//! ```text
//! to n1: the last 3 of orders        from n1: id 7, records 8 and 9; then n1 fails
//! to n2: orders with id 7, from 10   from n2: record 10
//! ```
//!
//! The call is `Streams.ReadRecords`, or `Log.Read` if only the values of `default` are wanted: its
//! messages take half the time to decode.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use tonic::{Extensions, Request, Response, Status, Streaming};

use super::{DEFAULT_STREAM, StreamHandle, consistency};
use crate::client::Node;
use crate::connection::{log_client, streams_client};
use crate::error::{ApiError, Outcome, Reason};
use crate::retry::{PAUSE, Repeatable, jittered};
use crate::status::from_status;
use crate::v1;
use crate::v1::read_records_request::Start as WireStart;

/// How many calls in a row may break without a record before the caller gets the error.
const BREAKS_MAX: u32 = 30;
/// How long a follower's call must last to count as a success without a record.
const STABLE: Duration = Duration::from_secs(1);
/// The id of `default`, which cannot be deleted.
const DEFAULT_ID: u64 = 0;

/// The place where a read begins.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
#[non_exhaustive]
pub enum Start {
    /// The first record that is kept.
    #[default]
    First,
    /// The record with this sequence number, or the next one if compaction has removed it.
    Seq(u64),
    /// The first record whose time is this or later, in milliseconds since 1970.
    SinceMs(u64),
    /// The last so many records.
    Last(u64),
    /// The next record that is appended.
    End,
}

/// Options of [`StreamHandle::read_with`].
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct ReadOptions {
    /// The maximum number of records.
    pub limit: Option<u64>,
    /// Whether to wait for new records at the end of the stream.
    pub follow: bool,
    /// Whether a node answers from its own state, which may be behind. The read then ends at an open transaction.
    pub local: bool,
    /// Whether only sequence numbers and values are needed. Records may then lack their time, key and
    /// headers, and a missing value may be empty. In return, `default` is read faster, unless the
    /// start is a time.
    pub values_only: bool,
    /// With [`Start::Seq`], if the read continues an earlier one: the [`Reader::purged_seq`] of that one. The read
    /// then fails if compaction has removed a tombstone in between.
    pub purged_seq: Option<u64>,
}

/// The records of a stream, in order, and with no holes but those of compaction and aborts. If its node fails or is
/// repairing the stream, it goes on at another one. The memory use does not grow with the number of records.
///
/// Its calls can be cancelled, as in `select!`, and can be repeated after an error: no record is lost.
#[derive(Debug)]
pub struct Reader {
    /// The stream, with its id.
    stream: StreamHandle,
    options: ReadOptions,
    /// The records that have arrived and were not returned yet. They end before `resume_seq`.
    arrived: VecDeque<v1::StreamRecord>,
    resume_seq: u64,
    /// The sequence number before which the read ends, and the number of records that may still arrive.
    end_seq: u64,
    left: u64,
    /// The number before which the records were there when a follower began; `u64::MAX` for other readers.
    backlog_seq: u64,
    /// The `compacted_seq` of the last page.
    compacted_seq: u64,
    /// The highest `purged_seq` of any page, and of the read that this one continues.
    purged_seq: u64,
    has_missed_tombstones: bool,
    call: Option<Call>,
    /// The number of calls in a row that broke without a record.
    breaks: u32,
}

#[derive(Debug)]
struct Call {
    node: Node,
    begun: Instant,
    pages: Pages,
}

#[derive(Debug)]
enum Pages {
    Records(Streaming<v1::ReadRecordsResponse>),
    Values(Streaming<v1::ReadResponse>),
}

impl Pages {
    async fn next(&mut self) -> Result<v1::ReadRecordsResponse, Status> {
        let page = match self {
            Self::Records(pages) => pages.message().await?,
            Self::Values(pages) => pages.message().await?.map(page_of),
        };
        page.ok_or_else(ended_early)
    }
}

fn page_of(page: v1::ReadResponse) -> v1::ReadRecordsResponse {
    let record = |v1::Record { seq, value }| v1::StreamRecord {
        seq,
        value: Some(value),
        ..Default::default()
    };
    let records = page.records.into_iter().map(record).collect();
    v1::ReadRecordsResponse { records, ..Default::default() }
}

impl StreamHandle {
    /// Begins a read that ends where the stream ends now. It sees every record that was acknowledged
    /// before the call, so it first waits for the transactions that are open.
    ///
    /// # Errors
    /// [`Reason::NotFound`] if there is no such stream. [`Reason::Trimmed`] or [`Reason::Future`] if
    /// it does not have the start. [`Reason::Deadline`] if a transaction stays open for ten seconds.
    pub async fn read(&self, start: Start) -> Result<Reader, ApiError> {
        self.read_with(start, ReadOptions::default()).await
    }

    /// Begins a read that goes on with new records as they are committed. A start beyond the end waits for
    /// that record.
    ///
    /// # Errors
    /// As [`Self::read`], except for [`Reason::Future`] and for transactions.
    pub async fn follow(&self, start: Start) -> Result<Reader, ApiError> {
        self.read_with(start, ReadOptions { follow: true, ..ReadOptions::default() }).await
    }

    /// Begins a read with options.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub async fn read_with(&self, start: Start, options: ReadOptions) -> Result<Reader, ApiError> {
        let (call, page) = self.begin(start, options).await?;
        if let (Start::Seq(seq), Some(known)) = (start, options.purged_seq) {
            ApiError::check_tombstones(self.name(), seq, known, page.purged_seq)?;
        }
        let first_seq = page.records.first().map_or(page.resume_seq, |record| record.seq);
        let mut reader = Reader {
            stream: self.pinned_to(page.stream_id),
            options,
            arrived: VecDeque::new(),
            resume_seq: first_seq,
            end_seq: if options.follow { u64::MAX } else { page.next_seq },
            left: options.limit.unwrap_or(u64::MAX),
            backlog_seq: if options.follow { page.next_seq } else { u64::MAX },
            compacted_seq: 0,
            purged_seq: page.purged_seq.max(options.purged_seq.unwrap_or_default()),
            has_missed_tombstones: false,
            call: Some(call),
            breaks: 0,
        };
        reader.take(page)?;
        Ok(reader)
    }

    /// Returns a call of a node that has sent its first page. As an `async fn`, it and the decoder of
    /// the records would be compiled in the caller's crate, which may not be optimised.
    #[inline(never)]
    fn begin(
        &self,
        start: Start,
        options: ReadOptions,
    ) -> BoxFuture<'_, Result<(Call, v1::ReadRecordsResponse), ApiError>> {
        let request = v1::ReadRecordsRequest {
            stream: self.name().to_owned(),
            start: match start {
                Start::First => None,
                Start::Seq(seq) => Some(WireStart::FromSeq(seq)),
                Start::SinceMs(time) => Some(WireStart::SinceMs(time)),
                Start::Last(count) => Some(WireStart::Last(count)),
                Start::End => Some(WireStart::Last(0)),
            },
            // On the wire, 0 means no limit.
            limit: options.limit.map_or(0, |limit| limit.max(1)),
            max_bytes: 0,
            follow: options.follow,
            consistency: consistency(options.local),
            stream_id: self.id(),
            with_holes: true,
            purged_seq: options.purged_seq,
            whole_topic: self.is_pinned_topic,
        };
        let is_default =
            self.name() == DEFAULT_STREAM && self.id().is_none_or(|id| id == DEFAULT_ID);
        if options.values_only && is_default && !matches!(start, Start::SinceMs(_)) {
            return Box::pin(self.client().call(request, attempt_values));
        }
        Box::pin(self.client().call(request, attempt))
    }
}

/// Asks one node. The first page is part of the attempt, so that its error leads to another node.
async fn attempt(
    node: Node,
    request: Request<v1::ReadRecordsRequest>,
) -> Result<Response<(Call, v1::ReadRecordsResponse)>, Status> {
    let begun = streams_client(&node.channel).read_records(request).await?;
    let (headers, mut pages, extensions) = begun.into_parts();
    let first = pages.message().await?.ok_or_else(ended_early)?;
    let call = Call { node, begun: Instant::now(), pages: Pages::Records(pages) };
    Ok(Response::from_parts(headers, (call, first), extensions))
}

/// Asks one node through the service `Log`. The first page has no records, only the bounds from
/// `Log.Tail`: `Log.Read` cannot count from the end, and sends a follower nothing before a record.
async fn attempt_values(
    node: Node,
    request: Request<v1::ReadRecordsRequest>,
) -> Result<Response<(Call, v1::ReadRecordsResponse)>, Status> {
    let (metadata, _, v1::ReadRecordsRequest { start, limit, follow, consistency, .. }) =
        request.into_parts();
    let mut log = log_client(&node.channel);
    let tail =
        Request::from_parts(metadata.clone(), Extensions::new(), v1::TailRequest { consistency });
    let v1::TailResponse { first_seq, next_seq, .. } = log.tail(tail).await?.into_inner();
    let from_seq = match start {
        Some(WireStart::FromSeq(seq @ 1..)) => seq,
        Some(WireStart::Last(count)) => next_seq.saturating_sub(count).max(first_seq),
        _ => first_seq,
    };
    let read = v1::ReadRequest { from_seq, limit, max_bytes: 0, follow, consistency };
    let begun = log.read(Request::from_parts(metadata, Extensions::new(), read)).await?;
    let (resume_seq, stream_id) = (from_seq, DEFAULT_ID);
    let first = v1::ReadRecordsResponse {
        resume_seq,
        stream_id,
        first_seq,
        next_seq,
        ..Default::default()
    };
    let call = |pages| Call { node, begun: Instant::now(), pages };
    Ok(begun.map(|pages| (call(Pages::Values(pages)), first)))
}

fn ended_early() -> Status {
    Status::unavailable("the node ended the read before its last record")
}

impl Reader {
    /// Returns the stream, [with the id](StreamHandle::with_id) that it had when the read began.
    pub const fn stream(&self) -> &StreamHandle {
        &self.stream
    }

    /// Returns the sequence number at which the reader goes on. That is the number of its next record,
    /// unless compaction has removed it.
    pub fn position(&self) -> u64 {
        self.arrived.front().map_or(self.resume_seq, |record| record.seq)
    }

    /// Returns the sequence number before which the read ends. For a follower without a limit, it is
    /// `u64::MAX`. In a compacted stream it can rise: by each hole if the read has a limit, and when a
    /// compaction replaces records by later ones before they are read.
    pub const fn end(&self) -> u64 {
        let by_limit = self.resume_seq.saturating_add(self.left);
        if by_limit < self.end_seq { by_limit } else { self.end_seq }
    }

    /// Returns whether the reader has failed because compaction has removed tombstones ahead of it.
    pub const fn has_missed_tombstones(&self) -> bool {
        self.has_missed_tombstones
    }

    /// Returns how far compaction had removed tombstones when the latest records arrived. Keep it with
    /// [`Self::position`], and set [`ReadOptions::purged_seq`] to it when you go on there.
    pub const fn purged_seq(&self) -> u64 {
        self.purged_seq
    }

    /// Returns the `compacted_seq` that came with the latest records.
    pub(crate) const fn compacted_seq(&self) -> u64 {
        self.compacted_seq
    }

    /// Returns the next record, or `None` at the end of the read.
    ///
    /// # Errors
    /// [`Reason::Trimmed`] if a trim has overtaken the reader, or if it has
    /// [missed a tombstone](ApiError::is_missed_tombstone). [`Reason::NotFound`] or
    /// [`Reason::Recreated`] if the stream was deleted. [`Reason::Partitioned`] if it reads a whole topic, which has
    /// got more partitions. If no node serves it for ten seconds, the error is that of the last attempt.
    pub async fn next(&mut self) -> Result<Option<v1::StreamRecord>, ApiError> {
        self.fill().await?;
        Ok(self.arrived.pop_front())
    }

    /// Returns the records that have arrived together, at least one, or `None` at the end of the read.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_page(&mut self) -> Result<Option<Vec<v1::StreamRecord>>, ApiError> {
        self.fill().await?;
        Ok(Some(Vec::from(std::mem::take(&mut self.arrived))).filter(|page| !page.is_empty()))
    }

    /// Does what [`Self::next_page`] does, but a follower gets `None` after the records that it could see when it
    /// began. It can then go on with the new ones.
    ///
    /// # Errors
    /// As [`Self::next`].
    pub async fn next_backlog_page(&mut self) -> Result<Option<Vec<v1::StreamRecord>>, ApiError> {
        self.fill_before(self.backlog_seq).await?;
        let count = self.arrived.partition_point(|record| record.seq < self.backlog_seq);
        Ok((count > 0).then(|| self.arrived.drain(..count).collect()))
    }

    /// Returns up to so many of the records that have arrived together. A follower gets one at least.
    pub(super) async fn next_at_most(
        &mut self,
        count: usize,
    ) -> Result<Vec<v1::StreamRecord>, ApiError> {
        self.fill().await?;
        Ok(self.arrived.drain(..count.min(self.arrived.len())).collect())
    }

    /// Waits until a record has arrived, or the read has ended.
    async fn fill(&mut self) -> Result<(), ApiError> {
        self.fill_before(u64::MAX).await
    }

    /// Does the same, but waits for no record from `end_seq` on.
    async fn fill_before(&mut self, end_seq: u64) -> Result<(), ApiError> {
        while self.arrived.is_empty() && self.resume_seq < self.end().min(end_seq) {
            if let Err(error) = self.receive().await {
                self.has_missed_tombstones |= error.is_missed_tombstone();
                return Err(error);
            }
        }
        Ok(())
    }

    /// Takes the next page, or gives up a call that breaks.
    async fn receive(&mut self) -> Result<(), ApiError> {
        let Some(call) = &mut self.call else { return self.resume().await };
        match call.pages.next().await {
            Ok(page) => self.take(page),
            Err(status) => self.note_break(&status),
        }
    }

    async fn resume(&mut self) -> Result<(), ApiError> {
        if self.breaks > 1 {
            tokio::time::sleep(jittered(PAUSE.1)).await;
        }
        let limit = (self.end() < u64::MAX).then(|| self.end() - self.resume_seq);
        let options = ReadOptions { limit, purged_seq: Some(self.purged_seq), ..self.options };
        let (call, page) = self.stream.begin(Start::Seq(self.resume_seq), options).await?;
        self.call = Some(call);
        self.take(page)
    }

    /// Gives up the call. Returns its error if another call would not help.
    fn note_break(&mut self, status: &Status) -> Result<(), ApiError> {
        let call = self.call.take().expect("only a call can break");
        let error = from_status(status).with_outcome(Outcome::NotAppended);
        if matches!(
            error.reason,
            Reason::Trimmed | Reason::NotFound | Reason::Recreated | Reason::Partitioned
        ) {
            return Err(error);
        }
        self.stream.client().avoid(&call.node);
        let was_stable = self.options.follow && call.begun.elapsed() >= STABLE;
        self.breaks = if was_stable { 1 } else { self.breaks + 1 };
        if self.breaks > BREAKS_MAX {
            self.breaks = 0;
            return Err(error);
        }
        Ok(())
    }

    fn take(&mut self, page: v1::ReadRecordsResponse) -> Result<(), ApiError> {
        let v1::ReadRecordsResponse {
            mut records,
            resume_seq,
            compacted_seq,
            purged_seq,
            aborted_seq,
            ..
        } = page;
        let holes_seq = compacted_seq.max(aborted_seq);
        // Nodes before release 0.5.0 leave this check to the client.
        let checked = ApiError::check_tombstones(
            self.stream.name(),
            self.resume_seq,
            self.purged_seq,
            purged_seq,
        );
        if checked.is_err() {
            self.call = None;
            return checked;
        }
        // A record before the end may have given way to one that came after it.
        self.end_seq = self.end_seq.max(compacted_seq);
        let count = records.len();
        records.retain(|record| record.seq < self.end_seq);
        records.truncate(usize::try_from(self.left).unwrap_or(usize::MAX));
        let next_seq = match seq_after(self.resume_seq, &records, holes_seq) {
            Ok(next_seq) => next_seq,
            Err(error) => {
                self.call = None;
                return Err(error);
            }
        };
        if !records.is_empty() {
            self.breaks = 0;
        }
        self.left -= if self.options.limit.is_some() { records.len() as u64 } else { 0 };
        // The page may end in a hole, and so may the read.
        let passed =
            if records.len() == count || self.left > 0 { resume_seq.min(holes_seq) } else { 0 };
        (self.resume_seq, self.arrived) = (next_seq.max(passed), records.into());
        self.compacted_seq = compacted_seq;
        self.purged_seq = self.purged_seq.max(purged_seq);
        if self.resume_seq >= self.end() {
            self.call = None;
        }
        Ok(())
    }
}

/// Returns the number after these records. It fails unless they go on at `from_seq`, and have holes only
/// before `holes_seq`.
pub(super) fn seq_after(
    from_seq: u64,
    records: &[v1::StreamRecord],
    holes_seq: u64,
) -> Result<u64, ApiError> {
    let mut next_seq = from_seq;
    for record in records {
        let is_after_hole = next_seq < record.seq && record.seq <= holes_seq;
        if record.seq != next_seq && !is_after_hole {
            let why = format!("the node's records do not go on with {from_seq}");
            return Err(ApiError::new(Reason::Internal, why).with_outcome(Outcome::NotAppended));
        }
        next_seq = record.seq + 1;
    }
    Ok(next_seq)
}

impl Repeatable for v1::ReadRecordsRequest {
    const CHANGES: bool = false;

    fn has_position(&self) -> bool {
        matches!(self.start, Some(WireStart::FromSeq(2..))) || self.stream_id.is_some()
    }
}
