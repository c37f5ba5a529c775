//! Trims, retention and compaction spare unfinished jobs and live keys, and a backlog does not fill the disks.

use std::ops::Range;

use tercet_streams::{
    Acquisition, Compaction, ConsumerName, Holder, Need, NewRecord, QueueAction, QueueSettings,
    Verdict,
};

use super::*;

const WORKER: Holder = Holder::of_lease(2);
const NO_LIMIT: Retention = Retention { age: None, bytes: None, records: None };
const ONE_SECOND: Retention = Retention { age: Some(Duration::from_secs(1)), ..NO_LIMIT };

/// Each queue has the name of its topic.
fn queue_of(topic: &str) -> ConsumerName {
    topic.parse().unwrap()
}

fn step(topic: &str, action: QueueAction) -> Operation {
    on(topic, Action::Queue(queue_of(topic), Box::new(action)))
}

fn accept(topic: &str, seqs: Range<u64>) -> Operation {
    step(topic, QueueAction::Acknowledge(WORKER, vec![(seqs, Verdict::Accept)]))
}

fn trim(stream: &str, to: TrimTo) -> Operation {
    on(stream, Action::Trim(to))
}

fn needed(stream: &str, need: Need, first_seq: u64) -> Result<Vec<u64>, SubmitError> {
    Err(refusal(stream, StreamRefusal::StillNeeded { need, first_seq }))
}

fn backlog(topic: &str) -> SubmitError {
    refusal(topic, StreamRefusal::Backlog(queue_of(topic)))
}

impl Cluster {
    fn create_queue(&mut self, topic: &str) {
        let settings = [(QueueSettings::TOPIC, topic), (QueueSettings::LEASE, "3600000")];
        let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        let create = QueueAction::Create(settings.into(), Vec::new());
        self.ask(vec![Operation::of_queue(&queue_of(topic), create)]).unwrap();
    }

    fn acquire(&mut self, topic: &str, window: Range<u64>) {
        let present = [window.clone()].into();
        let request = Acquisition { holder: WORKER, limit: 10_000, lease: None, window, present };
        self.ask(vec![step(topic, QueueAction::Acquire(request))]).unwrap();
    }

    /// Returns the first record of a stream, after retention has had its time.
    fn first_kept(&mut self, stream: &str) -> u64 {
        run_ms(&mut self.world, 3_000);
        self.world.replica(node(1)).unwrap().stream(&name(stream)).unwrap().first_seq
    }

    /// Returns a cluster whose topic `jobs` is compacted within a second.
    fn with_compacted_jobs(config: WorldConfig) -> Self {
        let settings = [(Compaction::POLICY, "compact"), ("max.compaction.lag.ms", "500")];
        let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
        let mut cluster = Self::with_streams(config, &["other"]);
        cluster.ask(vec![on("jobs", Action::CreateWith(NO_LIMIT, settings.into()))]).unwrap();
        cluster
    }

    /// Appends a batch of values for the one key of `jobs`.
    fn replace_value(&mut self, count: usize, bytes: usize) -> Result<(), SubmitError> {
        let record = NewRecord { key: Some("k".into()), ..Bytes::from(vec![0; bytes]).into() };
        let records = vec![record; count];
        self.ask(vec![on("jobs", Action::Append { records, expect_next: None })])?;
        run_ms(&mut self.world, 20);
        Ok(())
    }

    /// Returns the numbers of the records in `jobs`, after compaction has had its time.
    fn records_left(&mut self) -> Vec<u64> {
        run_ms(&mut self.world, 10_000);
        let reading = Reading::of(name("jobs"), None, Start::First, usize::MAX, usize::MAX);
        let page = self.world.replica(node(1)).unwrap().read_page(reading).unwrap();
        page.records.iter().map(|record| record.seq).collect()
    }

    /// Appends large records until one is refused. Returns the refusal, and the number of the next record.
    fn write_until_refused(&mut self, stream: &str) -> (SubmitError, u64) {
        let refused = (0..5_000).find_map(|_| self.try_write(stream, LARGE).err());
        (refused.expect("the disks are small"), self.written[stream].len() as u64 + 1)
    }
}

#[test]
fn a_trim_stops_at_the_first_unfinished_job() {
    for stream in ["jobs", "default"] {
        let mut cluster = Cluster::new(config(70));
        cluster.create_queue(stream);
        cluster.write(stream, 20, 10);
        let jobs = || Need::Jobs(queue_of(stream));
        assert_eq!(cluster.ask(vec![trim(stream, TrimTo::Keep(5))]), needed(stream, jobs(), 1));

        cluster.acquire(stream, 1..11);
        cluster.ask(vec![accept(stream, 1..4), accept(stream, 5..11)]).unwrap();
        for to in [TrimTo::Before(5), TrimTo::Keep(0), TrimTo::OlderThan(Duration::ZERO)] {
            assert_eq!(cluster.ask(vec![trim(stream, to)]), needed(stream, jobs(), 4));
        }
        assert_eq!(cluster.ask(vec![trim(stream, TrimTo::Before(4))]), Ok(vec![4]));

        // Job 4 stays held, and needs its record no longer.
        assert_eq!(cluster.ask(vec![accepting_loss(trim(stream, TrimTo::Before(5)))]), Ok(vec![5]));
        assert_eq!(cluster.ask(vec![trim(stream, TrimTo::Keep(0))]), needed(stream, jobs(), 11));
    }
}

#[test]
fn a_topic_that_is_only_compacted_keeps_its_keys() {
    let mut cluster = Cluster::new(config(71));
    let policy = |text: &str| vec![(Compaction::POLICY.to_owned(), Some(text.to_owned()))];
    let record = NewRecord { key: Some("k".into()), ..Bytes::from("v").into() };
    for topic in ["a", "b"] {
        let records = vec![record.clone(); 3];
        let create = on(topic, Action::CreateWith(NO_LIMIT, policy("compact")));
        cluster
            .ask(vec![create, on(topic, Action::Append { records, expect_next: None })])
            .unwrap();
    }
    let limit = |topic| on(topic, Action::Configure(ONE_SECOND));
    for request in [trim("a", TrimTo::Keep(2)), limit("a")] {
        assert_eq!(cluster.ask(vec![request]), needed("a", Need::Keys, 1));
    }
    assert_eq!(cluster.ask(vec![trim("a", TrimTo::Keep(3))]), Ok(vec![1]));
    assert_eq!(cluster.first_kept("a"), 1);

    cluster.ask(vec![accepting_loss(limit("a"))]).unwrap();
    cluster.ask(vec![limit("b"), on("b", Action::Settings(policy("compact,delete")))]).unwrap();
    assert_eq!(["a", "b"].map(|topic| cluster.first_kept(topic)), [4, 4]);
}

#[test]
fn each_limit_waits_for_unfinished_jobs() {
    let by_size = Retention { bytes: Some(1_000), ..NO_LIMIT };
    let by_number = Retention { records: Some(2), ..NO_LIMIT };
    let cases =
        [("jobs", ONE_SECOND), ("jobs", by_size), ("jobs", by_number), ("default", by_number)];
    for (stream, retention) in cases {
        let mut cluster = Cluster::new(WorldConfig { retention, ..config(72) });
        cluster.ask(vec![on("jobs", Action::Create(retention))]).unwrap();
        cluster.create_queue(stream);
        cluster.write(stream, 20, 100);
        assert_eq!(cluster.first_kept(stream), 1, "{retention:?}");
        assert!(cluster.cleaning().backlog.is_some_and(|backlog| !backlog.is_held));

        cluster.acquire(stream, 1..21);
        cluster.ask(vec![accept(stream, 1..7), accept(stream, 8..21)]).unwrap();
        assert_eq!(cluster.first_kept(stream), 7, "{retention:?}");
        cluster.ask(vec![accept(stream, 7..8)]).unwrap();
        assert!(cluster.first_kept(stream) >= 19, "{retention:?}");
        assert_eq!(cluster.cleaning().backlog, None);
    }
}

#[test]
fn a_pass_waits_for_unfinished_jobs() {
    let mut cluster = Cluster::with_compacted_jobs(config(77));
    cluster.create_queue("jobs");
    for count in [2, 3, 2] {
        cluster.replace_value(count, 10).unwrap();
    }
    assert_eq!(cluster.records_left(), [1, 2, 3, 4, 5, 6, 7]);

    // Job 4 is in the middle of its batch, which stays whole.
    cluster.acquire("jobs", 1..8);
    cluster.ask(vec![accept("jobs", 1..4), accept("jobs", 5..8)]).unwrap();
    cluster.ask(vec![on("jobs", Action::Compact)]).unwrap();
    assert_eq!(cluster.records_left(), [2, 3, 4, 5, 6, 7]);
    cluster.ask(vec![accept("jobs", 4..5)]).unwrap();
    assert_eq!(cluster.records_left(), [7]);
}

#[test]
fn a_pass_waits_for_a_job_that_earlier_passes_have_kept() {
    let mut cluster = Cluster::with_compacted_jobs(config(78));
    cluster.replace_value(3, 10).unwrap();
    assert_eq!(cluster.records_left(), [3]);
    cluster.create_queue("jobs");
    cluster.replace_value(2, 10).unwrap();
    assert_eq!(cluster.records_left(), [3, 4, 5]);
}

#[test]
fn a_compacted_topic_with_a_backlog_holds_back_its_writers() {
    let mut cluster = Cluster::with_compacted_jobs(config(79));
    cluster.create_queue("jobs");
    cluster.limit_disks(12 << 20);
    let mut next_seq = 1;
    let refused = loop {
        match cluster.replace_value(1, LARGE) {
            Ok(()) => next_seq += 1,
            Err(why) => break why,
        }
    };
    assert_eq!(refused, backlog("jobs"));
    cluster.write("other", 50, LARGE);

    cluster.acquire("jobs", 1..next_seq);
    cluster.ask(vec![accept("jobs", 1..next_seq)]).unwrap();
    assert_eq!(cluster.records_left(), [next_seq - 1]);
    assert_eq!(cluster.cleaning().backlog, None);
    cluster.replace_value(1, LARGE).unwrap();
}

#[test]
fn retention_overtakes_a_share_group_of_kafka() {
    let mut cluster = Cluster::with_streams(config(73), &["jobs"]);
    cluster.write("jobs", 5, 10);
    cluster.ask(vec![step("jobs", QueueAction::Create(Vec::new(), vec![(1, 1)]))]).unwrap();
    cluster.ask(vec![on("jobs", Action::Configure(ONE_SECOND))]).unwrap();
    assert_eq!(cluster.first_kept("jobs"), 6);
}

#[test]
fn a_limit_of_records_counts_no_holes() {
    let mut cluster = Cluster::new(config(74));
    cluster
        .ask(vec![on("t", Action::Create(Retention { records: Some(10), ..NO_LIMIT }))])
        .unwrap();
    cluster.write("t", 5, 10);
    let producer = cluster.producer("p");
    cluster.run_all(producer.write_all("t", &vec![Bytes::from("x").into(); 20]));
    assert_eq!(cluster.first_kept("t"), 1, "the transaction is open");
    cluster.run_all(producer.end(false));
    assert_eq!(cluster.first_kept("t"), 1, "it is aborted");

    let mut first_after = |count| {
        cluster.ask(vec![append("t", "x".into(), None); count]).unwrap();
        cluster.first_kept("t")
    };
    // The numbers from 6 to 26 are holes.
    assert_eq!([7, 2, 2].map(&mut first_after), [3, 5, 28]);
}

#[test]
fn a_backlog_holds_back_its_own_writers_until_jobs_are_finished() {
    let mut cluster = Cluster::with_streams(config(75), &["other"]);
    cluster.ask(vec![on("jobs", Action::Create(ONE_SECOND))]).unwrap();
    cluster.create_queue("jobs");
    cluster.limit_disks(12 << 20);
    let (refused, next_seq) = cluster.write_until_refused("jobs");
    assert_eq!(refused, backlog("jobs"));
    cluster.write("other", 50, LARGE);

    cluster.restart();
    assert_eq!(cluster.first_kept("jobs"), 1);
    assert_eq!(cluster.try_write("jobs", 1), Err(backlog("jobs")), "the next leader holds it, too");
    assert!(cluster.cleaning().backlog.is_some_and(|backlog| backlog.is_held));

    cluster.acquire("jobs", 1..next_seq);
    cluster.ask(vec![accept("jobs", 1..next_seq)]).unwrap();
    assert_eq!(cluster.first_kept("jobs"), next_seq);
    cluster.write("jobs", 50, LARGE);
}

#[test]
fn unfinished_jobs_do_not_fill_the_disks_before_their_limit_is_due() {
    let mut cluster = Cluster::with_streams(config(80), &["results"]);
    let week = Retention { age: Some(Duration::from_hours(7 * 24)), ..NO_LIMIT };
    cluster.ask(vec![on("jobs", Action::Create(week))]).unwrap();
    cluster.create_queue("jobs");
    cluster.limit_disks(12 << 20);
    let (refused, next_seq) = cluster.write_until_refused("jobs");
    assert_eq!(refused, backlog("jobs"));

    cluster.acquire("jobs", 1..next_seq);
    cluster.ask(vec![append("results", "x".into(), None), accept("jobs", 1..next_seq)]).unwrap();
    assert_eq!(cluster.first_kept("jobs"), 1);
    cluster.write("jobs", 5, LARGE);
}

/// The workers write their results to their own topic, which is the shortest chain of queues.
#[test]
fn results_pass_the_hold_within_an_allowance() {
    for (result_bytes, all_pass) in [(LARGE, true), (5 * LARGE, false)] {
        let mut cluster = Cluster::with_streams(config(76), &["other"]);
        cluster.ask(vec![on("jobs", Action::Create(ONE_SECOND))]).unwrap();
        cluster.create_queue("jobs");
        cluster.limit_disks(12 << 20);
        let (_, next_seq) = cluster.write_until_refused("jobs");
        cluster.acquire("jobs", 1..next_seq);
        let mut finish = |seq| {
            let result = append("jobs", vec![0; result_bytes].into(), None);
            let answer = cluster.ask(vec![result, accept("jobs", seq..seq + 1)]);
            run_ms(&mut cluster.world, 20);
            answer.err().map(|why| (seq, why))
        };
        match (1..next_seq).find_map(&mut finish) {
            None => assert!(all_pass),
            Some((seq, why)) => {
                assert!(!all_pass && seq > 5 && why == backlog("jobs"), "{seq} {why:?}");
            }
        }
        cluster.write("other", 20, LARGE);
    }
}
