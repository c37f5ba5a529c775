//! Tests of a leader's decisions on groups, settings and the room in the catalog.

use std::collections::BTreeMap;
use std::time::Duration;

use super::*;
use crate::format::{EntryBody, Receipt, has_new_records};
use crate::leader::draft::Draft;
use crate::leader::sweep::Sweep;
use crate::{ClientName, Room};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl Pair {
    pub(super) fn run(&mut self, stream: &str, action: Action) -> Result<Entry, StreamRefusal> {
        self.decide(&[on(stream, action)])
    }

    pub(super) fn store(
        &mut self,
        name: &str,
        generation: i32,
        members: &[u8],
    ) -> Result<Entry, StreamRefusal> {
        let members = (!members.is_empty()).then(|| members.to_vec().into());
        let (group, protocol_type) = (name.parse().unwrap(), "consumer".to_owned());
        let change = GroupChange::Store {
            kind: Default::default(),
            group,
            generation,
            protocol_type,
            members,
        };
        self.decide_on(StreamWrite::Group(&change))
    }

    pub(super) fn delete(&mut self, name: &str) -> Result<(), StreamRefusal> {
        self.decide_on(StreamWrite::Group(&GroupChange::Delete(name.parse().unwrap(), Vec::new())))
            .map(drop)
    }

    /// Sweeps once, and returns whether that made an entry.
    pub(super) fn sweep(&mut self, group_retention: Option<Duration>) -> bool {
        self.sweep_with(group_retention, &BTreeMap::new())
    }

    fn sweep_with(
        &mut self,
        group_retention: Option<Duration>,
        lost: &BTreeMap<u64, std::ops::Range<u64>>,
    ) -> bool {
        let (lead, log_ms) = (self.lead(), self.log_ms);
        let mut draft = Draft::new(&mut self.tip, Receipt::own(0), &lead);
        let node = &NodeView {
            log_ms,
            group_retention,
            has_unrepairable_entry: true,
            ..NodeView::default()
        };
        Sweep { ends_leases: true, node, lost }.add_to(&mut draft);
        let new = (!draft.is_empty()).then(|| draft.finish().unwrap());
        new.map(|new| self.commit(&new)).is_some()
    }

    fn names(&self) -> Vec<&str> {
        self.follower.consumers().map(|it| it.name.as_str()).collect()
    }

    /// Returns the id and the records of the internal stream of a group.
    fn members(&self, name: &str) -> Option<(u64, std::ops::Range<u64>)> {
        let name = self.follower.consumer(name)?.group()?.members?;
        self.follower.find(name.as_str()).map(|(id, stream)| (id, stream.extent.seqs()))
    }
}

pub(super) fn require_idle(group: &str, idle_ms: u64, deletes: bool) -> Action {
    let (group, idle) = (group.parse().unwrap(), Duration::from_millis(idle_ms));
    Action::RequireIdle { group, idle, deletes, prefixes: Vec::new() }
}

#[test]
fn an_operator_moves_or_deletes_only_a_group_that_is_unused() {
    let mut pair = Pair::extended();
    pair.run("a", Action::Create(Retention::default())).unwrap();
    pair.store("g", 1, b"members").unwrap();
    pair.run("a", commit("g", Some(1), 7, "")).unwrap();
    let (consumer, note) = ("g".parse().unwrap(), String::new());
    let to_first =
        Action::Position { consumer, next_seq: Some(1), expect_seq: None, note, purged_seq: None };
    let reset = [on("default", require_idle("g", 0, false)), on("a", to_first)];
    let offset = |pair: &Pair| Some(pair.follower.consumer("g")?.position("a")?.next_seq);
    assert_eq!(pair.decide(&reset).err(), Some(StreamRefusal::HasMembers));
    assert_eq!(
        pair.run("default", require_idle("g", 0, true)).err(),
        Some(StreamRefusal::HasMembers)
    );
    assert_eq!(offset(&pair), Some(7));

    pair.store("g", 2, b"").unwrap();
    pair.decide(&reset).unwrap();
    assert_eq!(offset(&pair), Some(1));

    pair.log_ms += DAY_MS - 1;
    let delete = require_idle("g", DAY_MS, true);
    assert_eq!(pair.run("default", delete.clone()).err(), Some(StreamRefusal::NotIdle));
    pair.log_ms += 1;
    pair.run("default", delete).unwrap();
    assert!(pair.names().is_empty());
}

#[test]
fn a_creation_with_partitions_can_be_repeated_and_grows_nothing() {
    let mut pair = Pair::extended();
    let mut with = |first: Action, count| {
        let operations = [on("a", first), on("a", Action::Partition { count, create: None })];
        let result = pair.decide(&operations).map(drop);
        (result, pair.follower.partitions_of("a").len())
    };
    let [create, set] = [Action::Create, Action::Configure].map(|it| it(Retention::default()));
    assert_eq!(with(create.clone(), 3), (Ok(()), 3));
    assert_eq!(with(create.clone(), 3), (Ok(()), 3));
    assert_eq!(with(create.clone(), 2), (Err(StreamRefusal::Exists), 3));
    assert_eq!(with(create, 4), (Err(StreamRefusal::Exists), 3));
    assert_eq!(with(set.clone(), 3), (Ok(()), 3));
    assert!(matches!(with(set.clone(), 2), (Err(StreamRefusal::Invalid(_)), 3)));
    assert_eq!(with(set, 4), (Ok(()), 4));
}

pub(super) fn commit(group: &str, generation: Option<i32>, next_seq: u64, note: &str) -> Action {
    let (group, note) = (group.parse().unwrap(), note.to_owned());
    Action::Commit { group, generation, next_seq: Some(next_seq), note, leader_epoch: None }
}

pub(super) fn position(consumer: &str) -> Action {
    let (consumer, note) = (consumer.parse().unwrap(), String::new());
    Action::Position { consumer, next_seq: Some(1), expect_seq: None, note, purged_seq: None }
}

fn set(name: &str, value: &str) -> Action {
    Action::Settings(vec![(name.to_owned(), Some(value.to_owned()))])
}

fn topic(count: u32) -> Action {
    Action::Partition { count, create: Some(Retention::default()) }
}

#[test]
fn only_the_stored_generation_commits() {
    let (mut pair, other) = (Pair::extended(), Some(StreamRefusal::OtherGeneration));
    let try_commit =
        |pair: &mut Pair, generation| pair.run("default", commit("g", generation, 9, "")).err();
    assert_eq!([Some(0), None].map(|it| try_commit(&mut pair, it)), [other.clone(), None]);
    pair.store("g", 4, b"members").unwrap();
    let answers = [Some(3), Some(5), None, Some(4)].map(|it| try_commit(&mut pair, it));
    assert_eq!(answers, [other.clone(), other.clone(), other.clone(), None]);
    assert_eq!(pair.delete("g").err(), other);
    pair.store("g", 5, b"").unwrap();
    assert_eq!([Some(4), None].map(|it| try_commit(&mut pair, it)), [other, None]);
    pair.check();
    pair.delete("g").unwrap();
    assert_eq!(pair.follower.rooms()[1].used, 0);
    pair.check();
}

#[test]
fn the_members_are_the_one_record_of_a_stream_that_no_client_sees() {
    let mut pair = Pair::extended();
    for generation in 1..=3 {
        let entry = pair.store("my group", generation, b"members").unwrap();
        let batch = EntryBody::of(&entry).unwrap().batches().next().unwrap();
        assert_eq!(batch.listed().next().unwrap().value, Some(&b"members"[..]));
        assert!(!has_new_records(&entry), "a full disk takes it");
    }
    assert_eq!(pair.members("my group"), Some((1, 3..4)));
    assert_eq!((pair.follower.list("").count(), pair.follower.topics().count()), (1, 1));
    assert!("~1".parse::<Name>().is_err() && pair.follower.topic_with_id(1).is_none());
    pair.check();
    pair.store("my group", 4, b"").unwrap();
    assert_eq!((pair.follower.by_id(0).count(), pair.follower.live_bytes()), (1, 0));
    pair.store("my group", 5, b"again").unwrap();
    assert_eq!(pair.members("my group"), Some((2, 1..2)));
    assert!(
        !pair.sweep_with(None, &[(2, 0..1)].into()),
        "a later record has replaced the lost one"
    );
    assert!(pair.sweep_with(None, &[(2, 1..2)].into()));
    assert_eq!(pair.members("my group"), None);
    pair.check();
}

#[test]
fn the_offsets_of_version_3_become_those_of_groups_that_are_idle_from_then_on() {
    let mut pair = Pair::of_version_3([
        (1, Change::Create("a".parse().unwrap(), Retention::default())),
        (1, Change::Offset("g".parse().unwrap(), Some(Offset::new(1, "note", None, true)))),
    ]);
    pair.log_ms = DAY_MS;
    assert!(pair.sweep(None), "the sweep raises the catalog");
    assert!(!pair.sweep(None));
    let consumer = pair.follower.consumer("g").unwrap();
    assert_eq!(consumer.idle_at(DAY_MS + 5), Some(Duration::from_millis(5)));
    assert!(consumer.positions().map(|it| (it.note, it.is_of_group)).eq([("note", true)]));
    pair.check();
}

#[test]
fn only_idle_groups_expire_and_only_on_request() {
    let (mut pair, week) = (Pair::extended(), Some(Duration::from_hours(7 * 24)));
    for action in [commit("idle", None, 1, ""), commit("live", None, 1, ""), position("native")] {
        pair.run("default", action).unwrap();
    }
    pair.store("live", 1, b"members").unwrap();
    pair.store("empty", 2, b"").unwrap();
    assert!(!pair.sweep(week));
    pair.log_ms += 8 * DAY_MS;
    assert!(pair.sweep(None));
    assert_eq!(pair.names(), ["idle", "live", "native"]);
    pair.store("live", 2, b"").unwrap();
    assert!(pair.sweep(week));
    assert_eq!(pair.names(), ["live", "native"]);
    pair.check();
}

#[test]
#[ignore = "run by cargo xtask test"]
fn three_thousand_groups_fit_on_a_hundred_partitions_and_leave_room() {
    let mut pair = Pair::extended();
    pair.run("a", topic(100)).unwrap();
    let streams: Vec<_> = pair.follower.list("").take(100).map(|it| it.name.to_string()).collect();
    let commit_all = |pair: &mut Pair, number: usize, note: &str| {
        let action = commit(&format!("console-consumer-{number:036}"), None, 1 << 40, note);
        pair.decide(&Vec::from_iter(streams.iter().map(|it| on(it, action.clone())))).map(drop)
    };
    pair.client = "greedy".parse().unwrap();
    let count = (0..).take_while(|number| commit_all(&mut pair, *number, "").is_ok()).count();
    assert!(count * 80 / 87 > 3000, "{count} groups fit, and the first 3000 cause no warning");
    assert_eq!(commit_all(&mut pair, 0, ""), Ok(()), "an offset that does not grow is stored");
    assert_eq!(commit_all(&mut pair, 0, &"n".repeat(20)), Err(StreamRefusal::TooManyPositions));
    let greedy = std::mem::replace(&mut pair.client, "neighbour".parse().unwrap());
    commit_all(&mut pair, count, "a note").unwrap();
    assert_eq!(pair.follower.rooms()[1].largest.clone().unwrap().0, greedy);
    pair.check();
    pair.run("a", Action::Delete).unwrap();
    pair.log_ms += DAY_MS;
    while pair.sweep(None) {}
    assert_eq!(pair.follower.rooms()[1].used, 0);
}

#[test]
fn one_client_leaves_room_for_the_streams_of_another() {
    let mut pair = Pair::extended();
    let create =
        |pair: &mut Pair, number| pair.run(&format!("{number:0200}"), topic(100)).map(drop);
    pair.client = "greedy".parse().unwrap();
    let count = (0..).take_while(|number| create(&mut pair, *number).is_ok()).count();
    assert_eq!(create(&mut pair, count), Err(StreamRefusal::TooManyStreams));
    assert!(pair.follower.rooms()[0].used > 4 << 20, "all fit that did in version 3");
    pair.client = "neighbour".parse().unwrap();
    assert_eq!(create(&mut pair, count), Ok(()));
    pair.check();
}

#[test]
fn an_anonymous_client_fills_a_table_to_its_limit_and_no_further() {
    for mut pair in [Pair::new(), Pair::extended()] {
        pair.client = ClientName::ANONYMOUS;
        let mut create = |number| pair.run(&format!("{number:0200}"), topic(100)).err();
        assert_eq!((0..500).find_map(&mut create), Some(StreamRefusal::TooManyStreams));
        let Room { used, limit, .. } = pair.follower.rooms()[0];
        assert!((limit * 99 / 100..=limit).contains(&used), "{used} of {limit}");
    }
}

#[test]
fn a_batch_obeys_the_settings_of_its_topic_and_creates_none() {
    let mut pair = Pair::extended();
    let record = NewRecord { time_ms: Some(99), ..bytes::Bytes::from(vec![0; 500]).into() };
    let produce = |pair: &mut Pair, sent_bytes| {
        let entry = pair.run("a:1", produce(std::slice::from_ref(&record), sent_bytes))?;
        let time_ms = EntryBody::of(&entry).unwrap().batches().next().unwrap().greatest_ms;
        Ok((Receipt::of(&entry).unwrap().results().collect::<Vec<_>>(), time_ms))
    };
    let batch = super::produce(std::slice::from_ref(&record), 1);
    assert_eq!(pair.run("a", batch).err(), Some(StreamRefusal::NotFound));
    let create = Some(Retention { bytes: Some(400), ..Retention::default() });
    pair.run("a", Action::Partition { count: 2, create }).unwrap();
    for (name, value) in [
        ("retention.bytes", "400"),
        ("max.message.bytes", "600"),
        ("message.timestamp.type", "LogAppendTime"),
    ] {
        pair.run("a", set(name, value)).unwrap();
    }
    assert_eq!(produce(&mut pair, 600), Ok((vec![1, 5], 5)));
    assert_eq!(
        produce(&mut pair, 601),
        Err(StreamRefusal::BatchTooLarge { bytes: 601, limit: 600 })
    );
    let changes =
        ["max.message.bytes", "message.timestamp.type"].map(|name| (name.to_owned(), None));
    pair.run("a", Action::Settings(changes.into())).unwrap();
    assert_eq!(produce(&mut pair, 601), Ok((vec![2], 99)));
    assert_eq!(pair.follower.topic("a").unwrap().settings.len(), 1);
    pair.check();
}

#[test]
fn a_batch_obeys_the_bounds_on_its_times() {
    const AFTER: &str = "message.timestamp.after.max.ms";
    const BEFORE: &str = "message.timestamp.before.max.ms";
    const BOTH: &str = "message.timestamp.difference.max.ms";
    let never = i64::MAX.to_string();
    // The leader's time is 5.
    for (settings, times, refused_by) in [
        (vec![], vec![Some(0), Some(1 << 60)], None),
        (vec![(AFTER, "2")], vec![Some(0), Some(7), None], None),
        (vec![(AFTER, "2")], vec![Some(8), Some(5)], Some((AFTER, 8))),
        (vec![(BEFORE, "2")], vec![Some(3), Some(99), None], None),
        (vec![(BEFORE, "2")], vec![Some(5), Some(2)], Some((BEFORE, 2))),
        (vec![(BEFORE, "2")], vec![None, Some(2)], Some((BEFORE, 2))),
        (vec![(BOTH, "0")], vec![None], None),
        (vec![(BOTH, "2"), (AFTER, "9")], vec![Some(14)], None),
        (vec![(BOTH, "2"), (AFTER, "9")], vec![Some(2)], Some((BOTH, 2))),
        (vec![(BOTH, "2"), (AFTER, never.as_str())], vec![Some(8)], Some((BOTH, 8))),
        (vec![(BOTH, "0"), ("message.timestamp.type", "LogAppendTime")], vec![Some(99)], None),
    ] {
        let mut pair = Pair::extended();
        pair.run("a", topic(2)).unwrap();
        for (name, value) in &settings {
            pair.run("a", set(name, value)).unwrap();
        }
        let record = |time_ms| NewRecord { time_ms, ..NewRecord::default() };
        let records = Vec::from_iter(times.into_iter().map(record));
        let expected = refused_by.map(|(setting, time_ms)| StreamRefusal::Untimely {
            time_ms,
            now_ms: 5,
            setting,
        });
        assert_eq!(pair.run("a:1", produce(&records, 1)).err(), expected, "{settings:?}");
        pair.check();
    }
}
