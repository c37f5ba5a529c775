//! A commit of offsets that the log refuses costs about as much as one that it takes.

use tercet_kafka::Code;
use tercet_kafka::groups::{CommittedOffset, MemberId, Membership};
use tercet_kafka::host::{OffsetChange, OffsetPurpose};
use tercet_sim::broker::{Anonymous, Broker, Step};

use super::*;

/// The result of a commit.
struct Outcome {
    failed: BTreeMap<Name, Code>,
    /// The operations that the log had to judge.
    operations: usize,
}

fn partition(number: u32) -> Name {
    name("t").partition(number).unwrap()
}

/// Returns an offset for each of the first partitions of `t`.
fn offsets(count: u32, offset: i64) -> BTreeMap<Name, CommittedOffset> {
    let committed = CommittedOffset { offset: Some(offset), ..CommittedOffset::default() };
    (0..count).map(|number| (partition(number), committed.clone())).collect()
}

impl Cluster {
    /// Starts one node with the topic `t`.
    fn with_topic(count: u32) -> Self {
        let mut world = World::new(WorldConfig::new(1, 1));
        start(&mut world, node(1));
        let mut cluster = Self { world, written: BTreeMap::new(), keys: 0 };
        let create = Action::Partition { count, create: Some(Retention::default()) };
        cluster.ask(vec![on("t", create)]).unwrap();
        cluster
    }

    fn commit_offsets(&mut self, group: &str, offsets: BTreeMap<Name, CommittedOffset>) -> Outcome {
        let leader = await_leader(&mut self.world);
        let mut broker = Broker::start(&self.world, leader, Duration::ZERO);
        let of =
            Membership { group: group.to_owned(), generation: -1, member: MemberId::default() };
        let change = OffsetChange::new(group.parse().unwrap(), OffsetPurpose::Commit(of), offsets);
        let mut response =
            broker.request(|host| async move { host.change_offsets(&Anonymous, change).await });
        let mut operations = 0;
        loop {
            let mut count = |_: &World, step: Step<'_>| {
                if let Step::Submits(request) = step {
                    operations += request.operations().len();
                }
                Ok(())
            };
            broker.act(&mut self.world, &mut count).unwrap();
            if let Some(failed) = response.try_recv().unwrap() {
                return Outcome { failed: failed.unwrap(), operations };
            }
            run_ms(&mut self.world, 1);
        }
    }

    /// Checks that exactly those of the first partitions have an offset whose commit has not failed.
    fn check_stored(&mut self, group: &str, count: u32, offset: u64, outcome: &Outcome) {
        assert!(run_until(&mut self.world, 5_000, converged));
        let replica = self.world.replica(node(1)).unwrap();
        for stream in (0..count).map(partition) {
            let next_seq = replica
                .inspect(|catalog| {
                    Some(catalog.consumer(group)?.position(stream.as_str())?.next_seq)
                })
                .unwrap();
            let has_failed = outcome.failed.contains_key(&stream);
            assert_eq!(next_seq == Some(offset + 1), !has_failed, "{stream}");
        }
    }

    /// Leaves less room in the table of offsets than a consumer with a name of 1,000 bytes takes.
    fn fill_offsets(&mut self) {
        for width in [30_000, 1000] {
            let store = |number: usize| {
                let action = Action::Position {
                    consumer: format!("{number:0width$}").parse().unwrap(),
                    next_seq: Some(1),
                    expect_seq: None,
                    note: String::new(),
                    purged_seq: None,
                };
                self.ask(vec![on("t", action)]).err()
            };
            let refused = (0..1000).find_map(store);
            assert_eq!(refused, Some(refusal("t", StreamRefusal::TooManyPositions)));
        }
    }
}

#[test]
fn a_full_table_refuses_the_new_offsets_at_once_and_moves_the_others() {
    let mut cluster = Cluster::with_topic(1000);
    let first = cluster.commit_offsets("old", offsets(200, 1));
    assert_eq!((first.failed.len(), first.operations), (0, 200));
    cluster.fill_offsets();

    for (group, stored) in [("new", 0), ("old", 200)] {
        let outcome = cluster.commit_offsets(group, offsets(1000, 2));
        assert!(outcome.operations <= 1000 + stored as usize, "{} operations", outcome.operations);
        assert!(outcome.failed.len() > 600);
        assert!(outcome.failed.values().all(|code| *code == Code::InvalidCommitOffsetSize));
        assert!((0..stored).all(|number| !outcome.failed.contains_key(&partition(number))));
        cluster.check_stored(group, 1000, 2, &outcome);
    }
}
