//! Tests of followers, each for `default` and for a named stream. The driver is a stand-in.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use tercet_client::{ApiError, Reason};
use tercet_streams::Ends;
use tokio::sync::mpsc;

use super::*;
use crate::command::{Condition, DriverCommand, NodeProgress};
use crate::config::Limits;
use crate::service::Context;

const NAMES: [&str; 2] = ["default", "orders"];
const VALUE_BYTES: usize = 1000;

thread_local! {
    /// How many records this test has encoded.
    static ENCODED: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// Has a line with the number of each record.
const LINES: PageFormat = PageFormat {
    name: "lines",
    encode: |page| {
        ENCODED.set(ENCODED.get() + page.records.len());
        page.records.iter().flat_map(|record| format!("{}\n", record.seq).into_bytes()).collect()
    },
};

/// A node whose streams grow when the test says so.
struct Node {
    context: Context,
    condition: watch::Sender<Condition>,
    driver: Arc<Driver>,
    name: Name,
}

struct Driver {
    /// The records of the stream; `None` after it was deleted.
    seqs: Mutex<Option<watch::Sender<Ends>>>,
    /// How many records were read, for all clients together.
    read: AtomicU64,
    is_damaged: AtomicBool,
}

impl Driver {
    fn answer(&self, command: DriverCommand) {
        let known = lock(&self.seqs);
        if let DriverCommand::Bounds { streams, reply } = command {
            let bounds = known.as_ref().map(|known| StreamBounds {
                stream_id: u64::from(!streams[0].is_default()),
                ends: *known.borrow(),
                changes: known.subscribe(),
            });
            return drop(reply.send(Ok(vec![bounds])));
        }
        let DriverCommand::Read { range, reply, .. } = command else {
            panic!("{command:?} is no read")
        };
        let fail = |reason| Err(ApiError::new(reason, "no"));
        reply.send(match known.as_ref().map(|known| known.borrow().visible(range.isolation)) {
            None => fail(Reason::NotFound),
            Some(_) if self.is_damaged.load(Relaxed) => fail(Reason::Overloaded),
            Some(seqs) if matches!(range.start, Start::Seq(seq) if seq < seqs.start) => {
                fail(Reason::Trimmed)
            }
            Some(seqs) => {
                let page = Page::of_stand_in(&range, seqs.end, |_| vec![0; VALUE_BYTES].into());
                self.read.fetch_add(page.records.len() as u64, Relaxed);
                Ok(page)
            }
        });
    }
}

impl Node {
    fn new(name: &str) -> Self {
        let (commands, mut inbox) = mpsc::unbounded_channel();
        let mut node = NodeHandle::of_stand_in(commands, watch::channel(NodeProgress::default()).1);
        let condition = watch::Sender::new(node.condition.borrow().clone());
        node.shared_mut().condition = condition.subscribe();
        let seqs = Some(watch::Sender::new(Ends::new(1..1, None))).into();
        let driver = Arc::new(Driver { seqs, read: 0.into(), is_damaged: false.into() });
        let answering = Arc::clone(&driver);
        tokio::spawn(async move {
            while let Some(command) = inbox.recv().await {
                answering.answer(command);
            }
        });
        let context = Context::new(node, Limits::default());
        Self { context, condition, driver, name: name.parse().unwrap() }
    }

    fn change(&self, change: impl FnOnce(&mut std::ops::Range<u64>)) {
        lock(&self.driver.seqs).as_ref().unwrap().send_modify(|ends| {
            let mut seqs = ends.visible(Isolation::Committed);
            change(&mut seqs);
            *ends = Ends::new(seqs, None);
        });
    }

    fn append(&self, count: u64) {
        self.change(|seqs| seqs.end += count);
    }

    /// Returns how many records were read and encoded since the last call.
    fn work(&self) -> (u64, usize) {
        (self.driver.read.swap(0, Relaxed), ENCODED.take())
    }

    fn kept(&self) -> Vec<usize> {
        lock(&self.context.fanout.state).pages.iter().map(|kept| kept.bytes).collect()
    }

    async fn follow(&self, from: u64) -> Follower {
        self.follow_as(&self.name, from, (0, 0), LINES).await
    }

    async fn follow_as(
        &self,
        name: &Name,
        from: u64,
        limits: (u64, u64),
        format: PageFormat,
    ) -> Follower {
        let source = ReadSource { name: name.clone(), id: None };
        let cursor = Cursor::new(self.context.node.clone(), source, Start::Seq(from));
        let cursor = cursor.with_limits(limits.0, limits.1);
        let (first, rest) =
            cursor.into_pages(&self.context, Mode::local(), true, format).await.unwrap();
        let first = (!first.records.is_empty()).then(|| Ok((format.encode)(first).into()));
        Follower { pages: stream::iter(first).chain(rest).boxed(), next_seq: from }
    }

    /// Returns two followers that have got record 2 from a shared page.
    async fn pair(&self) -> [Follower; 2] {
        let mut pair = [self.follow(1).await, self.follow(1).await];
        self.append(2);
        until(&mut pair, 3).await;
        pair
    }
}

struct Follower {
    pages: BoxStream<'static, Result<Bytes, ApiError>>,
    next_seq: u64,
}

impl Follower {
    /// Returns the length of the next page, and checks that no record is missing or repeated.
    async fn next(&mut self) -> Option<Result<u64, Reason>> {
        let before = self.next_seq;
        Some(self.pages.next().await?.map_err(|error| error.reason).map(|page| {
            for line in str::from_utf8(&page).unwrap().lines() {
                assert_eq!(line.parse(), Ok(self.next_seq));
                self.next_seq += 1;
            }
            assert!(self.next_seq > before, "a follower gets no empty page");
            self.next_seq - before
        }))
    }

    async fn until(&mut self, next_seq: u64) {
        while self.next_seq < next_seq {
            self.next().await.expect("more is to come").expect("no error");
        }
    }

    async fn fails(&mut self, reason: Reason) {
        assert_eq!(self.next().await, Some(Err(reason)));
        assert_eq!(self.next().await, None);
    }
}

async fn until(followers: &mut [Follower], next_seq: u64) {
    futures_util::future::join_all(followers.iter_mut().map(|it| it.until(next_seq))).await;
}

#[tokio::test]
async fn all_who_follow_are_served_by_one_read() {
    for node in NAMES.map(Node::new) {
        node.append(10);
        // Some begin at the end, some before it, and one at a record that does not exist yet.
        let mut followers = Vec::new();
        for from in [11, 11, 11, 11, 5, 5, 14] {
            followers.push(node.follow(from).await);
        }
        node.work();
        node.append(6);
        until(&mut followers, 17).await;
        assert_eq!(node.work(), (6, 6 + 3));
        let other = PageFormat { name: "other", ..LINES };
        followers.push(node.follow_as(&node.name, 17, (0, 0), other).await);
        node.append(1000);
        until(&mut followers, 1017).await;
        assert_eq!(node.work(), (1000, 2 * 1000));
    }
}

#[tokio::test]
async fn a_shared_page_is_cut_to_the_limits_of_a_follower() {
    for node in NAMES.map(Node::new) {
        let mut few = node.follow_as(&node.name, 1, (3, 0), LINES).await;
        let mut short = node.follow_as(&node.name, 1, (0, 2 * VALUE_BYTES as u64), LINES).await;
        node.append(5);
        assert_eq!([few.next().await, few.next().await], [Some(Ok(3)), None]);
        for length in [2, 2, 1] {
            assert_eq!(short.next().await, Some(Ok(length)));
        }
        assert_eq!(node.work().0, 5);
    }
}

#[tokio::test]
async fn nothing_is_read_or_kept_where_nobody_follows() {
    for node in NAMES.map(Node::new) {
        let pair = node.pair().await;
        assert_eq!(node.kept().len(), 1);
        drop(pair);
        node.work();
        for _ in 0..100 {
            node.append(1);
            tokio::task::yield_now().await;
        }
        assert_eq!((node.work(), node.kept()), ((0, 0), vec![]));
        assert!(lock(&node.context.fanout.state).feeds.is_empty());
        let mut alone = node.follow(3).await;
        node.append(1);
        alone.until(104).await;
        assert!(node.kept().is_empty());
    }
}

#[tokio::test]
async fn who_does_not_read_holds_up_nobody_and_costs_nothing() {
    for node in NAMES.map(Node::new) {
        let [mut quick, mut slow] = node.pair().await;
        // The slow one starts the read of a page, and is not polled again.
        node.append(100);
        assert!(slow.next().now_or_never().is_none());
        for _ in 0..200 {
            node.append(100);
            quick.until(quick.next_seq + 100).await;
        }
        let kept = node.kept();
        assert!(kept.iter().sum::<usize>() <= KEPT_BYTES && kept.len() > 1, "{kept:?}");
        let end = 3 + 201 * 100;
        let mut both = [quick, slow];
        until(&mut both, end).await;
        node.work();
        node.append(10);
        until(&mut both, end + 10).await;
        assert_eq!(node.work(), (10, 10));
    }
}

#[tokio::test]
async fn streams_share_the_limits_and_no_pages() {
    let (node, mut followers) = (Node::new("default"), Vec::new());
    for name in [NAMES, NAMES].concat() {
        followers.push(node.follow_as(&name.parse().unwrap(), 1, (0, 0), LINES).await);
    }
    for count in [1; KEPT_PAGES].into_iter().chain([200; 20]) {
        node.append(count);
        let end = followers[0].next_seq + count;
        until(&mut followers, end).await;
        assert_eq!(node.work().0, 2 * count);
        assert!(node.kept().len() <= KEPT_PAGES && node.kept().iter().sum::<usize>() <= KEPT_BYTES);
    }
}

#[tokio::test]
async fn an_error_is_told_to_all() {
    for node in NAMES.map(Node::new) {
        let (pair, mut late) = (node.pair().await, node.follow(3).await);
        node.driver.is_damaged.store(true, Relaxed);
        node.append(1);
        for mut follower in pair {
            follower.fails(Reason::Overloaded).await;
        }
        node.driver.is_damaged.store(false, Relaxed);
        let mut again = node.follow(3).await;
        node.append(1);
        again.until(5).await;
        late.until(5).await;
    }
}

#[tokio::test]
async fn a_kept_page_does_not_hide_why_a_follower_must_end() {
    let ends: [(fn(&Node), _); 4] = [
        (|node| node.change(|seqs| seqs.start = 4), Reason::Trimmed),
        (|node| *lock(&node.driver.seqs) = None, Reason::NotFound),
        (|node| node.condition.send_modify(|it| it.generation = 2), Reason::WrongCluster),
        (|node| node.condition.send_modify(|it| it.is_stopping = true), Reason::NoLeader),
    ];
    for (end, reason) in ends {
        for node in NAMES.map(Node::new) {
            let [mut quick, mut slow] = node.pair().await;
            node.append(1);
            quick.until(4).await;
            assert!(quick.next().now_or_never().is_none());
            end(&node);
            slow.fails(reason).await;
            if reason == Reason::Trimmed {
                node.append(1);
                quick.until(5).await;
            } else {
                quick.fails(reason).await;
            }
        }
    }
}
