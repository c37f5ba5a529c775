//! Retries: a request that is sent again, to any node and after any fault, gets the sequence
//! numbers of its first answer, and is never appended twice.

use crate::support::{
    await_answer, await_leader, converged, for_seeds, formed, leader, node, read, restart_wiped,
    run_ms, run_until, start, submit, submit_anywhere, value,
};
use bytes::Bytes;
use tercet_raft::{NodeId, Profile};
use tercet_replica::gate::{GateChange, MessageKind};
use tercet_replica::{Numbered, RequestId, SubmitError, Submitted, session_id};
use tercet_sim::{Answer, World, WorldConfig};
use tercet_streams::ClientName;
use tercet_wal::{CrashSurvival, Disk as _, DiskFile as _};

fn world(seed: u64) -> World {
    let mut config = WorldConfig::new(if seed.is_multiple_of(3) { 5 } else { 3 }, seed);
    if seed % 2 == 1 {
        config.profile = Profile::Paper;
    }
    formed(config)
}

fn acknowledged(answer: Answer) -> Submitted {
    match answer {
        Answer::Submitted(done) => done,
        Answer::Read(_) | Answer::Refused { .. } | Answer::Unknown => {
            panic!("not acknowledged: {answer:?}")
        }
    }
}

fn refusal(answer: &Answer) -> Option<SubmitError> {
    match answer {
        Answer::Refused { why, .. } => Some(why.clone()),
        Answer::Submitted(_) | Answer::Read(_) | Answer::Unknown => None,
    }
}

/// Checks that a retry gets the numbers of the first answer, and is marked as a duplicate.
fn check_retry(world: &mut World, id: u128, records: &[Bytes], first: &Submitted) {
    let again = submit_anywhere(world, id, records);
    assert!(again.duplicate, "{again:?} is a retry of {first:?}");
    let place = |done: &Submitted| (done.first_seq, done.last_seq, done.index, done.term);
    assert_eq!(place(&again), place(first), "a retry gets the numbers of the first answer");
}

fn depose(world: &mut World, id: NodeId) {
    world.crash(id, CrashSurvival::None);
    assert!(run_until(world, 5_000, |world| leader(world).is_some_and(|other| other != id)));
}

#[test]
fn retries_across_leaders_restarts_and_wipes() {
    for_seeds("retries", 0..60, |seed| {
        let mut world = world(seed);
        await_leader(&mut world);
        let pair = [value("a"), value("b")];
        let first = submit_anywhere(&mut world, 7, &pair);
        assert!(!first.duplicate && first.last_seq == first.first_seq + 1);
        let other = submit_anywhere(&mut world, 8, &[value("c")]);
        check_retry(&mut world, 7, &pair, &first);
        // Another node becomes leader.
        let old = await_leader(&mut world);
        depose(&mut world, old);
        check_retry(&mut world, 7, &pair, &first);
        start(&mut world, old);
        // A leader of the paper's Raft commits an older entry only together with a new one.
        submit_anywhere(&mut world, 9, &[value("d")]);
        run_until(&mut world, 5_000, converged);
        // The power fails on all nodes.
        for id in world.node_ids() {
            world.crash(id, CrashSurvival::None);
        }
        for id in world.node_ids() {
            world.start(id).unwrap();
        }
        await_leader(&mut world);
        submit_anywhere(&mut world, 10, &[value("e")]);
        check_retry(&mut world, 8, &[value("c")], &other);
        run_until(&mut world, 5_000, converged);
        // The wiped node knows the request only from the log that it has fetched again.
        let wiped = node(1 + u8::try_from(seed % 3).unwrap());
        restart_wiped(&mut world, wiped, crate::support::Wipe::Directory);
        // A leader readmits a node only after it has committed an entry of its own term.
        submit_anywhere(&mut world, 11, &[value("f")]);
        assert!(run_until(&mut world, 20_000, converged), "{wiped} comes back");
        let at = await_leader(&mut world);
        world.transfer(at, (at != wiped).then_some(wiped));
        run_ms(&mut world, 1_000);
        submit_anywhere(&mut world, 12, &[value("g")]);
        check_retry(&mut world, 7, &pair, &first);
        let at = await_leader(&mut world);
        let records = read(&mut world, at).unwrap();
        assert_eq!(records, ["a", "b", "c", "d", "e", "f", "g"].map(value));
        Ok(())
    });
}

/// Two attempts are in flight at the same leader: there is one entry, and there are two answers.
#[test]
fn a_retry_before_the_first_answer_waits_for_the_same_entry() {
    for_seeds("a retry that waits", 0..20, |seed| {
        let mut world = world(seed);
        let at = await_leader(&mut world);
        submit_anywhere(&mut world, 1, &[value("a")]);
        for to in world.node_ids() {
            world.change_gate(at, GateChange::Hold(to, Some(MessageKind::Append)));
        }
        let first = world.submit(at, 7, vec![value("b")]);
        let second = world.submit(at, 7, vec![value("b")]);
        run_ms(&mut world, 30);
        assert_eq!((world.answer(first), world.answer(second)), (None, None), "not committed");
        world.change_gate(at, GateChange::Release(None));
        let first = acknowledged(await_answer(&mut world, first));
        let second = acknowledged(await_answer(&mut world, second));
        assert_eq!((first.duplicate, second.duplicate), (false, true));
        assert_eq!((first.first_seq, second.first_seq), (2, 2));
        Ok(())
    });
}

/// The first leader appends the request and is then isolated. Its followers may or may not have the
/// entry. The client repeats the request at the next leader. Then the first leader returns, with
/// its own entry in its log.
#[test]
fn a_retry_at_the_next_leader_while_the_first_is_cut_off() {
    for_seeds("a retry elsewhere", 0..60, |seed| {
        let mut world = world(seed);
        let old = await_leader(&mut world);
        submit_anywhere(&mut world, 1, &[value("a")]);
        run_until(&mut world, 5_000, converged);
        let others = world.node_ids().into_iter().filter(|id| *id != old);
        let is_sent = seed % 4 < 2;
        for other in others.clone() {
            if !is_sent {
                world.change_gate(old, GateChange::Cut(other));
            }
            world.change_gate(other, GateChange::Cut(old));
        }
        let lost = world.submit(old, 7, vec![value("b")]);
        run_ms(&mut world, 5);
        for other in others {
            world.change_gate(old, GateChange::Cut(other));
        }
        let is_new = |world: &World| {
            world
                .node_ids()
                .into_iter()
                .any(|id| id != old && world.status(id).is_some_and(|raft| raft.leader == Some(id)))
        };
        assert!(run_until(&mut world, 5_000, is_new), "another leader");
        let new = leader(&world).unwrap();
        submit(&mut world, new, 2, &[value("c")]);
        let done = submit_anywhere(&mut world, 7, &[value("b")]);
        assert_eq!(done.duplicate, is_sent, "appended once, by whoever had it first");
        for id in world.node_ids() {
            world.change_gate(id, GateChange::Heal);
        }
        assert!(run_until(&mut world, 20_000, converged));
        check_retry(&mut world, 7, &[value("b")], &done);
        // The client of the first leader gets an answer as soon as that leader has heard from the
        // others, and not after a timeout.
        assert_ne!(world.answer(lost), None, "whoever waited at the first leader is answered");
        if let Some(Answer::Submitted(late)) = world.answer(lost) {
            assert_eq!(late.first_seq, done.first_seq, "the cut off leader says the same");
        }
        let mut records = read(&mut world, new).unwrap();
        records.sort();
        assert_eq!(records, ["a", "b", "c"].map(value));
        Ok(())
    });
}

#[test]
fn the_same_id_with_other_records_is_refused() {
    for_seeds("an id used twice", 0..6, |seed| {
        let mut world = world(seed);
        await_leader(&mut world);
        let pair = [value("ab"), value("c")];
        let first = submit_anywhere(&mut world, 7, &pair);
        for others in [
            vec![value("other"), value("c")],
            vec![value("a"), value("bc")],
            vec![value("abc")],
            vec![value("ab")],
            vec![value("ab"), value("c"), value("")],
        ] {
            let at = await_leader(&mut world);
            let answer = submit(&mut world, at, 7, &others);
            assert_eq!(refusal(&answer), Some(SubmitError::KeyReused), "{others:?}");
        }
        let old = await_leader(&mut world);
        depose(&mut world, old);
        submit_anywhere(&mut world, 8, &[value("d")]);
        let at = await_leader(&mut world);
        let answer = submit(&mut world, at, 7, &[value("other")]);
        assert_eq!(refusal(&answer), Some(SubmitError::KeyReused), "at the next leader, too");
        check_retry(&mut world, 7, &pair, &first);
        Ok(())
    });
}

/// A client can ask for the state of a request without its records, for example to wait until more
/// nodes than a majority have them.
#[test]
fn a_request_can_be_asked_after_without_its_records() {
    for_seeds("asked after", 0..6, |seed| {
        let mut world = world(seed);
        await_leader(&mut world);
        let first = submit_anywhere(&mut world, 7, &[value("a"), value("b")]);
        check_retry(&mut world, 7, &[], &first);
        let at = await_leader(&mut world);
        let answer = submit(&mut world, at, 8, &[]);
        assert_eq!(answer, Answer::Unknown, "there is no such request");
        assert_eq!(read(&mut world, at).unwrap(), ["a", "b"].map(value));
        Ok(())
    });
}

#[test]
fn an_expected_number_that_is_not_the_next_is_refused() {
    for_seeds("expected numbers", 0..6, |seed| {
        let mut world = world(seed);
        let at = await_leader(&mut world);
        let mut ask = |id: u128, text: &str, expect_next: u64| {
            let op = world.submit_as(
                ClientName::ANONYMOUS,
                at,
                id,
                vec![value(text)],
                Some(expect_next),
            );
            await_answer(&mut world, op)
        };
        let conflict = |next_seq| Some(SubmitError::Conflict { next_seq });
        assert_eq!(refusal(&ask(1, "a", 2)), conflict(1), "nothing is there yet");
        let first = acknowledged(ask(1, "a", 1));
        assert_eq!((first.first_seq, first.duplicate), (1, false), "a refusal leaves the id free");
        assert_eq!(refusal(&ask(2, "b", 1)), conflict(2));
        assert_eq!(acknowledged(ask(2, "b", 2)).first_seq, 2);
        let again = acknowledged(ask(1, "a", 1));
        assert_eq!((again.first_seq, again.duplicate), (1, true), "a retry is no conflict");
        // Two requests expect the same number at once: one of them gets it.
        let op = world.submit_as(ClientName::ANONYMOUS, at, 3, vec![value("c")], Some(3));
        let other = world.submit_as(ClientName::ANONYMOUS, at, 4, vec![value("d")], Some(3));
        assert_eq!(acknowledged(await_answer(&mut world, op)).first_seq, 3);
        assert_eq!(refusal(&await_answer(&mut world, other)), conflict(4));
        Ok(())
    });
}

/// The time of day is only stored with the records. A retry is recognised and a new request is
/// accepted, whatever the clocks show and whichever node leads.
#[test]
fn the_time_of_day_decides_nothing() {
    for_seeds("wrong clocks", 0..10, |seed| {
        let mut world = world(seed);
        await_leader(&mut world);
        let mut first = Vec::new();
        for (id, hours) in [(1, 1), (2, -1), (3, 25), (4, -50), (5, 24 * 365)] {
            let leader = await_leader(&mut world);
            world.jump_clock(leader, hours * 3_600_000);
            first.push(submit_anywhere(&mut world, id, &[value("a")]));
            for (id, first) in (1..).zip(&first) {
                check_retry(&mut world, id, &[value("a")], first);
            }
            world.transfer(leader, None);
            run_ms(&mut world, 500);
        }
        Ok(())
    });
}

const NONCE: u64 = 0x7e57_5e55_1011_0001;

fn open_session(world: &mut World, at: NodeId) -> u128 {
    let opened = world.submit(at, RequestId::OpenSession { nonce: NONCE }, Vec::new());
    session_id(NONCE, acknowledged(await_answer(world, opened)).index)
}

/// The log recognises each request of a session that the client may repeat, even after a restart of
/// all nodes. A session expires after ten minutes without a request, and its later requests fail.
#[test]
fn requests_of_a_session_are_recognised_while_it_is_used() {
    for_seeds("sessions", 0..6, |seed| {
        let mut world = world(seed);
        let at = await_leader(&mut world);
        let session = open_session(&mut world, at);
        let ask = |world: &mut World, number, answered_below| {
            let at = await_leader(world);
            let request = Numbered { session, number, answered_below };
            let op = world.submit(at, RequestId::Numbered(request), vec![value("a")]);
            await_answer(world, op)
        };
        let first = acknowledged(ask(&mut world, 1, 1));
        let second = acknowledged(ask(&mut world, 2, 1));
        for id in world.node_ids() {
            world.crash(id, CrashSurvival::None);
        }
        for id in world.node_ids() {
            world.start(id).unwrap();
        }
        // A leader of the paper's Raft commits an older entry only together with a new one.
        await_leader(&mut world);
        submit_anywhere(&mut world, 49, &[value("b")]);
        for (number, first) in [(1, &first), (2, &second)] {
            let again = acknowledged(ask(&mut world, number, 1));
            assert_eq!((again.duplicate, again.first_seq), (true, first.first_seq));
        }
        assert!(!acknowledged(ask(&mut world, 3, 3)).duplicate);
        assert_eq!(ask(&mut world, 2, 1), Answer::Unknown, "the client had its answer");

        run_ms(&mut world, 5 * 60_000);
        submit_anywhere(&mut world, 50, &[value("b")]);
        assert!(!acknowledged(ask(&mut world, 4, 4)).duplicate, "it was used five minutes ago");
        for id in 51..54 {
            run_ms(&mut world, 5 * 60_000);
            submit_anywhere(&mut world, id, &[value("b")]);
        }
        assert_eq!(ask(&mut world, 5, 5), Answer::Unknown, "it is forgotten");
        Ok(())
    });
}

/// The entry that opens a session has no records. A leader whose copy of it was corrupt at its
/// start must still know the session.
#[test]
fn a_session_is_known_after_its_entry_was_repaired() {
    for_seeds("a damaged session", 0..6, |seed| {
        let mut world = world(2 * seed);
        let at = await_leader(&mut world);
        let session = open_session(&mut world, at);
        assert!(run_until(&mut world, 5_000, converged));
        world.crash(at, CrashSurvival::All);
        let segment = "wal/00000001.seg";
        let bytes = world.disk(at).contents(segment).unwrap();
        let place = bytes.windows(8).position(|bytes| bytes == NONCE.to_le_bytes()).unwrap();
        world.disk(at).damage(segment, place, &[1]);
        start(&mut world, at);
        assert!(run_until(&mut world, 20_000, converged));
        let leader = await_leader(&mut world);
        if leader != at {
            world.transfer(leader, Some(at));
            assert!(run_until(&mut world, 5_000, |world| crate::support::leader(world) == Some(at)));
        }
        let request = Numbered { session, number: 1, answered_below: 1 };
        let op = world.submit(at, RequestId::Numbered(request), vec![value("a")]);
        assert!(!acknowledged(await_answer(&mut world, op)).duplicate);
        Ok(())
    });
}

/// Without a checkpoint, a start reads the last ten minutes of the log. A few large entries take as
/// long to read as many small ones.
#[test]
fn a_few_large_entries_get_a_checkpoint() {
    for_seeds("a checkpoint", 0..16, |seed| {
        let mut world = world(2 * seed);
        let large = [value("x".repeat(100_000))];
        let answers: Vec<_> = (0..4).map(|id| submit_anywhere(&mut world, id, &large)).collect();
        run_ms(&mut world, 500);
        for id in world.node_ids() {
            assert!(world.disk(id).contents("requests").is_some(), "{id} has no checkpoint");
            world.crash(id, CrashSurvival::All);
            start(&mut world, id);
        }
        for (id, first) in (0..).zip(&answers) {
            check_retry(&mut world, id, &large, first);
        }
        Ok(())
    });
}

/// A checkpoint only shortens the start. A node starts without it if it cannot read the checkpoint, or
/// the entry at which it was made.
#[test]
fn an_unreadable_checkpoint_does_not_stop_a_start() {
    for is_entry in [true, false] {
        let mut world = world(2);
        let marked = [value("marked".repeat(2_000))];
        let first = submit_anywhere(&mut world, 0, &marked);
        run_ms(&mut world, 500);
        let checkpoint = world.disk(node(1)).contents("requests").unwrap();
        // The start does not read older segments, so it does not know of their damage.
        for id in 1..20 {
            submit_anywhere(&mut world, id, &[value("x".repeat(100_000))]);
        }
        world.crash(node(1), CrashSurvival::All);
        let disk = world.disk(node(1));
        disk.remove("requests").unwrap();
        disk.create("requests").unwrap().write_at(&checkpoint, 0).unwrap();
        if is_entry {
            let segment = "wal/00000001.seg";
            let bytes = disk.contents(segment).unwrap();
            let at = bytes.windows(6).position(|bytes| bytes == b"marked").unwrap() as u64;
            disk.fail_reads(segment, at..at + 1);
        } else {
            disk.fail_reads("requests", 0..1);
        }
        world.start(node(1)).unwrap();
        assert!(run_until(&mut world, 20_000, converged));
        check_retry(&mut world, 0, &marked, &first);
    }
}
