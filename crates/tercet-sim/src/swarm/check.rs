//! The check at the end of a run: all nodes hold the same, and it agrees with the clients' answers.

use std::collections::{BTreeMap, BTreeSet};

use tercet_raft::{Invariant, SlotState, Violation};
use tercet_replica::{
    LoggedContent, LoggedEntry, MemberChange, MemberRequest, Replica, RequestId, Submitted,
};

use super::load::Load;
use super::run::Found;
use crate::history::{self, Violation as ClientViolation};
use crate::world::World;

/// Checks that no refused change took effect: each one in the log needs a request of its own that was
/// not refused.
fn check_changes(world: &World, log: &[LoggedEntry]) -> Found {
    let mut left: BTreeMap<String, u64> = BTreeMap::new();
    for request in world.unrefused_changes() {
        let (what, entries) = match request {
            RequestId::Trim { .. } => ("a trim".to_owned(), 1),
            RequestId::Revoke(_) => ("a revocation".to_owned(), 1),
            RequestId::Member(MemberRequest::Remove { node }) => {
                (format!("a removal of {node}"), 1)
            }
            RequestId::Member(MemberRequest::Replace { node, .. }) => {
                (format!("a replacement of {node}"), 1)
            }
            RequestId::Member(MemberRequest::Move { node, .. }) => {
                (format!("an addition or move of {node}"), 1)
            }
            // The leader gives the vote with an entry of its own.
            RequestId::Member(MemberRequest::Add { node, is_learner, .. }) => {
                (format!("an addition or move of {node}"), if *is_learner { 1 } else { 2 })
            }
            RequestId::Key(_)
            | RequestId::Numbered(_)
            | RequestId::Unlisted(_)
            | RequestId::OpenSession { .. } => continue,
        };
        *left.entry(what).or_default() += entries;
    }
    for entry in log {
        let what = match entry.content {
            LoggedContent::Trim { .. } => "a trim".to_owned(),
            LoggedContent::Streams(_) => "a change of streams".to_owned(),
            LoggedContent::Revoke => "a revocation".to_owned(),
            LoggedContent::Member(MemberChange { node, state: SlotState::Gone, .. }) => {
                format!("a removal of {node}")
            }
            LoggedContent::Member(MemberChange { node, fresh: true, .. }) => {
                format!("a replacement of {node}")
            }
            LoggedContent::Member(MemberChange { node, .. }) => {
                format!("an addition or move of {node}")
            }
            LoggedContent::Noop
            | LoggedContent::Session
            | LoggedContent::Readmit(_)
            | LoggedContent::Records { .. }
            | LoggedContent::Damaged => continue,
        };
        let Some(count) = left.get_mut(&what).filter(|count| **count > 0) else {
            let text = format!("entry {} is {what}, and its request was refused", entry.index);
            return Err(Violation::new(Invariant::ExactlyOnce, text));
        };
        *count -= 1;
    }
    Ok(())
}

/// Checks a cluster that has converged.
pub(crate) fn check(world: &mut World, load: &Load) -> Found {
    let nodes = world.node_ids();
    let log = world.log(nodes[0]);
    for id in &nodes[1..] {
        if world.log(*id) != log {
            let text = format!("the log of {id} is not that of {}", nodes[0]);
            return Err(Violation::new(Invariant::SameContent, text));
        }
        // Before the first change, each node takes the addresses from its own file.
        let has_addresses =
            log.iter().any(|entry| matches!(entry.content, LoggedContent::Member(_)));
        let [own, first] = [*id, nodes[0]].map(|id| {
            let mut members = world.replica(id).map(Replica::members);
            members
                .iter_mut()
                .flatten()
                .filter(|_| !has_addresses)
                .for_each(|member| member.address.clear());
            members
        });
        if own != first {
            let text = format!("{id} has the members {own:?}, and {} has {first:?}", nodes[0]);
            return Err(Violation::new(Invariant::SameContent, text));
        }
    }
    check_changes(world, &log)?;
    let known: BTreeSet<&RequestId> =
        load.requests.iter().filter_map(|request| request.name.as_ref()).collect();
    let mut finals: Vec<&[u8]> = Vec::new();
    let mut places: BTreeMap<&RequestId, (u64, u64, u64)> = BTreeMap::new();
    let mut next_seq = 1;
    for entry in &log {
        let LoggedContent::Records { request, values } = &entry.content else { continue };
        let place = (entry.index, next_seq, next_seq + values.len() as u64 - 1);
        next_seq = place.2 + 1;
        finals.extend(values.iter().map(|value| &value[..]));
        if !known.contains(request) {
            let text = format!("{request:?} stands in the log, and nobody submitted it");
            return Err(Violation::new(Invariant::ExactlyOnce, text));
        }
        if places.insert(request, place).is_some() {
            let text = format!("{request:?} stands twice in the log");
            return Err(Violation::new(Invariant::ExactlyOnce, text));
        }
    }
    for request in &load.requests {
        let Some(name) = &request.name else { continue };
        let place = places.get(name);
        for Submitted { index, first_seq, last_seq, .. } in &request.answers {
            if place != Some(&(*index, *first_seq, *last_seq)) {
                let text = format!(
                    "{name:?} was acknowledged as {first_seq} to {last_seq} by entry {index}, and \
                     (entry, first, last) is {place:?}"
                );
                let invariant =
                    if place.is_none() { Invariant::Durability } else { Invariant::ExactlyOnce };
                return Err(Violation::new(invariant, text));
            }
        }
        let appended = request.answers.iter().filter(|done| !done.duplicate).count();
        if appended > 1 {
            let text = format!("{name:?} was appended {appended} times, by its answers");
            return Err(Violation::new(Invariant::ExactlyOnce, text));
        }
    }
    let mut files = Vec::new();
    for id in &nodes {
        let file = world.values_file(*id);
        let lines = file.strip_suffix(b"\n").map(|lines| lines.split(|byte| *byte == b'\n'));
        let values = lines.into_iter().flatten().map(history::parse_line);
        if !values.eq(finals.iter().map(|value| Some(value.to_vec()))) {
            let text = format!("values.log of {id} is not made of the committed records");
            return Err(Violation::new(Invariant::SameContent, text));
        }
        files.push(file);
    }
    match history::check(&load.history(), &files).first() {
        Some(violation) => Err(Violation::new(invariant_of(violation), violation.to_string())),
        None => Ok(()),
    }
}

const fn invariant_of(violation: &ClientViolation) -> Invariant {
    match violation {
        ClientViolation::FilesDiffer { .. } | ClientViolation::Unreadable { .. } => {
            Invariant::SameContent
        }
        ClientViolation::Lost { .. } => Invariant::Durability,
        ClientViolation::Phantom { .. }
        | ClientViolation::Duplicate { .. }
        | ClientViolation::Torn { .. } => Invariant::ExactlyOnce,
        ClientViolation::OutOfOrder { .. }
        | ClientViolation::WrongRead { .. }
        | ClientViolation::StaleRead { .. } => Invariant::Linearizability,
    }
}

#[cfg(feature = "unit-tests")]
#[allow(clippy::unwrap_used, reason = "a test fails loudly")]
pub(crate) mod tests {
    use super::*;
    use crate::swarm::load::Request;
    use crate::swarm::run::SimulationRun;
    use crate::swarm::{Limits, Preset};
    use tercet_raft::Random;

    type Break = fn(&mut World, &mut Load, &mut Random);

    fn any<'a>(
        load: &'a mut Load,
        random: &mut Random,
        which: impl Fn(&Request) -> bool,
    ) -> &'a mut Request {
        let mut chosen: Vec<_> = load.requests.iter_mut().filter(|r| which(r)).collect();
        let at = usize::try_from(random.below(chosen.len() as u64)).unwrap();
        chosen.swap_remove(at)
    }

    const fn is_answered(request: &Request) -> bool {
        !request.answers.is_empty()
    }

    /// Checks the checker: a good run passes, and the same run with one change does not.
    pub(crate) fn a_life_with_one_thing_changed_is_refused() {
        let breaks: [(Invariant, &str, Break); 11] = [
            (Invariant::Durability, "was acknowledged as", |_, load, random| {
                let mut lost = any(load, random, is_answered).clone();
                lost.name = Some((1_u128 << 100).into());
                load.requests.push(lost);
            }),
            (Invariant::ExactlyOnce, "nobody submitted it", |_, load, _| {
                let at = load.requests.iter().position(is_answered).unwrap();
                load.requests.remove(at);
            }),
            (Invariant::ExactlyOnce, "phantom", |_, load, random| {
                let request = any(load, random, is_answered);
                request.answers.clear();
                (request.given_up, request.maybe) = (true, false);
            }),
            (Invariant::ExactlyOnce, "torn", |_, load, random| {
                // No attempt was answered, and one value of the request is not in the log.
                let request = any(load, random, is_answered);
                request.answers.clear();
                request.maybe = true;
                request.values.push(bytes::Bytes::from_static(b"another"));
            }),
            (Invariant::ExactlyOnce, "(entry, first, last) is Some", |_, load, random| {
                let of_another = any(load, random, is_answered).answers.clone();
                let request = load
                    .requests
                    .iter_mut()
                    .find(|r| is_answered(r) && r.answers[0].index != of_another[0].index);
                request.unwrap().answers.extend(of_another);
            }),
            (Invariant::ExactlyOnce, "was appended 2 times", |_, load, random| {
                let is_first = |r: &Request| r.answers.iter().any(|done| !done.duplicate);
                let request = any(load, random, is_first);
                let first = request.answers.iter().find(|done| !done.duplicate).cloned();
                request.answers.extend(first);
            }),
            (Invariant::Linearizability, "out of order", |_, load, _| {
                let mut acked: Vec<_> =
                    load.requests.iter_mut().filter(|r| is_answered(r)).collect();
                acked.sort_by_key(|request| request.answers[0].index);
                let last = acked.last().unwrap().ended.unwrap();
                // The first request in the log begins after the last one was answered.
                (acked[0].begun, acked[0].ended) = (last + 1, Some(last + 2));
            }),
            (Invariant::Linearizability, "stale", |_, load, _| {
                let read = load
                    .reads
                    .iter_mut()
                    .rev()
                    .find(|read| read.linearizable && read.records.len() > 1);
                read.unwrap().records.clear();
            }),
            (Invariant::Linearizability, "a read returned", |_, load, _| {
                let read = load.reads.iter_mut().find(|read| read.records.len() > 1).unwrap();
                let (one, other) = read.records.split_at_mut(1);
                std::mem::swap(&mut one[0].1, &mut other[0].1);
            }),
            (Invariant::SameContent, "is not made of the committed records", |world, _, _| {
                use tercet_wal::{Disk as _, DiskFile as _};
                let id = world.node_ids()[2];
                let file = world.disk(id).open("values.log").unwrap().unwrap();
                let end = file.len().unwrap();
                file.write_at(b"write nobody\n", end).unwrap();
            }),
            (Invariant::SameContent, "the log of n2 is not that of n1", |world, _, _| {
                let id = world.node_ids()[1];
                world.crash(id, tercet_wal::CrashSurvival::All);
            }),
        ];
        for (number, (invariant, words, break_it)) in (0..).zip(breaks) {
            for seed in 0..3 {
                let limits = Limits { nodes: Some(3), ..Limits::default() };
                let options = Preset::LateMessages.draw(seed, &limits);
                let mut tell = |_: crate::swarm::Told<'_>| {};
                let mut life = SimulationRun::new(&options, &mut tell);
                assert_eq!(life.live(), Ok(()), "seed {seed}");
                let mut random = Random::new(number << 8 | seed);
                break_it(&mut life.world, &mut life.load, &mut random);
                let Violation { invariant: found, facts: text } =
                    check(&mut life.world, &life.load).unwrap_err();
                assert_eq!(found, invariant, "{words}, seed {seed}: {text}");
                assert!(text.contains(words), "{words}, seed {seed}: {text}");
            }
        }
    }
}
