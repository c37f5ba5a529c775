//! Random schedules from a seed, with message loss, duplication, reordering, crashes, wiped disks,
//! slow disks, partitions and leadership transfers. Safety is checked after every step. In the end
//! all faults are repaired, and the nodes must agree.

use std::time::Duration;

use crate::support::{Net, node};
use tercet_raft::{
    EntryKind, Input, Message, NodeId, NodeSet, Profile, Random, RoleKind, Rules, SlotState, Table,
    Term,
};

/// The number of times that each situation occurred. A test proves nothing about a situation that
/// never occurs.
#[derive(Default, Debug)]
struct Met {
    leaders: usize,
    crashes: usize,
    wipes: usize,
    readmitted: usize,
    committed: usize,
    truncated: usize,
    transfers: usize,
    barriers: usize,
    damaged: usize,
    repaired: usize,
    dropped: usize,
    leaders_lost: usize,
    trims: usize,
    heads: usize,
}

/// Returns whether a node has an intact copy of an entry, and is not quarantined.
fn holds_whole(net: &Net, slot: u8, index: u64, term: Term) -> bool {
    let disk = &net.nodes[&node(slot)].disk;
    let entry = usize::try_from(index - 1).ok().and_then(|at| disk.log.get(at));
    !disk.quarantined
        && index > disk.trimmed
        && !disk.damaged.contains(&index)
        && entry.is_some_and(|entry| entry.meta.term == term)
}

/// Corrupts an entry on a node's disk. Another node must have an intact copy. If `alone` is set,
/// the entry may also be one that no other node has; no disk is wiped in such a run.
fn damage(net: &mut Net, slot: u8, count: u8, alone: bool, random: &mut Random) -> bool {
    let disk = &net.nodes[&node(slot)].disk;
    let last = disk.log.len() as u64;
    // If writes are in flight, the entry on the disk may be about to be truncated.
    if last == disk.trimmed || !net.pending_writes(slot).is_empty() {
        return false;
    }
    // Entries near the end of the log are the interesting ones.
    let index = last - random.below((last - disk.trimmed).min(4));
    let entry = disk.log[usize::try_from(index - 1).unwrap()];
    let others: Vec<u8> = (1..=count).filter(|other| *other != slot).collect();
    let whole = others.iter().any(|other| holds_whole(net, *other, index, entry.meta.term));
    let log_of = |other: &u8| &net.nodes[&node(*other)].disk.log;
    let held = |other: &u8| log_of(other).contains(&entry);
    if !(whole || alone && !others.iter().any(held)) {
        return false;
    }
    net.damage(slot, index);
    true
}

/// Returns whether this disk can be wiped: no corrupt entry of another node needs its copy.
fn is_spare(net: &Net, slot: u8, count: u8) -> bool {
    (1..=count).filter(|other| *other != slot).all(|other| {
        let disk = &net.nodes[&node(other)].disk;
        disk.damaged.iter().all(|index| {
            let term = disk.log[usize::try_from(index - 1).unwrap()].meta.term;
            (1..=count).any(|third| third != slot && holds_whole(net, third, *index, term))
        })
    })
}

fn lose_link(net: &mut Net, slot: u8, peer: u8) {
    if net.is_up(slot) && slot != peer {
        net.step(slot, Input::LinkLost { peer: node(peer) });
    }
}

fn schedule(seed: u64, count: u8, profile: Profile, met: &mut Met) {
    let mut random = Random::new(seed);
    let mut net = Net::new(count, profile);
    net.seed = seed;
    net.message_bytes_max = 100 * (1 + random.below(5));
    net.inflight_bytes_max = 100 * (1 + random.below(10));
    for slot in 1..=count {
        net.crash(slot);
        net.restart(slot);
    }
    let faults = u64::from((count - 1) / 2);
    let (loss, double) = (random.below(20), random.below(20));
    // A run either wipes disks or corrupts entries that have only one copy.
    let alone = random.chance(40);
    let mut quarantined: Vec<u8> = Vec::new();
    for step in 0..1_000_u64 {
        let slot = 1 + u8::try_from(random.below(u64::from(count))).unwrap();
        match random.below(100) {
            0..=39 => {
                // Loses, duplicates or delivers some of the next messages.
                for _ in 0..random.below(3 * u64::from(count)) {
                    if net.wire.is_empty() {
                        break;
                    }
                    let at = usize::try_from(random.below(net.wire.len().min(8) as u64)).unwrap();
                    let packet = net.wire.remove(at).unwrap();
                    if random.chance(double) {
                        net.wire.push_back(packet.clone());
                    }
                    if !random.chance(loss) {
                        net.deliver(packet);
                    }
                }
            }
            40..=57 => {
                // A leader that was cut off accepts proposals, too.
                let at = if random.chance(50) { Some(slot) } else { net.leader() };
                if let Some(at) = at.filter(|at| net.is_up(*at)) {
                    net.propose(at);
                }
            }
            58 | 59 => {
                // The connection between two nodes closes. One node notices it, or both do.
                let other = 1 + u8::try_from(random.below(u64::from(count))).unwrap();
                lose_link(&mut net, slot, other);
                if random.chance(50) {
                    lose_link(&mut net, other, slot);
                }
            }
            60..=74 => {
                net.now = net.now.after(Duration::from_millis(random.below(200)));
                if net.is_up(slot) {
                    net.step(slot, Input::Timeout);
                }
            }
            75..=79 => {
                let target = net.nodes.get_mut(&node(slot)).unwrap();
                target.slow_disk = !target.slow_disk;
            }
            80..=84 => net.sync(slot),
            85 | 86 => {
                met.damaged += usize::from(damage(&mut net, slot, count, alone, &mut random));
            }
            87..=89 => {
                if net.is_up(slot) {
                    met.crashes += 1;
                    net.crash(slot);
                    for other in (1..=count).filter(|other| *other != slot) {
                        if random.chance(80) {
                            lose_link(&mut net, other, slot);
                        }
                    }
                }
            }
            90..=92 => {
                for slot in 1..=count {
                    if !net.is_up(slot) {
                        net.restart(slot);
                    }
                }
            }
            93 => {
                quarantined.retain(|slot| net.nodes[&node(*slot)].disk.quarantined);
                let may_be_lost = !alone && is_spare(&net, slot, count);
                if may_be_lost
                    && (quarantined.len() as u64) < faults
                    && !quarantined.contains(&slot)
                {
                    met.wipes += 1;
                    net.wipe(slot);
                    quarantined.push(slot);
                }
            }
            94 | 95 => {
                let other = 1 + u8::try_from(random.below(u64::from(count))).unwrap();
                net.cut_off(&[slot, other]);
            }
            96 if random.chance(50) => {
                if let Some(leader) = net.leader().filter(|leader| net.damaged(*leader).is_empty())
                {
                    let applied = net.raft(leader).applied().0;
                    net.trim(leader, applied - random.below(applied.min(4) + 1));
                }
            }
            96 => net.heal(),
            97 => {
                if let Some(leader) = net.leader() {
                    met.transfers += 1;
                    net.step(leader, Input::TransferLeadership { to: None });
                }
            }
            98 => {
                met.barriers += 1;
                if net.is_up(slot) {
                    net.barrier(slot, step);
                }
            }
            _ => {
                if net.is_up(slot) {
                    net.step(slot, Input::Campaign);
                }
            }
        }
    }
    // Liveness: all nodes are up and connected, and their disks work.
    net.heal();
    for slot in 1..=count {
        net.nodes.get_mut(&node(slot)).unwrap().slow_disk = false;
        net.sync(slot);
        if !net.is_up(slot) {
            net.restart(slot);
        }
    }
    net.run_ms(5_000);
    let leader = net.leader().expect("a leader within 5 s");
    let last = net.submit(leader);
    net.run_ms(3_000);
    for slot in 1..=count {
        assert_ne!(net.raft(slot).role(), RoleKind::Quarantined, "n{slot} was readmitted");
        assert_eq!(net.applied(slot).last(), Some(&last), "n{slot} has the last value");
        assert_eq!(net.applied(slot), net.applied(leader), "n{slot} agrees");
        assert_eq!(net.damaged(slot), [], "n{slot} is whole");
        met.repaired += net.count(slot, |event| event.kind() == "entry_repaired");
        met.dropped += net.count(slot, |event| event.kind() == "never_committed");
        met.readmitted += net.count(slot, |event| event.kind() == "readmitted");
        met.truncated += net.count(slot, |event| event.kind() == "truncated");
        met.leaders += net.count(slot, |event| event.kind() == "leader");
        met.leaders_lost += net.count(slot, |event| event.kind() == "leader_lost");
    }
    met.committed += net.applied(leader).len();
    met.trims += usize::from(net.raft(leader).base().index.0 > 0);
    met.heads += net.wire_log.iter().filter(|sent| matches!(sent, Message::Head { .. })).count();
}

/// The number of times that each change of the members occurred.
#[derive(Default, Debug)]
struct MetChanges {
    added: usize,
    replaced: usize,
    removed: usize,
    /// Machines that were told that their disks are out, and got others.
    told: usize,
    /// The runs in which one of the first members was removed.
    renewed: usize,
    wipes: usize,
    trims: usize,
    led_while_out: usize,
}

/// The slots of the machines in a run that changes the members. The cluster begins with the first
/// three.
const MACHINES: u8 = 6;

/// Returns the voters of this table whose disks are neither lost nor out.
fn intact(net: &Net, table: &Table) -> NodeSet {
    let is_intact = |voter: &NodeId| {
        let machine = &net.nodes[voter];
        !machine.disk.quarantined && table.is_filled_by(*voter, machine.incarnation)
    };
    table.voters().iter().filter(is_intact).collect()
}

/// Returns a line for each node: its disk, role and log, and the members that it knows.
fn states(net: &Net) -> String {
    let mut lines = String::new();
    for slot in 1..=MACHINES {
        let raft = net.raft(slot);
        let status = raft.status();
        let disk = net.nodes[&node(slot)].incarnation.0;
        let members = raft.table().slots.iter().map(|(node, slot)| {
            let disk = slot.disk.map_or("-".to_owned(), |disk| { disk.0 }.to_string());
            format!("{node} {:?} {disk}", slot.state)
        });
        lines.push_str(&format!(
            "\n n{slot} {disk} {:?} term {} last {} commit {}: {}",
            status.role,
            status.hard_state.term,
            status.last,
            status.commit,
            members.collect::<Vec<_>>().join(", ")
        ));
    }
    lines
}

/// Adds, replaces and removes members, together with crashes, partitions, lost messages and lost
/// disks. A machine gives up its disk when a leader knows that the disk is out.
fn change_members(seed: u64, met: &mut MetChanges) {
    let mut random = Random::new(seed);
    let mut net = Net::new(3, Profile::Modern);
    net.seed = seed;
    net.message_bytes_max = 100 * (1 + random.below(5));
    for slot in 4..=MACHINES {
        net.join(slot);
    }
    let (loss, double) = (random.below(20), random.below(20));
    for _ in 0..1_500_u64 {
        let slot = 1 + u8::try_from(random.below(MACHINES.into())).unwrap();
        let at = if random.chance(20) { Some(slot) } else { net.leader() };
        let at = at.filter(|at| net.is_up(*at));
        match random.below(100) {
            0..=44 => {
                for _ in 0..random.below(20) {
                    if net.wire.is_empty() {
                        break;
                    }
                    let at = usize::try_from(random.below(net.wire.len().min(8) as u64)).unwrap();
                    let packet = net.wire.remove(at).unwrap();
                    if random.chance(double) {
                        net.wire.push_back(packet.clone());
                    }
                    if !random.chance(loss) {
                        net.deliver(packet);
                    }
                }
            }
            45..=54 => {
                at.map(|at| net.propose(at));
            }
            55..=71 => {
                net.now = net.now.after(Duration::from_millis(random.below(120)));
                if net.is_up(slot) {
                    net.step(slot, Input::Timeout);
                }
            }
            72..=79 => {
                let Some(at) = at else { continue };
                let slots = &net.raft(at).table().slots;
                let (is_member, count) = (slots.contains_key(&node(slot)), slots.len());
                let (state, fresh, what) = match random.below(3) {
                    0 if !is_member => (SlotState::Joining, false, &mut met.added),
                    1 if is_member && count > 1 => (SlotState::Gone, false, &mut met.removed),
                    2 if is_member => (SlotState::Voter, true, &mut met.replaced),
                    _ => continue,
                };
                // A disk that was lost a moment ago still counts as heard. If another voter were taken
                // out now, the cluster would have lost two.
                let mut after = net.raft(at).table().clone();
                after.apply(EntryKind::Member { node: node(slot), state, fresh });
                if after.is_majority(intact(&net, &after)) {
                    *what += usize::from(net.change(at, slot, state, fresh).is_ok());
                }
            }
            80..=84 => {
                // A leader tells a disk that it is out.
                let disk = net.nodes[&node(slot)].incarnation;
                let knows = |other: u8| net.is_up(other) && net.raft(other).is_surely_out(disk);
                if (1..=MACHINES).any(|other| other != slot && knows(other)) {
                    met.told += 1;
                    met.led_while_out += net.count(slot, |event| event.kind() == "leader");
                    net.wipe(slot);
                }
            }
            85 => {
                // A disk is lost. All others must have theirs, whichever table counts.
                let ups = (1..=MACHINES).filter(|slot| net.is_up(*slot));
                let tables: Vec<Table> = ups.map(|up| net.raft(up).table().clone()).collect();
                let is_spare = |table: &Table| {
                    let joins = table.slots.get(&node(slot)).map(|slot| slot.state);
                    let mut left = intact(&net, table);
                    left.remove(node(slot));
                    // A leader that is alone may take in a second voter before it notices that the
                    // disk of that one is lost.
                    joins != Some(SlotState::Joining)
                        && table.is_majority(left)
                        && left.len() + 1 >= table.voters().len()
                };
                if tables.len() == usize::from(MACHINES) && tables.iter().all(is_spare) {
                    met.wipes += 1;
                    net.wipe(slot);
                }
            }
            86..=88 => {
                if net.is_up(slot) {
                    net.crash(slot);
                }
            }
            89..=92 => {
                for slot in (1..=MACHINES).filter(|slot| !net.is_up(*slot)).collect::<Vec<_>>() {
                    net.restart(slot);
                }
            }
            93 => {
                let other = 1 + u8::try_from(random.below(MACHINES.into())).unwrap();
                net.cut_off(&[slot, other]);
            }
            94 | 95 => net.heal(),
            96 => {
                if let Some(leader) = net.leader() {
                    let applied = net.raft(leader).applied().0;
                    met.trims += 1;
                    net.trim(leader, applied - random.below(applied.min(4) + 1));
                }
            }
            97 => {
                let target = net.node_mut(slot);
                target.slow_disk = !target.slow_disk;
            }
            98 => net.sync(slot),
            _ => {
                if net.is_up(slot) {
                    net.step(slot, Input::Campaign);
                }
            }
        }
    }
    net.heal();
    for slot in 1..=MACHINES {
        net.node_mut(slot).slow_disk = false;
        net.sync(slot);
        if !net.is_up(slot) {
            net.restart(slot);
        }
    }
    // Timeouts that have grown must run out.
    net.run_ms(5_000);
    for _ in 0..2 * MACHINES {
        net.run_ms(2_000);
        let leader = net.leader().unwrap_or_else(|| panic!("no leader after 2 s:{}", states(&net)));
        for slot in 1..=MACHINES {
            if net.raft(leader).is_surely_out(net.nodes[&node(slot)].incarnation) {
                net.wipe(slot);
            }
        }
    }
    let leader = net.leader().expect("a leader");
    let last = net.submit(leader);
    net.run_ms(1_000);
    let table = net.raft(leader).table().clone();
    for slot in table.slots.keys().map(|node| node.slot()) {
        assert_eq!(net.raft(slot).role() == RoleKind::Leader, slot == leader, "n{slot}");
        assert_ne!(net.raft(slot).role(), RoleKind::Quarantined, "n{slot} was readmitted");
        assert_eq!(net.applied(slot).last(), Some(&last), "n{slot} has the last value");
        assert_eq!(net.applied(slot), net.applied(leader), "n{slot} agrees");
        assert_eq!(net.raft(slot).table(), &table, "n{slot}");
    }
    met.renewed += usize::from((1..=3).any(|slot| !table.slots.contains_key(&node(slot))));
}

#[test]
fn members_that_change() {
    let mut met = MetChanges::default();
    for seed in 0..100 {
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            change_members(seed, &mut met);
        }));
        if let Err(panic) = result {
            eprintln!("change_members({seed}, …) failed");
            std::panic::resume_unwind(panic);
        }
    }
    let MetChanges { added, replaced, removed, told, renewed, wipes, trims, led_while_out } = met;
    let each = [added, replaced, removed, told, renewed, wipes, trims, led_while_out];
    assert!(each.iter().all(|count| *count > 0), "something never occurred: {met:?}");
}

fn many(seeds: std::ops::Range<u64>, count: u8, profile: Profile) {
    let mut met = Met::default();
    for seed in seeds {
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            schedule(seed, count, profile, &mut met);
        }));
        if let Err(panic) = result {
            eprintln!("schedule({seed}, {count}, Profile::{profile:?}, …) failed");
            std::panic::resume_unwind(panic);
        }
    }
    let Met {
        leaders,
        crashes,
        wipes,
        readmitted,
        committed,
        truncated,
        transfers,
        barriers,
        damaged,
        repaired,
        dropped,
        leaders_lost,
        trims,
        heads,
    } = met;
    for (what, n) in [
        ("leaders", leaders),
        ("crashes", crashes),
        ("wipes", wipes),
        ("readmissions", readmitted),
        ("commits", committed),
        ("truncations", truncated),
        ("transfers", transfers),
        ("barriers", barriers),
        ("damage", damaged),
        ("repairs", repaired),
        ("entries that were never committed", dropped),
        ("trimmed logs", trims),
        ("followers behind the head", heads),
    ] {
        assert!(n > 0, "no schedule met {what}");
    }
    assert_eq!(leaders_lost > 0, profile == Profile::Modern, "a closed connection is a hint");
}

#[test]
fn three_nodes_modern() {
    many(0..100, 3, Profile::Modern);
}

#[test]
fn five_nodes_modern() {
    many(1_000..1_050, 5, Profile::Modern);
}

#[test]
fn three_nodes_paper() {
    many(2_000..2_075, 3, Profile::Paper);
}

/// Shows that the checks can fail: when a rule is switched off, some seed violates safety.
#[test]
fn broken_rules_are_found() {
    type Break = fn(&mut Rules);
    let rules: [(&str, Break); 3] = [
        ("ignore_log_in_votes", |rules| rules.ignore_log_in_votes = true),
        ("truncate_always", |rules| rules.truncate_always = true),
        ("trust_wiped", |rules| rules.trust_wiped = true),
    ];
    for (name, break_rule) in rules {
        let found = (0..3_000).any(|seed| {
            let mut rules = Rules::default();
            break_rule(&mut rules);
            let mut net = Net::with_rules(3, Profile::Paper, rules);
            net.seed = seed;
            net.violations_allowed = true;
            disturb(&mut net, seed);
            net.violated
        });
        assert!(found, "{name}: no seed of 3000 shows what breaks");
    }
}

/// Runs a random schedule without the assertions of `schedule`.
fn disturb(net: &mut Net, seed: u64) {
    let mut random = Random::new(seed);
    for _ in 0..400 {
        let slot = 1 + u8::try_from(random.below(3)).unwrap();
        match random.below(20) {
            0..=7 => {
                if !net.wire.is_empty() {
                    let at = usize::try_from(random.below(net.wire.len().min(6) as u64)).unwrap();
                    let packet = net.wire.remove(at).unwrap();
                    if random.chance(20) {
                        net.wire.push_back(packet.clone());
                    }
                    net.deliver(packet);
                }
            }
            8..=10 => {
                if let Some(leader) = net.leader() {
                    net.propose(leader);
                }
            }
            11..=13 => {
                net.now = net.now.after(Duration::from_millis(random.below(100)));
                net.step(slot, Input::Timeout);
            }
            14 => net.cut_off(&[slot]),
            15 | 16 => net.heal(),
            17 => {
                if random.chance(30) {
                    net.wipe(slot);
                }
            }
            _ => net.step(slot, Input::Campaign),
        }
    }
}
