//! The migration of directories of release 0.1.0, with a crash at each of its steps.

use bytes::Bytes;
use tercet_raft::Time;
use tercet_replica::{
    Identity, LoggedContent, Migration, MigrationError, OpenError, Replica, ReplicaConfig,
    RequestId, request_id_of_key,
};
use tercet_sim::{Answer, World, WorldConfig};
use tercet_wal::{
    CrashSurvival, Disk, Entry, EntryHeader, MemDisk, StoredHardState, Wal, WalBatch, WalOptions,
};

use crate::support::{
    Wipe, await_answer, await_leader, converged, lines, node, restart_wiped, run_until, value,
    values,
};

const HARD_STATE: StoredHardState = StoredHardState { term: 4, vote: Some(2) };

fn record(index: u64) -> Bytes {
    value(format!("{index:04}").repeat(2000))
}

/// Writes a directory as release 0.1.0 did. Entry N has record N, and the key `key-N`.
fn write_old(disk: &mut MemDisk, identity: &Identity, count: u64, options: WalOptions) {
    let mut wal = Wal::create(disk, options).unwrap();
    for index in 1..=count {
        let header = EntryHeader {
            term: 1 + index / 20,
            index,
            first_seq: index,
            record_count: 1,
            kind: 2,
            flags: 0,
            log_id: 0,
            time_ms: 1_790_000_000_000 + index,
            body_bytes: 0,
            crc: 0,
        };
        let (id, record) = (request_id_of_key(&format!("key-{index}")), record(index));
        let length = u32::try_from(record.len()).unwrap().to_le_bytes();
        let entries = vec![Entry::new(&header, &[&id.to_le_bytes(), &length, &record])];
        wal.stage(WalBatch { hard_state: Some(HARD_STATE), entries, ..WalBatch::default() });
        wal.commit(disk).unwrap();
    }
    Identity { migration: Migration::Due, version: 1, ..identity.clone() }.store(disk, 1).unwrap();
}

fn old_disk(count: u64, segment_bytes: u64) -> MemDisk {
    let (world, mut disk) = (World::new(WorldConfig::new(3, 1)), MemDisk::new());
    write_old(
        &mut disk,
        &world.identities()[0],
        count,
        WalOptions { segment_bytes, ..world.config().wal() },
    );
    disk
}

fn open(disk: &MemDisk, segment_bytes: u64) -> Result<Replica<MemDisk>, OpenError> {
    let mut config = ReplicaConfig::new(node(1), vec![node(1), node(2), node(3)], "lab".to_owned());
    config.wal = WalOptions { segment_bytes, ..WorldConfig::new(3, 1).wal() };
    Replica::open(disk.clone(), config, None, &mut || 9, Time(0))
}

/// Returns the files that release 0.1.0 reads, with their content.
fn files(disk: &MemDisk) -> Vec<(String, Option<Vec<u8>>)> {
    let segments =
        disk.clone().list("wal").unwrap().into_iter().filter(|name| name.ends_with(".seg"));
    let names = segments.map(|name| format!("wal/{name}")).chain(["identity".to_owned()]);
    names.map(|name| (name.clone(), disk.contents(&name))).collect()
}

fn check_whole(disk: &MemDisk, segment_bytes: u64, count: u64) {
    let replica = open(disk, segment_bytes).unwrap();
    let state = replica.raft().unwrap().hard_state();
    assert_eq!((state.term.0, state.vote), (HARD_STATE.term, Some(node(2))));
    assert_eq!(replica.identity().version, tercet_replica::VERSION_MIN);
    let found = replica.logged(1, usize::MAX).unwrap().into_iter().map(|entry| {
        let LoggedContent::Records { values, .. } = entry.content else { panic!("{entry:?}") };
        values[0].clone()
    });
    assert!(found.eq((1..=count).map(record)));
    assert!(disk.clone().list("wal").unwrap().iter().all(|name| name.ends_with(".seg")));
}

#[test]
#[ignore = "run by cargo xtask test"]
fn a_crash_at_any_step_loses_nothing() {
    // The new log has fewer segments than the old one, and more.
    for (old_bytes, new_bytes) in [(0, 256 << 10), (512 << 10, 0)] {
        let old = old_disk(30, old_bytes);
        let before = files(&old);
        for steps in 0.. {
            let disk = old.after_crash(CrashSurvival::All);
            disk.crash_after(Some(steps));
            let is_done = open(&disk, new_bytes).is_ok();
            for survive in
                [CrashSurvival::None, CrashSurvival::All, CrashSurvival::Random(steps * 7919)]
            {
                let mut disk = disk.after_crash(survive);
                let (identity, _) = Identity::load(&mut disk).unwrap().unwrap();
                assert!(
                    identity.migration != Migration::Due
                        || files(&disk)[..before.len() - 1] == before[..before.len() - 1]
                );
                // The next attempt crashes, too.
                disk.crash_after(Some(steps % 11));
                drop(open(&disk, new_bytes));
                check_whole(&disk.after_crash(survive), new_bytes, 30);
            }
            if is_done {
                assert!(steps > 30, "{steps}");
                break;
            }
        }
    }
}

#[test]
fn a_corrupt_log_or_a_full_disk_changes_nothing() {
    let is_refused = |disk: &MemDisk| {
        let before = (files(disk), disk.clone().list("wal").unwrap());
        let Err(OpenError::Migration(error)) = open(disk, 0) else { panic!("it opens") };
        assert!((files(disk), disk.clone().list("wal").unwrap()) == before, "{error}");
        error
    };
    for damage in [
        |disk: &mut MemDisk| disk.damage("wal/00000002.seg", 5000, &[1]),
        |disk: &mut MemDisk| disk.remove("wal/00000002.seg").unwrap(),
    ] {
        let mut disk = old_disk(30, 0);
        // Opening a log would repair this header of a frame.
        disk.damage("wal/00000001.seg", 4100, &[1]);
        damage(&mut disk);
        assert!(matches!(is_refused(&disk), MigrationError::Damaged(_)));
    }
    let disk = old_disk(30, 0);
    disk.limit_free_bytes(100_000);
    let MigrationError::NoSpace { needed, .. } = is_refused(&disk) else { panic!("it is whole") };
    disk.limit_free_bytes(needed);
    check_whole(&disk, 0, 30);
}

#[test]
fn migrated_nodes_agree_and_remember_their_keys() {
    let mut world = World::new(WorldConfig::new(3, 1));
    let options = world.config().wal();
    for (identity, count) in world.identities().iter().zip([30, 30, 12]) {
        write_old(world.disk(identity.node), identity, count, options.clone());
        world.start(identity.node).unwrap();
    }
    assert!(run_until(&mut world, 5_000, converged));
    restart_wiped(&mut world, node(1), Wipe::Directory);
    assert!(run_until(&mut world, 10_000, converged));
    let leader = await_leader(&mut world);
    for (key, expected) in [("key-7", (7, true)), ("key-31", (31, false))] {
        let op = world.submit(leader, RequestId::from_key(key).unwrap(), vec![record(expected.0)]);
        let Answer::Submitted(done) = await_answer(&mut world, op) else { panic!("{key}") };
        assert_eq!((done.first_seq, done.duplicate), expected);
    }
    assert!(run_until(&mut world, 5_000, converged));
    let all = lines(&(1..=31).map(record).collect::<Vec<_>>());
    assert!(world.node_ids().into_iter().all(|id| values(&mut world, id) == all));
}
