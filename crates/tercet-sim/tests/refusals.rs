//! A refusal that depends on the log is as true as a linearizable read.

use tercet_raft::{NodeId, Profile};
use tercet_replica::gate::GateChange;
use tercet_replica::{Command, MemberRequest, Request, RequestName, SubmitError};
use tercet_sim::{Answer, World, WorldConfig};
use tercet_streams::{Action, Operation, Retention, Sequence};
use tercet_wal::CrashSurvival;

use crate::support::{await_answer, await_leader, formed, node, run_ms, trim_request, value};

fn on(id: u128, stream: &str, action: Action) -> Request {
    let operations = vec![Operation::new(stream.parse().unwrap(), action)];
    Request::with_label(id.into(), operations)
}

fn plain(id: u128, next_seq: u64) -> Request {
    Request::with_label(id.into(), vec![Operation::of_values(vec![value("v")], Some(next_seq))])
}

fn batch(first: u32) -> Request {
    let append = Action::Append { records: vec![value("v").into()], expect_next: None };
    let name = RequestName::Producer(Sequence { producer: 1, epoch: 0, first });
    Request { name, ..on(0, "topic", append) }
}

fn create(records: u64) -> Action {
    Action::Create(Retention { records: Some(records), ..Retention::default() })
}

/// Sends requests together, and returns the refusal of each that has one.
fn refusals(world: &mut World, at: NodeId, submits: Vec<Request>) -> Vec<Option<SubmitError>> {
    let ops = world.submit_all(at, submits);
    let refusal = |op| match await_answer(world, op) {
        Answer::Refused { why, .. } => Some(why),
        Answer::Submitted(_) => None,
        Answer::Read(_) | Answer::Unknown => Some(SubmitError::LeadershipLost),
    };
    ops.into_iter().map(refusal).collect()
}

/// Has the leader carry out requests, and returns it.
fn commit(world: &mut World, submits: &[Request]) -> NodeId {
    let at = await_leader(world);
    for submit in submits {
        run_ms(world, 100);
        assert_eq!(refusals(world, at, vec![submit.clone()]), [None], "{submit:?}");
    }
    at
}

fn isolate(world: &mut World, id: NodeId) {
    for other in world.node_ids().into_iter().filter(|other| *other != id) {
        world.change_gate(id, GateChange::Cut(other));
        world.change_gate(other, GateChange::Cut(id));
    }
}

#[test]
fn a_leader_without_a_majority_refuses_nothing_finally() {
    let mut world = formed(WorldConfig::new(3, 1));
    let leader = commit(&mut world, &[on(1, "a", create(1)), batch(0)]);
    let wrong = vec![
        plain(2, 2),
        plain(1, 1),
        on(3, "a", create(2)),
        on(4, "b", Action::Delete),
        batch(2),
        trim_request(3),
        Request::new(Command::Member(MemberRequest::Remove { node: node(4) })),
    ];
    let last = world.status(leader).unwrap().last;
    for why in refusals(&mut world, leader, wrong.clone()) {
        use SubmitError::{Conflict, KeyReused, Member, Stream};
        assert!(
            matches!(why, Some(Conflict { .. } | KeyReused | Member(_) | Stream(_))),
            "{why:?}"
        );
    }
    assert_eq!(world.status(leader).unwrap().last, last, "a refusal takes no entry");
    // For all that it knows, another leader has made each of the requests right.
    isolate(&mut world, leader);
    assert_eq!(refusals(&mut world, leader, wrong), vec![Some(SubmitError::NotLeader); 7]);
}

#[test]
fn a_deposed_leader_does_not_refuse_a_committed_request() {
    let mut world = formed(WorldConfig::new(3, 2));
    let old = commit(&mut world, &[plain(1, 1)]);
    isolate(&mut world, old);
    world.pause(old);
    let op = world.submit_all(old, vec![plain(3, 3)])[0];
    assert_ne!(commit(&mut world, &[plain(2, 2), plain(3, 3)]), old);
    world.resume(old);
    let answer = await_answer(&mut world, op);
    assert!(matches!(answer, Answer::Refused { why: SubmitError::NotLeader, .. }), "{answer:?}");
}

#[test]
fn a_refusal_waits_for_the_commit_of_its_reason() {
    let mut world = formed(WorldConfig::new(3, 3));
    let at = commit(&mut world, &[on(1, "a", create(1))]);
    let ops = world.submit_all(at, vec![on(2, "a", Action::Delete), on(3, "a", Action::Delete)]);
    let answer = await_answer(&mut world, ops[1]);
    assert!(matches!(answer, Answer::Refused { why: SubmitError::Stream(_), .. }), "{answer:?}");
    assert!(matches!(world.answer(ops[0]), Some(Answer::Submitted(_))));
}

#[test]
fn a_new_leader_of_the_papers_raft_can_refuse() {
    let mut world = formed(WorldConfig { profile: Profile::Paper, ..WorldConfig::new(3, 4) });
    let old = commit(&mut world, &[plain(1, 1)]);
    world.crash(old, CrashSurvival::All);
    let new = await_leader(&mut world);
    let conflict = SubmitError::Conflict { next_seq: 2 };
    assert_eq!(refusals(&mut world, new, vec![plain(2, 1)]), [Some(conflict)]);
}
