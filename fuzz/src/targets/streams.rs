//! A log with the entries of streams, as a backup or a peer could bring it.
//!
//! An input is consecutive entries, whose lengths and checksums are corrected. If the first one is a trim,
//! the log begins after it.

use std::time::Duration;

use bytes::Bytes;
use tercet_raft::{NodeId, Time};
use tercet_replica::{
    Replica, ReplicaConfig, Request, RestoreError, Restoring, VERSION_MAX, first_seq_after,
};
use tercet_streams::{
    Acquisition, Action, Header, Holder, Name, NewRecord, Operation, QueueAction, Reading,
    RecordBatch, RecordPage, Retention, Start, TrimTo, Verdict,
};
use tercet_wal::{Entry, MemDisk, Wal, WalOptions};

use super::{KIB, MIB, no_words};
use crate::Target;
use crate::bytes_of::mend_entries;

pub(super) const ENTRIES: Target = Target {
    name: "stream_entries",
    about: "a log with streams: refused, or a node starts from it, reads its streams and takes an append",
    run,
    seeds,
    words: no_words,
    bytes_max: 16 * KIB,
    memory_max: 32 * MIB,
};

const OPTIONS: WalOptions =
    WalOptions { segment_bytes: 16 << 10, log_id: 0, reserve_bytes: 0, tail_bytes: 0 };

/// A cluster of one node.
struct Node {
    replica: Replica<MemDisk>,
    now: Time,
    requests: u128,
}

impl Node {
    fn start(disk: MemDisk) -> Self {
        let node = NodeId::new(1).expect("a slot");
        let config = ReplicaConfig {
            wal: OPTIONS,
            ..ReplicaConfig::new(node, vec![node], "fuzz".to_owned())
        };
        let replica =
            Replica::open(disk, config, None, &mut || 9, Time(0)).expect("the disk is well");
        let mut node = Self { replica, now: Time(0), requests: 0 };
        (0..3).for_each(|_| node.settle());
        node
    }

    /// Lets some time pass, and does all that is due.
    fn settle(&mut self) {
        self.now = self.now.after(Duration::from_millis(300));
        self.replica.tick(self.now).expect("the disk is well");
        for _ in 0..2 {
            self.replica.flush(self.now).expect("the disk is well");
            self.replica.run_jobs(self.now).expect("the disk is well");
        }
        while self.replica.poll_effect().is_some() {}
    }

    fn submit(&mut self, operation: Operation) {
        self.requests += 1;
        let request = Request::with_label(self.requests.into(), vec![operation]);
        self.replica.request(self.now, 1000, vec![(1, request)]).expect("the disk is well");
        self.settle();
    }

    fn change(&mut self, stream: &str, action: Action) {
        self.submit(Operation::new(stream.parse().expect("a name"), action));
    }

    /// Fills the stream `b` until the log is cleaned, and deletes it.
    fn clean(&mut self) {
        for _ in 0..200 {
            if self.replica.cleaning().relocated_bytes > 0 {
                break;
            }
            self.change("b", append(Bytes::from(vec![b'x'; 4 * KIB]).into()));
        }
        self.change("b", Action::Delete);
        (0..10).for_each(|_| self.settle());
    }
}

fn append(record: NewRecord) -> Action {
    Action::Append { records: vec![record], expect_next: None }
}

fn run(input: &[u8]) {
    let mut bytes = input.to_vec();
    mend_entries(&mut bytes, 64);
    let disk = MemDisk::new();
    match restore(&disk, bytes.into()) {
        Ok(()) => {}
        Err(RestoreError::Entry(_)) => return,
        Err(error) => panic!("the disk is well, but: {error}"),
    }
    let mut node = Node::start(disk);
    let names: Vec<Name> =
        node.replica.streams("").into_iter().flatten().map(|info| info.name).take(4).collect();
    for name in names {
        for start in [Start::First, Start::Since(1000), Start::Last(1)] {
            let page = node.replica.read_page(Reading::of(name.clone(), None, start, 100, MIB));
            let Ok(RecordPage { records, compacted_seq, .. }) = page else { continue };
            assert!(
                records.is_sorted_by(
                    |a, b| a.seq + 1 == b.seq || a.seq < b.seq && b.seq <= compacted_seq
                ),
                "only compaction leaves holes"
            );
        }
        node.change(name.as_str(), Action::Compact);
        node.change(name.as_str(), append(NewRecord::default()));
        node.change(name.as_str(), Action::Trim(TrimTo::Keep(1)));
    }
}

fn restore(disk: &MemDisk, mut frames: Bytes) -> Result<(), RestoreError> {
    let mut log = Restoring::begin(disk.clone(), OPTIONS)?;
    let mut entries = std::iter::from_fn(|| Entry::split_first(&mut frames).ok()).peekable();
    if let Some(head) = entries.next_if(|entry| first_seq_after(entry).is_some()) {
        log.begin_after(&head)?;
    }
    entries.try_for_each(|entry| log.append(entry))?;
    log.finish(1, 2, VERSION_MAX).map(drop)
}

/// Returns the head and the entries of a directory.
fn log_of(disk: &MemDisk) -> Vec<u8> {
    let (wal, _) =
        Wal::open(&mut disk.after_crash(tercet_wal::CrashSurvival::All), OPTIONS).expect("a log");
    let read = |index| wal.read(index, index, 0).expect("the disk is well").remove(0).frame;
    let head = wal.head().map(|head| head.content.clone());
    head.into_iter().chain((wal.first_index()..=wal.last_index()).map(read)).flatten().collect()
}

fn seeds() -> Vec<Vec<u8>> {
    let disk = MemDisk::new();
    let mut node = Node::start(disk.clone());
    let bytes = |text: &'static str| Some(Bytes::from(text));
    let headers = vec![
        Header { name: "h".to_owned(), value: bytes("v") },
        Header { name: "h".to_owned(), value: None },
    ];
    node.submit(Operation::of_values(vec!["plain".into()], None));
    node.change(
        "a",
        append(NewRecord {
            value: bytes("1"),
            key: bytes("k"),
            headers: headers.into(),
            time_ms: Some(7),
        }),
    );
    node.submit(Operation::of_values(vec!["default".into()], None));
    node.change("b", Action::Create(Retention { records: Some(1), ..Retention::default() }));
    let consumer = "c".parse().expect("a name");
    node.change(
        "a",
        Action::Position {
            consumer,
            next_seq: Some(2),
            expect_seq: None,
            note: "n".to_owned(),
            purged_seq: None,
        },
    );
    let young = log_of(&disk);
    node.clean();
    [young, log_of(&disk), compacted()].into_iter().chain(queued()).collect()
}

/// Returns a log with each change of a queue, and then one whose head has its jobs.
fn queued() -> [Vec<u8>; 2] {
    let disk = MemDisk::new();
    let mut node = Node::start(disk.clone());
    (0..5).for_each(|_| node.change("a", append(NewRecord::default())));
    let (holder, present) = (Holder::of_lease(0), [1..3, 3..6].into());
    let verdicts = [Verdict::Accept, Verdict::Reject, Verdict::Release(None)];
    let letters = (tercet_streams::QueueSettings::DEAD_LETTERS.to_owned(), Some("a".to_owned()));
    for step in [
        QueueAction::Create(vec![letters], vec![(1, 1)]),
        QueueAction::Acquire(Acquisition { holder, limit: 4, lease: None, window: 1..6, present }),
        QueueAction::Acknowledge(holder, (1..4).map(|seq| seq..seq + 1).zip(verdicts).collect()),
        QueueAction::Retried(1..2, 1),
        QueueAction::ReviveFrom(1, tercet_streams::LetterPlace { stream_id: 1, seq: 2 }),
    ] {
        node.change("a", Action::Queue("q".parse().expect("a name"), step.into()));
    }
    let pending = node.replica.inspect(|catalog| Some(catalog.queue("q")?.partition(1).pending()));
    assert_eq!(pending.ok(), Some(Some(4)));
    let young = log_of(&disk);
    node.change("b", Action::Create(Retention { records: Some(1), ..Retention::default() }));
    node.clean();
    [young, log_of(&disk)]
}

/// Returns a log with a base, a tombstone, and batches of a producer with and without compression.
fn compacted() -> Vec<u8> {
    let disk = MemDisk::new();
    let mut node = Node::start(disk.clone());
    let policy = ("cleanup.policy".to_owned(), Some("compact".to_owned()));
    node.change("t", Action::CreateWith(Retention::default(), vec![policy]));
    let record = |key: &'static str, value: Option<&'static str>| NewRecord {
        key: Some(key.into()),
        value: value.map(Bytes::from),
        time_ms: Some(7),
        ..NewRecord::default()
    };
    let records = [record("a", Some("1")), record("b", None), record("a", Some("2"))];
    for is_compressed in [false, true] {
        let batch = Box::new(RecordBatch::of(&records, is_compressed));
        node.change("t", Action::Produce { batch, sent_bytes: 0 });
    }
    node.change("t", Action::Compact);
    (0..10).for_each(|_| node.settle());
    let page = node.replica.read_page(Reading::of(
        "t".parse().expect("a name"),
        None,
        Start::First,
        9,
        MIB,
    ));
    assert_eq!(page.expect("the disk is well").records.len(), 2);
    log_of(&disk)
}
