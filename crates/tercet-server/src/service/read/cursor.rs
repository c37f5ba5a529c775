//! The way in which one stream is read. A [`Cursor`] is the place of a reader in a stream, and
//! each page moves it on:
//!
//! ```text
//!   seq   1 2 3 4 5 6 7 8
//!         └───┘ └───┘ └─┘ ▲ the end: a read stops here, and a follower waits
//! ```
//! A *follower* is a reader that goes on as records arrive. It takes its pages from the
//! [fan-out](super::fanout), which reads each once for all followers, if it can.
//!
//! The first page fixes the stream's id and the log's generation, which a recovery or a restore
//! changes. So no later page has other records under the same numbers.
//!
//! A client's cursor misses nothing in silence. It fails if compaction removes a tombstone ahead of
//! it. And a read of committed records ends at the *stable end*, where the oldest open transaction
//! begins, so a linearizable read [waits](super::held_back) for a transaction that would cut it.
//!
//! This file has the place and how it moves. [`mod@fetch`] gets a page and its memory, [`follow`]
//! waits at the end of a stream, and [`pages`] makes one answer of many pages.

mod fetch;
mod follow;
mod pages;

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use tercet_client::{ApiError, Reason};
use tercet_streams::{Ends, Isolation, Start, Undecoded};

use self::fetch::fetch;
pub(crate) use self::fetch::{read_many, shared_page};
use crate::command::{Page, Range, ReadSource, StreamBounds, invalid, of_stream};
use crate::service::cluster::clients::Flow;
use crate::service::{NodeHandle, Subscription};

/// The most records in a page, unless the reader sets another size.
pub(crate) const PAGE_RECORDS: u64 = 10_000;
/// The same for their bytes, approximately.
const PAGE_BYTES: u64 = 512 << 10;

/// What a read waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mode {
    /// Whether a read barrier comes first.
    pub(crate) is_linearizable: bool,
    /// Whether the reader holds other pages. It must not wait for memory then, so the read fails
    /// with [`no_room`](crate::budget::no_room) unless much is free.
    pub(crate) is_ahead: bool,
    pub(crate) deadline: Instant,
}

impl Mode {
    /// Reads what this node has applied, within 30 seconds.
    pub(crate) fn local() -> Self {
        let deadline = Instant::now() + Duration::from_secs(30);
        Self { is_linearizable: false, is_ahead: false, deadline }
    }

    /// Reads as a client has asked. The deadline counts only for a linearizable read.
    pub(crate) fn new(is_linearizable: bool, deadline: Instant) -> Self {
        if is_linearizable {
            Self { is_linearizable, is_ahead: false, deadline }
        } else {
            Self::local()
        }
    }
}

/// The form of a page in a protocol. Followers whose formats have the same name share the bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageFormat {
    pub(crate) name: &'static str,
    pub(crate) encode: fn(Page) -> Vec<u8>,
}

/// A page in the form of a protocol.
#[derive(Debug)]
pub(crate) struct Encoded<T = Bytes> {
    pub(crate) body: T,
    /// The page without its records. Its reservation is that of `body`.
    pub(crate) page: Page,
    /// See [`Page::size`].
    pub(crate) size: (u64, u64),
}

/// What a cursor must know of a page's records. It is noted before an encoder consumes them.
#[derive(Clone, Copy, Default, Debug)]
struct PageContents {
    /// The number of records and batches.
    count: u64,
    bytes: u64,
    /// The number of the first record, if it is known.
    first_seq: Option<u64>,
}

impl PageContents {
    fn of(page: &Page) -> Self {
        let (count, bytes) = page.size();
        Self { count, bytes, first_seq: page.records.first().map(|first| first.seq) }
    }
}

/// A reader of a stream.
pub(crate) struct Cursor {
    node: NodeHandle,
    /// The next page.
    range: Range,
    /// How many more records the client wants.
    left: u64,
    /// The ends of the stream as of the last page.
    ends: Option<Ends>,
    /// The number before which the read ends, or `u64::MAX` if it has no end.
    until: u64,
    /// If the client cannot go on across holes, which are sequence numbers without a record: the
    /// advice that its error gives.
    without_holes: Option<&'static str>,
    /// Whether the records go to the client. They count as read by it, and it must get every
    /// tombstone.
    is_of_client: bool,
    /// Whether the client has named the whole topic.
    is_for_topic: bool,
    /// The highest `purged_seq` that the reader has seen, which says how far compaction has removed
    /// tombstones. It is `None` before the first page of a new reader.
    purged_seq: Option<u64>,
    /// Set if the reader shares pages with other followers.
    subscription: Option<Arc<Subscription>>,
    /// Tells a follower when the ends of the stream move. Its first wait asks for it.
    bounds: Option<StreamBounds>,
    /// If the reader follows the stream: completes when it must end.
    ended: Option<BoxFuture<'static, ApiError>>,
}

impl Cursor {
    pub(crate) const fn new(node: NodeHandle, source: ReadSource, start: Start) -> Self {
        Self {
            node,
            range: Range::new(source, start, PAGE_RECORDS, PAGE_BYTES),
            left: u64::MAX,
            ends: None,
            until: u64::MAX,
            without_holes: None,
            is_of_client: false,
            is_for_topic: false,
            purged_seq: None,
            subscription: None,
            bounds: None,
            ended: None,
        }
    }

    /// Returns a cursor whose records go to the client.
    pub(crate) fn of_client(node: NodeHandle, source: ReadSource, start: Start) -> Self {
        Self { is_of_client: true, ..Self::new(node, source, start) }
    }

    /// Lets the read fail at a hole, with this remedy, unless the client allows holes. A program
    /// from before compaction may count the records to know their numbers.
    pub(crate) const fn with_holes(mut self, is_allowed: bool, remedy: &'static str) -> Self {
        self.without_holes = if is_allowed { None } else { Some(remedy) };
        self
    }

    /// Sets the `purged_seq` that the client saw in its last page, if it resumes.
    pub(crate) const fn with_purged_seq(mut self, purged_seq: Option<u64>) -> Self {
        self.purged_seq = purged_seq;
        self
    }

    /// Lets the read fail if the client has named a whole topic, and that has several partitions.
    pub(crate) const fn for_topic(mut self, is_for_topic: bool) -> Self {
        self.is_for_topic = is_for_topic;
        self.range.is_for_topic = is_for_topic;
        self
    }

    /// Lets the pages have batches as they are stored.
    pub(crate) const fn leaving(mut self, undecoded: Undecoded) -> Self {
        self.range.undecoded = undecoded;
        self
    }

    /// Sets which records of transactions the reader sees. The default is the committed ones.
    pub(crate) const fn with_isolation(mut self, isolation: Isolation) -> Self {
        self.range.isolation = isolation;
        self
    }

    /// Lets a page end before a corrupt record, instead of failing.
    pub(crate) const fn up_to_damage(mut self) -> Self {
        self.range.up_to_damage = true;
        self
    }

    /// Sets the most records and bytes of each page.
    pub(crate) const fn with_pages(mut self, records: u64, bytes: u64) -> Self {
        self.range.limit = records;
        self.range.bytes_max = bytes;
        self
    }

    /// Limits the records of all pages together, and the bytes of each. 0 sets no limit.
    pub(crate) fn with_limits(mut self, records: u64, page_bytes: u64) -> Self {
        let limit = |given| if given == 0 { u64::MAX } else { given };
        self.left = limit(records);
        self.range.bytes_max = limit(page_bytes).min(PAGE_BYTES);
        self
    }

    pub(crate) const fn start(&self) -> Start {
        self.range.start
    }

    /// Returns whether the last page ended with the stream.
    pub(crate) const fn is_at_end(&self) -> bool {
        let Start::Seq(seq) = self.range.start else { return false };
        let Some(ends) = self.ends else { return false };
        seq >= ends.visible(self.range.isolation).end
    }

    /// Refuses a read that began beyond the end of its stream, with `FUTURE`.
    pub(crate) fn check_start(&self) -> Result<(), ApiError> {
        let next_seq = self.ends.map_or(u64::MAX, Ends::next_seq);
        check_start(&self.range, next_seq)
    }

    /// Checks that the stream exists and has the start, without reading records.
    pub(crate) async fn open(&mut self, mode: Mode) -> Result<(), ApiError> {
        self.open_page(mode).await.map(drop)
    }

    /// Does the same, and returns a page without records, which has the ends of the stream.
    pub(crate) async fn open_page(&mut self, mode: Mode) -> Result<Page, ApiError> {
        let page = fetch(&self.node, &Range { limit: 0, ..self.range() }, mode, 0).await?;
        let start = self.range.start;
        self.advance(&page, PageContents::default())?;
        // A reader that has got nothing yet keeps its start, so that a trim cannot overtake it.
        if page.resume_seq < page.end_seq() {
            self.range.start = start;
        }
        Ok(page.empty())
    }

    /// Prepares a linearizable read of one page, which the caller then makes. Returns the number
    /// after all records that were acknowledged before the call.
    ///
    /// An open transaction may hide some of those records. If the page would have any of them, this
    /// waits for the transaction. To find that out, it reads the page on trial.
    pub(crate) async fn open_whole(&mut self, mode: Mode) -> Result<u64, ApiError> {
        let start = self.range.start;
        let ends = self.open_page(mode).await?.ends;
        let end_seq = ends.next_seq();
        let has_open_transaction = ends.stable_seq() != end_seq;
        if !has_open_transaction {
            return Ok(end_seq);
        }
        // The opening may have turned the start into a number. That is undone, because a start that
        // counts from the end moves when the transaction ends.
        self.range.start = start;
        let trial = fetch(&self.node, &self.range(), Mode::local(), 0).await?;
        // A page that ends before the stable end has reached its own limits.
        let is_full = trial.resume_seq < trial.end_seq();
        let missing_records = if is_full {
            0
        } else {
            self.range.limit.saturating_sub(PageContents::of(&trial).count)
        };
        let must_wait = is_held_back(start, &trial, missing_records, end_seq);
        // The page must not hold its memory during the wait.
        drop(trial);
        if must_wait {
            self.node.await_stable(&self.range.source, end_seq, mode.deadline).await?;
        }
        Ok(end_seq)
    }

    /// Reads the first page of a linearizable read with an end, after the transactions that would
    /// end it early.
    async fn read_first_of_whole(&mut self, mode: Mode) -> Result<Page, ApiError> {
        let page = fetch(&self.node, &self.range(), mode, 0).await?;
        let end_seq = page.ends.next_seq();
        let wanted = self.left - PageContents::of(&page).count;
        if !is_held_back(self.range.start, &page, wanted, end_seq) {
            return self.pass(page);
        }
        self.range.source.id = Some(page.stream_id);
        drop(page);
        self.node.await_stable(&self.range.source, end_seq, mode.deadline).await?;
        self.read(Mode::local()).await
    }

    /// Reads the next page.
    pub(crate) async fn read(&mut self, mode: Mode) -> Result<Page, ApiError> {
        let page = fetch(&self.node, &self.range(), mode, 0).await?;
        self.pass(page)
    }

    /// Moves past a page, and hands it on.
    fn pass(&mut self, page: Page) -> Result<Page, ApiError> {
        self.advance(&page, PageContents::of(&page))?;
        Ok(page)
    }

    /// Reads the next page, and encodes it. `encode` also returns the size of its result. Text can
    /// be several times as long as its records: if it finds no room, it is dropped, and made again
    /// when there is.
    pub(crate) async fn read_as<T>(
        &mut self,
        mode: Mode,
        encode: impl Fn(Page) -> (T, usize),
    ) -> Result<Encoded<T>, ApiError> {
        let mut bytes_min = 0;
        loop {
            let mut read = fetch(&self.node, &self.range(), mode, bytes_min).await?;
            let mut page = Page { taken: read.taken.take(), ..read.empty() };
            let contents = PageContents::of(&read);
            let (body, body_bytes) = encode(read);
            let has_room = match &mut page.taken {
                Some(taken) => taken.resize(body_bytes).is_ok(),
                None => true,
            };
            if has_room {
                self.advance(&page, contents)?;
                return Ok(Encoded { body, page, size: (contents.count, contents.bytes) });
            }
            bytes_min = body_bytes;
        }
    }

    /// Returns the most records that are left to read.
    fn wanted(&self) -> u64 {
        let Start::Seq(seq) = self.range.start else { return self.left };
        if self.until == u64::MAX {
            self.left
        } else {
            self.left.min(self.until.saturating_sub(seq))
        }
    }

    /// Returns the range of the next page, cut to what the client still wants.
    fn range(&self) -> Range {
        Range { limit: self.range.limit.min(self.wanted()), ..self.range.clone() }
    }

    /// Moves past a page, unless the reader would miss something by that.
    fn advance(&mut self, page: &Page, contents: PageContents) -> Result<(), ApiError> {
        self.check_gaps(page, contents)?;
        if self.is_of_client && contents.count > 0 {
            self.node.count(Flow::Read, &self.range.source.name, contents.bytes);
        }

        // All later pages must come from the same log and the same stream.
        if self.node.generation.is_none() {
            self.node.generation = self.node.present_generation();
        }
        self.range.source.id = Some(page.stream_id);
        // Partitions that are added later have no records from before the read began.
        self.range.is_for_topic = false;

        self.ends = Some(page.ends);
        self.purged_seq = self.purged_seq.max(Some(page.purged_seq));
        self.left -= contents.count;
        // Compaction may have replaced a record before the end of the read by one after it.
        self.until = self.until.max(page.compacted_seq);
        if self.range.limit > 0 || page.resume_seq >= page.end_seq() {
            self.range.start = Start::Seq(page.resume_seq);
        }
        Ok(())
    }

    /// Refuses a page that lacks a tombstone, or that has holes which the client does not allow.
    fn check_gaps(&self, page: &Page, contents: PageContents) -> Result<(), ApiError> {
        let asked_seq = if let Start::Seq(seq) = self.range.start { Some(seq) } else { None };
        if self.is_of_client
            && let Some(from) = asked_seq
        {
            self.check_tombstones(from, page)?;
        }
        let Some(remedy) = self.without_holes else { return Ok(()) };
        let Some(from) = asked_seq.or(contents.first_seq) else { return Ok(()) };
        let has_holes = from < page.holes_seq() && page.resume_seq - from != contents.count;
        if !has_holes {
            return Ok(());
        }
        let cause = if from < page.compacted_seq {
            "compaction"
        } else {
            "an aborted transaction or an import"
        };
        let why = format!("{cause} has left holes between its records from {from} on: {remedy}");
        Err(of_stream(&self.range.source.name, invalid(why)))
    }

    /// Refuses a page from `from` on if a tombstone in its range has gone since the reader's page
    /// before.
    fn check_tombstones(&self, from: u64, page: &Page) -> Result<(), ApiError> {
        let Some(known) = self.purged_seq else { return Ok(()) };
        ApiError::check_tombstones(self.range.source.name.as_str(), from, known, page.purged_seq)
    }
}

/// Refuses a range that begins after the next number of its stream, with `FUTURE`.
pub(super) fn check_start(range: &Range, next_seq: u64) -> Result<(), ApiError> {
    if !matches!(range.start, Start::Seq(seq) if seq > next_seq) {
        return Ok(());
    }
    let mut error =
        ApiError::new(Reason::Future, format!("the next sequence number is {next_seq}"));
    error.next_seq = Some(next_seq);
    let name = &range.source.name;
    Err(if name.is_default() { error } else { of_stream(name, error) })
}

/// Returns whether an open transaction before `end_seq` may change the result of a read that has
/// this first page, and wants `wanted` more records.
fn is_held_back(start: Start, page: &Page, wanted: u64, end_seq: u64) -> bool {
    let stable_seq = page.ends.stable_seq();
    if stable_seq >= end_seq || page.resume_seq >= end_seq {
        return false;
    }
    // The last records are others once the hidden ones appear.
    if let Start::Last(count) = start {
        return count > 0;
    }
    // Among holes, it is not known how far the wanted records reach.
    let has_holes_ahead = page.resume_seq < page.holes_seq();
    wanted > 0 && (has_holes_ahead || page.resume_seq.saturating_add(wanted) > stable_seq)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::command::{DriverCommand, NodeProgress};

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn a_read_waits_for_the_memory_of_its_entries_and_of_its_text() {
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let node = NodeHandle::of_stand_in(commands, watch::channel(NodeProgress::default()).1);
        let mut others = node.budget.take_anyway(48 * MIB);
        let mut cursor = Cursor::new(node, ReadSource::default(), Start::First);
        let range = cursor.range();
        let page = || Ok(Page::of_stand_in(&range, 2, |_| vec![0; MIB].into()));
        let mut read = Box::pin(cursor.read_as(Mode::local(), |_| ((), 30 * MIB)));
        let mut next_attempt = || {
            assert!(read.as_mut().now_or_never().is_none());
            let DriverCommand::Read { reply, .. } = inbox.try_recv().ok()? else {
                panic!("no read")
            };
            Some(reply)
        };
        assert!(next_attempt().unwrap().reserve(2 * MIB).is_none());
        assert!(next_attempt().is_none());
        others.resize_anyway(46 * MIB);
        next_attempt().unwrap().reserve(2 * MIB).unwrap().send(page());
        assert!(next_attempt().is_none(), "the text has no room");
        drop(others);
        next_attempt().unwrap().send(page());
        assert_eq!(read.await.unwrap().page.taken.unwrap().bytes(), 30 * MIB);
    }
}
