//! Members that change, with whole replicas: machines are added, replaced and removed, and nothing
//! acknowledged is lost.

use bytes::Bytes;
use tercet_raft::{Incarnation, NodeId, SlotState};
use tercet_replica::gate::GateChange;
use tercet_replica::{Fatal, MemberError, MemberRequest, RequestId, SubmitError, recover};
use tercet_sim::{Answer, What, World, WorldConfig};
use tercet_wal::{CrashSurvival, MemDisk};

use crate::support::{
    Wipe, await_answer, await_leader, formed, is_voter, leader, node, read, restart_wiped, run_ms,
    run_until, submit_anywhere, value, wipe,
};

/// Returns a cluster of three, and two machines that wait to be added.
fn with_spares(seed: u64) -> World {
    formed(WorldConfig { spares: 2, ..WorldConfig::new(5, seed) })
}

/// Asks the leader to change a member, again and again while another change is pending.
pub(crate) fn change(world: &mut World, request: &MemberRequest) -> Result<(), SubmitError> {
    for _ in 0..100 {
        let at = await_leader(world);
        let op = world.change_member(at, request.clone());
        match await_answer(world, op) {
            Answer::Submitted(_) => return Ok(()),
            Answer::Refused { why: SubmitError::Member(MemberError::ChangePending), .. }
            | Answer::Refused { why: SubmitError::NotLeader | SubmitError::Transferring, .. }
            | Answer::Unknown => run_ms(world, 50),
            Answer::Refused { why, .. } => return Err(why),
            Answer::Read(_) => unreachable!("it was no read"),
        }
    }
    panic!("{request:?} is not done after 5 s");
}

pub(crate) fn add(slot: u8) -> MemberRequest {
    let node = node(slot);
    MemberRequest::Add { node, address: node.to_string().into(), is_learner: false }
}

pub(crate) fn remove(slot: u8) -> MemberRequest {
    MemberRequest::Remove { node: node(slot) }
}

/// Returns the slots that vote, according to the leader.
pub(crate) fn voters(world: &World) -> Vec<u8> {
    let raft = leader(world).and_then(|id| world.replica(id)?.raft());
    raft.map_or(Vec::new(), |raft| raft.table().voters().iter().map(NodeId::slot).collect())
}

pub(crate) fn await_voters(world: &mut World, expected: &[u8]) {
    let is_so = |world: &World| {
        voters(world) == expected && expected.iter().all(|slot| is_voter(world, node(*slot)))
    };
    assert!(run_until(world, 20_000, is_so), "{:?} vote, not {expected:?}", voters(world));
}

pub(crate) fn put(world: &mut World, records: &mut Vec<Bytes>) {
    let nth = records.len() as u128 + 1;
    let record = value(format!("value {nth}"));
    submit_anywhere(world, nth, std::slice::from_ref(&record));
    records.push(record);
}

pub(crate) fn check(world: &mut World, slots: &[u8], records: &[Bytes]) {
    for slot in slots {
        let has_all = |world: &World| {
            let replica = world.replica(node(*slot));
            replica.is_some_and(|replica| replica.next_seq() == records.len() as u64 + 1)
        };
        assert!(run_until(world, 5_000, has_all), "n{slot} has all records");
        assert_eq!(read(world, node(*slot)).as_deref(), Some(records), "n{slot}");
    }
}

/// Three nodes become five, and shrink to the two new ones and one old. The leader tells the removed
/// nodes, and they end.
#[test]
fn grow_and_shrink() {
    for trims in [false, true] {
        let mut world = with_spares(1);
        let mut records = Vec::new();
        for _ in 0..20 {
            put(&mut world, &mut records);
        }
        if trims {
            let at = await_leader(&mut world);
            let op = world.trim(at, 15);
            assert!(matches!(await_answer(&mut world, op), Answer::Submitted(_)));
        }
        for slot in [4, 5] {
            change(&mut world, &add(slot)).unwrap();
            change(&mut world, &add(slot)).expect("it is so already");
            put(&mut world, &mut records);
        }
        await_voters(&mut world, &[1, 2, 3, 4, 5]);
        check(&mut world, &[1, 2, 3, 4, 5], &records);
        for slot in [1, 2] {
            change(&mut world, &remove(slot)).unwrap();
            put(&mut world, &mut records);
            let is_down = |world: &World| !world.is_up(node(slot));
            assert!(run_until(&mut world, 5_000, is_down), "n{slot} is told and ends");
            let why = world.start(node(slot)).unwrap_err();
            assert!(why.contains("was removed"), "{why}");
            world.crash(node(slot), CrashSurvival::All);
        }
        let ends = world.take_happened();
        let is_removal = |what: &What| matches!(what, What::Stopped(Fatal::Removed(_)));
        assert_eq!(ends.iter().filter(|event| is_removal(&event.what)).count(), 2);
        await_voters(&mut world, &[3, 4, 5]);
        for id in [3, 4, 5].map(node) {
            world.crash(id, CrashSurvival::None);
            world.start(id).unwrap();
        }
        put(&mut world, &mut records);
        check(&mut world, &[3, 4, 5], &records);
    }
}

/// A machine is dead, and a new one takes its place by one command. The old one comes back later
/// with the same slot. The leader tells it that it is out, and it takes nothing from the new one.
#[test]
fn a_dead_machine_is_replaced() {
    let mut world = with_spares(2);
    let mut records = Vec::new();
    put(&mut world, &mut records);
    let old = await_leader(&mut world);
    world.crash(old, CrashSurvival::All);
    let disk = std::mem::replace(world.disk(old), MemDisk::new());
    put(&mut world, &mut records);
    let home = world.new_machine(old);
    let request =
        MemberRequest::Replace { node: old, address: home.clone().into(), even_if_alive: false };
    run_ms(&mut world, 500);
    change(&mut world, &request).unwrap();
    world.start(old).unwrap();
    await_voters(&mut world, &[1, 2, 3]);
    put(&mut world, &mut records);
    check(&mut world, &[1, 2, 3], &records);
    // The old machine takes the place of the new one in the simulator. For the others it is another
    // machine, which lives elsewhere.
    world.crash(old, CrashSurvival::All);
    world.new_machine(old);
    *world.disk(old) = disk;
    world.start(old).unwrap();
    let is_down = |world: &World| !world.is_up(old);
    assert!(run_until(&mut world, 5_000, is_down), "it is told and ends");
    put(&mut world, &mut records);
    let at = await_leader(&mut world);
    let table = world.replica(at).unwrap().raft().unwrap().table();
    assert!(
        table.slots[&old].disk.is_some() && table.slots.len() == 3,
        "the new one has its place"
    );
}

/// A machine that nobody added waits, and an empty directory at another address gets no slot.
#[test]
fn strangers_wait() {
    let mut world = with_spares(3);
    let mut records = Vec::new();
    put(&mut world, &mut records);
    run_ms(&mut world, 3_000);
    assert_eq!(voters(&world), [1, 2, 3]);
    assert!(!is_voter(&world, node(4)));
    let at = await_leader(&mut world);
    let follower = [1, 2, 3].map(node).into_iter().find(|id| *id != at).unwrap();
    world.crash(follower, CrashSurvival::All);
    world.new_machine(follower);
    world.start(follower).unwrap();
    run_ms(&mut world, 5_000);
    assert!(!is_voter(&world, follower), "it lives elsewhere");
    let said = world.take_happened();
    assert!(said.iter().any(|event| event.what.says("tercet member replace")));
    let address = world.home(follower).into();
    change(&mut world, &MemberRequest::Move { node: follower, address }).unwrap();
    await_voters(&mut world, &[1, 2, 3]);
}

/// Each refusal leaves the members as they are.
#[test]
fn refusals() {
    let mut world = with_spares(4);
    let mut records = Vec::new();
    put(&mut world, &mut records);
    run_ms(&mut world, 500);
    let address = |text: &str| text.into();
    let add = |slot, at: &str| MemberRequest::Add {
        node: node(slot),
        address: address(at),
        is_learner: false,
    };
    let replace = |slot, at: &str| MemberRequest::Replace {
        node: node(slot),
        address: address(at),
        even_if_alive: false,
    };
    for (request, why) in [
        (add(3, "n9"), MemberError::SlotTaken),
        (add(4, "n3"), MemberError::AddressTaken { by: node(3) }),
        (replace(3, "n9"), MemberError::StillAlive),
        (replace(4, "n9"), MemberError::NotAMember),
        (remove(4), MemberError::NotAMember),
    ] {
        assert_eq!(change(&mut world, &request), Err(SubmitError::Member(why)), "{request:?}");
    }
    let at = await_leader(&mut world);
    let down = [1, 2, 3].map(node).into_iter().find(|id| *id != at).unwrap();
    world.crash(down, CrashSurvival::All);
    run_ms(&mut world, 1_000);
    let third = [1, 2, 3].into_iter().find(|slot| ![at, down].contains(&node(*slot))).unwrap();
    let missing = [down].into_iter().collect();
    let refused = change(&mut world, &remove(third));
    assert_eq!(refused, Err(SubmitError::Member(MemberError::NoQuorumAfter { missing })));
    let raft = world.replica(at).unwrap().raft().unwrap();
    assert!(raft.table().slots.values().all(|slot| slot.state == SlotState::Voter));
    assert_eq!(raft.table().slots.len(), 3);
}

/// Returns a cluster that has grown from three voters to these, and the records in its log.
pub(crate) fn grown(slots: &[u8]) -> (World, Vec<Bytes>) {
    let (mut world, mut records) = (with_spares(5), Vec::new());
    put(&mut world, &mut records);
    for slot in &slots[3..] {
        change(&mut world, &add(*slot)).unwrap();
    }
    await_voters(&mut world, slots);
    lead(&mut world, 1);
    (world, records)
}

/// Makes a node the leader, and lets it hear from the others.
pub(crate) fn lead(world: &mut World, slot: u8) {
    let at = await_leader(world);
    world.transfer(at, Some(node(slot)));
    run_ms(world, 500);
    assert_eq!(leader(world), Some(node(slot)));
}

/// Loses all messages from one node to these others.
fn cut(world: &mut World, from: u8, to: &[u8]) {
    for to in to {
        world.change_gate(node(from), GateChange::Cut(node(*to)));
    }
}

fn await_removed(world: &mut World, slot: u8) {
    assert!(run_until(world, 5_000, |world| !world.is_up(node(slot))), "n{slot} ends");
    assert!(world.start(node(slot)).unwrap_err().contains("was removed"));
}

/// Gives a node a configuration file with the present addresses of these machines.
pub(crate) fn write_file(world: &mut World, slot: u8, names: &[u8]) {
    let named = names.iter().map(|name| (node(*name), world.home(node(*name)).to_owned()));
    world.set_file(node(slot), named.collect());
}

/// Returns a cluster of n4 and n5. The three founders were removed and have ended.
fn without_founders() -> (World, Vec<Bytes>) {
    let (mut world, records) = grown(&[1, 2, 3, 4, 5]);
    lead(&mut world, 4);
    for slot in [1, 2, 3] {
        change(&mut world, &remove(slot)).unwrap();
        await_removed(&mut world, slot);
    }
    (world, records)
}

/// A learner never campaigns, and no leader contacts it after its removal. It has to ask.
#[test]
fn a_removed_learner_ends() {
    let (mut world, _) = grown(&[1, 2, 3]);
    let learner = MemberRequest::Add { node: node(4), address: "n4".into(), is_learner: true };
    change(&mut world, &learner).unwrap();
    assert!(run_until(&mut world, 5_000, |world| is_voter(world, node(4))), "it is readmitted");
    change(&mut world, &remove(4)).unwrap();
    await_removed(&mut world, 4);
}

/// n3 is removed while it is down. When it comes back, a node leads that it has never heard of.
#[test]
fn a_removed_node_that_does_not_know_the_leader_ends() {
    let (mut world, _) = grown(&[1, 2, 3]);
    world.crash(node(3), CrashSurvival::All);
    change(&mut world, &remove(3)).unwrap();
    change(&mut world, &add(4)).unwrap();
    await_voters(&mut world, &[1, 2, 4]);
    lead(&mut world, 4);
    let before = world.status(node(4)).unwrap().hard_state;
    world.start(node(3)).unwrap();
    await_removed(&mut world, 3);
    assert_eq!(world.status(node(4)).unwrap().hard_state, before, "there was no election");
}

/// The slot of a removed node is added again at another address. The old disk does not fill it.
#[test]
fn a_slot_is_used_again() {
    let (mut world, mut records) = grown(&[1, 2, 3, 4]);
    world.pause(node(4));
    change(&mut world, &remove(4)).unwrap();
    let again = MemberRequest::Add { node: node(4), address: "new".into(), is_learner: false };
    change(&mut world, &again).unwrap();
    world.resume(node(4));
    await_removed(&mut world, 4);
    assert_eq!(voters(&world), [1, 2, 3]);
    world.new_machine(node(4));
    world.set_home(node(4), "new");
    world.start(node(4)).unwrap();
    await_voters(&mut world, &[1, 2, 3, 4]);
    put(&mut world, &mut records);
    check(&mut world, &[1, 2, 3, 4], &records);
}

/// The leader is cut off and replaced. It commits nothing, and ends when the others hear it again.
#[test]
fn a_machine_is_replaced_while_it_is_alive_and_cut_off() {
    let (mut world, mut records) = grown(&[1, 2, 3]);
    cut(&mut world, 1, &[2, 3]);
    cut(&mut world, 2, &[1]);
    cut(&mut world, 3, &[1]);
    let lost = world.submit(node(1), 99, vec![value("never")]);
    run_ms(&mut world, 2_000);
    let request =
        MemberRequest::Replace { node: node(1), address: "new".into(), even_if_alive: false };
    change(&mut world, &request).unwrap();
    put(&mut world, &mut records);
    assert!(world.is_up(node(1)));
    assert_eq!(world.answer(lost), Some(&Answer::Unknown));
    for id in world.node_ids() {
        world.change_gate(id, GateChange::Heal);
    }
    await_removed(&mut world, 1);
    check(&mut world, &[2, 3], &records);
}

/// A machine moves before or after the command. It keeps its disk, and the address survives a trim.
#[test]
fn a_machine_moves_to_another_address() {
    for moves_first in [false, true] {
        let (mut world, mut records) = grown(&[1, 2, 3]);
        let disk = world.replica(node(3)).unwrap().identity().incarnation;
        for moves in [moves_first, !moves_first] {
            if moves {
                world.crash(node(3), CrashSurvival::All);
                world.set_home(node(3), "new");
                world.start(node(3)).unwrap();
            } else {
                let request = MemberRequest::Move { node: node(3), address: "new".into() };
                change(&mut world, &request).unwrap();
            }
            put(&mut world, &mut records);
            check(&mut world, &[1, 2, 3], &records);
        }
        world.trim(node(1), 4);
        run_ms(&mut world, 500);
        restart_wiped(&mut world, node(2), Wipe::Directory);
        await_voters(&mut world, &[1, 2, 3]);
        for replica in [1, 2, 3].map(|slot| world.replica(node(slot)).unwrap()) {
            let moved = &replica.members()[2];
            assert_eq!((replica.first_seq(), &*moved.address, moved.disk), (4, "new", Some(disk)));
        }
    }
}

/// Nothing depends on a newcomer, neither while it is filled nor right after it got its vote.
#[test]
fn a_newcomer_dies() {
    for has_vote in [false, true] {
        let (mut world, mut records) = grown(&[1, 2, 3]);
        change(&mut world, &add(4)).unwrap();
        let is_time = |world: &World| {
            let has_entries = world.status(node(4)).unwrap().last.index.0 > 0;
            has_entries && voters(world).contains(&4) == has_vote
        };
        assert!(run_until(&mut world, 5_000, is_time));
        world.crash(node(4), CrashSurvival::None);
        run_ms(&mut world, 1_000);
        put(&mut world, &mut records);
        assert_eq!(voters(&world).contains(&4), has_vote);
        world.start(node(4)).unwrap();
        await_voters(&mut world, &[1, 2, 3, 4]);
        check(&mut world, &[1, 2, 3, 4], &records);
    }
}

/// A readmission waits for a pending change, and a change waits for a pending readmission.
#[test]
fn a_node_is_wiped_during_a_change() {
    let (mut world, records) = grown(&[1, 2, 3]);
    let last_change = |world: &World| world.replica(node(1)).unwrap().raft().unwrap().last_change();
    // n2 answers heartbeats, and acknowledges no entry for now.
    world.set_sync(node(2), std::time::Duration::from_secs(2));
    restart_wiped(&mut world, node(3), Wipe::Log);
    let op = world.change_member(node(1), add(4));
    let added = last_change(&world);
    run_ms(&mut world, 1_000);
    assert_eq!((last_change(&world), world.answer(op)), (added, None));
    assert!(run_until(&mut world, 5_000, |world| last_change(world) > added));
    let op = world.change_member(node(1), add(5));
    assert_eq!(await_answer(&mut world, op), refused(MemberError::ChangePending));
    world.set_sync(node(2), world.config().sync);
    await_voters(&mut world, &[1, 2, 3, 4]);
    check(&mut world, &[1, 2, 3, 4], &records);
}

const fn refused(why: MemberError) -> Answer {
    Answer::Refused { why: SubmitError::Member(why), leader: None }
}

/// Lets n1 accept a change without delivering anything more. The first attempt only starts the round
/// that confirms the voters.
fn confirm(world: &mut World, request: &MemberRequest) {
    let op = world.submit(node(1), RequestId::Member(request.clone()), Vec::new());
    assert_eq!(world.answer(op), Some(&refused(MemberError::Unconfirmed)));
    run_ms(world, 5);
}

/// The leader heard the dead node a moment ago, and must not count on it.
#[test]
fn a_change_needs_a_majority_that_is_there_now() {
    let (mut world, mut records) = grown(&[1, 2, 3]);
    world.pause(node(2));
    let op = world.change_member(node(1), remove(3));
    let missing = [node(2)].into_iter().collect();
    assert_eq!(await_answer(&mut world, op), refused(MemberError::NoQuorumAfter { missing }));
    put(&mut world, &mut records);
}

/// The next leader commits the change if it has the entry. Otherwise the change is taken back.
#[test]
fn the_leader_dies_with_a_change() {
    for (unreached, after) in [(&[][..], &[1, 2, 3][..]), (&[2, 3], &[1, 2, 3, 4])] {
        let (mut world, mut records) = grown(&[1, 2, 3, 4]);
        confirm(&mut world, &remove(4));
        cut(&mut world, 1, unreached);
        let op = world.change_member(node(1), remove(4));
        let is_durable = |world: &World| {
            world.status(node(1)).is_some_and(|raft| raft.durable == raft.last.index)
        };
        assert!(run_until(&mut world, 100, is_durable));
        world.crash(node(1), CrashSurvival::All);
        assert_eq!(world.answer(op), Some(&Answer::Unknown));
        put(&mut world, &mut records);
        world.change_gate(node(1), GateChange::Heal);
        world.start(node(1)).unwrap();
        check(&mut world, after, &records);
        assert_eq!(voters(&world), after);
        assert_eq!(world.replica(node(1)).unwrap().members().len(), after.len());
    }
}

/// One of three is removed, and another dies at that moment. The cluster waits for it. The removed
/// node keeps its log until the removal is committed.
#[test]
fn two_slots_need_both_nodes() {
    let (mut world, mut records) = grown(&[1, 2, 3]);
    confirm(&mut world, &remove(3));
    world.crash(node(2), CrashSurvival::All);
    let ops =
        [world.change_member(node(1), remove(3)), world.submit(node(1), 2, vec![value("value 2")])];
    run_ms(&mut world, 5_000);
    assert_eq!(ops.map(|op| world.answer(op)), [Some(&Answer::Unknown); 2]);
    assert!(is_voter(&world, node(3)) && leader(&world).is_none());
    world.pause(node(3));
    world.start(node(2)).unwrap();
    put(&mut world, &mut records);
    world.resume(node(3));
    await_removed(&mut world, 3);
    check(&mut world, &[1, 2], &records);
}

/// The second request arrives while the first is uncommitted. If it asks for the same, it waits for
/// that entry. Otherwise it is refused. It never appends an entry.
#[test]
fn two_operators_at_once() {
    let add_at = |slot, at: &str| MemberRequest::Add {
        node: node(slot),
        address: at.into(),
        is_learner: false,
    };
    for (first, second, why) in [
        (add(4), add(4), None),
        (remove(3), remove(3), None),
        (add(4), add(5), Some(MemberError::ChangePending)),
        (add(4), remove(4), Some(MemberError::ChangePending)),
        (remove(3), remove(2), Some(MemberError::ChangePending)),
        (add(4), add_at(4, "other"), Some(MemberError::SlotAwaited)),
        (add(4), add_at(5, "n4"), Some(MemberError::AddressTaken { by: node(4) })),
    ] {
        let (mut world, _) = grown(&[1, 2, 3]);
        if matches!(first, MemberRequest::Remove { .. }) {
            confirm(&mut world, &first);
        }
        let index = world.status(node(1)).unwrap().last.index.next();
        let ops = [&first, &second].map(|request| world.change_member(node(1), request.clone()));
        assert_eq!(world.status(node(1)).unwrap().last.index, index, "{second:?}");
        let waiting = if why.is_none() { &ops[..] } else { &ops[..1] };
        let answer =
            why.map(|_| await_answer(&mut world, ops[1])).or(world.answer(ops[1]).cloned());
        assert_eq!(answer, why.map(refused), "{second:?}");
        for op in waiting {
            let answer = await_answer(&mut world, *op);
            assert!(matches!(answer, Answer::Submitted(done) if done.index == index.0));
        }
    }
}

/// A cluster has at least one voter, and at most seven.
#[test]
fn the_number_of_voters_has_limits() {
    for (nodes, request, why) in
        [(1, remove(1), MemberError::LastVoter), (7, add(8), MemberError::TooMany)]
    {
        let mut world = formed(WorldConfig::new(nodes, 1));
        assert_eq!(change(&mut world, &request), Err(SubmitError::Member(why)));
    }
}

/// On n5, the entries that made n4 a member are corrupt, and all other members are gone. n5 does not
/// campaign. It votes for n4, and gets the entries from it.
#[test]
fn the_entries_that_name_the_leader_are_corrupt() {
    let (mut world, mut records) = without_founders();
    world.crash(node(4), CrashSurvival::All);
    world.crash(node(5), CrashSurvival::All);
    let options = world.config().wal();
    let (wal, _) = tercet_wal::Wal::open(world.disk(node(5)), options).unwrap();
    let segment = "wal/00000001.seg";
    let bytes = world.disk(node(5)).contents(segment).unwrap();
    for index in 1..=wal.last_index() {
        let entry = wal.read(index, index, u64::MAX).unwrap().remove(0);
        // The body of a Member or Readmit entry begins with its slot.
        if entry.header.record_count == 0 && entry.body().first() == Some(&4) {
            let at =
                bytes.windows(entry.frame.len()).position(|bytes| bytes == entry.frame).unwrap();
            world.disk(node(5)).damage(segment, at + entry.frame.len() - 1, b"X");
        }
    }
    world.start(node(5)).unwrap();
    run_ms(&mut world, 2_000);
    assert_eq!(world.replica(node(5)).unwrap().members().len(), 1, "it seems to be alone");
    assert_eq!(leader(&world), None);
    world.start(node(4)).unwrap();
    put(&mut world, &mut records);
    check(&mut world, &[4, 5], &records);
    lead(&mut world, 5);
    assert_eq!(voters(&world), [4, 5]);
}

/// The file of a new machine names one member. It learns of the others from the log.
#[test]
fn a_file_need_not_name_everyone() {
    let (mut world, mut records) = grown(&[1, 2, 3, 4]);
    write_file(&mut world, 5, &[2, 5]);
    restart_wiped(&mut world, node(5), Wipe::Directory);
    change(&mut world, &add(5)).unwrap();
    await_voters(&mut world, &[1, 2, 3, 4, 5]);
    lead(&mut world, 5);
    put(&mut world, &mut records);
    check(&mut world, &[1, 2, 3, 4, 5], &records);
    let routes = world.replica(node(5)).unwrap().routes().into_values().flatten();
    assert_eq!(routes.map(|route| route.address).collect::<Vec<_>>(), ["n1", "n2", "n3", "n4"]);
}

/// The file of an empty machine names only machines that are gone. It waits, and names them.
#[test]
fn a_file_that_names_no_member() {
    let (mut world, records) = without_founders();
    restart_wiped(&mut world, node(1), Wipe::Directory);
    run_ms(&mut world, 3_000);
    assert_eq!(world.replica(node(1)).unwrap().status().awaited, [node(2), node(3)]);
    // A leader that knows its address finds it.
    change(&mut world, &add(1)).unwrap();
    await_voters(&mut world, &[1, 4, 5]);
    check(&mut world, &[1, 4, 5], &records);
}

/// All machines of an old file are wiped. They form another cluster, which the members do not hear.
#[test]
fn the_machines_of_an_old_file_form_another_cluster() {
    let (mut world, mut records) = without_founders();
    for slot in [1, 2, 3] {
        restart_wiped(&mut world, node(slot), Wipe::Directory);
    }
    run_ms(&mut world, 3_000);
    change(&mut world, &add(1)).unwrap();
    run_ms(&mut world, 3_000);
    let [other, own] = [1, 4].map(|slot| world.replica(node(slot)).unwrap().identity().cluster_id);
    assert!(other.is_some() && other != own);
    assert_eq!(voters(&world), [4, 5]);
    put(&mut world, &mut records);
    check(&mut world, &[4, 5], &records);
    check(&mut world, &[1, 2, 3], &[]);
}

/// Only n4 is left of a cluster whose members had changed. The next generation has the nodes and
/// addresses of the files, whatever the log says. Its members can change again.
#[test]
fn a_recovery_after_changes_names_new_addresses() {
    for trims in [false, true] {
        let (mut world, mut records) = without_founders();
        put(&mut world, &mut records);
        run_ms(&mut world, 500);
        if trims {
            world.trim(node(4), 3);
            run_ms(&mut world, 500);
        }
        world.crash(node(4), CrashSurvival::All);
        world.crash(node(5), CrashSurvival::All);
        let homes = [world.new_machine(node(1)), "n4".to_owned(), world.new_machine(node(5))];
        let options = world.config().wal();
        recover(world.disk(node(4)), options, Incarnation(0x5a1e << 64)).unwrap();
        for slot in [1, 4, 5] {
            write_file(&mut world, slot, &[1, 4, 5]);
            world.start(node(slot)).unwrap();
        }
        await_voters(&mut world, &[1, 4, 5]);
        put(&mut world, &mut records);
        check(&mut world, &[1, 4, 5], &records);
        for slot in [1, 4, 5] {
            let members = world.replica(node(slot)).unwrap().members();
            assert!(members.iter().map(|member| &member.address).eq(&homes), "{members:?}");
        }
        restart_wiped(&mut world, node(5), Wipe::Directory);
        wipe(&mut world, node(2), Wipe::Directory);
        world.start(node(2)).unwrap();
        change(&mut world, &add(2)).unwrap();
        await_voters(&mut world, &[1, 2, 4, 5]);
        check(&mut world, &[1, 2, 4, 5], &records);
    }
}

/// A machine moves after its readmission, and before it has learned of it.
#[test]
fn a_disk_that_fills_its_slot_is_welcome_from_anywhere() {
    let (mut world, records) = grown(&[1, 2, 3]);
    cut(&mut world, 1, &[3]);
    restart_wiped(&mut world, node(3), Wipe::Log);
    run_ms(&mut world, 1_000);
    assert!(!is_voter(&world, node(3)));
    world.crash(node(3), CrashSurvival::All);
    world.set_home(node(3), "new");
    world.start(node(3)).unwrap();
    world.change_gate(node(1), GateChange::Heal);
    await_voters(&mut world, &[1, 2, 3]);
    check(&mut world, &[3], &records);
}

/// Two strangers ask in turns, several times a second. The leader warns once of each.
#[test]
fn each_stranger_is_reported_once() {
    let (mut world, _) = grown(&[1, 2, 3, 4, 5]);
    for id in [4, 5].map(node) {
        world.crash(id, CrashSurvival::All);
        world.new_machine(id);
        world.start(id).unwrap();
    }
    run_ms(&mut world, 3_000);
    let said = world.take_happened();
    assert_eq!(said.iter().filter(|event| event.what.says("asks for the place")).count(), 2);
}
