//! The version of a cluster, and entries that only a newer program understands.

use tercet_raft::{Envelope, Index, Message, NodeId, NodeSet, Time};
use tercet_replica::{
    Fatal, Identity, MemberRequest, OpenError, PeerMessage, Replica, ReplicaConfig, UpgradeError,
    VERSION_FIRST, VERSION_MAX, VERSION_MIN, Versions, meta_of,
};
use tercet_sim::{Answer, World, WorldConfig};
use tercet_streams::Unsupported;
use tercet_wal::{CrashSurvival, Entry, EntryHeader, MemDisk, Wal, WalBatch};

use crate::support::{
    Wipe, await_answer, await_leader, converged, for_seeds, formed, identity, node, restart_wiped,
    run_ms, run_until, start, submit_anywhere, value,
};

fn restart(world: &mut World, id: NodeId, program: u32) {
    if world.is_up(id) {
        world.crash(id, CrashSurvival::None);
    }
    world.set_program(id, program);
    start(world, id);
}

/// Returns a cluster that nodes with these programs have formed.
fn founded(config: WorldConfig, programs: &[u32]) -> World {
    let mut world = World::new(config);
    for (id, program) in world.config().founders().into_iter().zip(programs) {
        restart(&mut world, id, *program);
    }
    run_ms(&mut world, 4_000);
    submit_anywhere(&mut world, 1, &[value("first")]);
    world
}

/// Returns the version on each disk.
fn versions(world: &mut World) -> Vec<u32> {
    world.node_ids().into_iter().map(|id| identity(world, id).unwrap().version).collect()
}

/// Returns the answer of the leader, when it has heard everybody who runs.
fn upgrade(world: &mut World) -> Result<bool, UpgradeError> {
    run_ms(world, 3_000);
    let leader = await_leader(world);
    world.upgrade(leader).map(|upgrade| upgrade.is_raised)
}

#[test]
fn a_new_cluster_has_the_newest_version_that_all_founders_speak() {
    for older in [None, Some(0), Some(1), Some(2)] {
        let programs =
            [0, 1, 2].map(|at| if Some(at) == older { VERSION_MIN } else { VERSION_MAX });
        let mut world = founded(WorldConfig::new(3, 1), &programs);
        assert!(run_until(&mut world, 5_000, converged));
        assert_eq!(versions(&mut world), [*programs.iter().min().unwrap(); 3]);
    }
}

#[test]
fn a_new_cluster_keeps_its_version_if_its_maker_is_wiped_at_once() {
    // A founder that restarts misses the maker's `Start`, and learns of the cluster by asking.
    for misses_start in [false, true] {
        let mut world = World::new(WorldConfig::new(3, 1));
        for id in world.node_ids() {
            start(&mut world, id);
        }
        let runs_raft = |world: &World, slot| world.status(node(slot)).is_some();
        assert!(run_until(&mut world, 4_000, |world| runs_raft(world, 1)));
        if misses_start {
            for id in [node(2), node(3)] {
                assert!(world.status(id).is_none());
                world.crash(id, CrashSurvival::None);
            }
            run_ms(&mut world, 20);
            start(&mut world, node(2));
            start(&mut world, node(3));
        }
        assert!(run_until(&mut world, 4_000, |world| runs_raft(world, 2) && runs_raft(world, 3)));
        restart_wiped(&mut world, node(1), Wipe::Directory);
        submit_anywhere(&mut world, 1, &[value("first")]);
        assert!(run_until(&mut world, 10_000, converged));
        assert_eq!(versions(&mut world), [VERSION_MAX; 3], "{misses_start}");
    }
}

#[test]
fn a_directory_of_an_earlier_version_rises_whenever_the_power_fails() {
    let mut world = formed(WorldConfig::new(3, 1));
    submit_anywhere(&mut world, 1, &[value("first")]);
    assert!(run_until(&mut world, 5_000, converged));
    let mut config = ReplicaConfig::new(node(1), world.node_ids(), "lab".to_owned());
    config.wal = world.config().wal();
    let last = world.status(node(1)).unwrap().last;
    let open =
        |disk: &MemDisk| Replica::open(disk.clone(), config.clone(), None, &mut || 9, Time(0));

    for version in VERSION_FIRST..VERSION_MIN {
        let mut old = world.disk(node(1)).after_crash(CrashSurvival::All);
        let (current, count) = Identity::load(&mut old).unwrap().unwrap();
        Identity { version, ..current.clone() }.store(&mut old, count + 1).unwrap();
        let raised = Identity { version: VERSION_MIN, ..current };
        for steps in 0.. {
            let disk = old.after_crash(CrashSurvival::All);
            disk.crash_after(Some(steps));
            let is_done = open(&disk).is_ok();
            for seed in 0..8 {
                let replica = open(&disk.after_crash(CrashSurvival::Random(seed))).unwrap();
                assert_eq!(replica.identity(), &raised, "from {version}, after {steps} steps");
                assert_eq!(replica.raft().unwrap().last(), last);
            }
            if is_done {
                assert!(steps >= 4, "both copies are written and synced");
                break;
            }
        }
    }
}

#[test]
fn an_upgrade_needs_every_member_and_ends_rollbacks() {
    let mut world = founded(WorldConfig { spares: 1, ..WorldConfig::new(4, 1) }, &[VERSION_MIN; 3]);
    let (learner, leader) = (node(4), await_leader(&mut world));
    restart(&mut world, learner, VERSION_MIN);
    let address = world.home(learner).into();
    let op = world
        .change_member(leader, MemberRequest::Add { node: learner, address, is_learner: true });
    assert!(matches!(await_answer(&mut world, op), Answer::Submitted(_)));
    for slot in 1..=3 {
        restart(&mut world, node(slot), VERSION_MAX);
        run_ms(&mut world, 1_000);
    }
    let (it, none) = ([learner].into_iter().collect(), NodeSet::EMPTY);
    assert_eq!(upgrade(&mut world), Err(UpgradeError::Blocked { older: it, silent: none }));
    restart(&mut world, learner, VERSION_MAX);
    run_ms(&mut world, 1_000);
    world.pause(learner);
    assert_eq!(upgrade(&mut world), Err(UpgradeError::Blocked { older: none, silent: it }));
    world.resume(learner);
    // Until now, each node can go back.
    restart(&mut world, node(2), VERSION_MIN);
    restart(&mut world, node(2), VERSION_MAX);
    assert_eq!(versions(&mut world), [VERSION_MIN; 4]);
    assert_eq!([upgrade(&mut world), upgrade(&mut world)], [Ok(true), Ok(false)]);
    assert_eq!(versions(&mut world), [VERSION_MAX; 4]);

    world.crash(node(2), CrashSurvival::None);
    world.set_program(node(2), VERSION_MIN);
    assert!(world.start(node(2)).unwrap_err().contains("start a newer program"));
    // With an empty disk, it gets no entry.
    restart_wiped(&mut world, node(2), Wipe::Directory);
    run_ms(&mut world, 3_000);
    assert!(!world.is_up(node(2)));
    restart(&mut world, node(2), VERSION_MAX);
    assert!(world.log(node(2)).is_empty());
    assert!(run_until(&mut world, 10_000, converged));
    assert_eq!(versions(&mut world), [VERSION_MAX; 4]);
}

#[test]
fn an_upgrade_that_crashes_interrupt_ends_with_one_version() {
    for_seeds("an interrupted upgrade", 0..400, |seed| {
        let mut world = founded(WorldConfig::new(3, seed), &[VERSION_MIN; 3]);
        for id in world.node_ids() {
            restart(&mut world, id, VERSION_MAX);
        }
        assert_eq!(upgrade(&mut world), Ok(true));
        for (id, steps) in world.node_ids().into_iter().zip([seed % 5, seed / 5 % 5, seed / 25 % 5])
        {
            world.crash_in_write(id, steps, CrashSurvival::Random(seed));
        }
        run_ms(&mut world, seed % 120);
        for id in world.node_ids() {
            restart(&mut world, id, VERSION_MAX);
        }
        submit_anywhere(&mut world, 2, &[value("second")]);
        assert!(run_until(&mut world, 10_000, converged));
        assert_eq!(versions(&mut world), [VERSION_MAX; 3]);
        Ok(())
    });
}

/// Returns a node that has one record, and entries that it does not understand for the next index.
fn with_unknown_entries() -> (MemDisk, ReplicaConfig, Vec<Entry>) {
    let mut world = formed(WorldConfig::new(3, 1));
    submit_anywhere(&mut world, 1, &[value("first")]);
    assert!(run_until(&mut world, 5_000, converged));
    let last = world.status(node(1)).unwrap().last;
    let entry = |kind, flags, record_count, body: &[u8]| {
        let (term, index) = (last.term.0, last.index.0 + 1);
        let (first_seq, log_id, time_ms, body_bytes, crc) = (2, 0, 0, 0, 0);
        Entry::new(
            &EntryHeader {
                term,
                index,
                first_seq,
                record_count,
                kind,
                flags,
                log_id,
                time_ms,
                body_bytes,
                crc,
            },
            &[body],
        )
    };
    let entries = vec![
        entry(0, 0, 0, b""),
        entry(77, 0, 0, b"leaked"),
        entry(77, 0, 3, b"records of a new kind"),
        entry(6, 1, 0, b"leaked"),
        entry(4, 0, 0, &[2, 9, 0]),
    ];
    let mut config = ReplicaConfig::new(node(1), world.node_ids(), "lab".to_owned());
    config.wal = world.config().wal();
    (world.disk(node(1)).after_crash(CrashSurvival::All), config, entries)
}

#[test]
fn an_unknown_entry_in_the_log_stops_the_start() {
    let (disk, config, entries) = with_unknown_entries();
    for entry in entries {
        let (mut disk, EntryHeader { index, kind, .. }) =
            (disk.after_crash(CrashSurvival::All), entry.header);
        let (mut wal, _) = Wal::open(&mut disk, config.wal.clone()).unwrap();
        wal.stage(WalBatch { entries: vec![entry], ..WalBatch::default() });
        wal.commit(&mut disk).unwrap();
        let error =
            Replica::open(disk.clone(), config.clone(), None, &mut || 9, Time(0)).unwrap_err();
        assert!(
            matches!(error, OpenError::Unsupported(what) if what == Unsupported::Entry { index, kind }),
            "{error}"
        );
        assert_eq!(
            Wal::open(&mut disk, config.wal.clone()).unwrap().1.last_index,
            index,
            "the log stays"
        );
    }
}

#[test]
fn an_unknown_entry_from_a_leader_stops_the_node() {
    let (disk, config, entries) = with_unknown_entries();
    for entry in entries {
        let disk = disk.after_crash(CrashSurvival::All);
        let mut replica = Replica::open(disk, config.clone(), None, &mut || 9, Time(0)).unwrap();
        let (identity, prev) = (replica.identity().clone(), replica.raft().unwrap().last());
        let EntryHeader { index, kind, .. } = entry.header;
        let envelope = Envelope {
            from: node(2),
            from_incarnation: identity.members[&node(2)],
            to: node(1),
            to_incarnation: None,
            term: prev.term,
            message: Message::Append {
                prev,
                entries: vec![meta_of(&entry)],
                commit: Index(index),
                round: 0,
            },
        };
        let versions = Versions { cluster: VERSION_MAX, program: VERSION_MAX };
        let (cluster_id, entries) = (identity.cluster_id.unwrap(), vec![entry]);
        let message = PeerMessage::Raft { cluster_id, is_full: false, versions, envelope, entries };
        let stopped = replica.receive(Time(0), node(2), "n2", message);
        assert_eq!(stopped, Err(Fatal::Unsupported(Unsupported::Entry { index, kind })));
    }
}
