//! Clients cannot take the space or the time that compaction needs.

use super::*;

const KEYS: u64 = 500;
const TABLE_BYTES: u64 = KEYS * VALUE_BYTES as u64;

impl Cluster {
    /// Gives 25 keys new values, without a pause.
    fn load(&mut self, number: u64) -> Result<(), SubmitError> {
        self.ask_unnamed(new_values(number))
    }
}

fn new_values(number: u64) -> Vec<Operation> {
    let record = |at: u64| NewRecord {
        key: Some(((number * 25 + at) % KEYS).to_string().into()),
        ..Bytes::from("v".repeat(VALUE_BYTES)).into()
    };
    vec![on("t", Action::Append { records: (0..25).map(record).collect(), expect_next: None })]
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
        cluster.limit_disks(spare);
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

/// The lag lets the table fill the disks, and commits then take all that they may.
#[test]
fn a_cluster_whose_latest_records_fit_takes_records_again_by_itself() {
    for (seed, is_leader_full) in [(62, true), (63, false)] {
        let mut cluster = Cluster::with_table(config(seed), &[]);
        (0..KEYS / 25).for_each(|number| cluster.load(number).unwrap());
        cluster.compact();
        let lag = vec![(Compaction::MIN_LAG.to_owned(), Some("120000".to_owned()))];
        cluster.ask(vec![on("t", Action::Settings(lag))]).unwrap();
        cluster.limit_followers(6 * TABLE_BYTES, is_leader_full);
        for _ in 0..3 {
            assert!((0..1_000).any(|number| cluster.load(number) == Err(SubmitError::DiskFull)));
            run_ms(&mut cluster.world, 5_000);
        }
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
    cluster.ask(vec![on("t", Action::Trim(TrimTo::Before(3)))]).unwrap();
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
        sent.extend(cluster.world.submit_all(
            leader,
            vec![Submit {
                operations: new_values(number),
                ..World::request(RequestId::Unlisted(Unlisted::Unnamed), Vec::new())
            }],
        ));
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
