//! Clients cannot take the space or the time that compaction needs.

use super::*;

const KEYS: u64 = 500;
const TABLE_BYTES: u64 = KEYS * VALUE_BYTES as u64;

impl Cluster {
    fn load_until_refused(&mut self) {
        let refusal = (0..1_000).find_map(|number| {
            run_ms(&mut self.world, 20);
            self.load(number).err()
        });
        assert_eq!(refusal, Some(SubmitError::Outrun(name("t"))), "{:?}", self.cleaning());
    }

    /// Gives 25 keys new values, without a pause.
    fn load(&mut self, number: u64) -> Result<(), SubmitError> {
        self.ask_unnamed(new_values(number))
    }
}

fn records(number: u64) -> Vec<NewRecord> {
    let record = |at: u64| NewRecord {
        key: Some(((number * 25 + at) % KEYS).to_string().into()),
        ..Bytes::from("v".repeat(VALUE_BYTES)).into()
    };
    (0..25).map(record).collect()
}

fn new_values(number: u64) -> Vec<Operation> {
    vec![on(
        "t",
        Action::Append { records: records(number).into_iter().collect(), expect_next: None },
    )]
}

#[test]
fn only_a_writer_that_outruns_compaction_is_slowed() {
    let small = share(0..120).map(|at| (61 + at, 1 << 20, 10 * TABLE_BYTES + at % 20 * 200_000));
    for (seed, segment_bytes, spare) in small.chain([(60, SEGMENT_BYTES, 1 << 30)]) {
        let mut cluster = Cluster::with_table(
            WorldConfig { job: Duration::from_millis(20), segment_bytes, ..config(seed) },
            &[],
        );
        cluster.write("other", 1, 10);
        cluster.limit_followers(spare, seed % 2 == 1);
        for number in 0..15 * KEYS / 25 {
            cluster.load(number).unwrap();
            let begun = cluster.world.now();
            cluster.write("other", 1, 10);
            assert!(
                cluster.world.now().since(begun) < Duration::from_millis(50),
                "{seed}: load {number}"
            );
            assert!(cluster.table().bytes < TABLE_BYTES * 7 / 2, "{seed}: load {number}");
        }
        cluster.compact();
        cluster.holds(14 * KEYS + 1..=15 * KEYS);
        cluster.check("other", 1);
    }
}

/// The lag lets the table grow. Another stream and commits then take all that they may.
#[test]
fn a_cluster_whose_latest_records_fit_takes_records_again_by_itself() {
    for (seed, is_leader_full) in [(62, true), (63, false)] {
        let mut cluster = Cluster::with_table(config(seed), &[]);
        (0..KEYS / 25).for_each(|number| cluster.load(number).unwrap());
        cluster.compact();
        let lag = vec![(Compaction::MIN_LAG.to_owned(), Some("120000".to_owned()))];
        cluster.ask(vec![on("t", Action::Settings(lag))]).unwrap();
        cluster.limit_followers(6 * TABLE_BYTES, is_leader_full);
        cluster.load_until_refused();
        cluster.fill("other");
        cluster.commit_until_refused("t");
        run_ms(&mut cluster.world, 240_000);
        cluster.write("other", 10, LARGE);
        assert!(cluster.table().bytes < 2 * TABLE_BYTES, "{seed}");
    }
}

#[test]
fn keys_beyond_the_map_take_one_pass_if_the_disk_has_room_for_them() {
    let config = WorldConfig { compaction_keys_max: Some(8), ..config(64) };
    let mut cluster = Cluster::with_table(config, &[]);
    [0..100, 20..40].into_iter().for_each(|keys| cluster.set(keys).unwrap());
    cluster.compact();
    cluster.ask(vec![accepting_loss(on("t", Action::Trim(TrimTo::Before(3))))]).unwrap();
    [10..30, 90..110, 95..100].into_iter().for_each(|keys| cluster.set(keys).unwrap());
    cluster.compact();
    cluster.holds((3..=10).chain(41..=90).chain(111..=145).chain(151..=165));
    assert_eq!(cluster.cleaning().passes, 2);
}

#[test]
fn a_writer_that_awaits_no_answers_is_refused_before_the_disk_is_full() {
    let config =
        WorldConfig { job: Duration::from_millis(100), segment_bytes: 1 << 20, ..config(65) };
    let mut cluster = Cluster::with_table(config, &[]);
    cluster.write("other", 1, 10);
    cluster.limit_disks(10 * TABLE_BYTES);
    let (leader, mut sent) = (await_leader(&mut cluster.world), Vec::new());
    for number in 0..30 * KEYS / 25 {
        sent.extend(cluster.world.submit_all(leader, vec![Request::of(new_values(number))]));
        cluster.write("other", 1, 10);
    }
    let mut refusals = Vec::from_iter(sent.into_iter().filter_map(|op| {
        match await_answer(&mut cluster.world, op) {
            Answer::Refused { why, .. } => Some(why),
            Answer::Submitted(_) | Answer::Read(_) | Answer::Unknown => None,
        }
    }));
    refusals.dedup();
    assert_eq!(refusals, [SubmitError::Outrun(name("t"))]);
    run_ms(&mut cluster.world, 60_000);
    cluster.load(0).unwrap();
    cluster.check("other", 1);
}

#[test]
fn an_open_transaction_does_not_let_a_new_table_take_the_room_for_its_first_pass() {
    for (seed, is_leader_full) in [(66, true), (67, false)] {
        let mut cluster = Cluster::with_table(config(seed), &[]);
        cluster.limit_followers(8 * TABLE_BYTES, is_leader_full);
        let open = cluster.producer("open");
        cluster.run_all(open.write_all("t", &records(0)));
        cluster.load_until_refused();
        // Otherwise it could never end, and so no pass could begin.
        cluster.run_all(open.write_all("t", &records(1)));
        cluster.write("other", 3, LARGE);
        cluster.fill("other");
        cluster.run_all(open.end(true));
        run_ms(&mut cluster.world, 60_000);
        assert_eq!(cluster.table().records(), KEYS, "{seed}: {:?}", cluster.obstacles());
        cluster.load(0).unwrap();
    }
}

#[test]
fn a_transaction_does_not_wait_for_the_passes_that_it_holds_back() {
    let mut cluster = Cluster::with_table(config(68), &[]);
    let names = Vec::from_iter((1..12).map(|number| format!("t:{number}")));
    cluster
        .ask(vec![on("t", Action::Partition { count: 12, create: Default::default() })])
        .unwrap();
    let producer = cluster.producer("p");
    for number in 0..15 {
        run_ms(&mut cluster.world, 100);
        let (begun, records) = (cluster.world.now(), records(number));
        // A pass looks at each partition, because its tail begins before the transaction.
        cluster.run_all(names.iter().flat_map(|it| producer.write_all(it, &records)));
        if number == 0 {
            cluster.run_all(producer.end(true));
        }
        assert!(cluster.world.now().since(begun) < Duration::from_millis(500), "round {number}");
    }
}
