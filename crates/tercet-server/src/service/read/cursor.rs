//! The one way in which records are read. A [`Cursor`] is the place of a reader in a stream, and each
//! page moves it on:
//!
//! ```text
//!   seq   1 2 3 4 5 6 7 8
//!         └───┘ └───┘ └─┘ ▲ the end: a read stops here, and a follower waits
//! ```
//! The first page fixes the stream's id and the log's generation, so that no later page has other records
//! under the same numbers. A follower takes its pages from the [fan-out](super::fanout) if it can.
//!
//! A client's cursor passes no gap in silence. It fails if compaction removes a tombstone ahead of it, and a
//! linearizable read [waits](super::held_back) for a transaction that would end it early. The follower of a whole
//! topic fails when the topic gets more partitions.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::{BoxFuture, select};
use futures_util::{FutureExt as _, Stream, stream};
use tercet_client::{ApiError, Reason};
use tercet_streams::{Catalog, Ends, Isolation, Name, Start, Undecoded};

use crate::budget::{self, Reservation};
use crate::command::{
    DriverCommand, Page, Pages, Range, ReadAnswer, ReadReply, ReadSource, StreamBounds, invalid,
    lost_state, of_stream, require_one_partition,
};
use crate::service::cluster::clients::Flow;
use crate::service::handle::LEAST_TIME;
use crate::service::{Context, NodeHandle, Subscription};

/// The most records in a page, unless the reader sets another size.
pub(crate) const PAGE_RECORDS: u64 = 10_000;
/// The same for their bytes, approximately.
const PAGE_BYTES: u64 = 512 << 10;
/// How often the follower of a whole topic looks for more partitions.
const PARTITIONS_POLL: Duration = Duration::from_secs(2);

/// What a read waits for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Mode {
    /// Whether a read barrier comes first.
    pub(crate) is_linearizable: bool,
    /// Whether the reader holds other pages. It must not wait for memory then, so the read fails with
    /// [`budget::no_room`] unless much is free.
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

/// A reader of a stream.
pub(crate) struct Cursor {
    node: NodeHandle,
    /// The next page.
    range: Range,
    /// How many more records the client wants.
    left: u64,
    /// The ends of the stream as of the last page.
    ends: Option<Ends>,
    /// The number before which the read ends.
    until: u64,
    /// If the client cannot go on across holes: what it has to do.
    without_holes: Option<&'static str>,
    /// Whether the records go to the client. They count as read by it, and it must get every tombstone.
    is_of_client: bool,
    /// Whether the client has named the whole topic.
    is_for_topic: bool,
    /// The highest `purged_seq` that the reader has seen; `None` before the first page of a new reader.
    purged_seq: Option<u64>,
    subscription: Option<Arc<Subscription>>,
    bounds: Option<StreamBounds>,
    /// If the reader follows the stream: completes when it must end.
    ended: Option<BoxFuture<'static, ApiError>>,
}

impl Cursor {
    pub(crate) const fn new(node: NodeHandle, source: ReadSource, start: Start) -> Self {
        let range = Range {
            source,
            is_for_topic: false,
            start,
            limit: PAGE_RECORDS,
            bytes_max: PAGE_BYTES,
            up_to_damage: false,
            undecoded: Undecoded::Nothing,
            encoder: None,
            isolation: Isolation::Committed,
        };
        let [left, until] = [u64::MAX; 2];
        Self {
            node,
            range,
            left,
            ends: None,
            until,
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

    /// Lets the read fail at a hole, with this remedy, unless the client allows holes. A program from before
    /// compaction may count the records to know their numbers.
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
        (self.range.limit, self.range.bytes_max) = (records, bytes);
        self
    }

    /// Limits the records of all pages together, and the bytes of each. 0 sets no limit.
    pub(crate) fn with_limits(mut self, records: u64, page_bytes: u64) -> Self {
        let limit = |given| if given == 0 { u64::MAX } else { given };
        (self.left, self.range.bytes_max) = (limit(records), limit(page_bytes).min(PAGE_BYTES));
        self
    }

    pub(crate) const fn start(&self) -> Start {
        self.range.start
    }

    /// Returns whether the last page ended with the stream.
    pub(crate) const fn is_at_end(&self) -> bool {
        let (Start::Seq(seq), Some(ends)) = (self.range.start, self.ends) else { return false };
        seq >= ends.visible(self.range.isolation).end
    }

    /// Refuses a read that began beyond the end of its stream, with `FUTURE`.
    pub(crate) fn check_start(&self) -> Result<(), ApiError> {
        let next_seq = self.ends.map_or(u64::MAX, Ends::next_seq);
        if !matches!(self.range.start, Start::Seq(seq) if seq > next_seq) {
            return Ok(());
        }
        let mut error =
            ApiError::new(Reason::Future, format!("the next sequence number is {next_seq}"));
        error.next_seq = Some(next_seq);
        let name = &self.range.source.name;
        Err(if name.is_default() { error } else { of_stream(name, error) })
    }

    /// Checks that the stream exists and has the start, without reading records.
    pub(crate) async fn open(&mut self, mode: Mode) -> Result<(), ApiError> {
        self.open_page(mode).await.map(drop)
    }

    /// Does the same, and returns a page that has only the bounds.
    pub(crate) async fn open_page(&mut self, mode: Mode) -> Result<Page, ApiError> {
        let page = fetch(&self.node, &Range { limit: 0, ..self.range() }, mode, 0).await?;
        let start = self.range.start;
        self.advance(&page, (0, 0), None)?;
        // A reader that has got nothing yet keeps its start, so that a trim cannot overtake it.
        if page.resume_seq < page.end_seq() {
            self.range.start = start;
        }
        Ok(page.empty())
    }

    /// Opens a linearizable read of one page, and waits for the transactions that would cut that page short.
    /// Returns the number after all records that were acknowledged before the call.
    pub(crate) async fn open_whole(&mut self, mode: Mode) -> Result<u64, ApiError> {
        let start = self.range.start;
        let ends = self.open_page(mode).await?.ends;
        let end_seq = ends.next_seq();
        if ends.stable_seq() == end_seq {
            return Ok(end_seq);
        }
        // A start that counts from the end may move with it.
        self.range.start = start;
        let page = fetch(&self.node, &self.range(), Mode::local(), 0).await?;
        let room = if page.resume_seq < page.end_seq() {
            0
        } else {
            self.range.limit.saturating_sub(page.size().0)
        };
        let is_held_back = is_held_back(start, &page, room, end_seq);
        drop(page);
        if is_held_back {
            self.node.await_stable(&self.range.source, end_seq, mode.deadline).await?;
        }
        Ok(end_seq)
    }

    /// Reads the first page of a linearizable read with an end, after the transactions that would end it early.
    async fn read_first_of_whole(&mut self, mode: Mode) -> Result<Page, ApiError> {
        let page = fetch(&self.node, &self.range(), mode, 0).await?;
        let end_seq = page.ends.next_seq();
        if !is_held_back(self.range.start, &page, self.left - page.size().0, end_seq) {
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

    fn pass(&mut self, page: Page) -> Result<Page, ApiError> {
        self.advance(&page, page.size(), page.records.first().map(|first| first.seq)).map(|()| page)
    }

    /// Reads the next page, and encodes it. `encode` also returns the size of its result. Text can be several
    /// times as long as its records: if it finds no room, it is dropped, and made again when there is.
    pub(crate) async fn read_as<T>(
        &mut self,
        mode: Mode,
        encode: impl Fn(Page) -> (T, usize),
    ) -> Result<Encoded<T>, ApiError> {
        let mut bytes = 0;
        loop {
            let mut read = fetch(&self.node, &self.range(), mode, bytes).await?;
            let mut page = Page { taken: read.taken.take(), ..read.empty() };
            let first_seq = read.records.first().map(|first| first.seq);
            let (size, body) = (read.size(), encode(read));
            bytes = body.1;
            if page.taken.as_mut().is_none_or(|taken| taken.resize(bytes).is_ok()) {
                self.advance(&page, size, first_seq)?;
                return Ok(Encoded { body: body.0, page, size });
            }
        }
    }

    /// Reads the next page of a follower: that of all followers if it is near the end, or else its own.
    pub(crate) async fn read_shared(
        &mut self,
        mode: Mode,
        format: PageFormat,
    ) -> Result<Encoded, ApiError> {
        self.range.up_to_damage = true;
        if let Some(follower) = self.subscription.as_deref().zip(self.bounds.as_ref())
            && let Some(shared) =
                shared_page(&self.node, follower, &self.range(), mode, format).await?
        {
            self.advance(&shared.page, shared.size, None)?;
            return Ok(shared);
        }
        let encode = |page| {
            let body = Bytes::from(budget::shrink((format.encode)(page)));
            (body.clone(), body.len())
        };
        self.read_as(mode, encode).await
    }

    /// Lets the reader [wait](Self::wait), after its first page. A local one goes on while the node is behind.
    pub(crate) fn watch(&mut self, context: &Context, is_local: bool) {
        let mut ended = context.freshness.end_of_stream(&self.node, is_local).boxed();
        if self.is_for_topic {
            let grown = await_partitions(self.node.clone(), self.range.source.name.clone());
            ended = select(ended, grown.boxed()).map(|first| first.factor_first().0).boxed();
        }
        self.ended = Some(ended);
    }

    /// Does the same, and shares pages with the other followers.
    pub(crate) fn follow(&mut self, context: &Context, is_local: bool) {
        self.watch(context, is_local);
        self.subscription = context.fanout.subscribe(
            &self.range.source,
            self.node.generation,
            (self.range.undecoded, self.range.isolation),
        );
    }

    /// Completes when the next read of a follower is likely to find records, or to fail.
    pub(crate) async fn wait(&mut self) -> Result<(), ApiError> {
        let (is_at_end, Range { source, start, .. }) = (self.is_at_end(), &self.range);
        let Some(ended) = &mut self.ended else { return Ok(()) };
        let has_record = async {
            if self.bounds.is_none() {
                let found =
                    self.node.bounds(vec![source.name.clone()], Mode::local().deadline).await;
                let found = found.ok().and_then(|mut found| found.pop()?);
                self.bounds = found.filter(|found| Some(found.stream_id) == source.id);
            }
            let (true, Start::Seq(seq)) = (is_at_end, start) else { return };
            if let Some(bounds) = &mut self.bounds
                && bounds.changes.wait_for(|ends| ends.stable_seq() > *seq).await.is_ok()
            {
                return;
            }
            // The next read should fail. If it does not, the caller must not spin.
            self.bounds = None;
            tokio::time::sleep(LEAST_TIME).await;
        };
        tokio::select! {
            biased;
            error = ended => Err(error),
            () = has_record => Ok(()),
        }
    }

    /// Returns the first page, and the others in `format`. They end at the client's limit, or, unless it
    /// `follows`, where the stream ended when the read began. `format` must not be larger than the records.
    pub(crate) async fn into_pages(
        mut self,
        context: &Context,
        mode: Mode,
        follows: bool,
        format: PageFormat,
    ) -> Result<(Page, impl Stream<Item = Result<Bytes, ApiError>> + use<>), ApiError> {
        self.range.up_to_damage = true;
        let first = if mode.is_linearizable && !follows {
            self.read_first_of_whole(mode).await?
        } else {
            self.read(mode).await?
        };
        if follows {
            self.follow(context, !mode.is_linearizable);
        } else {
            self.check_start()?;
            self.until = first.end_seq();
        }
        // A page is made when the one before is in flight, so a client that does not read costs nothing.
        let state = (self.read_ahead(), self);
        let rest = stream::try_unfold(state, move |(ahead, mut cursor)| async move {
            let start = cursor.start();
            if let Some(ahead) = ahead {
                let page = match ahead.await {
                    Err(error) if error == budget::no_room() => cursor.read(Mode::local()).await,
                    page => page.and_then(|page| cursor.pass(page)),
                }?;
                if cursor.start() == start && cursor.wanted() > 0 {
                    return Err(lost_state());
                }
                let ahead = cursor.read_ahead();
                return Ok(Some(((format.encode)(page).into(), (ahead, cursor))));
            }
            while cursor.wanted() > 0 {
                cursor.wait().await?;
                let Encoded { body, .. } = cursor.read_shared(Mode::local(), format).await?;
                if cursor.start() != start {
                    return Ok(Some((body, (None, cursor))));
                }
            }
            Ok(None)
        });
        Ok((first, rest))
    }

    /// Asks at once for the next page of a read that has an end, so that the disk works while a page is sent.
    fn read_ahead(&self) -> Option<BoxFuture<'static, Result<Page, ApiError>>> {
        let is_due = self.wanted() > 0 && self.ended.is_none();
        let (node, range) = is_due.then(|| (self.node.clone(), self.range()))?;
        let mode = Mode { is_ahead: true, ..Mode::local() };
        let mut page = async move { fetch(&node, &range, mode, 0).await }.boxed();
        Some(page.as_mut().now_or_never().map_or(page, |page| std::future::ready(page).boxed()))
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

    fn range(&self) -> Range {
        Range { limit: self.range.limit.min(self.wanted()), ..self.range.clone() }
    }

    /// Moves past a page of this [size](Page::size), whose first record has this number.
    fn advance(
        &mut self,
        page: &Page,
        (count, bytes): (u64, u64),
        first_seq: Option<u64>,
    ) -> Result<(), ApiError> {
        let named = if let Start::Seq(seq) = self.range.start { Some(seq) } else { None };
        if let Some(from) = named.filter(|_| self.is_of_client) {
            self.check_tombstones(from, page)?;
        }
        if let Some((remedy, from)) = self.without_holes.zip(named.or(first_seq))
            && from < page.holes_seq()
            && page.resume_seq - from != count
        {
            let cause = if from < page.compacted_seq {
                "compaction"
            } else {
                "an aborted transaction or an import"
            };
            let why =
                format!("{cause} has left holes between its records from {from} on: {remedy}");
            return Err(of_stream(&self.range.source.name, invalid(why)));
        }
        if self.is_of_client && count > 0 {
            self.node.count(Flow::Read, &self.range.source.name, bytes);
        }
        self.node.generation = self.node.generation.or_else(|| self.node.present_generation());
        (self.range.source.id, self.ends) = (Some(page.stream_id), Some(page.ends));
        self.purged_seq = self.purged_seq.max(Some(page.purged_seq));
        // Partitions that are added later have no records from before the read began.
        self.range.is_for_topic = false;
        // A record before the end of the read may have given way to one after it.
        (self.left, self.until) = (self.left - count, self.until.max(page.compacted_seq));
        if self.range.limit > 0 || page.resume_seq >= page.end_seq() {
            self.range.start = Start::Seq(page.resume_seq);
        }
        Ok(())
    }

    /// Refuses a page from `from` on if a tombstone in its range has gone since the reader's page before.
    fn check_tombstones(&self, from: u64, page: &Page) -> Result<(), ApiError> {
        let Some(known) = self.purged_seq else { return Ok(()) };
        ApiError::check_tombstones(self.range.source.name.as_str(), from, known, page.purged_seq)
    }
}

/// Completes when a topic has several partitions, with the refusal that a new reader would get.
async fn await_partitions(node: NodeHandle, topic: Name) -> ApiError {
    loop {
        tokio::time::sleep(PARTITIONS_POLL).await;
        let check = |catalog: &Catalog| require_one_partition(catalog, &topic);
        if let Ok(Err(refusal)) = node.inspect(false, Mode::local().deadline, check).await {
            return refusal;
        }
    }
}

/// Returns whether an open transaction before `end_seq` may change the result of a read that has this first page,
/// and wants `wanted` more records.
fn is_held_back(start: Start, page: &Page, wanted: u64, end_seq: u64) -> bool {
    let stable_seq = page.ends.stable_seq();
    if stable_seq >= end_seq || page.resume_seq >= end_seq {
        return false;
    }
    if let Start::Last(count) = start {
        return count > 0;
    }
    let has_holes_ahead = page.resume_seq < page.holes_seq();
    wanted > 0 && (has_holes_ahead || page.resume_seq.saturating_add(wanted) > stable_seq)
}

async fn reserve(node: &NodeHandle, bytes: usize, mode: Mode) -> Result<Reservation, ApiError> {
    if mode.is_ahead {
        return Err(budget::no_room());
    }
    let timeout = mode.deadline.saturating_duration_since(Instant::now() + LEAST_TIME);
    Box::pin(budget::within(Some(timeout), node.budget.reserve(bytes))).await
}

/// Returns the page that all followers get, or `None` if this one must read by itself.
pub(crate) async fn shared_page(
    node: &NodeHandle,
    (subscription, bounds): (&Subscription, &StreamBounds),
    range: &Range,
    mode: Mode,
    format: PageFormat,
) -> Result<Option<Encoded>, ApiError> {
    let resize =
        if mode.is_ahead { Reservation::resize_ahead } else { Reservation::resize_in_turn };
    let mut taken = node.budget.nothing();
    while let Some(mut shared) = subscription.page(range, bounds, format).await {
        // The bytes are shared, but a slow client can keep them for longer than the fan-out does.
        let bytes = shared.body.len();
        if resize(&mut taken, bytes) {
            shared.page.taken = Some(taken);
            return node.check_reader().map(|()| Some(shared));
        }
        drop((shared, taken));
        taken = reserve(node, bytes, mode).await?;
    }
    Ok(None)
}

/// Reads a page of each range, with about `bytes_max` in all. Only the first is certain to get records.
pub(crate) async fn read_many(
    node: &NodeHandle,
    ranges: &[Range],
    bytes_max: usize,
    mode: Mode,
) -> Result<(Pages, Reservation), ApiError> {
    ask(node, mode, 0, |reply| DriverCommand::ReadMany {
        ranges: ranges.to_vec(),
        bytes_max,
        reply,
    })
    .await
}

/// Reads a page, with a reservation of at least `bytes_min`.
async fn fetch(
    node: &NodeHandle,
    range: &Range,
    mode: Mode,
    bytes_min: usize,
) -> Result<Page, ApiError> {
    let command = |reply| DriverCommand::Read {
        range: range.clone(),
        linearizable: mode.is_linearizable,
        reply,
    };
    let (mut pages, taken) = ask(node, mode, bytes_min, command).await?;
    let generation_id = node.condition.borrow().cluster_id;
    Ok(Page { taken: Some(taken), generation_id, ..pages.pop().expect("a read has a page")? })
}

/// Asks the driver for pages. Without room for them, waits and asks again.
async fn ask(
    node: &NodeHandle,
    mode: Mode,
    bytes_min: usize,
    command: impl Fn(ReadReply) -> DriverCommand,
) -> Result<(Pages, Reservation), ApiError> {
    let mut needed = bytes_min;
    loop {
        let mut taken = if needed > 0 { Some(reserve(node, needed, mode).await?) } else { None };
        let read = |reply| {
            let taken = taken.take().unwrap_or_else(|| node.budget.nothing());
            command(ReadReply { reply, taken, bytes_min, is_ahead: mode.is_ahead })
        };
        needed = match node.ask_again(mode.deadline, read).await? {
            // The check comes last, because the node may have got another log in the meantime.
            ReadAnswer::Pages(pages, taken) => return node.check_reader().map(|()| (pages, taken)),
            ReadAnswer::Needs(bytes) => bytes,
        };
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::{mpsc, watch};

    use super::*;
    use crate::command::NodeProgress;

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
