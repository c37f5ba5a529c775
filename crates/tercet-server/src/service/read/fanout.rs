//! Lets the followers of a stream share its latest pages. Each is read once, and encoded once per format.
//!
//! ```text
//!   1 2 3 │ 4 5 6 │ 7 8 9 │ 10      two pages are kept: 4 to 6, and 7 to 9
//!     ▲       ▲     ▲       ▲
//!     a       b     c       d, e
//! ```
//! `c` gets the bytes that others have got. `b` encodes the rest of its page by itself, and is at a boundary
//! from then on. `d` starts the read of the next page, and `e` waits for the same read. `a` is too slow: it
//! reads by itself and delays nobody, and so does a follower that is alone.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use bytes::Bytes;
use tercet_streams::{Isolation, Name, Start, Undecoded};
use tokio::sync::watch;

use crate::budget::Budget;
use crate::command::{Page, Range, ReadSource, StreamBounds};
use crate::service::{Cursor, Encoded, Mode, NodeHandle, PAGE_RECORDS, PageFormat};

/// The most bytes of the pages of all streams, with their encodings. One page is always kept.
const KEPT_BYTES: usize = 4 << 20;
/// The most pages. It keeps the search among them short.
const KEPT_PAGES: usize = 1024;
/// The most bytes of records in a page. No follower sets a lower limit by default.
pub(crate) const SHARED_BYTES: u64 = 256 << 10;
/// The pause between two pages at the end of a stream, for each follower. Writing to its socket takes a tenth
/// of this. So with many followers each gets more records at a time, and submits are served in between.
const PAUSE_EACH: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The generation, the id and the name of a stream. Rights are checked by name, so that must match, too. Last
/// is the form of its pages: Kafka's consumers get batches that others must have decoded, or must not see.
type FeedKey = (u64, u64, Name, (Undecoded, Isolation));

/// The pages that the followers of all streams share.
#[derive(Debug)]
pub(crate) struct Fanout {
    node: NodeHandle,
    state: Mutex<FanoutState>,
}

#[derive(Default, Debug)]
struct FanoutState {
    /// The streams that have followers.
    feeds: BTreeMap<FeedKey, Feed>,
    /// Their pages, from the oldest to the newest, each with the bytes that it takes.
    pages: VecDeque<(Arc<SharedPage>, usize)>,
}

#[derive(Default, Debug)]
struct Feed {
    followers: u32,
    /// The sequence number after the newest page.
    next_seq: Option<u64>,
    /// When that page was read, if it reached the end of the stream.
    caught_up: Option<Instant>,
    /// While a page is read: a channel that is closed afterwards.
    reading: Option<watch::Receiver<()>>,
}

#[derive(Debug)]
struct SharedPage {
    key: FeedKey,
    seqs: std::ops::Range<u64>,
    page: Page,
    /// See [`Page::size`].
    size: (u64, u64),
    encodings: Mutex<Vec<(&'static str, Bytes)>>,
}

/// A follower of a stream. Pages go with the last one.
#[derive(Debug)]
pub(crate) struct Subscription {
    fanout: Arc<Fanout>,
    key: FeedKey,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Fanout {
    pub(crate) fn new(mut node: NodeHandle) -> Arc<Self> {
        // Followers hold memory while they wait for a page, so its read must not wait for theirs.
        node.budget = Budget::new(Default::default(), KEPT_BYTES);
        Arc::new(Self { node, state: Mutex::default() })
    }

    /// Adds a follower, unless the id of its stream or the generation is unknown.
    pub(crate) fn subscribe(
        self: &Arc<Self>,
        source: &ReadSource,
        generation: Option<u64>,
        form: (Undecoded, Isolation),
    ) -> Option<Arc<Subscription>> {
        let key = (generation?, source.id?, source.name.clone(), form);
        lock(&self.state).feeds.entry(key.clone()).or_default().followers += 1;
        Some(Arc::new(Subscription { fanout: Arc::clone(self), key }))
    }

    /// Reads a page, and keeps it. After an error each follower reads by itself, and meets the error.
    async fn read(
        self: Arc<Self>,
        key: FeedKey,
        from: u64,
        pause: Duration,
        _done: watch::Sender<()>,
    ) {
        // Timers have a resolution of a millisecond, so a few followers are not delayed at all.
        if pause >= Duration::from_millis(1) {
            tokio::time::sleep(pause).await;
        }
        let (mut node, source) =
            (self.node.clone(), ReadSource { name: key.2.clone(), id: Some(key.1) });
        node.generation = Some(key.0);
        let mut cursor = Cursor::new(node, source, Start::Seq(from))
            .with_pages(PAGE_RECORDS, SHARED_BYTES)
            .leaving(key.3.0)
            .with_isolation(key.3.1);
        let read = cursor.read(Mode::local()).await;
        let mut state = lock(&self.state);
        let Some(feed) = state.feeds.get_mut(&key) else { return };
        feed.reading = None;
        let Ok(page) = read else { return };
        (feed.next_seq, feed.caught_up) =
            (Some(page.resume_seq), cursor.is_at_end().then(Instant::now));
        let (seqs, size) = (from..page.resume_seq, page.size());
        let (memory, page) = (page.memory(), Page { taken: None, ..page });
        let shared = Arc::new(SharedPage { key, seqs, page, size, encodings: Mutex::default() });
        state.pages.push_back((Arc::clone(&shared), 0));
        state.count(&shared, memory);
    }
}

impl FanoutState {
    /// Adds to the bytes of a page, and drops the oldest pages beyond the limits.
    fn count(&mut self, page: &Arc<SharedPage>, bytes: usize) {
        let mut total = 0;
        let beyond = self.pages.iter_mut().rev().take(KEPT_PAGES).position(|(kept, size)| {
            *size += if Arc::ptr_eq(kept, page) { bytes } else { 0 };
            total += *size;
            total > KEPT_BYTES
        });
        self.pages.drain(..self.pages.len().saturating_sub(beyond.unwrap_or(KEPT_PAGES).max(1)));
    }
}

impl Subscription {
    /// Returns the records at the start of `range`, or `None` if the follower must read them by itself.
    pub(crate) async fn page(
        &self,
        range: &Range,
        bounds: &StreamBounds,
        format: PageFormat,
    ) -> Option<Encoded> {
        let Start::Seq(seq) = range.start else { return None };
        // The first read goes on after the newest page, where others may be. The second begins at `seq`.
        for reads in 0..3 {
            // A page may have outlived its records.
            bounds.changes.has_changed().ok()?;
            let visible = bounds.changes.borrow().visible(range.isolation);
            let behind = visible.contains(&seq).then(|| visible.end - seq)?;
            let mut reading = {
                let mut state = lock(&self.fanout.state);
                let has_record = |(page, _): &&(Arc<SharedPage>, _)| {
                    page.seqs.contains(&seq) && page.key == self.key
                };
                if let Some(page) = state.pages.iter().rfind(has_record).map(|it| Arc::clone(&it.0))
                {
                    drop(state);
                    return self.encode(&page, seq, range, format);
                }
                let feed = state.feeds.get_mut(&self.key).expect("it has this follower");
                if reads == 2
                    || feed.followers == 1
                    || behind > PAGE_RECORDS
                    || Some(seq) < feed.next_seq
                {
                    return None;
                }
                self.start_read(feed, feed.next_seq.filter(|_| reads == 0).unwrap_or(seq))
            };
            let _ = reading.changed().await;
        }
        None
    }

    /// Starts a read unless one runs. It is a task, because a follower whose client stalls is not polled.
    fn start_read(&self, feed: &mut Feed, from: u64) -> watch::Receiver<()> {
        let start = || {
            let pause = PAUSE_EACH.saturating_mul(feed.followers).min(PAUSE_MAX);
            let pause =
                feed.caught_up.map_or(Duration::ZERO, |at| pause.saturating_sub(at.elapsed()));
            let (done, reading) = watch::channel(());
            tokio::spawn(Arc::clone(&self.fanout).read(self.key.clone(), from, pause, done));
            reading
        };
        feed.reading.get_or_insert_with(start).clone()
    }

    /// Returns the part of a page from `seq` on, unless that is inside a batch.
    fn encode(
        &self,
        shared: &Arc<SharedPage>,
        seq: u64,
        range: &Range,
        format: PageFormat,
    ) -> Option<Encoded> {
        let SharedPage { seqs, page, size, encodings, .. } = &**shared;
        // A page is full with the record that reaches its limit.
        let last = page.records.last().map_or(0, |last| last.bytes() as u64);
        if seq > seqs.start || size.0 > range.limit || size.1 - last >= range.bytes_max {
            let part = page.part(seq, range)?;
            let (page, size) = (part.empty(), part.size());
            return Some(Encoded { page, body: (format.encode)(part).into(), size });
        }
        let mut encodings = lock(encodings);
        let known = encodings.iter().find(|(name, _)| *name == format.name).map(|it| it.1.clone());
        let body = known.unwrap_or_else(|| {
            let (records, batches) = (page.records.clone(), page.batches.clone());
            let body = (format.encode)(Page { records, batches, ..page.empty() });
            let body = Bytes::from(body.into_boxed_slice());
            lock(&self.fanout.state).count(shared, body.len());
            encodings.push((format.name, body.clone()));
            body
        });
        Some(Encoded { body, page: page.empty(), size: *size })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = lock(&self.fanout.state);
        let feed = state.feeds.get_mut(&self.key).expect("it has this follower");
        feed.followers -= 1;
        if feed.followers == 0
            && state.feeds.remove(&self.key).is_some_and(|it| it.next_seq.is_some())
        {
            state.pages.retain(|(page, _)| page.key != self.key);
        }
    }
}

#[cfg(test)]
mod tests;
