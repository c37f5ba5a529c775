//! Sends new records to the clients that follow the log. They are read and encoded once for all
//! clients.
//!
//! ```text
//!   progress ─► read new records ─► pages ─► each client takes the bytes from its position on
//!                      ▲              │
//!                      └──── pause ◄──┘   longer with more clients; more records arrive meanwhile
//! ```
//! The latest pages are kept, within a budget. A client that falls behind them reads by itself
//! until it has caught up, and delays no other client. Nothing is read while no client follows the
//! log.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use prost::Message as _;
use tercet_client::v1;
use tercet_replica::Record;
use tokio::sync::{Notify, watch};

use super::cursor::page_range;
use super::handle::NodeHandle;
use crate::command::read::Page;

/// The most bytes of pages that are kept. One page is always kept.
const KEPT_BYTES: usize = 2 << 20;
/// After reading about this many new bytes, the clients are notified even if there are more.
const ROUND_BYTES: usize = 1 << 20;
/// How long the next round is delayed for each client. Waking a client and writing to its socket
/// takes a tenth of this. With many clients, each gets more records at a time, and submits are
/// served in between.
const PAUSE_EACH: Duration = Duration::from_micros(200);
/// The longest delay of a round.
const PAUSE_MAX: Duration = Duration::from_millis(50);

/// The position up to which clients can read.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TailPosition {
    /// The sequence number after the last record that was announced.
    pub(crate) next_seq: u64,
    /// Whether the node is shutting down.
    pub(crate) stopping: bool,
}

/// Consecutive records, encoded as the message in which they are sent.
#[derive(Debug)]
struct EncodedPage {
    /// The sequence number of the first record.
    from_seq: u64,
    /// The offset of each record in `message`.
    offsets: Vec<u32>,
    message: Bytes,
}

impl EncodedPage {
    /// Encodes a page. Returns `None` if it has no records.
    ///
    /// In protobuf, a repeated field may be split into any number of pieces. Each record is encoded
    /// as a piece of its own, so that a message may begin with any of them.
    fn new(page: Page) -> Option<Self> {
        let Page { records, next_seq, .. } = page;
        let from_seq = records.first()?.seq;
        let mut message = BytesMut::new();
        let mut offsets = Vec::with_capacity(records.len());
        for Record { seq, value } in records.into_iter().map(Record::from) {
            offsets.push(u32::try_from(message.len()).expect("a page has few bytes"));
            let record = vec![v1::Record { seq, value }];
            v1::ReadResponse::new(record, 0).encode(&mut message).expect("the buffer grows");
        }
        let end = v1::ReadResponse::new(Vec::new(), next_seq);
        end.encode(&mut message).expect("the buffer grows");
        Some(Self { from_seq, offsets, message: message.freeze() })
    }

    fn next_seq(&self) -> u64 {
        self.from_seq + self.offsets.len() as u64
    }

    /// Returns the message from this record on, if the page has the record.
    fn from(&self, seq: u64) -> Option<Bytes> {
        let at = usize::try_from(seq.checked_sub(self.from_seq)?).ok()?;
        let offset = usize::try_from(*self.offsets.get(at)?).ok()?;
        Some(self.message.slice(offset..))
    }
}

/// The latest pages, without gaps between them.
#[derive(Debug, Default)]
struct RecentPages {
    pages: VecDeque<EncodedPage>,
    bytes: usize,
}

impl RecentPages {
    fn push(&mut self, page: EncodedPage) {
        self.bytes += page.message.len();
        self.pages.push_back(page);
        while self.bytes > KEPT_BYTES && self.pages.len() > 1 {
            let oldest = self.pages.pop_front().expect("there are two");
            self.bytes -= oldest.message.len();
        }
    }

    /// Returns the message that begins with this record, and the sequence number after it.
    fn from(&self, seq: u64) -> Option<(Bytes, u64)> {
        self.pages.iter().rev().find_map(|page| Some((page.from(seq)?, page.next_seq())))
    }
}

/// The source of new records for all clients of this node that follow the log.
#[derive(Debug)]
pub(crate) struct TailBroadcaster {
    /// The pages that were read last.
    kept: Mutex<RecentPages>,
    /// The position that is announced to the clients.
    head: watch::Sender<TailPosition>,
    /// Notified when a client begins to follow the log.
    joined: Notify,
}

impl TailBroadcaster {
    /// Starts a task that reads new records until the node stops.
    pub(crate) fn start(node: NodeHandle) -> Arc<Self> {
        let feed = Arc::new(Self {
            kept: Mutex::default(),
            head: watch::Sender::new(TailPosition::default()),
            joined: Notify::new(),
        });
        tokio::spawn(Arc::clone(&feed).run(node));
        feed
    }

    /// Adds a client. The receiver reports each new position.
    pub(crate) fn join(&self) -> watch::Receiver<TailPosition> {
        let head = self.head.subscribe();
        self.joined.notify_one();
        head
    }

    /// Returns the message that begins with this record, and the sequence number after it. Returns
    /// `None` if the record is not in memory.
    pub(crate) fn page(&self, seq: u64) -> Option<(Bytes, u64)> {
        self.kept().from(seq)
    }

    fn kept(&self) -> MutexGuard<'_, RecentPages> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn run(self: Arc<Self>, node: NodeHandle) {
        let mut progress = node.progress();
        let (mut next_seq, mut generation) = (0, 0);
        loop {
            if self.head.receiver_count() == 0 {
                *self.kept() = RecentPages::default();
                next_seq = 0;
                self.joined.notified().await;
            }
            let now = *progress.borrow_and_update();
            if now.stopping {
                self.head.send_replace(TailPosition { next_seq, stopping: true });
                return;
            }
            let present = node.condition.borrow().generation;
            if std::mem::replace(&mut generation, present) != present {
                // The pages are of another log.
                *self.kept() = RecentPages::default();
                next_seq = 0;
            }
            if next_seq != 0 && next_seq < now.next_seq {
                next_seq = match self.read(&node, next_seq, now.next_seq).await {
                    Some(next_seq) => next_seq,
                    // The read failed. Announce the records anyway: each client reads by itself and
                    // gets the error.
                    None => now.next_seq,
                };
                self.tell(next_seq);
                self.pause().await;
            } else if next_seq == 0 {
                // The clients that have joined read everything before this position by themselves.
                next_seq = now.next_seq;
                self.tell(next_seq);
            }
            if next_seq >= now.next_seq && progress.changed().await.is_err() {
                self.head.send_replace(TailPosition { next_seq, stopping: true });
                return;
            }
        }
    }

    /// Reads new records up to `end`, or fewer if they are long, and returns the position after
    /// them. If they cannot be read, drops all pages and returns `None`.
    async fn read(&self, node: &NodeHandle, mut from: u64, end: u64) -> Option<u64> {
        let mut bytes = 0;
        while from < end && bytes < ROUND_BYTES {
            let page = node.read_local(page_range(from, u64::MAX, 0)).await.ok();
            let Some(page) = page.and_then(EncodedPage::new) else {
                *self.kept() = RecentPages::default();
                return None;
            };
            bytes += page.message.len();
            from = page.next_seq();
            self.kept().push(page);
        }
        Some(from)
    }

    fn tell(&self, next_seq: u64) {
        self.head.send_replace(TailPosition { next_seq, stopping: false });
    }

    /// Waits before the next round, so that more records arrive for it.
    async fn pause(&self) {
        let followers = u32::try_from(self.head.receiver_count()).unwrap_or(u32::MAX);
        let pause = PAUSE_EACH.saturating_mul(followers).min(PAUSE_MAX);
        // Timers have a resolution of a millisecond, so a few clients are not delayed at all.
        if pause >= Duration::from_millis(1) {
            tokio::time::sleep(pause).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

    use tercet_client::{ApiError, Reason};
    use tercet_replica::Start;
    use tokio::sync::mpsc;
    use tokio_stream::StreamExt as _;
    use tonic::{Request, Status};

    use super::*;
    use crate::command::Command;
    use crate::command::read::Range;
    use crate::command::state::Progress;
    use crate::config::Limits;
    use crate::grpc::log::LogService;
    use crate::service::Context;
    use crate::service::intake::Intake;

    /// The length of each value.
    const VALUE_BYTES: usize = 1000;

    /// A node whose log grows when the test says so.
    struct Log {
        service: LogService,
        progress: watch::Sender<Progress>,
        owner: Arc<Owner>,
    }

    /// The stand-in for the node's driver.
    #[derive(Default)]
    struct Owner {
        /// How many records were read from the log, for all clients together.
        read: AtomicU64,
        is_damaged: AtomicBool,
        /// The records before this one are trimmed.
        first_seq: AtomicU64,
    }

    fn value(seq: u64) -> Vec<u8> {
        format!("{seq:0VALUE_BYTES$}").into_bytes()
    }

    impl Owner {
        fn read(&self, range: &Range, next_seq: u64) -> Result<Page, ApiError> {
            if self.is_damaged.load(Ordering::Relaxed) {
                return Err(ApiError::new(Reason::Overloaded, "an entry is damaged"));
            }
            if matches!(range.start, Start::Seq(seq) if seq < self.first_seq.load(Ordering::Relaxed))
            {
                return Err(ApiError::new(Reason::Trimmed, "the record is trimmed"));
            }
            let page = Page::of_stand_in(range, next_seq, |seq| value(seq).into());
            self.read.fetch_add(page.records.len() as u64, Ordering::Relaxed);
            Ok(page)
        }
    }

    impl Log {
        /// Creates a log without records.
        fn new() -> Self {
            let (commands, mut inbox) = mpsc::unbounded_channel();
            let progress = watch::Sender::new(Progress { next_seq: 1, ..Progress::default() });
            let node = NodeHandle::of_stand_in(commands, progress.subscribe());
            let (owner, seen) = (Arc::<Owner>::default(), progress.subscribe());
            let reads = Arc::clone(&owner);
            tokio::spawn(async move {
                while let Some(command) = inbox.recv().await {
                    let Command::Read { range, reply, .. } = command else {
                        panic!("{command:?} is no read");
                    };
                    reply.send(reads.read(&range, seen.borrow().next_seq));
                }
            });
            let intake = Arc::new(Intake::new(Limits::default()));
            let context = Context::new(node, intake);
            Self { service: LogService::new(context), progress, owner }
        }

        fn append(&self, count: u64) {
            self.progress.send_modify(|progress| progress.next_seq += count);
        }

        async fn follow(&self, from_seq: u64, limit: u64) -> Follower {
            let request = v1::ReadRequest {
                from_seq,
                limit,
                follow: true,
                consistency: v1::Consistency::Local.into(),
                ..v1::ReadRequest::default()
            };
            let answers = self.service.read(Request::new(request)).await.expect("a stream");
            Follower { answers, next_seq: from_seq }
        }
    }

    struct Follower {
        answers: crate::grpc::BoxStream<v1::ReadResponse>,
        next_seq: u64,
    }

    impl Follower {
        /// Reads the next message as a client would, and checks that no record is missing or
        /// repeated.
        async fn next(&mut self) -> Option<Result<(), Status>> {
            let message = match self.answers.next().await? {
                Ok(answer) => answer.encode_to_vec(),
                Err(status) => return Some(Err(status)),
            };
            let answer = v1::ReadResponse::decode(&message[..]).expect("it is one");
            assert!(!answer.records.is_empty(), "a follower is told nothing of none");
            for record in answer.records {
                assert_eq!((record.seq, record.value), (self.next_seq, value(record.seq).into()));
                self.next_seq += 1;
            }
            assert!(answer.next_seq >= self.next_seq);
            Some(Ok(()))
        }

        async fn until(&mut self, next_seq: u64) {
            while self.next_seq < next_seq {
                self.next().await.expect("more is to come").expect("no error");
            }
        }
    }

    #[tokio::test]
    async fn all_who_follow_are_served_by_one_read() {
        let log = Log::new();
        log.append(10);
        // Some begin at the end of the log, some before it, and one at a record that does not exist
        // yet.
        let mut followers = Vec::new();
        for from in [11, 11, 11, 11, 5, 5, 14] {
            followers.push(log.follow(from, 0).await);
        }
        for follower in &mut followers[4..6] {
            follower.until(11).await;
        }
        let before = log.owner.read.load(Ordering::Relaxed);
        log.append(6);
        for follower in &mut followers {
            follower.until(17).await;
        }
        log.append(1000);
        for follower in &mut followers {
            follower.until(1017).await;
        }
        assert_eq!(log.owner.read.load(Ordering::Relaxed) - before, 1006);
        // A client with a limit gets exactly that many records.
        let mut some = log.follow(1016, 3).await;
        log.append(5);
        while some.next().await.is_some() {}
        assert_eq!(some.next_seq, 1019);
    }

    #[tokio::test]
    async fn nothing_is_read_where_nobody_follows() {
        let log = Log::new();
        let mut follower = log.follow(1, 0).await;
        log.append(3);
        follower.until(4).await;
        drop(follower);
        // The broadcaster may have waited for these records. After them it notices that no client
        // is left.
        log.append(3);
        for _ in 0..100 {
            log.append(1);
            tokio::task::yield_now().await;
        }
        assert!(log.owner.read.load(Ordering::Relaxed) <= 3);
        let mut another = log.follow(4, 0).await;
        another.until(107).await;
    }

    #[tokio::test]
    async fn who_does_not_read_holds_up_nobody_and_costs_nothing() {
        const COUNT: u64 = 20_000;
        let log = Log::new();
        let (mut quick, mut slow) = (log.follow(1, 0).await, log.follow(1, 0).await);
        log.append(1);
        quick.until(2).await;
        slow.until(2).await;
        for next_seq in (0..COUNT).step_by(100).skip(1) {
            log.append(100);
            quick.until(next_seq + 2).await;
        }
        let feed = &log.service.as_ref().feed;
        let (bytes, pages) = {
            let kept = feed.kept();
            let sum = kept.pages.iter().map(|page| page.message.len()).sum::<usize>();
            assert_eq!(kept.bytes, sum);
            (kept.bytes, kept.pages.len())
        };
        assert!(bytes <= KEPT_BYTES && pages > 1, "{bytes} bytes in {pages} pages");
        assert!(feed.page(2).is_none(), "what the slow one needs is not kept");
        // The slow client reads by itself until it has caught up.
        let end = quick.next_seq;
        slow.until(end).await;
        let before = log.owner.read.load(Ordering::Relaxed);
        log.append(10);
        quick.until(end + 10).await;
        slow.until(end + 10).await;
        assert_eq!(log.owner.read.load(Ordering::Relaxed) - before, 10);
    }

    #[tokio::test]
    async fn an_error_is_told_to_all() {
        let log = Log::new();
        let mut followers = [log.follow(1, 0).await, log.follow(1, 0).await];
        log.append(1);
        for follower in &mut followers {
            follower.until(2).await;
        }
        log.owner.is_damaged.store(true, Ordering::Relaxed);
        log.append(1);
        for follower in &mut followers {
            let error = follower.next().await.expect("an answer").expect_err("an error");
            assert!(error.message().contains("damaged"), "{error}");
            assert!(follower.next().await.is_none(), "the error is the last");
        }
        // The entry is repaired. A client that connects again can continue.
        log.owner.is_damaged.store(false, Ordering::Relaxed);
        let mut again = log.follow(2, 0).await;
        log.append(1);
        again.until(4).await;
    }

    #[tokio::test]
    async fn a_stream_that_a_trim_overtakes_ends_without_a_gap() {
        let log = Log::new();
        let (mut quick, mut slow) = (log.follow(1, 0).await, log.follow(1, 0).await);
        log.append(1);
        slow.until(2).await;
        for next_seq in (102..20_000).step_by(100) {
            log.append(100);
            quick.until(next_seq).await;
        }
        let end = quick.next_seq;
        log.owner.first_seq.store(end, Ordering::Relaxed);
        let error = loop {
            if let Err(error) = slow.next().await.expect("an answer") {
                break error;
            }
            assert!(slow.next_seq < end, "not all pages are kept");
        };
        assert!(error.message().contains("trimmed"), "{error}");
        assert!(slow.next().await.is_none(), "the error is the last");
        log.append(1);
        quick.until(end + 1).await;
    }

    #[tokio::test]
    async fn all_end_when_the_node_stops() {
        let log = Log::new();
        let mut followers = [log.follow(1, 0).await, log.follow(1, 0).await];
        log.append(1);
        for follower in &mut followers {
            follower.until(2).await;
        }
        log.progress.send_modify(|progress| progress.stopping = true);
        for follower in &mut followers {
            assert!(matches!(follower.next().await, Some(Err(_))));
        }
        // A stream that begins later fails at once.
        assert!(matches!(log.follow(2, 0).await.next().await, Some(Err(_))));
    }
}
