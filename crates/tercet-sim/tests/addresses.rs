//! Machines that move: a majority with whole disks and right files has a leader, whatever addresses
//! the log remembers.

use tercet_replica::MemberRequest;
use tercet_sim::World;
use tercet_wal::CrashSurvival;

use crate::members::{add, change, check, grown, lead, put, remove, write_file};
use crate::support::{Wipe, is_voter, node, restart_wiped, run_ms};

fn stop(world: &mut World, slot: u8) {
    world.crash(node(slot), CrashSurvival::All);
}

fn start_at(world: &mut World, slot: u8, home: &str) {
    world.set_home(node(slot), home);
    world.start(node(slot)).unwrap();
}

fn move_to(world: &mut World, slot: u8, home: &str) {
    change(world, &MemberRequest::Move { node: node(slot), address: home.into() }).unwrap();
}

/// Returns a cluster of three whose log has the addresses of all.
fn with_logged_addresses() -> (World, Vec<bytes::Bytes>) {
    let (mut world, records) = grown(&[1, 2, 3]);
    change(&mut world, &add(4)).unwrap();
    change(&mut world, &remove(4)).unwrap();
    (world, records)
}

#[test]
fn the_leader_moves_while_another_node_is_down() {
    let (mut world, mut records) = grown(&[1, 2, 3]);
    move_to(&mut world, 1, "new");
    stop(&mut world, 3);
    stop(&mut world, 1);
    start_at(&mut world, 1, "new");
    put(&mut world, &mut records);
    check(&mut world, &[1, 2], &records);
}

/// Neither the log nor the file of n3 has the new address of n1, and nobody leads who could tell it.
#[test]
fn a_node_misses_a_move() {
    let (mut world, mut records) = with_logged_addresses();
    lead(&mut world, 2);
    stop(&mut world, 3);
    move_to(&mut world, 1, "new");
    stop(&mut world, 1);
    start_at(&mut world, 1, "new");
    put(&mut world, &mut records);
    stop(&mut world, 2);
    world.start(node(3)).unwrap();
    put(&mut world, &mut records);
    check(&mut world, &[1, 3], &records);
}

#[test]
fn all_machines_move_at_once() {
    let (mut world, mut records) = with_logged_addresses();
    for slot in [1, 2, 3] {
        stop(&mut world, slot);
        world.set_home(node(slot), &format!("new {slot}"));
    }
    for slot in [1, 2, 3] {
        write_file(&mut world, slot, &[1, 2, 3]);
        world.start(node(slot)).unwrap();
    }
    put(&mut world, &mut records);
    check(&mut world, &[1, 2, 3], &records);
    // An empty machine is taken only at the address in the log.
    lead(&mut world, 1);
    restart_wiped(&mut world, node(3), Wipe::Directory);
    run_ms(&mut world, 1_000);
    assert!(!is_voter(&world, node(3)));
    let said = world.replica(node(1)).unwrap().status().strangers;
    assert!(said[0].contains("tercet member replace 3 --peer new 3"), "{said:?}");
    move_to(&mut world, 3, "new 3");
    check(&mut world, &[3], &records);
    assert!(world.replica(node(1)).unwrap().status().strangers.is_empty());
}

/// The leader's file still names the old machine, which runs.
#[test]
fn a_replaced_machine_gets_no_route() {
    let (mut world, _) = grown(&[1, 2, 3]);
    let request =
        MemberRequest::Replace { node: node(3), address: "new".into(), even_if_alive: true };
    change(&mut world, &request).unwrap();
    let routes = &world.replica(node(1)).unwrap().routes()[&node(3)];
    assert_eq!(routes.iter().map(|route| &*route.address).collect::<Vec<_>>(), ["new"]);
}

/// Only n1 has the entry that replaces n3, and n3 needs its vote.
#[test]
fn a_candidate_is_answered_although_an_uncommitted_entry_replaces_it() {
    let (mut world, mut records) = grown(&[1, 2, 3]);
    lead(&mut world, 1);
    run_ms(&mut world, 200);
    world.set_undecodable([node(1)].into_iter().collect());
    let request =
        MemberRequest::Replace { node: node(3), address: "new".into(), even_if_alive: true };
    world.change_member(node(1), request);
    run_ms(&mut world, 50);
    assert_eq!(world.replica(node(1)).unwrap().routes()[&node(3)][0].address, "new");
    stop(&mut world, 1);
    put(&mut world, &mut records);
    stop(&mut world, 2);
    run_ms(&mut world, 2_000);
    world.set_undecodable(tercet_raft::NodeSet::EMPTY);
    world.start(node(1)).unwrap();
    put(&mut world, &mut records);
    check(&mut world, &[1, 3], &records);
}
