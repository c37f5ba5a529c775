//! Random operations on a group, and random bytes for its snapshot.

use proptest::prelude::*;
use tercet_kafka::coordinator::{GroupPhase, MemberProfile, Snapshot};

use super::*;
use crate::seeded;

fn profile() -> impl Strategy<Value = MemberProfile> {
    let bytes = prop::collection::vec(any::<u8>(), 0..9).prop_map(Bytes::from);
    let rights = (".{0,4}", prop::collection::vec(".{0,4}", 0..3));
    let topics = prop::collection::btree_map(".{0,4}", any::<Option<u64>>(), 0..3);
    (prop::option::of(".{0,4}"), ".{0,4}", rights, any::<(u32, u32)>(), bytes, topics).prop_map(
        |(instance, client_id, (name, prefixes), (session, rebalance), subscription, topics)| {
            MemberProfile {
                options: Default::default(),
                instance,
                client_id,
                host: "/::1".to_owned(),
                rights: Rights { name, prefixes },
                session_timeout: session * MS,
                rebalance_timeout: rebalance * MS,
                protocols: vec![
                    ("own".to_owned(), Bytes::new()),
                    ("range".to_owned(), subscription),
                ],
                topics,
            }
        },
    )
}

fn snapshot() -> impl Strategy<Value = Snapshot> {
    let phase =
        prop::sample::select(&[GroupPhase::Preparing, GroupPhase::Completing, GroupPhase::Stable]);
    (phase, prop::collection::vec(profile(), 1..4)).prop_map(|(phase, profiles)| {
        let member = |(at, mut profile): (usize, MemberProfile)| {
            profile.instance = profile.instance.map(|name| format!("{at}{name}"));
            (at.to_string(), profile, share(&at.to_string()))
        };
        let members = profiles.into_iter().enumerate().map(member).collect();
        Snapshot {
            epochs: BTreeMap::new(),
            assignment: None,
            cluster_generation: 1,
            phase,
            protocol: "range".to_owned(),
            leader: "0".to_owned(),
            members,
        }
    })
}

#[test]
fn the_bytes_of_a_snapshot_stay_as_they_are() {
    let world = World::new().stable(&[fixed("a", "i")]);
    let expected: [&[u8]; 6] = [
        b"\x01\x01\0\0\0\0\0\0\0\x03\x05\0\0\0range\x01\0\0\0a\x01\0\0\0",
        b"\x01\0\0\0a\x01\x01\0\0\0i\x06\0\0\0client\x04\0\0\0host\0\0\0\0\x01\0\0\0\0\0\0\0",
        b"\x10\x27\0\0\xa8\x61\0\0",
        b"\x01\0\0\0\x05\0\0\0range\x09\0\0\0\0\0\0\0\0\x01\0\x01t",
        b"\x01\0\0\0\x01\0\0\0t\x01\x07\0\0\0\0\0\0\0",
        b"\x0a\0\0\0share of a",
    ];
    assert_eq!(world.log[GROUP].members, Some(expected.concat().into()));
}

proptest! {
    #![proptest_config(seeded())]

    #[test]
    fn a_snapshot_round_trips_and_no_part_of_it_is_one(snapshot in snapshot(), cut: prop::sample::Index) {
        let bytes = snapshot.encode();
        prop_assert_eq!(Snapshot::decode(&bytes), Some(snapshot));
        prop_assert_eq!(Snapshot::decode(&bytes[..cut.index(bytes.len())]), None);
        prop_assert_eq!(Snapshot::decode(&[&bytes[..], &[0]].concat()), None);
    }

    #[test]
    fn a_changed_snapshot_is_refused_or_can_be_continued(snapshot in snapshot(), at: prop::sample::Index, byte in 0..60_u8) {
        let mut bytes = snapshot.encode().to_vec();
        *at.get_mut(&mut bytes) = byte;
        let decoded = Snapshot::decode(&bytes).filter(|it| it.cluster_generation == 1);
        let mut world = World::new();
        let stored = StoredGroup { kind: Default::default(), generation: 1, protocol_type: CONSUMER.to_owned(), members: Some(bytes.into()) };
        world.log.insert(GROUP.to_owned(), stored);
        world.change_leader();
        let members = world.members();
        prop_assert_eq!(members.len(), decoded.map_or(0, |it| it.members.len()));
        for member in members {
            world.join(request(member, &["own", "range"]), "unused");
        }
        world.pass(TICK);
    }

    #[test]
    fn any_operations_answer_each_client_once_and_give_no_generation_twice(
        steps in prop::collection::vec((0..22_u8, 0..12_usize, 0..12_usize), 1..100),
    ) {
        let offers: [&[&str]; 4] = [&["x", "y"], &["y", "x"], &["x"], &["y"]];
        let mut world = World::new().stable(&[named("a"), fixed("b", "0")]);
        let mut last = (1, vec![named("a"), fixed("b", "0")]);
        let (mut syncs, mut assigned, mut checked) = (BTreeMap::new(), BTreeMap::new(), BTreeSet::new());
        for (step, (kind, who, how)) in steps.into_iter().enumerate() {
            // Most requests are from real members, or the group would never get far.
            let (generation, members) = last.clone();
            let member = members.get(who % members.len()).filter(|_| who < 11);
            let member = member.cloned().unwrap_or_else(|| fixed("stranger", "0"));
            let mut offer = offers[how % 4].to_vec();
            offer.extend((how < 8).then_some("range"));
            let new_id = format!("m{step}");
            match kind {
                0 => _ = world.join(Join { requires_known_id: who < 3, ..request(named(""), &offer) }, &new_id),
                1 => _ = world.join(request(fixed("", &(who % 2).to_string()), &offer), &new_id),
                2 => _ = world.join(request(member, &offer), &new_id),
                3..=5 => for member in members {
                    world.join(request(member, &offer), &new_id);
                },
                6..=9 => for member in members {
                    let assignments = vec![(member.id.clone(), share(&new_id))];
                    let of = of(member.clone(), generation);
                    let sync = SyncRequest { of, protocol_type: None, protocol: None, assignments };
                    syncs.insert(world.call(Ask::Sync(sync)), (generation, member.id));
                },
                10 => _ = world.call(Ask::Heartbeat(of(member, generation))),
                11 => _ = world.call(Ask::Leave(vec![member])),
                12 => _ = world.gone.insert(world.calls.saturating_sub(how % 3)),
                13 => _ = world.begin_commit(member, if how < 8 { generation } else { -1 }),
                14..=15 => world.change_leader(),
                16 => (world.is_slow, world.is_full) = (true, how < 3),
                17..=18 => {
                    world.is_full = false;
                    world.catch_up();
                }
                _ => world.pass([MS, DELAY, SESSION / 2, SESSION][how % 4]),
            }
            for (waiter, result) in world.results.iter().filter(|(waiter, _)| checked.insert(**waiter)) {
                if let Err(GroupAnswer::Joined(joined)) = result {
                    prop_assert!(joined.generation <= world.log[GROUP].generation);
                    if !joined.members.is_empty() && joined.generation >= last.0 {
                        last = (joined.generation, joined.members.iter().map(|it| it.0.clone()).collect());
                    }
                }
                if let (Err(GroupAnswer::Synced(synced)), Some(key)) = (result, syncs.get(waiter)) {
                    let first = assigned.entry(key.clone()).or_insert_with(|| synced.assignment.clone());
                    prop_assert_eq!(&*first, &synced.assignment);
                }
            }
        }
        world.is_full = false;
        world.catch_up();
        world.pass(3 * REBALANCE);
        prop_assert_eq!((world.coordinator.usage(), &world.log[GROUP].members), ((0, 0), &None));
        for waiter in 1..=world.calls {
            prop_assert!(!world.waits(waiter) || world.gone.contains(&waiter), "{waiter} hangs");
        }
    }
}
