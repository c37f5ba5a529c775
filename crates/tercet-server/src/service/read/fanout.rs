//! Lets the *followers* of a stream, which read its records as they arrive, share its latest pages.
//! Each page is read once, and encoded once per format. The followers that can share are a *feed*.
//!
//! ```text
//!   1 2 3 │ 4 5 6 │ 7 8 9 │ 10      two pages are kept: 4 to 6, and 7 to 9
//!     ▲       ▲     ▲       ▲
//!     a       b     c       d, e
//! ```
//! `c` gets the bytes that others have got. `b` encodes the rest of its page by itself, and is at a
//! boundary from then on. `d` starts the read of the next page, and `e` waits for the same read.
//! `a` is too slow: it reads by itself and delays nobody, and so does a follower that is alone.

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
/// The most shared reads that a follower waits for, to get one page.
const READS_MAX: u32 = 2;
/// The most bytes of records in a page. No follower sets a lower limit by default.
pub(crate) const SHARED_BYTES: u64 = 256 << 10;
/// The pause between two pages at the end of a stream, for each follower. Writing to its socket
/// takes a tenth of this. So with many followers each gets more records at a time, and submits are
/// served in between.
const PAUSE_EACH: Duration = Duration::from_micros(200);
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// What followers must have in common to share pages.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct FeedKey {
    generation: u64,
    stream_id: u64,
    /// Rights are checked by name, so that must match, too.
    name: Name,
    /// Kafka's consumers get batches as they are stored, which others need decoded.
    undecoded: Undecoded,
    /// Some readers get records of transactions that others must not see.
    isolation: Isolation,
}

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
    /// Their pages, from the oldest to the newest.
    pages: VecDeque<KeptPage>,
}

#[derive(Debug)]
struct KeptPage {
    shared: Arc<SharedPage>,
    /// The memory of its records and its encodings.
    bytes: usize,
}

/// The followers with one [`FeedKey`], and how far they have read together.
#[derive(Default, Debug)]
struct Feed {
    /// The number of its [`Subscription`]s. The feed goes with the last one.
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
    /// The page in each format that a follower has asked for, by the format's name.
    encodings: Mutex<Vec<(&'static str, Bytes)>>,
}

/// A follower of a stream. The pages of its feed are dropped with the last one.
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
        let (undecoded, isolation) = form;
        let key = FeedKey {
            generation: generation?,
            stream_id: source.id?,
            name: source.name.clone(),
            undecoded,
            isolation,
        };
        lock(&self.state).feeds.entry(key.clone()).or_default().followers += 1;
        Some(Arc::new(Subscription { fanout: Arc::clone(self), key }))
    }

    /// Reads a page, and keeps it. After an error each follower reads by itself, and meets the
    /// error. The drop of `_done` wakes the followers that wait.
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
        let mut cursor = self.cursor(&key, from);
        let read = cursor.read(Mode::local()).await;

        let mut state = lock(&self.state);
        // All followers may have gone meanwhile.
        let Some(feed) = state.feeds.get_mut(&key) else { return };
        feed.reading = None;
        let Ok(page) = read else { return };
        feed.next_seq = Some(page.resume_seq);
        feed.caught_up = cursor.is_at_end().then(Instant::now);

        let memory = page.memory();
        let shared = Arc::new(SharedPage {
            key,
            seqs: from..page.resume_seq,
            size: page.size(),
            page: Page { taken: None, ..page },
            encodings: Mutex::default(),
        });
        state.pages.push_back(KeptPage { shared: Arc::clone(&shared), bytes: 0 });
        state.count(&shared, memory);
    }

    fn cursor(&self, key: &FeedKey, from: u64) -> Cursor {
        let mut node = self.node.clone();
        node.generation = Some(key.generation);
        let source = ReadSource { name: key.name.clone(), id: Some(key.stream_id) };
        Cursor::new(node, source, Start::Seq(from))
            .with_pages(PAGE_RECORDS, SHARED_BYTES)
            .leaving(key.undecoded)
            .with_isolation(key.isolation)
    }
}

impl FanoutState {
    /// Returns the newest page of a feed that covers `seq`.
    fn find(&self, key: &FeedKey, seq: u64) -> Option<Arc<SharedPage>> {
        let mut pages = self.pages.iter().map(|kept| &kept.shared);
        pages.rfind(|page| page.seqs.contains(&seq) && page.key == *key).cloned()
    }

    /// Adds to the bytes of a page, and drops the oldest pages. What is left fits the limits, or is
    /// a single page.
    fn count(&mut self, page: &Arc<SharedPage>, bytes: usize) {
        let mut total_bytes = 0;
        let mut fitting: usize = 0;
        for kept in self.pages.iter_mut().rev().take(KEPT_PAGES) {
            if Arc::ptr_eq(&kept.shared, page) {
                kept.bytes += bytes;
            }
            total_bytes += kept.bytes;
            if total_bytes > KEPT_BYTES {
                break;
            }
            fitting += 1;
        }
        let excess = self.pages.len().saturating_sub(fitting.max(1));
        self.pages.drain(..excess);
        assert!(self.pages.len() <= KEPT_PAGES, "the fan-out keeps {} pages", self.pages.len());
    }
}

impl Subscription {
    /// Returns the records at the start of `range`, or `None` if the follower must read them by
    /// itself.
    ///
    /// It looks among the kept pages, and waits for two reads at most. The first goes on after the
    /// newest page, where other followers may be. The second begins at this follower's own place.
    pub(crate) async fn page(
        &self,
        range: &Range,
        bounds: &StreamBounds,
        format: PageFormat,
    ) -> Option<Encoded> {
        let Start::Seq(seq) = range.start else { return None };
        // `reads` counts the reads that this call has waited for.
        for reads in 0..=READS_MAX {
            // A kept page may have outlived its stream or its records.
            let is_stream_gone = bounds.changes.has_changed().is_err();
            let visible = bounds.changes.borrow().visible(range.isolation);
            if is_stream_gone || !visible.contains(&seq) {
                return None;
            }
            let mut reading = {
                let mut state = lock(&self.fanout.state);
                if let Some(page) = state.find(&self.key, seq) {
                    drop(state);
                    return self.encode(&page, seq, range, format);
                }
                let feed = state.feeds.get_mut(&self.key).expect("it has this follower");
                let is_alone = feed.followers == 1;
                let is_far_from_end = visible.end - seq > PAGE_RECORDS;
                let is_behind_feed = feed.next_seq.is_some_and(|next_seq| seq < next_seq);
                if reads == READS_MAX || is_alone || is_far_from_end || is_behind_feed {
                    return None;
                }
                let from = if reads == 0 { feed.next_seq.unwrap_or(seq) } else { seq };
                self.start_read(feed, from)
            };
            // Nothing is sent on this channel: it closes when the read is done.
            let _ = reading.changed().await;
        }
        None
    }

    /// Starts a read unless one runs. It is a task, because a follower whose client stalls is not
    /// polled.
    fn start_read(&self, feed: &mut Feed, from: u64) -> watch::Receiver<()> {
        if let Some(reading) = &feed.reading {
            return reading.clone();
        }
        let interval = PAUSE_EACH.saturating_mul(feed.followers).min(PAUSE_MAX);
        let pause = match feed.caught_up {
            Some(at) => interval.saturating_sub(at.elapsed()),
            None => Duration::ZERO,
        };
        let (done, reading) = watch::channel(());
        tokio::spawn(Arc::clone(&self.fanout).read(self.key.clone(), from, pause, done));
        feed.reading = Some(reading.clone());
        reading
    }

    /// Returns the part of a page from `seq` on, unless that is inside a batch.
    fn encode(
        &self,
        shared: &Arc<SharedPage>,
        seq: u64,
        range: &Range,
        format: PageFormat,
    ) -> Option<Encoded> {
        if shared.is_wanted_whole(seq, range) {
            let body = self.encode_once(shared, format);
            return Some(Encoded { body, page: shared.page.empty(), size: shared.size });
        }
        let part = shared.page.part(seq, range)?;
        let page = part.empty();
        let size = part.size();
        Some(Encoded { page, body: (format.encode)(part).into(), size })
    }

    /// Returns a whole page in a format. The first follower that asks encodes it for all.
    fn encode_once(&self, shared: &Arc<SharedPage>, format: PageFormat) -> Bytes {
        let mut encodings = lock(&shared.encodings);
        if let Some((_, body)) = encodings.iter().find(|(name, _)| *name == format.name) {
            return body.clone();
        }
        let page = &shared.page;
        let copy =
            Page { records: page.records.clone(), batches: page.batches.clone(), ..page.empty() };
        let body = Bytes::from((format.encode)(copy).into_boxed_slice());
        lock(&self.fanout.state).count(shared, body.len());
        encodings.push((format.name, body.clone()));
        body
    }
}

impl SharedPage {
    /// Returns whether a follower at `seq`, with the limits of `range`, gets all of this page.
    fn is_wanted_whole(&self, seq: u64, range: &Range) -> bool {
        let (count, bytes) = self.size;
        // The record that reaches the limit of bytes still belongs to a page.
        let last_bytes = self.page.records.last().map_or(0, |last| last.bytes() as u64);
        seq <= self.seqs.start && count <= range.limit && bytes - last_bytes < range.bytes_max
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = lock(&self.fanout.state);
        let feed = state.feeds.get_mut(&self.key).expect("it has this follower");
        feed.followers -= 1;
        if feed.followers > 0 {
            return;
        }
        let may_have_pages = feed.next_seq.is_some();
        state.feeds.remove(&self.key);
        if may_have_pages {
            state.pages.retain(|kept| kept.shared.key != self.key);
        }
    }
}

#[cfg(test)]
mod tests;
