//! Nothing expires early when a node leads whose clock has counted more time than the log.

use tercet_replica::{Command, Request};
use tercet_streams::{
    Catalog, Compaction, NewRecord, ProducerConnection, ProducerEpoch, TransactionRequest,
    TransactionStep,
};

use super::*;

const LIMIT: Duration = Duration::from_secs(20);
const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Cluster {
    fn transact(&mut self, id: &str, step: TransactionStep) -> Vec<u64> {
        self.run_all([Request::new(Command::Transaction(TransactionRequest {
            id: id.into(),
            step,
        }))])
    }

    fn hand_over(&mut self, to: NodeId) {
        let leader = await_leader(&mut self.world);
        self.world.transfer(leader, Some(to));
        run_ms(&mut self.world, 1_000);
        assert_eq!(await_leader(&mut self.world), to);
    }

    /// Returns whether a retry of a new request is recognised, when the closure is called.
    fn remembers(&mut self, label: RequestId) -> impl Fn(&mut Self) -> bool + use<> {
        let request = Request::with_label(label, vec![append("kept", "v".into(), None)]);
        let first = self.run_all([request.clone()]);
        move |cluster| cluster.run_all([request.clone()]) == first
    }
}

fn batch_of(producer: u64) -> RequestId {
    RequestId::Unlisted(Unlisted::Batch(Sequence { producer, epoch: 0, first: 0 }))
}

/// Stores one of each thing that expires, and lets `next` lead.
fn check_all_expire_in_time(mut cluster: Cluster, next: NodeId) {
    let settings = [(Compaction::POLICY, "compact"), (Compaction::TOMBSTONE_RETENTION, "20000")];
    let settings = settings.map(|(name, value)| (name.to_owned(), Some(value.to_owned())));
    let tombstone = |key: &'static str| NewRecord { key: Some(key.into()), ..NewRecord::default() };
    let (group, note) = ("g".parse().unwrap(), String::new());
    let commit =
        Action::Commit { group, generation: None, next_seq: Some(1), note, leader_epoch: None };
    let operations = vec![
        on("aging", Action::Create(Retention { age: Some(LIMIT), ..Retention::default() })),
        append("aging", "v".into(), None),
        on("aging", commit),
        on("table", Action::CreateWith(Retention::default(), settings.into())),
        on(
            "table",
            Action::Append { records: vec![tombstone("a"), tombstone("b")], expect_next: None },
        ),
    ];
    cluster.ask(operations).unwrap();
    cluster.ask(vec![on("table", Action::Compact)]).unwrap();
    for (new_producer, id) in [(1, "open"), (2, "idle")] {
        cluster.transact(id, TransactionStep::Init { timeout: LIMIT, new_producer, holds: None });
    }
    let over = ProducerConnection { id: 1, opened_at: u64::MAX };
    cluster.transact("open", TransactionStep::Add(ProducerEpoch::new(1, 0), over, Vec::new()));
    let has_key = cluster.remembers(RequestId::Key("k".into()));
    let has_producer = cluster.remembers(batch_of(3));
    run_ms(&mut cluster.world, 2_000);
    cluster.hand_over(next);

    let left_after = |cluster: &mut Cluster, ms| {
        run_ms(&mut cluster.world, ms);
        // Keys and producers are forgotten only when others come.
        drop(cluster.remembers(batch_of(ms)));
        let replica = cluster.world.replica(next).unwrap();
        let records = |stream| replica.stream(&name(stream)).unwrap().records();
        let has = |look: fn(&Catalog) -> bool| replica.inspect(look).unwrap();
        let all = [
            ("record", records("aging") == 1),
            ("tombstone", records("table") == 2),
            ("offset", has(|catalog| catalog.consumer("g").is_some())),
            ("transaction", has(|catalog| catalog.open_transactions().count() == 1)),
            ("id", has(|catalog| catalog.transactions().count() == 2)),
            ("key", has_key(cluster)),
            ("producer", has_producer(cluster)),
        ];
        Vec::from_iter(all.into_iter().filter_map(|(what, is_left)| is_left.then_some(what)))
            .join(" ")
    };
    assert_eq!(
        left_after(&mut cluster, 16_000),
        "record tombstone offset transaction id key producer"
    );
    assert_eq!(left_after(&mut cluster, 6_000), "id key producer");
    assert_eq!(left_after(&mut cluster, 570_000), "id key producer");
    assert_eq!(left_after(&mut cluster, 10_000), "id producer");
}

fn cluster() -> Cluster {
    let mut cluster = Cluster::new(WorldConfig { group_retention: Some(LIMIT), ..config(60) });
    cluster.write("kept", 1, 1);
    cluster
}

#[test]
fn the_survivor_of_a_long_outage_deletes_nothing_early() {
    let mut cluster = cluster();
    let survivor = cluster.follower();
    let others = Vec::from_iter(cluster.world.node_ids().into_iter().filter(|id| *id != survivor));
    cluster.world.pause(survivor);
    others.iter().for_each(|id| cluster.world.crash(*id, CrashSurvival::All));
    run_ms(&mut cluster.world, 8 * DAY_MS);
    others.iter().for_each(|id| start(&mut cluster.world, *id));
    await_leader(&mut cluster.world);
    cluster.world.resume(survivor);
    check_all_expire_in_time(cluster, survivor);
}

#[test]
fn a_follower_whose_clock_was_fast_deletes_nothing_early() {
    let mut cluster = cluster();
    let fast = cluster.follower();
    cluster.world.set_clock_rate(fast, 1_500);
    run_ms(&mut cluster.world, 60_000);
    cluster.world.set_clock_rate(fast, 1_000);
    check_all_expire_in_time(cluster, fast);
}

/// Otherwise it would begin at 0, and the repair of the entry would add the whole age of the log.
#[test]
fn a_node_whose_last_entry_is_corrupt_has_the_time_of_the_entry_before() {
    let mut cluster = cluster();
    run_ms(&mut cluster.world, 60_000);
    cluster.write("kept", 1, 1);
    // A deletion brings checkpoints, after which a start needs only the last entry.
    let last = "the record in the last entry";
    cluster.ask(vec![on("kept", Action::Delete), append("new", last.into(), None)]).unwrap();
    run_ms(&mut cluster.world, 120_000);
    cluster.corrupt(last.as_bytes());
    let world = &mut cluster.world;
    world.crash(node(1), CrashSurvival::All);
    start(world, node(1));
    assert_eq!(world.status(node(1)).unwrap().faulty.len(), 1);
    assert_eq!(world.replica(node(1)).unwrap().log_ms(world.local(node(1))) / 10_000, 6);
}
