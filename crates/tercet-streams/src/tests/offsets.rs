//! Tests of offsets that wait in transactions, and of a name that a group shares with another consumer.

use std::time::Duration;

use super::groups::{commit, position, require_idle};
use super::transactions::OVER;
use super::*;

const SECOND: Duration = Duration::from_secs(1);
/// Kafka's offset -2 is stored as this number.
const EARLIEST: u64 = u64::MAX - 1;

impl Pair {
    fn with_streams() -> Self {
        let mut pair = Self::extended();
        for stream in ["a", "b"] {
            pair.run(stream, append(1, 0)).unwrap();
        }
        pair
    }

    /// Opens a transaction, unless one is open.
    fn begin(&mut self, id: &str) -> ProducerEpoch {
        let known = self.follower.transactions().find(|it| &*it.id == id);
        let by = known.map_or_else(|| self.init(id).unwrap(), |it| it.holder);
        self.transact(id, TransactionStep::Add(by, OVER, vec!["a".parse().unwrap()])).unwrap();
        by
    }

    /// Sends an offset of the group `g` in a transaction.
    fn send(&mut self, id: &str, stream: &str, next_seq: u64) {
        let (by, stream, note) = (self.begin(id), stream.parse().unwrap(), String::new());
        let offsets =
            vec![PendingOffset { stream, stream_id: None, next_seq, note, leader_epoch: None }];
        let offsets =
            PendingOffsets { opens: false, group: "g".parse().unwrap(), generation: None, offsets };
        self.transact(id, TransactionStep::Offsets(by, OVER, offsets)).unwrap();
    }

    fn end(&mut self, id: &str, commits: bool) {
        let by = self.begin(id);
        self.check();
        self.transact(id, TransactionStep::End(by, OVER, commits)).unwrap();
    }

    /// Returns the offsets of `g` in both streams.
    fn offsets(&self) -> [Option<u64>; 2] {
        self.check();
        let found = ["a", "b"].map(|stream| self.follower.consumer("g")?.position(stream));
        assert!(found.iter().flatten().all(|it| it.leader_epoch.is_none()));
        found.map(|it| Some(it?.next_seq))
    }
}

fn deletion() -> Action {
    let (consumer, note) = ("g".parse().unwrap(), String::new());
    Action::Position { consumer, next_seq: None, expect_seq: None, note, purged_seq: None }
}

#[test]
fn of_all_committed_offsets_the_one_that_was_sent_last_counts() {
    for seed in 0..40_u64 {
        let mut state = seed;
        let mut below = |bound: u64| {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            usize::try_from((state >> 33) % bound).unwrap()
        };
        // Each offset comes with the step that has sent it.
        let (mut pair, mut stored) = (Pair::with_streams(), [(0, None); 2]);
        let mut sent = [stored; 3];
        for step in 1..100 {
            let (by, at, seq) = (below(3), below(2), 1 + below(1000) as u64);
            let (id, stream) = (["t", "u", "v"][by], ["a", "b"][at]);
            match below(20) {
                0 => stored = pair.delete("g").map(|()| [(step, None); 2]).unwrap(),
                1 => stored[at] = pair.run(stream, deletion()).map(|_| (step, None)).unwrap(),
                2 => {
                    pair.run(stream, commit("g", None, seq, "")).unwrap();
                    stored[at] = (step, Some(seq));
                }
                draw @ 3..9 => {
                    let (own, commits) = (std::mem::take(&mut sent[by]), draw > 4);
                    pair.end(id, commits);
                    if commits {
                        stored = [0, 1].map(|at| stored[at].max(own[at]));
                    }
                }
                _ => {
                    pair.send(id, stream, seq);
                    sent[by][at] = (step, Some(seq));
                }
            }
            assert_eq!(pair.offsets(), stored.map(|it| it.1), "seed {seed}, step {step}");
        }
    }
}

#[test]
fn a_group_with_a_pending_offset_is_not_idle() {
    let mut pair = Pair::with_streams();
    pair.run("a", commit("g", None, 3, "")).unwrap();
    pair.send("t", "a", 5);
    pair.run("a", Action::Trim(TrimTo::Keep(0))).unwrap();
    pair.log_ms += 2000;
    assert!(!pair.sweep(Some(SECOND)));
    assert_eq!(pair.run("default", require_idle("g", 1, true)).err(), Some(StreamRefusal::NotIdle));
    pair.end("t", false);
    assert_eq!(pair.offsets(), [Some(3), None]);
    assert!(pair.sweep(Some(SECOND)));
}

#[test]
fn a_negative_offset_is_no_position() {
    let mut pair = Pair::with_streams();
    pair.run("a", commit("g", None, EARLIEST, "")).unwrap();
    assert_eq!(pair.offsets(), [Some(EARLIEST), None]);
    assert!(pair.follower.list("").all(|it| it.consumers.is_empty()));
    let (consumer, note) = ("g".parse().unwrap(), String::new());
    pair.run(
        "a",
        Action::Position {
            consumer,
            next_seq: Some(1),
            expect_seq: Some(0),
            note,
            purged_seq: None,
        },
    )
    .unwrap();
}

#[test]
fn an_idle_group_leaves_the_consumer_of_the_same_name() {
    for (is_swept, is_of_version_3) in [(true, false), (false, false), (true, true)] {
        let create = |stream: &str| Change::Create(stream.parse().unwrap(), Retention::default());
        let offset = Change::Offset("g".parse().unwrap(), Some(Offset::new(1, "", None, true)));
        let mut pair = match is_of_version_3 {
            true => Pair::of_version_3([(1, create("a")), (2, create("b")), (2, offset)]),
            false => Pair::new(),
        };
        pair.decide(&[on("a", append(1, 0)), on("b", append(1, 0))]).unwrap();
        pair.run("b", position("g")).unwrap();
        pair.run("a", commit("g", None, 2, "")).unwrap();
        pair.log_ms += 2000;
        if is_swept {
            assert!(!pair.sweep(Some(SECOND)), "its record remains");
            pair.run("a", Action::Trim(TrimTo::Keep(0))).unwrap();
            assert!(pair.sweep(Some(SECOND)));
        } else {
            pair.run("default", require_idle("g", 1000, true)).unwrap();
        }
        assert_eq!(pair.offsets(), [None, Some(1)]);
        assert_eq!(pair.follower.consumer("g").unwrap().group(), None);
    }
}

#[test]
fn a_deletion_is_refused_if_a_neighbour_has_stored_or_sent_an_offset_meanwhile() {
    let delete = |pair: &mut Pair, prefixes: &[&str]| {
        let prefixes = prefixes.iter().map(ToString::to_string).collect();
        pair.decide_on(StreamWrite::Group(&GroupChange::Delete("g".parse().unwrap(), prefixes)))
            .err()
    };
    for is_pending in [false, true] {
        let mut pair = Pair::with_streams();
        pair.run("a", commit("g", None, 2, "")).unwrap();
        match is_pending {
            true => pair.send("t", "b", 1),
            false => drop(pair.run("b", position("g")).unwrap()),
        }
        assert_eq!(delete(&mut pair, &["a"]), Some(StreamRefusal::NotIdle));
        pair.end("t", true);
        assert_eq!(pair.offsets(), [Some(2), Some(1)]);
        assert_eq!((delete(&mut pair, &["a", "b"]), pair.offsets()), (None, [None; 2]));
    }
}

#[test]
fn a_group_with_a_long_name_expires_in_several_entries() {
    let (mut pair, name) = (Pair::with_streams(), "n".repeat(CONSUMER_BYTES_MAX));
    pair.run("b", position(&name)).unwrap();
    for stream in (0..600).map(|number| format!("s{number}")) {
        pair.decide(&[
            on(&stream, Action::Create(Retention::default())),
            on(&stream, commit(&name, None, 1, "")),
        ])
        .unwrap();
    }
    pair.log_ms += 2000;
    while pair.sweep(Some(SECOND)) {}
    assert_eq!(pair.follower.consumer(&name).map(|it| it.positions().len()), Some(1));
}

#[test]
fn a_group_does_not_count_for_the_consumer_of_the_same_name() {
    let mut pair = Pair::with_streams();
    let owners = |pair: &Pair| {
        [0, 1].map(|at| pair.follower.rooms()[at].largest.clone().unwrap().0.to_string())
    };
    pair.client = "reader".parse().unwrap();
    pair.run("b", position("g")).unwrap();
    pair.client = "member".parse().unwrap();
    pair.store("g", 1, b"members").unwrap();
    pair.run("a", commit("g", Some(1), 1, &"n".repeat(4000))).unwrap();
    pair.client = "reader".parse().unwrap();
    pair.run("default", position("g")).unwrap();
    assert_eq!(owners(&pair), ["member"; 2]);
    pair.check();
}
