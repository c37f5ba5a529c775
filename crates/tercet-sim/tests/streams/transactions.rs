//! Transactions in situations that the swarm reaches rarely or never: very many aborts, and recoveries.

use tercet_replica::{Command, Request};
use tercet_streams::{
    NewRecord, ProducerConnection, ProducerEpoch, RecordBatch, RecordPage, TRANSACTION_TIMEOUT_MAX,
    TransactionRequest, TransactionStep,
};

use super::*;

const OVER: ProducerConnection = ProducerConnection { id: 1, opened_at: u64::MAX };

/// A transactional producer.
#[derive(Clone, Copy)]
pub(super) struct Producer(&'static str, ProducerEpoch);

fn step(id: &str, step: TransactionStep) -> Request {
    Request::new(Command::Transaction(TransactionRequest { id: id.into(), step }))
}

impl Producer {
    fn write(self, stream: &str, value: impl Into<Bytes>) -> [Request; 2] {
        self.write_all(stream, &[NewRecord::from(value.into())])
    }

    pub(super) fn write_all(self, stream: &str, records: &[NewRecord]) -> [Request; 2] {
        let mut batch = Box::new(RecordBatch::of(records, false));
        batch.transaction = Some((self.0.into(), self.1));
        let append = Request::of([on(stream, Action::Produce { batch, sent_bytes: 0 })]);
        [step(self.0, TransactionStep::Add(self.1, OVER, vec![name(stream)])), append]
    }

    pub(super) fn end(self, commits: bool) -> [Request; 1] {
        [step(self.0, TransactionStep::End(self.1, OVER, commits))]
    }
}

impl Cluster {
    pub(super) fn with_streams(config: WorldConfig, streams: &[&str]) -> Self {
        let mut cluster = Self::new(config);
        let create = |stream: &&str| on(stream, Action::Create(Retention::default()));
        cluster.ask(streams.iter().map(create).collect()).unwrap();
        cluster
    }

    /// Sends requests without waiting in between, and returns the results of the last.
    pub(super) fn run_all(&mut self, requests: impl IntoIterator<Item = Request>) -> Vec<u64> {
        let leader = await_leader(&mut self.world);
        let ops = self.world.submit_all(leader, Vec::from_iter(requests));
        let results = ops.into_iter().map(|op| match await_answer(&mut self.world, op) {
            Answer::Submitted(done) => done.results,
            other @ (Answer::Refused { .. } | Answer::Unknown | Answer::Read(_)) => {
                panic!("{other:?}")
            }
        });
        results.fold(Vec::new(), |_, last| last)
    }

    pub(super) fn producer(&mut self, id: &'static str) -> Producer {
        self.keys += 1;
        let (timeout, new_producer) = (TRANSACTION_TIMEOUT_MAX, self.keys.try_into().unwrap());
        let results =
            self.run_all([step(id, TransactionStep::Init { timeout, new_producer, holds: None })]);
        Producer(id, ProducerEpoch::new(results[0], results[1].try_into().unwrap()))
    }

    fn read(&self, id: NodeId, stream: &str, start: Start, limit: usize) -> RecordPage {
        let reading = Reading::of(name(stream), None, start, limit, usize::MAX);
        self.world.replica(id).unwrap().read_page(reading).unwrap()
    }
}

fn texts(page: &RecordPage) -> Vec<String> {
    let text =
        |value: &Option<Bytes>| String::from_utf8_lossy(value.as_ref().unwrap()).into_owned();
    page.records.iter().map(|record| text(&record.value)).collect()
}

/// A read keeps only so many aborts in memory, and needs the last marker first.
#[test]
#[ignore = "run by cargo xtask test"]
fn a_long_transaction_among_very_many_aborts_is_read_rightly() {
    for commits in [true, false] {
        let mut cluster = Cluster::with_streams(config(50), &["s"]);
        let (long, short) = (cluster.producer("long"), cluster.producer("short"));
        let mut expected = Vec::new();
        for round in 0..100 {
            cluster.run_all(long.write("s", format!("long {round}")));
            let aborted = [&short.write("s", "aborted")[..], &short.end(false)].concat();
            cluster.run_all(std::iter::repeat_n(aborted, 100).flatten());
            cluster.run_all(
                [&short.write("s", format!("short {round}"))[..], &short.end(true)].concat(),
            );
            expected.extend(commits.then(|| format!("long {round}")));
            expected.push(format!("short {round}"));
        }
        cluster.run_all(long.end(commits));
        cluster.lose_derived_files();
        assert_eq!(texts(&cluster.read(node(1), "s", Start::First, usize::MAX)), expected);
        assert_eq!(
            texts(&cluster.read(node(2), "s", Start::Last(70), usize::MAX)),
            expected[expected.len() - 70..]
        );
    }
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_page_ends_within_a_very_large_abort_and_the_next_goes_on() {
    let mut cluster = Cluster::with_streams(WorldConfig::new(3, 51), &["s"]);
    let producer = cluster.producer("a");
    for _ in 0..1_500 {
        cluster.run_all(producer.write("s", vec![0; 25_000]));
    }
    cluster.run_all(
        [&producer.end(false)[..], &producer.write("s", "kept"), &producer.end(true)].concat(),
    );
    cluster.settle();
    let first = cluster.read(node(1), "s", Start::First, usize::MAX);
    assert!(first.records.is_empty() && (1_000..1_500).contains(&first.resume_seq), "{first:?}");
    assert_eq!(texts(&cluster.read(node(1), "s", Start::Seq(first.resume_seq), 9)), ["kept"]);
}

/// Returns whether the survivor has lost records.
fn recover_among_transactions(seed: u64) -> bool {
    const STREAMS: [&str; 2] = ["a", "b"];
    let (mut cluster, mut random) =
        (Cluster::with_streams(config(seed), &STREAMS), Random::new(seed));
    // The last one stays idle, so that no abort fences it.
    let producers = ["x", "y", "z", "idle"].map(|id| cluster.producer(id));
    let (survivor, leaves_at) = (cluster.follower(), random.below(15));
    let (mut open, mut committed) = ([const { Vec::new() }; 3], Vec::new());
    for round in 0..30 {
        if round == leaves_at {
            cluster.world.crash(survivor, CrashSurvival::All);
        }
        for (producer, open) in producers.iter().zip(&mut open) {
            let value = format!("{} {round} {}", producer.0, "x".repeat(500));
            cluster
                .run_all(STREAMS.iter().flat_map(|stream| producer.write(stream, value.clone())));
            open.push(value);
            if random.chance(30) {
                let commits = random.chance(50);
                cluster.run_all(producer.end(commits));
                committed.extend(std::mem::take(open).into_iter().filter(|_| commits));
            }
        }
        cluster.churn(1, &[]);
    }
    start(&mut cluster.world, survivor);
    let leader = await_leader(&mut cluster.world);
    // Only a survivor that has caught up keeps the transactional ids.
    let until = if seed % 3 == 2 { u64::MAX } else { cluster.base(leader) + 1 + random.below(100) };
    let until = until.min(cluster.world.status(leader).unwrap().last.index.0);
    let has_reached = |world: &World| world.status(survivor).unwrap().durable.0 >= until;
    assert!(run_until(&mut cluster.world, 10_000, has_reached));
    for id in cluster.world.node_ids() {
        cluster.world.crash(id, CrashSurvival::None);
        if id != survivor {
            wipe(&mut cluster.world, id, Wipe::Directory);
        }
    }
    let options = cluster.world.config().wal();
    let losses = survey(cluster.world.disk(survivor), options.clone()).unwrap().losses;
    recover(cluster.world.disk(survivor), options, Incarnation(0x5a1e << 64)).unwrap();
    cluster.world.node_ids().into_iter().for_each(|id| start(&mut cluster.world, id));
    cluster.settle();

    let read =
        |cluster: &Cluster, id| STREAMS.map(|it| cluster.read(id, it, Start::First, usize::MAX));
    let pages = read(&cluster, survivor);
    for page in &pages {
        assert_eq!(page.next_seq, page.appended_seq, "a transaction is still open");
        assert!(texts(page).iter().all(|it| committed.contains(it)), "an abort is lost");
    }
    let has_lost = losses.iter().any(|loss| STREAMS.contains(&loss.stream.as_str()));
    assert!(has_lost || texts(&pages[0]) == texts(&pages[1]), "a transaction is torn");

    let leader = await_leader(&mut cluster.world);
    for [add, _] in producers.map(|producer| producer.write("a", "")) {
        let op = cluster.world.submit_all(leader, vec![add])[0];
        let answer = await_answer(&mut cluster.world, op);
        assert!(matches!(answer, Answer::Refused { .. }), "a producer goes on: {answer:?}");
    }
    let producer = cluster.producer("x");
    for commits in [false, true] {
        cluster.run_all(
            [&producer.write("a", commits.to_string())[..], &producer.end(commits)].concat(),
        );
    }
    cluster.delete("busy");
    cluster.churn(20, &[]);
    cluster.lose_derived_files();
    let expected = [texts(&pages[0]), vec!["true".to_owned()]].concat();
    assert_eq!(texts(&read(&cluster, leader)[0]), expected);
    has_lost
}

#[test]
fn a_recovery_shows_no_record_that_was_not_committed() {
    let recovers = |seed: &u64| {
        eprintln!("seed {seed}");
        recover_among_transactions(*seed)
    };
    assert!(share(0..240).filter(recovers).count() > 0, "some survivors are incomplete");
}
